//! The policy of a rotation: a replaced credential is needed until a search finds no holder of its generation.
//!
//! A generation is one set of values that the target has had. [`advance`] weighs the searches, releases generations,
//! and so says which credentials are still needed. [`summarize`] then sets the stage, from which the status follows.
//!
//! A revocation needs a target that has the successor, and two searches for that successor that have found no holder.
//! They are a settling time apart, no older than 30 seconds, and have had the credential's values. The oldest good
//! credential also stays while the successor is rejected. If a workload has failed, or needs a successor that has not
//! logged in, it stays until a pod has worked with that.
//!
//! A workload that was failing before is an obstacle only while it holds the old value. After a change of
//! `target.name`, a pod that names the former Secret is one too.
//!
//! Edits of the ExternalSecret end no rotation early:
//!
//! | Edit | Outcome |
//! |---|---|
//! | It is renamed or created again, and no slot is free. | It takes over the latest credential. |
//! | A store with the current credential replaces the generator. | That stays until the store has another value. |
//! | The generator or `coffer.dev/retire` is removed. | Rotations continue until the earlier credentials have ended. |
//!
//! From at most 15 minutes before the old credential expires, restarts ignore windows and up to two failed workloads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coffer_model::HolderName;
use coffer_model::annotations::credentials::Credentials;
use coffer_model::annotations::history::Trigger;
use coffer_model::annotations::login::{REJECTED, WAITING};
use coffer_model::annotations::rotation::{
    ConsumerWarning, Fate, Generation, KEEP_FOR, RETIRE_AFTER, Rotation, Stage,
};
use coffer_resolver::login_keys::Acknowledged;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret, Spec};
use coffer_types::time::{Timestamp, rfc3339};

use super::failing::{self, Failing};
use super::findings::Report;
use super::hold::Hold;
use super::previous::Reserved;
use super::request::receipt;
use super::revocation::REVOCATION_LIMIT;
use super::sessions::{self, SessionFacts, WatchedLogin};
use super::{
    Action, Needs, Observed, Plan, Presence, State, after_delivery, deadline, expiry, forecast, history,
    keep, server, status,
};
use crate::context::schedule;
use crate::credential::ledger::companion::{fallback, is_listed};
use crate::credential::ledger::owner::Policy;
use crate::credential::ledger::record::{Reach, Record};
use crate::credential::ledger::{self, Ledger};

/// A refresh waits while this many generations have a valid credential.
const MAX_LIVE: usize = 4;
/// Within this time before the end of a credential, its holders are restarted even after a workload has failed, or
/// outside their restart window.
const LAST_CALL: Duration = Duration::from_secs(900);

/// What was observed about a rotating ExternalSecret as a whole.
pub(crate) struct RotationFacts<'a> {
    pub(crate) object: &'a ExternalSecret,
    pub(crate) spec: &'a Spec,
    pub(crate) policy: &'a Policy,
    /// The rotation's record as the companion had it before this step, which may have added a generation since.
    pub(crate) stored: &'a Rotation,
    /// The credentials that the target names. Without that annotation, it may have any.
    pub(crate) named: Option<&'a Credentials>,
    /// Whether the target exists.
    pub(crate) has_target: bool,
    /// Whether the target has the values of the last generation.
    pub(crate) is_delivered: bool,
    pub(crate) is_isolated: bool,
    /// Whether the credentials are those of one account, which can have only two at a time. It is looked up only for
    /// `coffer.dev/keep-for`.
    pub(crate) has_two_slots: bool,
    /// What the search for holders has found for the last generation, or why there can be no search.
    pub(crate) report: Result<Report, String>,
    pub(crate) sessions: SessionFacts,
    pub(crate) refreshes: &'a Refreshes,
}

/// What the ExternalSecret's controller knows about its refreshes.
#[derive(Default)]
pub(crate) struct Refreshes {
    /// Whether the target still has what the last refresh wrote.
    pub(crate) is_intact: bool,
    /// The time of the last refresh.
    pub(crate) last: Option<Timestamp>,
    /// What caused the last delivery.
    pub(crate) trigger: Trigger,
    /// The warnings about workloads that take only the password from the target, if this process has checked its
    /// consumers.
    pub(crate) password_only: Option<Vec<ConsumerWarning>>,
    pub(crate) failing: Option<Box<Failing>>,
    /// The GeneratorStates of the credentials that wait for the next attempt.
    pub(crate) undelivered: Vec<String>,
    /// The part of `undelivered` that no destination can have had.
    pub(crate) withheld: Vec<String>,
}

