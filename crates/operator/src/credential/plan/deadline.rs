//! Which generations the remaining holders cannot have, and which are past the team's deadline. Pure.
//!
//! A holder keeps valid only the credentials that it may have, and a pod that mounts the Secret may have all of them.
//! So a credential is revoked while another is held if its successor logs in, and two searches have found only copies
//! that predate it, and pods with stale variables that did not start while the Secret had it.
//!
//! At the deadline, a credential is revoked if its successor logs in, no workload has failed with that, and half of the
//! time has passed since the warning.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use coffer_model::annotations::rotation::{Fate, Generation, Rotation};
use coffer_types::time::Timestamp;

use crate::credential::ledger::companion::has_checked_successor;

/// The seconds by which clocks may differ, and a kubelet's cache may lag.
const MARGIN: i64 = 300;

/// The numbers of the replaced generations that no remaining holder can have, because the Secret did not have them when
/// the holders read it. `reads` has those spans of Unix time.
pub(crate) fn unread(record: &Rotation, reads: &[RangeInclusive<i64>]) -> BTreeSet<u64> {
    let is_unread = |generation: &&Generation| {
        // A generation is in the Secret only after its issue. One that an undo has restored was there earlier too.
        let credentials = generation.credentials().filter(|_| generation.restores.is_none());
        let issued = credentials.and_then(|it| it.entries.values().map(|it| it.since).min());
        let start = issued.map_or(i64::MIN, |time| time.as_second() - MARGIN);
        let end = replaced(record, generation).as_second() + MARGIN;
        reads.iter().all(|read| *read.end() < start || end < *read.start())
    };
    retirable(record).filter(is_unread).map(|it| it.number).collect()
}

/// The warnings and revocations that `coffer.dev/retire-after` causes in one step of a rotation.
#[derive(Default)]
pub(crate) struct Deadlines {
    /// The generations that get their warning now, with the times of their revocation.
    pub(crate) warnings: Vec<(u64, Timestamp)>,
    /// The generations whose deadline has passed.
    pub(crate) overdue: BTreeSet<u64>,
    /// The times of the later warnings and revocations.
    pub(crate) next: Vec<Timestamp>,
}

/// Sets the time at which each replaced generation is revoked whoever holds it, from the `limit` of
/// `coffer.dev/retire-after`, and returns what is due. A generation gets a warning after half of `limit`, and the other
/// half counts from that warning. So neither a new annotation nor a rotation that resumes revokes anything at once.
pub(crate) fn apply_deadline(record: &mut Rotation, limit: Option<Duration>, now: Timestamp) -> Deadlines {
    let mut deadlines = Deadlines::default();
    let mut warned = BTreeMap::new();
    let mut ends = BTreeMap::new();
    for generation in retirable(record) {
        let Some(half) = limit.map(|it| it / 2) else { break };
        let later = |time: Timestamp| time.checked_add(half).unwrap_or(Timestamp::MAX);
        let halfway = later(replaced(record, generation));
        if now < halfway {
            deadlines.next.push(halfway);
            ends.insert(generation.number, later(halfway));
            continue;
        }

        let warning = generation.warned.unwrap_or(now);
        let end = later(warning.max(halfway));
        warned.insert(generation.number, warning);
        if generation.warned.is_none() {
            deadlines.warnings.push((generation.number, end));
        }
        if end <= now {
            deadlines.overdue.insert(generation.number);
        }
        deadlines.next.push(end);
        ends.insert(generation.number, end);
    }

    for generation in &mut record.generations {
        generation.warned = warned.remove(&generation.number);
        generation.deadline = ends.remove(&generation.number);
    }
    deadlines
}

/// The replaced generations that may be revoked despite holders: they have a valid credential, their successor has
/// logged in, and no workload fails with it.
fn retirable(record: &Rotation) -> impl Iterator<Item = &Generation> {
    let kept = record.previous().iter().filter(|it| it.fate == Fate::Kept && !it.states.is_empty());
    kept.filter(|it| record.halt.is_empty() && has_checked_successor(record, it))
}

/// When `generation` was replaced in the target. If that is not recorded, this returns a later time.
pub(super) fn replaced(record: &Rotation, generation: &Generation) -> Timestamp {
    let successor = record.generations.iter().find(|it| generation.number < it.number);
    generation.replaced.or(successor.map(|it| it.delivered)).unwrap_or(Timestamp::MAX)
}
