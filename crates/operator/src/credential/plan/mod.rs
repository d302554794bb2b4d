//! Decides what happens to each credential. Pure.
//!
//! [`plan`] gets the records and the facts. It derives each credential's [`State`], and [`action`] has the rules.
//! One rule ends a replaced credential: no running process or copy can have it. Without a rotation, `previous` also keeps the
//! latest ones. A rotation (`when_unused`) searches further, and has a least time (`keep`), a latest time (`deadline`),
//! the findings of surveys (`server`), those of `sessions`, and a `status`.
//! `request` says whether a request of `coffer rotate` may run, and how it has ended.
//!
//! The invariants in `docs/rotation/rotate.md` have these details:
//!
//! - An unclear search counts as a holder, and a new session outweighs a search.
//! - A lost, copied or restored record never authorizes a revocation, because another cluster may be using the
//!   credential. It is reported instead.
//! - An emergency restarts one workload at a time although the old credential has ended, so that a bad value does not
//!   reach them all.

pub(crate) mod after_delivery;
pub(crate) mod clients;
mod deadline;
pub(crate) mod expiry;
pub(crate) mod failing;
pub(crate) mod findings;
mod forecast;
pub(crate) mod history;
mod hold;
mod keep;
pub(crate) mod predecessor;
pub(crate) mod previous;
#[expect(missing_docs, reason = "the names of its plain fields and variants say what they are")]
pub mod request;
pub(crate) mod revocation;
pub(crate) mod scope;
mod server;
pub(crate) mod sessions;
pub(crate) mod status;
#[cfg(test)]
mod tests;
pub(crate) mod when_unused;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coffer_model::annotations::hand_made::Validity;
use coffer_model::annotations::rotation::Rotation;
use coffer_types::time::Timestamp;
use serde_json::Value as Json;

pub(crate) use self::hold::Hold;
use self::previous::IssueFacts;
use self::revocation::NAMESPACE_LIMIT;
use self::when_unused::{Advance, RotationFacts};
use super::ledger::owner::Policy;
use super::ledger::record::{Record, Replacement};
use super::ledger::{Edit, Ledger};

/// The state of a credential that has a record. It leaves `Revoking` as revoked or abandoned, and its record then
/// goes: see [`revocation::Conclusion`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    /// The credential is issued, and waits for its check or its delivery.
    Prepared,
    /// The destination has the credential, or may have.
    Current,
    /// The credential is valid, but its destination has another one, or its owner is gone. An undo can restore it.
    Replaced,
    /// The revocation has been ordered, and the server has not confirmed it.
    Revoking,
}

impl State {
    fn of(record: &Record, seen: &Seen) -> Self {
        match seen.presence {
            Presence::Delivered => Self::Current,
            Presence::Awaited => Self::Prepared,
            Presence::Absent if record.deadline.is_some() => Self::Revoking,
            Presence::Absent => Self::Replaced,
        }
    }
}

/// What was observed in the cluster for one plan, in addition to the stored records of the credentials.
pub(crate) struct Observed<'a> {
    pub(crate) occasion: Occasion<'a>,
    /// The facts about each credential, by the name of its GeneratorState. Nothing happens to one that was not
    /// observed.
    pub(crate) credentials: BTreeMap<String, Seen>,
}