impl RotationFacts<'_> {
    /// Whether the periodic check finds that the server rejects the current values.
    fn is_rejected(&self) -> bool {
        self.object.status.conditions.iter().any(|it| it.reason == REJECTED)
    }

    /// Whether nothing can hold the rotation up but programs that still log in with a replaced credential. That
    /// includes the time before a new operator's first search.
    fn has_only_clients(&self, record: &Rotation, verdict: SearchVerdict) -> bool {
        let has_no_holder = self.report.as_ref().is_ok_and(|it| it.is_clear || *it == Report::waiting());
        let has_other_cause = record.stuck || matches!(verdict, SearchVerdict::Untried { .. });
        has_no_holder && !has_other_cause
    }

    /// Whether the searches have proven that no pod or copy holds an earlier value. A proof expires between two
    /// searches, so this is also true if the stored record is already stuck at this generation.
    fn has_settled(&self, record: &Rotation) -> bool {
        let number = |record: &Rotation| record.current().map(|it| it.number);
        let has_stalled = self.stored.stuck && number(self.stored) == number(record);
        has_stalled || self.report.as_ref().is_ok_and(|it| it.proof.is_some())
    }

    /// Whether the operator restarts and searches for this rotation now.
    fn is_running(&self, record: &Rotation) -> bool {
        self.report.is_ok() && !self.policy.pauses(record)
    }
}

/// Whether the target still names a leaked credential. An emergency revokes nothing before its successor is delivered.
pub(crate) fn awaits_successor(policy: &Policy, named: Option<&Credentials>) -> bool {
    named.into_iter().flat_map(Credentials::states).any(|name| policy.leaked.contains(name))
}

/// The result of one step of a rotation.
#[derive(Default)]
pub(crate) struct Advance {
    pub(crate) record: Rotation,
    /// Whether holders have to be restarted and searched for.
    pub(crate) search: bool,
    /// The logins whose sessions are watched while the search finds nobody.
    pub(crate) watched: Vec<WatchedLogin>,
    /// Why the next refresh has to wait.
    pub(crate) hold: Option<String>,
    /// The credentials that a refresh must not retire, even if `coffer.dev/retire` is gone.
    pub(crate) reserved: Reserved,
    /// The reasons and messages of warning events.
    pub(crate) warnings: Vec<(&'static str, String)>,
    /// The times at which the result changes without any event, so that the owner has to be reconciled.
    pub(crate) wake: Vec<Timestamp>,
}

/// What the searches have shown about all earlier generations.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SearchVerdict {
    /// Somebody may hold an earlier value, or want to undo the rotation.
    Open,
    /// Nobody holds an earlier value, but the current one may not work. The generation `fallback` stays for an undo.
    Untried { fallback: u64 },
    /// Nobody holds an earlier value, except for the clients that still log in with some generations.
    OnlyClients,
    /// Nobody holds an earlier value, and nothing is kept for an undo.
    Proven,
}

/// Why a rotation is unfinished although it needs no search.
struct Unfinished {
    stage: Stage,
    is_stuck: bool,
    obstacle: String,
}

/// The credentials of the ledger that are in `state`.
fn in_state<'a>(ledger: &'a Ledger, observed: &Observed<'_>, state: State) -> Vec<&'a String> {
    let matching = ledger.records.iter().filter(|(name, record)| {
        observed.credentials.get(*name).is_some_and(|seen| State::of(record, seen) == state)
    });
    matching.map(|(name, _)| name).collect()
}

