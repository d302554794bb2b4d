//! Advances the stage of a rotation, and gathers the facts about each credential for [`decide`]. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coffer_model::annotations::credentials::{FailedRevocation, Term};
use coffer_model::annotations::rotation::{Fate, Generation, Rotation, Stage};
use coffer_types::time::Timestamp;

use super::held::{self, Deadlines};
use crate::context::schedule;
use crate::credential::decide::{self, Hold, Phase, Revocable, decide};
use crate::expiry;
use crate::external_secret::holder_search::Report;

/// The generations with a valid credential at which a refresh waits.
pub(super) const MAX_LIVE: usize = 4;

/// The time before the end of a credential in which its holders are restarted in any case.
const LAST_CALL: Duration = Duration::from_secs(900);

/// A GeneratorState of the ExternalSecret.
#[derive(Debug, Clone, Default)]
pub(super) struct Recorded {
    pub(super) term: Option<Term>,
    /// Whether its revocation has been ordered.
    pub(super) is_doomed: bool,
    /// Why that revocation has failed.
    pub(super) failure: Option<FailedRevocation>,
    /// Whether it was copied or restored, so that it revokes nothing.
    pub(super) is_copy: bool,
    /// Whether Coffer has not issued it, so that no target names it.
    pub(super) is_original: bool,
    /// Whether it awaits a rotation, and nothing says that it was delivered.
    pub(super) is_unconfirmed: bool,
    /// Whether its values are saved before any delivery, so that their absence shows an interrupted issue.
    pub(super) is_saved_first: bool,
    /// Whether it was delivered with the promise that its copies are searched for.
    pub(super) needs_values: bool,
}

pub(super) struct Facts<'a> {
    pub(super) states: &'a BTreeMap<String, Recorded>,
    /// Whether the target has the values of the last generation.
    pub(super) is_delivered: bool,
    /// Whether the periodic check finds that the server rejects them.
    pub(super) is_rejected: bool,
    /// The states that may be in the target now or later. `None` if the target does not name them.
    pub(super) in_use: Option<BTreeSet<&'a str>>,
    pub(super) emergency: BTreeSet<&'a str>,
    /// What the search for holders has found for the last generation, or why there is none.
    pub(super) report: Result<&'a Report, &'a str>,
    /// The team's deadline, while the operator restarts the holders.
    pub(super) retire_after: Option<Duration>,
    pub(super) now: Timestamp,
}

impl Facts<'_> {
    /// Whether the target is known not to have the credential of this GeneratorState, now or later.
    fn is_free(&self, name: &str) -> bool {
        self.in_use.as_ref().is_some_and(|in_use| !in_use.contains(name))
    }
}

#[derive(Default)]
pub(super) struct Orders {
    /// To be carried out after the record is stored, which rules out their undo.
    pub(super) retire: Vec<(String, Revocable)>,
    /// Whether holders have to be restarted and searched for.
    pub(super) search: bool,
    pub(super) deadlines: Deadlines,
}

/// Notes the name of the target. One that was renamed becomes a holder, because its pods keep its values.
pub(super) fn retarget(record: &mut Rotation, target: String) {
    let former = std::mem::replace(&mut record.target, target);
    let holder = format!("Secret/{former}");
    if !former.is_empty() && former != record.target && !record.holders.contains(&holder) {
        record.holders.push(holder);
    }
}