/// The event after which the operator decides which credentials to keep or revoke.
#[derive(Clone, Copy)]
pub(crate) enum Occasion<'a> {
    /// A rotating ExternalSecret is reconciled.
    Rotation(&'a RotationFacts<'a>),
    /// An owner without a rotation has delivered new values.
    Delivery(&'a IssueFacts),
    /// The server allows no further credential. The decision is about the recorded ones that it has.
    FullServer { issue: &'a IssueFacts, has_leftover: bool },
    /// No destination has the credentials: a PushSecret has deleted them from its stores, or they only await processes.
    Withdrawal,
    /// A refresh has no more use for a credential that it has issued.
    Discard { is_recorded: bool },
    /// A GeneratorState is being deleted. If its namespace is too, `namespace_wait` is the time since its last pod.
    Deletion { namespace_wait: Option<Duration> },
}

/// What was observed about one credential.
#[derive(Clone, Default)]
pub(crate) struct Seen {
    pub(crate) presence: Presence,
    /// Whether an emergency rotation names the credential as leaked, so that it is revoked whoever holds it.
    pub(crate) is_leaked: bool,
    /// The GeneratorState of a kept credential that the server knows by the same identifier as this one.
    pub(crate) twin: Option<String>,
    /// Who else may have the credential. A rotation's search covers whole generations, and is in [`RotationFacts`].
    pub(crate) holder: Option<Hold>,
    /// The IDs of the other ExternalSecrets and PushSecrets that may have read the credential. `None` if they were not
    /// looked for.
    pub(crate) readers: Option<BTreeSet<String>>,
    /// The copies to record. `None` if they were not looked for.
    pub(crate) copies: Option<Vec<String>>,
}

/// Whether the destination of a living owner has a credential. The target of a deleted owner is only a holder.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Presence {
    /// The destination has the secret from any source, or nothing shows that it does not.
    Delivered,
    /// A refresh is about to write the credential.
    Awaited,
    #[default]
    Absent,
}

impl Presence {
    pub(crate) fn delivered_if(is_delivered: bool) -> Self {
        if is_delivered { Self::Delivered } else { Self::Absent }
    }
}

/// What to do with one credential.
pub(crate) enum Action {
    /// The credential stays valid. The edits record what the end of this hold will depend on.
    Keep(Hold, Vec<Edit>),
    /// The edits order the revocation. The deadline in them deletes the GeneratorState, which leads to
    /// [`Self::Revoke`].
    Order(Vec<Edit>),
    /// The caller sends the revocation to the server now.
    Revoke(Revocable),
    /// The lease is no longer renewed, which the edits record.
    Expire(Vec<Edit>),
    /// The record goes and the credential may stay valid, for this reason.
    Abandon(String),
}

impl Action {
    /// The edits that this action writes to the GeneratorState.
    pub(crate) fn edits(&self) -> &[Edit] {
        match self {
            Self::Keep(_, edits) | Self::Order(edits) | Self::Expire(edits) => edits,
            Self::Revoke(_) | Self::Abandon(_) => &[],
        }
    }
}

/// The proof that the plan allows a credential's revocation. Only [`plan`] constructs it.
pub(crate) struct Revocable(());

/// The decisions of one call of [`plan`].
#[derive(Default)]
pub(crate) struct Plan {
    /// The action for each GeneratorState, by its name. On a full server, only the first credential in line has one.
    pub(crate) actions: BTreeMap<String, Action>,
    /// For [`Occasion::Rotation`], the new record of the rotation. It is stored before any action is taken, so that no
    /// undo can restore what the actions revoke.
    pub(crate) rotation: Advance,
    /// The revoked credentials that their server has again. Each gets a new record.
    pub(crate) returned: Vec<Returned>,
}

/// A revoked credential that its server has enabled again, as after a restore.
pub(crate) struct Returned {
    /// The GeneratorState whose periodic listing of the server has found the credential.
    pub(crate) surveyor: String,
    /// The `spec.state` that identifies the credential on its server.
    pub(crate) mark: Json,
    pub(crate) action: Action,
}