/// Takes one step of a rotation: writes its new record into `next`, and says which replaced credentials it still needs.
///
/// The record is the rotation's progress, with its generations, which the companion stores. `ledger` has the stored one
/// and the GeneratorStates, by whose names credentials are known. `coffer.dev/keep-for` is the least time for which a
/// replaced credential stays valid.
pub(super) fn advance<'a>(
    ledger: &'a Ledger,
    observed: &Observed<'_>,
    facts: &RotationFacts<'_>,
    now: Timestamp,
    next: &mut Advance,
) -> Needs<'a> {
    // Bring the record up to date. Nothing else happens until the target has the values of the last refresh.
    next.record = restated(ledger, facts);
    let record = &mut next.record;
    keep::date_generations(record, facts.policy, now);
    if record.generations.is_empty() || !facts.is_delivered {
        record.stage = Stage::Delivering;
        record.stuck = !facts.has_target && facts.spec.target.creation == CreationPolicy::Merge;
        let lack = match record.stuck {
            true => {
                "does not exist, and the creationPolicy is Merge. Create it, and the operator adds its keys"
            }
            false => "does not have the values of the last refresh",
        };
        record.obstacle = format!("Secret {} {lack}", record.target);
        return Vec::new();
    }

    // Note which programs (clients) still log in with a replaced credential, as the server's sessions show.
    next.watched = sessions::watched_logins(record, ledger, facts.policy);
    sessions::note_clients(record, &next.watched, &facts.sessions.findings);

    // Find the replaced credentials that no generation lists: undelivered or hand-made ones, and those of a deleted
    // ExternalSecret. One whose values are lost already has a hold (`holder`), and cannot be searched for.
    let replaced = in_state(ledger, observed, State::Replaced);
    let is_searchable = |name: &String| observed.credentials[name].holder.is_none();
    let unlisted =
        Vec::from_iter(replaced.iter().filter(|name| !is_listed(record, name) && is_searchable(name)));
    let unlisted_kept_until = BTreeMap::from_iter(unlisted.iter().filter_map(|name| {
        let end = keep::unlisted_until(record, &ledger.records[**name], now)?;
        Some((**name, end))
    }));

    // Weigh the search for holders if the current generation is not verified yet, or something is due for revocation.
    // No search runs while credentials only wait for the end of `keep-for`. A new search follows that end.
    let has_due_unlisted = unlisted_kept_until.len() < unlisted.len();
    let has_due_generation =
        record.previous().iter().any(|it| it.fate == Fate::Kept && it.kept_until.is_none());
    let needs_proof = !record.is_verified() || has_due_generation || has_due_unlisted;
    let verdict = if needs_proof { weigh_search(ledger, facts, now, next) } else { SearchVerdict::Open };
    if needs_proof && facts.has_only_clients(&next.record, verdict) {
        let has_settled = facts.has_settled(&next.record);
        sessions::show_hold(&mut next.record, has_settled, &facts.sessions.findings);
    }
    next.search = needs_proof && verdict != SearchVerdict::Proven;
    if !next.search {
        next.record.stage = Stage::Finished;
    }

    // Retire the generations that are no longer needed, and reconcile again whenever a `keep-for` ends.
    release_generations(ledger, observed, facts, verdict, now, next);
    let keep_for_ends = Vec::from_iter(
        next.record
            .previous()
            .iter()
            .filter_map(|it| it.kept_until)
            .chain(unlisted_kept_until.values().copied()),
    );
    next.record.kept_until = keep_for_ends.iter().copied().max().filter(|_| !next.search);
    next.wake.extend(keep_for_ends);

    // Say which credentials are still needed. A listed one is, unless a generation with it is retiring and none is
    // kept. An unlisted one waits for the searches and `keep-for`.
    let is_needed = |name: &String| {
        // An early refresh keeps the credentials that are not expiring, so generations can share them.
        let has_fate =
            |fate| next.record.generations.iter().any(|it| it.fate == fate && it.states.contains(name));
        if is_listed(&next.record, name) {
            has_fate(Fate::Kept) || !has_fate(Fate::Retiring)
        } else {
            is_searchable(name)
                && (verdict != SearchVerdict::Proven || unlisted_kept_until.contains_key(name))
        }
    };
    replaced.into_iter().map(|name| (name, is_needed(name).then_some(Hold::Rotation))).collect()
}

/// The rotation's record with the present facts about its ExternalSecret, and without what the last step was waiting
/// for.
fn restated(ledger: &Ledger, facts: &RotationFacts<'_>) -> Rotation {
    let mut record = ledger.companion.record.clone();
    retarget(&mut record, facts.object.target().name);
    record.synced.clone_from(&facts.object.status.synced);
    record.isolated = facts.is_isolated;
    record.leaving = facts.policy.is_leaving;

    // A delivery ends the report of an abandoned credential, unless that one has leaked.
    record.unconfirmed.extend(facts.stored.unconfirmed.intersection(&facts.policy.leaked).cloned());
    record.ended_leaks.retain(|number| facts.policy.leaked_generations.contains(number));
    if let [first] = record.generations.as_mut_slice()
        && first.number == 1
        && facts.spec.has_generators()
    {
        // With a generator, the time of the refresh is that of its values.
        first.generated = first.generated.or(facts.object.status.refresh_time);
    }
    if let Some(current) = record.current().filter(|_| facts.policy.is_annotated) {
        record.begun = current.number;
    }

    // No generation names an original credential. It is in the last one that has none of Coffer's.
    if let Some(unissued) = record.generations.iter_mut().rfind(|it| it.states.is_empty()) {
        unissued.has_original = ledger.records.values().any(|it| it.is_original && !it.is_copy);
    }

    if let Some(found) = &facts.refreshes.password_only {
        record.password_only.clone_from(found);
    }
    let acknowledged = Acknowledged::of(facts.object);
    record.password_only.retain(|it| facts.spec.has_generators() && !acknowledged.contains(&it.workload));

    record.generations.iter_mut().for_each(|generation| update_expiry(generation, &ledger.records));

    record.stuck = false;
    record.clear = false;
    record.obstacle.clear();
    record.kept_until = None;
    record
}