/// Brings `record` up to date.
pub(super) fn advance(record: &mut Rotation, facts: &Facts<'_>) -> Orders {
    record.generations.iter_mut().for_each(|generation| update_expiry(generation, facts.states));
    (record.stuck, record.clear, record.obstacle) = Default::default();
    if record.generations.is_empty() || !facts.is_delivered {
        record.stage = Stage::Delivering;
        record.obstacle = format!("Secret {} does not have the values of the last refresh", record.target);
        return Orders::default();
    }

    let strays = facts.states.iter().filter(|(name, _)| facts.is_free(name) && !is_listed(record, name));
    let undecided = strays.filter(|(_, state)| !state.is_doomed);
    let (unknown, unused): (Vec<_>, Vec<_>) = undecided.partition(|(_, state)| state.needs_values);
    let has_kept = record.previous().iter().any(|it| it.fate == Fate::Kept);
    let needs_proof = !record.is_verified() || has_kept || !unused.is_empty();
    let evidence = if needs_proof { judge(record, facts) } else { Evidence::Open };

    let deadlines = update_fates(record, facts, evidence);
    let mut retire = Vec::new();
    for (name, state) in facts.states {
        let proof = decide(facts_of_state((name, state), record, facts, evidence)).proof();
        retire.extend(proof.map(|proof| (name.clone(), proof)));
    }

    let search = needs_proof && evidence != Evidence::Proven;
    if !search {
        set_stage(
            record,
            facts,
            retire.first().map(|(name, _)| name),
            unknown.first().map(|(name, _)| *name),
        );
    }
    retire.retain(|(name, _)| !facts.states[name].is_doomed);
    Orders { retire, search: search && facts.report.is_ok(), deadlines }
}

fn is_listed(record: &Rotation, state: &String) -> bool {
    record.generations.iter().any(|it| it.states.contains(state))
}

/// Notes which of the earlier generations are retired, and how those without a GeneratorState have ended.
fn update_fates(record: &mut Rotation, facts: &Facts<'_>, evidence: Evidence) -> Deadlines {
    let may_pass_holders = evidence == Evidence::Open && !facts.is_rejected;
    let pinned = facts.report.ok().and_then(|it| it.pinned.as_ref()).filter(|_| may_pass_holders);
    let unread = pinned.map(|it| held::unread(record, &it.reads)).unwrap_or_default();
    let deadlines = held::apply_deadline(record, facts.retire_after.filter(|_| may_pass_holders), facts.now);

    let Some((current, previous)) = record.generations.split_last_mut() else { return deadlines };
    for generation in previous.iter_mut().filter(|it| !it.fate.has_ended()) {
        let number = generation.number;
        generation
            .states
            .retain(|name| !(facts.is_free(name) && facts.states.get(name).is_some_and(|it| it.is_copy)));
        generation.spare |= evidence == Evidence::Proven
            && !current.logged_in
            && generation.fate == Fate::Kept
            && !generation.failed
            && generation.states.is_empty()
            && generation.credentials().is_none_or(|it| it.entries.is_empty());

        let own = Vec::from_iter(generation.states.iter().filter(|name| facts.is_free(name)));
        let unconfirmed = Vec::from_iter(own.iter().filter(|name| !generation.revoked.contains(**name)));
        if own.iter().any(|name| facts.states.contains_key(*name)) {
            let known = decide::Facts {
                phase: if evidence == (Evidence::Untried { fallback: number }) {
                    Phase::WayBack
                } else {
                    Phase::Replaced
                },
                is_leaked: own.iter().any(|name| facts.emergency.contains(name.as_str())),
                is_overdue: deadlines.overdue.contains(&number),
                hold: (evidence == Evidence::Open && !unread.contains(&number)).then_some(Hold::Rotation),
            };
            if decide(known).proof().is_some() {
                generation.fate = Fate::Retiring;
            }
        } else if !unconfirmed.is_empty() {
            record.unconfirmed.extend(unconfirmed.into_iter().map(ToString::to_string));
            generation.fate = Fate::Unused;
        } else if !own.is_empty() {
            generation.fate = Fate::Revoked;
        } else if number < record.verified {
            generation.fate = Fate::Unused;
        }
    }
    deadlines
}

