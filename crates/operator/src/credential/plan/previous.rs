//! Which replaced credentials an owner without a rotation keeps, whether or not a process holds them.
//!
//! Of three credentials A, B and C that follow each other at the refresh interval, the delivery of C releases A, which
//! then ends with the last process that has started with it. B stays, for the holders that no list of pods shows. On a
//! server with two slots, A is released before C is issued.
//!
//! A revocation without a rotation needs all of the following.
//!
//! - Two successors have reached every destination, and a periodic owner has issued the first of them an interval ago.
//!   Or no destination has taken the credential. Or its destination is gone, and no ExternalSecret will create it.
//! - A new list of the PushSecrets shows no record that may stand for a copy.
//! - Each ExternalSecret that may have read it has refreshed since it was withdrawn.
//! - No object of its namespace has its values, and no mirror elsewhere lags behind.
//! - No process runs that has started while its target, a reader or one of those copies had it.

use std::collections::BTreeSet;
use std::time::Duration;

use coffer_types::time::Timestamp;

use super::hold::Hold;
use super::{Needs, Observed, Presence};
use crate::context::schedule;
use crate::credential::ledger::Ledger;
use crate::credential::ledger::record::{Destination, Reach, Record};

/// The facts about a refresh that issues a credential, from which the plan decides which older ones to retire.
pub(crate) struct IssueFacts {
    /// When the refresh has delivered the credential, or found the server full.
    pub(crate) time: Timestamp,
    pub(crate) owner_uid: String,
    /// The label that the credentials of this generator entry share.
    pub(crate) owner_key: String,
    pub(crate) destination: Destination,
    pub(crate) reach: Reach,
    /// How long a credential stays valid after the issue of its successor. It is zero for an owner without an interval.
    pub(crate) interval: Duration,
    /// The time between the order for a revocation and the call to the server, as in ESO.
    pub(crate) grace_period: Duration,
    pub(crate) reserved: Reserved,
}

/// The GeneratorStates that a refresh must not retire, because a rotation retires them.
#[derive(Clone, Default)]
pub(crate) enum Reserved {
    #[default]
    None,
    States(BTreeSet<String>),
    /// All states are reserved, for example because the companion that would name them cannot be read or written.
    All,
}

impl IssueFacts {
    /// Whether a credential that was `issued` at this time has been in use for a whole interval.
    fn has_served(&self, issued: Timestamp) -> bool {
        self.interval.saturating_sub(self.grace_period) <= schedule::span(issued, self.time)
    }

    fn leaves_to_rotation(&self, name: &str) -> bool {
        match &self.reserved {
            _ if self.reach == Reach::Cluster => true,
            Reserved::None => false,
            Reserved::States(names) => names.contains(name),
            Reserved::All => true,
        }
    }

    /// Whether a delivery decides about this credential at all. A rotation retires its own leases.
    pub(crate) fn may_retire(&self, name: &str, record: &Record) -> bool {
        let is_released = record.deadline.is_some() || record.awaits_processes();
        let is_rotated_lease = record.term.is_some() && !record.ends_by_expiry();
        !is_released && !record.left && !is_rotated_lease && !self.leaves_to_rotation(name)
    }
}

/// Says which replaced credentials are kept in any case: the last delivered one that has served its interval, and any
/// later one. A lease needs no such reserve, because it only expires.
///
/// The ledger has the credentials that the delivery has replaced and [may retire](IssueFacts::may_retire).
pub(super) fn after_delivery<'a>(ledger: &'a Ledger, issue: &IssueFacts) -> Needs<'a> {
    let delivered = ledger.records.values().filter(|record| {
        // Creating the owner again is no request for a new credential, so its pods may have any of the inherited ones.
        let has_replaced = record.owner_uid() == issue.owner_uid || !issue.interval.is_zero();
        record.confirmed && record.owner_key == issue.owner_key && has_replaced
    });
    let last = delivered.filter_map(|it| it.issued).filter(|it| issue.has_served(*it)).max();
    ledger
        .records
        .iter()
        .map(|(name, record)| {
            (name, (record.term.is_none() && last <= record.issued).then_some(Hold::Recent))
        })
        .collect()
}

/// Chooses the credential to revoke when a server allows no further one. The result is empty if only the end of a
/// leftover would help. Under a rotation, the credential ends here only if it has leaked or is past its deadline.
pub(super) fn first_in_line<'a>(
    ledger: &'a Ledger,
    observed: &Observed<'_>,
    issue: &IssueFacts,
    has_leftover: bool,
) -> Needs<'a> {
    let is_current =
        |name: &String| observed.credentials.get(name).is_none_or(|it| it.presence != Presence::Absent);
    let is_running = |name: &String| {
        observed.credentials.get(name).and_then(|it| it.holder.as_ref()).is_some_and(Hold::is_of_processes)
    };
    // The order prefers credentials that are replaced, past their deadline, in no process, unconfirmed, and then old.
    let mut line = Vec::from_iter(&ledger.records);
    line.sort_by_key(|(name, it)| {
        (is_current(name), !it.is_past_deadline(issue.time), is_running(name), it.confirmed, it.issued)
    });
    let Some((&(name, first), &(last_name, last))) = line.first().zip(line.last()) else { return Vec::new() };

    // If a leftover takes the other slot, no successor shows that a delivered credential was replaced long enough ago.
    let may_be_in_use = match issue.reach {
        Reach::Cluster => is_current(name),
        Reach::Pods => first.confirmed && !first.is_past_deadline(issue.time),
    };
    if has_leftover && may_be_in_use {
        return Vec::new();
    }
    if issue.leaves_to_rotation(name) {
        return vec![(name, Some(Hold::Rotation))];
    }

    // No request shortens the interval of a replaced credential, unless the target is missing.
    let has_successor = (is_current(last_name) || issue.destination.secret().is_none())
        && last.destination.as_ref() == Some(&issue.destination);
    let is_recent = has_successor && last.issued.is_some_and(|issued| !issue.has_served(issued));
    vec![(name, is_recent.then_some(Hold::Recent))]
}