/// Copies the search's findings into the record, and decides what they prove about the earlier generations.
///
/// The record is the rotation's progress. It is *halted* once a workload has failed with the new value, and *stuck*
/// while it needs a person. Its `obstacle` is the message about what it waits for.
fn weigh_search(
    ledger: &Ledger,
    facts: &RotationFacts<'_>,
    now: Timestamp,
    next: &mut Advance,
) -> SearchVerdict {
    let record = &mut next.record;
    // Note whether a generation has failed since the last verified one, and which one an undo would restore.
    let has_failed = record.generations.iter().any(|it| it.failed && record.verified <= it.number);
    let fallback = fallback(record);

    // If the operator cannot search at all, the rotation is stuck.
    let mut report = match facts.report.clone() {
        Ok(report) => report,
        Err(why) => {
            mark_stuck_rolling(record, why);
            return SearchVerdict::Open;
        }
    };

    // Adjust the findings: a copy of a revoked value needs no person, and open sessions on the server delay the proof.
    if note_revoked_copies(ledger, record, &report) {
        let text =
            "a copy may still have a revoked value, which holds nothing; coffer rotate --status names it";
        next.warnings.push(("RevokedValueCopied", text.to_owned()));
        report.is_stuck = false;
    }
    next.warnings.extend(sessions::await_sessions(record, &next.watched, &facts.sessions, &mut report, now));

    let has_clients = sessions::is_held(record);
    copy_findings(&report, record);
    let Some(current) = record.generations.last_mut() else { return SearchVerdict::Open };

    // `proof` is present once two searches have found no holder, and `is_in_use` if a pod runs with the new value. The
    // arms that do not return leave the rotation stuck on its halt.
    let is_halted = !record.halt.is_empty();
    match &report.proof {
        // Somebody has stopped the failing workload, and may want to undo the rotation.
        Some(proof) if is_halted && !proof.is_in_use => {}
        // The target lacks the annotation that lists its credentials, so it may have any of them.
        Some(_) if facts.named.is_none() && !ledger.records.is_empty() => {
            record.stuck = true;
            record.obstacle = format!("Secret {} does not name its credentials; refresh it", record.target);
            return SearchVerdict::Open;
        }
        // Keep the fallback while the new value is in doubt: the server rejects it, or no pod has worked with it after
        // a failure or without a login check.
        Some(_) if let Some(fallback) = fallback.filter(|_| facts.is_rejected()) => {
            record.obstacle = format!("the server rejects the new value, so generation {fallback} is kept");
            return SearchVerdict::Untried { fallback };
        }
        Some(proof)
            if let Some(fallback) = fallback
                && (has_failed || !current.logged_in)
                && (proof.is_untried || has_failed && !proof.is_in_use) =>
        {
            record.obstacle =
                format!("no pod has worked with the new value yet, so generation {fallback} is kept");
            return SearchVerdict::Untried { fallback };
        }
        // The server's sessions show that some programs still log in with an earlier generation.
        Some(_) if has_clients => {
            current.failed = false;
            record.halt.clear();
            return SearchVerdict::OnlyClients;
        }
        // Nobody holds an earlier value, so the current generation is verified.
        Some(_) => {
            next.warnings.extend(sessions::warnings(&facts.sessions.findings));
            record.verified = current.number;
            current.failed = false;
            current.sessions_deadline = None;
            record.halt.clear();
            record.clear = false;
            record.obstacle.clear();
            return SearchVerdict::Proven;
        }
        // Without a proof, a halt makes the rotation stuck unless the last search has found nobody.
        None if is_halted && !report.is_clear => {}
        None => return SearchVerdict::Open,
    }

    let halt = record.halt.clone();
    mark_stuck_rolling(record, halt);
    SearchVerdict::Open
}