fn facts_of_state(
    (name, state): (&String, &Recorded),
    record: &Rotation,
    facts: &Facts<'_>,
    evidence: Evidence,
) -> decide::Facts {
    // An early refresh keeps the credentials that are not expiring, so generations can share them.
    let has_fate = |fate| record.generations.iter().any(|it| it.fate == fate && it.states.contains(name));
    let hold = match is_listed(record, name) {
        true => (has_fate(Fate::Kept) || !has_fate(Fate::Retiring)).then_some(Hold::Rotation),
        false if state.needs_values => Some(Hold::LostValues),
        false => (evidence != Evidence::Proven).then_some(Hold::Rotation),
    };
    decide::Facts {
        phase: if facts.is_free(name) { Phase::Replaced } else { Phase::Current },
        is_leaked: facts.emergency.contains(name.as_str()),
        is_overdue: state.is_doomed,
        hold,
    }
}

/// Sets the stage once no search is needed. A GeneratorState is `ending`, and the values of another are `unknown`.
fn set_stage(record: &mut Rotation, facts: &Facts<'_>, ending: Option<&String>, unknown: Option<&String>) {
    let failures = facts.states.iter().filter(|(_, it)| it.is_doomed);
    let failure = failures
        .filter_map(|(name, it)| Some((name, it.failure.as_ref()?)))
        .max_by_key(|(_, it)| it.is_stuck);
    match (ending, unknown) {
        (Some(_), _) if let Some((name, failure)) = failure => {
            (record.stage, record.stuck) = (Stage::Retiring, failure.is_stuck);
            record.obstacle = format!("GeneratorState {name} cannot be revoked: {}", failure.message);
        }
        (Some(name), _) => {
            record.stage = Stage::Retiring;
            record.obstacle = format!("GeneratorState {name} is being revoked");
        }
        (None, Some(name)) => {
            (record.stage, record.stuck) = (Stage::Verifying, true);
            record.obstacle = format!(
                "the companion lacks the values of GeneratorState {name}, so their copies cannot be found. To \
                 revoke it anyway, set its spec.garbageCollectionDeadline to a past time"
            );
        }
        (None, None) => record.stage = Stage::Finished,
    }
}

/// What the searches have shown about all earlier generations.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Evidence {
    /// Somebody may hold an earlier value, or want to undo the rotation.
    Open,
    /// Nobody holds one, but the current one may not work. The generation of this number stays for an undo.
    Untried {
        fallback: u64,
    },
    Proven,
}

/// The number of the oldest good generation that is kept.
pub(super) fn fallback(record: &Rotation) -> Option<u64> {
    record.previous().iter().find(|it| it.fate == Fate::Kept && !it.failed).map(|it| it.number)
}

/// Notes what the search has found.
fn judge(record: &mut Rotation, facts: &Facts<'_>) -> Evidence {
    let has_failed = record.generations.iter().any(|it| it.failed && record.verified <= it.number);
    let fallback = fallback(record);
    let Some(current) = record.generations.last_mut() else { return Evidence::Open };
    let report = match facts.report {
        Ok(report) => report,
        Err(why) => {
            (record.stage, record.stuck, record.obstacle) = (Stage::Rolling, true, why.to_owned());
            return Evidence::Open;
        }
    };
    if let Some(halt) = &report.halt {
        // The first generation has replaced nothing, so it is not the cause.
        (record.halt, current.failed) = (halt.clone(), 1 < current.number);
    } else if report.has_resumed {
        record.halt.clear();
    }
    record.stage = if report.has_rolled { Stage::Verifying } else { Stage::Rolling };
    record.obstacle.clone_from(&report.obstacle);
    (record.clear, record.stuck) = (report.is_clear, report.is_stuck);
    if let Some(holders) = &report.holders {
        record.holders.clone_from(holders);
    }
    let is_halted = !record.halt.is_empty();
    match &report.proof {
        // Somebody has stopped the failing workload, and may want to undo the rotation.
        Some(proof) if is_halted && !proof.is_in_use => {}
        Some(_) if facts.in_use.is_none() && !facts.states.is_empty() => {
            record.stuck = true;
            record.obstacle = format!("Secret {} does not name its credentials; refresh it", record.target);
            return Evidence::Open;
        }
        Some(_) if let Some(fallback) = fallback.filter(|_| facts.is_rejected) => {
            record.obstacle = format!("the server rejects the new value, so generation {fallback} is kept");
            return Evidence::Untried { fallback };
        }
        Some(proof)
            if let Some(fallback) = fallback
                && (has_failed || !current.logged_in)
                && (proof.is_untried || has_failed && !proof.is_in_use) =>
        {
            record.obstacle =
                format!("no pod has worked with the new value yet, so generation {fallback} is kept");
            return Evidence::Untried { fallback };
        }
        Some(_) => {
            (record.verified, current.failed) = (current.number, false);
            (record.halt, record.clear, record.obstacle) = Default::default();
            return Evidence::Proven;
        }
        None if is_halted && !report.is_clear => {}
        None => return Evidence::Open,
    }
    (record.stage, record.stuck, record.obstacle) = (Stage::Rolling, true, record.halt.clone());
    Evidence::Open
}