/// Decides what happens to each observed credential of `ledger`.
pub(crate) fn plan(ledger: &Ledger, observed: &Observed<'_>, now: Timestamp) -> Plan {
    let mut rotation = Advance::default();
    let needs: Needs<'_> = match observed.occasion {
        Occasion::Rotation(facts) => when_unused::advance(ledger, observed, facts, now, &mut rotation),
        Occasion::Delivery(issue) => previous::after_delivery(ledger, issue),
        Occasion::FullServer { issue, has_leftover } => {
            previous::first_in_line(ledger, observed, issue, has_leftover)
        }
        Occasion::Withdrawal | Occasion::Discard { .. } | Occasion::Deletion { .. } => {
            ledger.records.keys().map(|name| (name, None)).collect()
        }
    };
    let actions = needs.into_iter().filter_map(|(name, need)| {
        let credential = (&**ledger.records.get(name)?, observed.credentials.get(name)?);
        Some((name.clone(), action(credential, need, observed.occasion, now)))
    });

    let mut plan = Plan { actions: actions.collect(), rotation, returned: Vec::new() };
    if let Occasion::Rotation(facts) = observed.occasion {
        for (surveyor, revocation) in server::returned(ledger, facts, &mut plan.rotation, now) {
            let seen = Seen { is_leaked: revocation.leaked, ..Seen::default() };
            plan.returned.push(Returned {
                surveyor,
                mark: revocation.mark,
                action: revoke(&seen, observed.occasion, now),
            });
        }
        when_unused::summarize(ledger, observed, facts, now, &mut plan);
    }
    plan
}

/// The names of the credentials to decide about, each with the reason for which its owner's policy still needs it.
type Needs<'a> = Vec<(&'a String, Option<Hold>)>;

/// Decides whether one credential is kept, revoked or abandoned. `need` says why its owner's policy still needs it. The
/// first rule that matches applies. One thing comes before them: a person can set `spec.garbageCollectionDeadline` of
/// any GeneratorState. That deletes the state, whose target is then only a holder, so rule 3 revokes even a credential
/// that was current.
fn action(
    (record, seen): (&Record, &Seen),
    need: Option<Hold>,
    occasion: Occasion<'_>,
    now: Timestamp,
) -> Action {
    // Outside a rotation, a lease expires where any other credential is revoked or abandoned.
    let expires = record.ends_by_expiry() && !matches!(occasion, Occasion::Rotation(_));
    let or_expire = |action| if expires { expire(record, occasion, now) } else { action };

    // 1. A copied or restored record revokes nothing, because its original may be in use.
    if record.is_copy && matches!(occasion, Occasion::Deletion { .. }) {
        let why =
            "this state is a copy, so its original may still need it, or have revoked it and freed its name";
        return or_expire(Action::Abandon(why.to_owned()));
    }

    // 2. No plan orders the end of what the destination has or is about to get, not even an emergency.
    if matches!(State::of(record, seen), State::Prepared | State::Current) {
        return Action::Keep(Hold::Current, Vec::new());
    }

    // 3. An emergency, or the deadline of its GeneratorState, overrides the policy and every holder.
    if seen.is_leaked || record.is_past_deadline(now) {
        return revoke(seen, occasion, now);
    }

    // 4. It is revoked when neither the policy nor a holder needs it.
    let replacement = replacement(record, seen, need.as_ref(), occasion, now);
    let Some(hold) = need.or_else(|| seen.holder.clone()) else {
        return or_expire(revoke(seen, occasion, now));
    };

    // 5. A namespace that is being deleted does not wait for ever.
    let mut notes = reader_notes(record, seen, &hold, now);
    notes.extend(seen.copies.clone().filter(|it| *it != record.copy_names).map(Edit::Copies));
    notes.extend((replacement != record.replacement).then_some(Edit::Replacement(replacement)));
    if let Occasion::Deletion { namespace_wait: Some(wait) } = occasion
        && notes.is_empty()
        && (NAMESPACE_LIMIT <= wait || hold.outlasts_namespace())
    {
        return or_expire(Action::Abandon(format!("its namespace was deleted, and {hold}")));
    }
    Action::Keep(hold, notes)
}

/// Whether the holders of a deleted GeneratorState can change its action. If not, the caller skips the search for them,
/// which lists the whole cluster.
pub(crate) fn depends_on_holders(record: &Record, now: Timestamp) -> bool {
    !record.is_copy && !record.is_past_deadline(now)
}