/// Copies the state of the restarts and of the last search from `report` into `record`, if that has a generation.
fn copy_findings(report: &Report, record: &mut Rotation) {
    let Some(current) = record.generations.last_mut() else { return };
    if let Some(halt) = &report.halt {
        // The first generation has replaced nothing, so it is not the cause.
        record.halt = halt.clone();
        current.failed = 1 < current.number;
        record.failed_workload = report.failed_workload.clone().or(record.failed_workload.take());
    } else if report.has_resumed {
        record.halt.clear();
    }
    record.stage = if report.has_rolled { Stage::Verifying } else { Stage::Rolling };
    record.obstacle.clone_from(&report.obstacle);
    record.clear = report.is_clear;
    record.stuck = report.is_stuck;
    if let Some(holders) = &report.holders {
        record.holders.clone_from(holders);
    }
}

/// Makes the rotation stuck in the stage `Rolling`, for this reason.
fn mark_stuck_rolling(record: &mut Rotation, obstacle: String) {
    record.stage = Stage::Rolling;
    record.stuck = true;
    record.obstacle = obstacle;
}

/// Records the copies that block the rotation if they may only have a revoked value, and returns whether it did.
///
/// Such a copy needs no person. The search starts again without the revoked values, and finds any other.
fn note_revoked_copies(ledger: &Ledger, record: &mut Rotation, report: &Report) -> bool {
    let copies = Vec::from_iter(report.holders.iter().flatten().filter(|it| it.is_copy()).cloned());
    let is_stuck_on_copies = report.is_stuck && !copies.is_empty();
    let can_ignore_more = record.revoked_copies.is_empty() && !ledger.companion.revoked.is_empty();
    if !is_stuck_on_copies || !can_ignore_more {
        return false;
    }
    record.revoked_copies = copies;
    true
}

/// Makes the generations that are no longer needed `Retiring`, which orders their revocation, and notes how those whose
/// GeneratorStates are gone have ended. `verdict` is what the searches for holders have shown.
fn release_generations(
    ledger: &Ledger,
    observed: &Observed<'_>,
    facts: &RotationFacts<'_>,
    verdict: SearchVerdict,
    now: Timestamp,
    next: &mut Advance,
) {
    let record = &mut next.record;
    // Find the generations that may go despite holders: those that no stuck holder can have read (`unread`), and those
    // for which `coffer.dev/retire-after` has passed (`overdue`). The latter get a warning first.
    let has_holders = matches!(verdict, SearchVerdict::Open | SearchVerdict::OnlyClients);
    let may_pass_holders = next.search && has_holders && !facts.is_rejected() && facts.is_running(record);
    let stuck_holders =
        facts.report.iter().find_map(|it| it.stuck_holders.as_ref()).filter(|_| may_pass_holders);
    let unread = stuck_holders.map(|it| deadline::unread(record, &it.reads)).unwrap_or_default();
    let deadlines =
        deadline::apply_deadline(record, facts.policy.retire_after.filter(|_| may_pass_holders), now);
    next.wake.extend(deadlines.next);
    for (number, time) in deadlines.warnings {
        let text =
            format!("{RETIRE_AFTER} revokes generation {number} at {}, whoever holds it", rfc3339(time));
        next.warnings.push(("RevocationScheduled", format!("{text}: {}", record.obstacle)));
    }

    // Decide whether a generation may go. A leak overrides everything. Then `coffer.dev/keep-for` keeps it, and so
    // does a program that still logs in with it, until it is overdue. Otherwise the searches decide.
    let gone_from_target =
        |name: &String| observed.credentials.get(name).filter(|it| it.presence == Presence::Absent);
    let is_released = |generation: &Generation| match verdict {
        _ if generation.states.iter().filter_map(gone_from_target).any(|it| it.is_leaked) => true,
        _ if generation.kept_until.is_some() => false,
        _ if sessions::is_in_use(generation) => deadlines.overdue.contains(&generation.number),
        SearchVerdict::Untried { fallback } => generation.number != fallback,
        SearchVerdict::OnlyClients | SearchVerdict::Proven => true,
        SearchVerdict::Open => {
            deadlines.overdue.contains(&generation.number) || unread.contains(&generation.number)
        }
    };

    let Some((current, previous)) = record.generations.split_last_mut() else { return };
    for generation in previous.iter_mut().filter(|it| !it.fate.has_ended()) {
        // Forget the replaced credentials whose GeneratorState is from a backup, because that revokes nothing.
        let is_copy = |name: &String| ledger.records.get(name).is_some_and(|it| it.is_copy);
        generation.states.retain(|name| gone_from_target(name).is_none() || !is_copy(name));

        // A spare generation stays available for an undo, because no login check has tested its successor.
        generation.spare |= verdict == SearchVerdict::Proven
            && !current.logged_in
            && outlasts_retirement(generation)
            && !facts.policy.has_leaked(generation);

        // A generation retires while it has GeneratorStates. Once they are gone, it is `Revoked` if the server has
        // confirmed each revocation, and `Unused` if not.
        let replaced_states =
            Vec::from_iter(generation.states.iter().filter(|name| gone_from_target(name).is_some()));
        let unconfirmed =
            Vec::from_iter(replaced_states.iter().filter(|name| !generation.revoked.contains(**name)));
        if replaced_states.iter().any(|name| ledger.records.contains_key(*name)) {
            if is_released(generation) {
                generation.fate = Fate::Retiring;
            }
        } else if !unconfirmed.is_empty() {
            record.unconfirmed.extend(unconfirmed.into_iter().map(ToString::to_string));
            generation.fate = Fate::Unused;
        } else if !replaced_states.is_empty() {
            generation.fate = Fate::Revoked;
        } else if generation.number < record.verified
            && (generation.kept_until.is_none() || !generation.states.is_empty())
        {
            // It has no credential, or the target still has all of them.
            generation.fate = Fate::Unused;
        }
        generation.kept_until.take_if(|_| generation.fate != Fate::Kept);
    }
}