fn update_expiry(generation: &mut Generation, states: &BTreeMap<String, Recorded>) {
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

/// From when a halt or a window does more harm than a restart, because the values that work are about to end.
pub(super) fn urgency(record: &Rotation) -> Option<Timestamp> {
    let Generation { delivered, lapsing, .. } = *record.current()?;
    let (doubtful, good): (Vec<_>, Vec<_>) = record
        .previous()
        .iter()
        .filter(|it| record.verified <= it.number)
        .partition(|it| it.failed || it.interrupted);
    let time = |it: &Generation| {
        let end = if it.fate == Fate::Kept { it.limit.or(it.expires)? } else { delivered };
        let call = end.checked_sub(LAST_CALL.min(schedule::span(delivered, end) / 2)).ok()?;
        // A restart gains nothing if the new lease is about to lapse too.
        Some(
            it.lapsing
                .filter(|_| lapsing.is_none() || it.expires < lapsing)
                .map_or(call, |time| time.min(call)),
        )
    };
    let times: Option<Vec<_>> = if good.is_empty() { doubtful } else { good }.into_iter().map(time).collect();
    times?.into_iter().max()
}

/// Whether a rotation has begun and has no proof yet. The first generation is no rotation.
pub(super) fn is_unfinished(record: &Rotation) -> bool {
    record.verified.max(1) < record.begun
}

/// The GeneratorStates that pods may need because of such a rotation.
pub(super) fn unsettled(record: &Rotation) -> BTreeSet<String> {
    let open = record.generations.iter().filter(|it| is_unfinished(record) && it.number <= record.begun);
    open.flat_map(|it| it.states.clone()).collect()
}

/// Whether one more credential would exceed [`MAX_LIVE`].
pub(super) fn is_full(record: &Rotation) -> bool {
    let live = record.generations.iter().filter(|it| matches!(it.fate, Fate::Current | Fate::Kept));
    MAX_LIVE <= BTreeSet::from_iter(live.map(|it| &it.states).filter(|it| !it.is_empty())).len()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::external_secret::holder_search::Unheld;

    #[test]
    fn the_fallback_keeps_a_credential_that_a_retired_generation_shares() {
        let generations = json!([{"number": 1, "fate": "kept", "states": ["a1", "b1"]},
            {"number": 2, "fate": "kept", "states": ["a2", "b1"]}, {"number": 3, "states": ["a3", "b3"]}]);
        let mut record: Rotation = serde_json::from_value(json!({"generations": generations})).unwrap();
        let states = ["a1", "a2", "a3", "b1", "b3"].map(|it| (it.to_owned(), Recorded::default())).into();
        let report = Report { proof: Some(Unheld::untried()), ..Report::waiting() };
        let facts = Facts {
            states: &states,
            is_delivered: true,
            is_rejected: false,
            in_use: Some(["a3", "b3"].into()),
            emergency: BTreeSet::new(),
            report: Ok(&report),
            retire_after: None,
            now: Timestamp::UNIX_EPOCH,
        };
        assert_eq!(Vec::from_iter(advance(&mut record, &facts).retire.iter().map(|(name, _)| name)), ["a2"]);
    }
}