/// The action that ends a credential. A revocation is normally recorded first, so that it survives a kill, and then
/// carried out by the controller of that record.
fn revoke(seen: &Seen, occasion: Occasion<'_>, now: Timestamp) -> Action {
    if let Some(twin) = &seen.twin {
        return Action::Abandon(format!(
            "its revocation would also end GeneratorState {twin}, which has the same identifier"
        ));
    }

    let time = match occasion {
        Occasion::Deletion { .. } | Occasion::Discard { is_recorded: false } => {
            return Action::Revoke(Revocable(()));
        }
        Occasion::Delivery(issue) => now.checked_add(issue.grace_period).unwrap_or(Timestamp::MAX),
        // No jump of the clock can put this deadline into the future.
        Occasion::Rotation(_)
        | Occasion::FullServer { .. }
        | Occasion::Withdrawal
        | Occasion::Discard { is_recorded: true } => Timestamp::UNIX_EPOCH,
    };

    let mut edits = vec![Edit::Revoke(time)];
    if seen.is_leaked {
        edits.push(Edit::Leaked);
    }
    Action::Order(edits)
}

/// The action that leaves a lease to expire.
fn expire(record: &Record, occasion: Occasion<'_>, now: Timestamp) -> Action {
    if matches!(occasion, Occasion::Discard { is_recorded: false }) {
        return Action::Expire(Vec::new());
    }
    let since = record.replacement.map_or(now.as_second(), |it| it.since);
    let replacement = Replacement { since, readers_since: None, awaits_processes: true, runs_out: true };
    Action::Expire(vec![Edit::Replacement(Some(replacement))])
}

/// What a kept credential's record should say about the processes that can hold it. Each time is that of the first plan
/// which finds the credential gone, so a kill can only make it later.
fn replacement(
    record: &Record,
    seen: &Seen,
    need: Option<&Hold>,
    occasion: Occasion<'_>,
    now: Timestamp,
) -> Option<Replacement> {
    let known = record.replacement;
    let has_readers = match &seen.holder {
        _ if matches!(occasion, Occasion::Rotation(_)) || need == Some(&Hold::Rotation) => return known,
        Some(Hold::Stale(_)) => return known,
        Some(Hold::Readers | Hold::Reader { .. } | Hold::Pushed(_)) => true,
        Some(hold) if !hold.is_of_processes() => return None,
        _ => false,
    };

    // The Secret of a deleted owner can come back, so each of its passes looks for that too.
    let has_successor = matches!(occasion, Occasion::Delivery(_) | Occasion::FullServer { .. });
    let awaits_processes = record.awaits_processes() || need.is_none() && has_successor && !has_readers;
    let since = match (known, occasion) {
        (Some(known), _) => known.since,
        (None, Occasion::Delivery(issue)) => issue.time.as_second(),
        // The successor was delivered long ago, and the target's last write is the better bound.
        (None, Occasion::FullServer { .. }) if !awaits_processes => return None,
        (None, _) => now.as_second(),
    };
    let readers_since = known.and_then(|it| it.readers_since).unwrap_or(now.as_second());
    let readers_since = (!has_readers).then_some(readers_since);
    Some(Replacement { since, readers_since, awaits_processes, runs_out: record.runs_out() })
}

/// Whether an emergency ends the hand-made password of `record` now: it names that password, the generator may end it,
/// and the target has a successor that has not leaked.
pub(crate) fn ends_hand_made(policy: &Policy, record: &Rotation) -> Option<Revocable> {
    let has_successor = record.current().is_some_and(|it| !it.states.is_empty() && !policy.has_leaked(it));
    let is_endable = record.hand_made.is_some_and(|it| it.validity == Validity::Endable);
    (policy.has_leaked_hand_made && is_endable && has_successor).then_some(Revocable(()))
}

/// The edits that record which objects may have read a kept credential, and when its destinations lost it. Such a
/// reader stops holding the credential with its first refresh after that time.
fn reader_notes(record: &Record, seen: &Seen, hold: &Hold, now: Timestamp) -> Vec<Edit> {
    let withdrawal = (*hold == Hold::Readers).then(|| Edit::Withdrawn(record.withdrawn.unwrap_or(now)));
    let readers =
        seen.readers.clone().filter(|ids| *ids != record.readers && !matches!(hold, Hold::Stale(_)));
    withdrawal.into_iter().chain(readers.map(Edit::Readers)).collect()
}