/// Whether a good generation has only values that Coffer does not end, such as a password from a store.
fn outlasts_retirement(generation: &Generation) -> bool {
    generation.fate == Fate::Kept
        && !generation.failed
        && generation.states.is_empty()
        && generation.credentials().is_none_or(|it| it.entries.is_empty())
}

/// Completes a rotation's record once the action for each credential is known: its stage, the hold on the next refresh,
/// its history and its status. The record is the rotation's progress, which the companion stores, and `facts.stored` is
/// its version from before this step.
pub(super) fn summarize(
    ledger: &Ledger,
    observed: &Observed<'_>,
    facts: &RotationFacts<'_>,
    now: Timestamp,
    plan: &mut Plan,
) {
    let Plan { actions, rotation: next, .. } = plan;
    let record = &mut next.record;
    if record.stage == Stage::Finished {
        correct_finished_stage(ledger, observed, actions, record, now);
    }
    if record.halt.is_empty() {
        record.failed_workload = None;
    }
    after_delivery::note(record, now);

    // Note what would keep an emergency rotation from replacing the current credential if it leaked.
    record.emergency_obstacle = server::emergency_obstacle(ledger, facts, &mut next.wake, now);
    next.warnings.extend(keep_for_warning(record, facts));

    // Make the next refresh wait while too many credentials are valid, and note whether refreshes are stuck.
    hold_or_report_refresh(facts, now, next);
    let record = &mut next.record;

    // Reconcile again when the restarts become urgent. Restart and search only if that is possible and not paused.
    next.wake.extend(urgency(record));
    next.search &= facts.is_running(record);
    next.reserved = reserved_for_rotation(ledger, facts, record);

    // Update the history, with the cause of the last delivery.
    let is_emergency = facts.stored.current().is_some_and(|it| facts.policy.has_leaked(it));
    let trigger = if is_emergency { Trigger::Emergency } else { facts.refreshes.trigger };
    history::update(facts.stored, record, trigger, now);

    // Forecast when the next credential will be issued.
    let target_credentials = facts.named.cloned().unwrap_or_default();
    let lease_lifetimes = ledger::terms(&ledger.records);
    record.next = forecast::next_issue(
        (facts.object, facts.spec),
        &target_credentials,
        &lease_lifetimes,
        facts.refreshes.last,
    );

    // Derive the status, and note how far the last request of `coffer rotate` has come.
    let status = status::of(facts.object, record, now);
    status.note_in(record);
    record.request = receipt::of(facts.object, record, &status);
}

/// The warning that `coffer.dev/keep-for` needs more valid credentials than there can be at a time. It is given only if
/// that time has changed or a rotation has begun in this step.
fn keep_for_warning(record: &Rotation, facts: &RotationFacts<'_>) -> Option<(&'static str, String)> {
    if record.keep_for == facts.stored.keep_for && record.begun == facts.stored.begun {
        return None;
    }
    let slots = if facts.has_two_slots { 2 } else { MAX_LIVE };
    keep::exhaustion(record, facts.spec, slots).map(|text| ("KeepForTooLong", text))
}

/// Holds the next refresh while too many credentials are valid, and notes in the record whether refreshes are stuck.
fn hold_or_report_refresh(facts: &RotationFacts<'_>, now: Timestamp, next: &mut Advance) {
    let record = &mut next.record;
    // Nothing is retired before a delivery, so a refresh that has yet to deliver would wait for ever.
    let may_wait = facts.policy.reach == Reach::Cluster
        && facts.is_delivered
        && !awaits_successor(facts.policy, facts.named);
    next.hold = (may_wait && is_full(record))
        .then(|| format!("{MAX_LIVE} credentials are valid already, and {}", record.obstacle));

    let lacks_slot = may_wait && facts.object.status.conditions.iter().any(|it| it.reason == WAITING);
    let refresh = (facts.refreshes.failing.clone(), next.hold.is_some() || lacks_slot);
    next.wake.extend(failing::note(facts.object, (facts.stored, record), refresh, now));
}

/// The credentials that a refresh must not retire: those of an unfinished rotation, and those that were issued
/// to be retired when unused, unless this operator cannot search for their holders at all.
fn reserved_for_rotation(ledger: &Ledger, facts: &RotationFacts<'_>, record: &Rotation) -> Reserved {
    let is_searched = |state: &Record| state.reach == Reach::Cluster && facts.report.is_ok();
    let searched = ledger.records.iter().filter(|(_, it)| is_searched(it));
    Reserved::States(searched.map(|(name, _)| name.clone()).chain(unsettled(record)).collect())
}

/// Moves a `Finished` record back to an earlier stage while a credential is being revoked, has returned, or is kept.
fn correct_finished_stage(
    ledger: &Ledger,
    observed: &Observed<'_>,
    actions: &BTreeMap<String, Action>,
    record: &mut Rotation,
    now: Timestamp,
) {
    let unfinished = open_revocation(ledger, observed, actions).or_else(|| undone_revocation(record, now));
    if let Some(Unfinished { stage, is_stuck, obstacle }) = unfinished {
        record.stage = stage;
        record.stuck = is_stuck;
        record.obstacle = obstacle;
        record.kept_until = None;
    } else if let Some(end) = record.kept_until.filter(|_| record.keep_for.is_some()) {
        // Only an explicit `keep-for` prolongs the rotation. During the default time, it counts as finished.
        record.stage = Stage::Retiring;
        record.obstacle = format!("{KEEP_FOR} keeps a replaced credential valid until {}", rfc3339(end));
    }
}

/// What a rotation waits for while its server has enabled a credential that was revoked before.
fn undone_revocation(record: &Rotation, now: Timestamp) -> Option<Unfinished> {
    let since = record.revocations.iter().filter_map(|it| it.returned).min()?;
    let obstacle = "the server has enabled a revoked credential again, as after a restore".to_owned();
    let is_stuck = REVOCATION_LIMIT <= schedule::span(since, now);
    Some(Unfinished { stage: Stage::Retiring, is_stuck, obstacle })
}

/// What a rotation waits for while a revocation has failed, is under way, or cannot be ordered for lack of values.
fn open_revocation(
    ledger: &Ledger,
    observed: &Observed<'_>,
    actions: &BTreeMap<String, Action>,
) -> Option<Unfinished> {
    let revoking = in_state(ledger, observed, State::Revoking);
    let failures = revoking.iter().filter_map(|name| Some((name, ledger.records[*name].failure.as_ref()?)));
    if let Some((name, failure)) = failures.max_by_key(|(_, it)| it.is_stuck) {
        let obstacle = format!("GeneratorState {name} cannot be revoked: {}", failure.message);
        return Some(Unfinished { stage: Stage::Retiring, is_stuck: failure.is_stuck, obstacle });
    }

    let ordered = actions.iter().filter(|(_, it)| matches!(it, Action::Order(_))).map(|(name, _)| name);
    if let Some(name) = ordered.chain(revoking).min() {
        let obstacle = format!("GeneratorState {name} is being revoked");
        return Some(Unfinished { stage: Stage::Retiring, is_stuck: false, obstacle });
    }

    let (name, _) = actions.iter().find(|(_, it)| matches!(it, Action::Keep(Hold::LostValues, _)))?;
    let obstacle = format!(
        "the companion lacks the values of GeneratorState {name}, so they cannot be found in a store's values or in \
         a copy. To revoke it once nothing uses it, set its spec.garbageCollectionDeadline to a past time"
    );
    Some(Unfinished { stage: Stage::Verifying, is_stuck: true, obstacle })
}

/// Whether an ExternalSecret that has lost `coffer.dev/retire` still needs its companion.
pub(crate) fn needs_companion(ledger: &Ledger) -> bool {
    ledger.records.values().any(|it| it.needs_values() || it.term.is_some() && !it.ends_by_expiry())
        || is_unfinished(&ledger.companion.record)
        || !ledger.companion.record.unconfirmed.is_empty()
}

/// Records the name of the target. After a rename, the former target becomes a holder, because its pods keep its
/// values.
fn retarget(record: &mut Rotation, target: String) {
    let former = std::mem::replace(&mut record.target, target);
    let holder = HolderName { namespace: None, kind: "Secret".to_owned(), name: former.clone() };
    if !former.is_empty() && former != record.target && !record.holders.contains(&holder) {
        record.holders.push(holder);
    }
}

/// Sets the expiry times of `generation` from the present terms of its credentials.
fn update_expiry(generation: &mut Generation, states: &BTreeMap<String, Arc<Record>>) {
    let record = generation.credentials().unwrap_or_default();
    let terms = record.entries.values().filter(|_| generation.fate != Fate::Revoked);
    let terms = terms.filter_map(|it| expiry::term(it, states.get(&it.state).and_then(|state| state.term)));
    let terms = Vec::from_iter(terms);

    generation.expires = terms.iter().map(|term| term.expires).min();
    let failing = terms.iter().filter(|term| term.failing).filter_map(|term| {
        let granted = schedule::span(term.renewed.unwrap_or(generation.delivered), term.expires);
        term.expires.checked_sub(LAST_CALL.min(granted / 3)).ok()
    });
    generation.lapsing = failing.min();
    generation.limit = terms.iter().filter_map(|term| term.limit).min();
}

/// The time from which restarts wait neither for a failed workload nor for their window, because the earlier values
/// that work are about to end.
pub(crate) fn urgency(record: &Rotation) -> Option<Timestamp> {
    let Generation { delivered, lapsing, .. } = *record.current()?;
    let in_use = record.previous().iter().filter(|it| record.verified <= it.number);
    let (doubtful, good): (Vec<_>, Vec<_>) = in_use.partition(|it| it.failed || it.interrupted);

    let urgent_from = |earlier: &Generation| {
        let end = if earlier.fate == Fate::Kept { earlier.limit.or(earlier.expires)? } else { delivered };
        let last_call = end.checked_sub(LAST_CALL.min(schedule::span(delivered, end) / 2)).ok()?;
        // A restart gains nothing if the new lease is about to lapse too.
        let lapses_first = earlier.lapsing.filter(|_| lapsing.is_none() || earlier.expires < lapsing);
        Some(lapses_first.map_or(last_call, |time| time.min(last_call)))
    };
    let relied_on = if good.is_empty() { doubtful } else { good };
    let times: Option<Vec<_>> = relied_on.into_iter().map(urgent_from).collect();
    times?.into_iter().max()
}

/// Whether a rotation has begun, and the searches have yet to prove that nobody holds an earlier value. The first
/// generation is no rotation.
fn is_unfinished(record: &Rotation) -> bool {
    record.verified.max(1) < record.begun
}

/// The GeneratorStates that pods may still need, because a rotation has begun and has not been verified.
fn unsettled(record: &Rotation) -> BTreeSet<String> {
    let open = record.generations.iter().filter(|it| is_unfinished(record) && it.number <= record.begun);
    open.flat_map(|it| it.states.clone()).collect()
}

/// Whether one more credential would exceed [`MAX_LIVE`].
fn is_full(record: &Rotation) -> bool {
    let live = record.generations.iter().filter(|it| matches!(it.fate, Fate::Current | Fate::Kept));
    MAX_LIVE <= BTreeSet::from_iter(live.map(|it| &it.states).filter(|it| !it.is_empty())).len()
}
