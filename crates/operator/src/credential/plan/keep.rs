//! The least time for which a replaced credential stays valid, for holders that no search can find.
//!
//! `coffer.dev/keep-for` sets it. Without that, it is a week if a credential that has logged in is followed by a value
//! that nothing has tested, so that an undo stays possible. An emergency and a deletion ignore both.

use std::time::Duration;

use coffer_model::annotations::rotation::{Fate, Generation, KEEP_FOR, Rotation};
use coffer_resolver::spec::Spec;
use coffer_types::time::Timestamp;

use super::deadline;
use crate::credential::ledger::companion::has_checked_successor;
use crate::credential::ledger::owner::Policy;
use crate::credential::ledger::record::Record;

/// How long a tested credential is kept without `coffer.dev/keep-for`, if nothing has tested its successor.
const DEFAULT: Duration = Duration::from_secs(7 * 24 * 3600);

/// Sets until when each replaced generation has to stay valid (`kept_until`), from `coffer.dev/keep-for` or its
/// default. Also updates the record's `keep_for`.
pub(super) fn date_generations(record: &mut Rotation, policy: &Policy, now: Timestamp) {
    record.keep_for = match policy.keep_for {
        Some(time) => Some(time.as_secs()),
        // A mistyped time must not end the credentials that it was to keep.
        None if policy.is_keep_for_invalid => record.keep_for.max(Some(DEFAULT.as_secs())),
        // The credentials keep their policy when its annotations are removed together.
        None => record.keep_for.filter(|_| !policy.is_annotated),
    };

    let last_leaked = record.previous().iter().rfind(|it| policy.has_leaked(it)).map(|it| it.number);
    let end = |generation: &Generation| {
        let is_untested = !has_checked_successor(record, generation);
        let has_worked = (generation.logged_in || generation.inherits_check) && !generation.failed;
        let default = (is_untested && has_worked && !generation.states.is_empty()).then_some(DEFAULT);
        let time = record.keep_for.map(Duration::from_secs).or(default)?;
        let time = time.min(policy.retire_after.unwrap_or(Duration::MAX));
        let applies = generation.fate == Fate::Kept && last_leaked < Some(generation.number);
        future_end(deadline::replaced(record, generation), time, now).filter(|_| applies)
    };
    let ends = Vec::from_iter(record.generations.iter().map(end));
    for (generation, end) in record.generations.iter_mut().zip(ends) {
        generation.kept_until = end;
    }
}

/// Until when `coffer.dev/keep-for` keeps a delivered credential that no generation lists, such as the team's original
/// or a predecessor's. The time counts from the oldest generation that has a credential of this owner.
pub(super) fn unlisted_until(record: &Rotation, credential: &Record, now: Timestamp) -> Option<Timestamp> {
    let time = record.keep_for.filter(|_| credential.confirmed && !credential.is_copy)?;
    let mut successors = record.generations.iter().filter(|it| !it.states.is_empty());
    future_end(successors.next().or(record.current())?.delivered, Duration::from_secs(time), now)
}

/// The end of `time` after `start`, if that is still to come.
fn future_end(start: Timestamp, time: Duration, now: Timestamp) -> Option<Timestamp> {
    Some(start.checked_add(time).unwrap_or(Timestamp::MAX)).filter(|end| now < *end && !time.is_zero())
}

/// The warning that scheduled refreshes will have to wait, because `coffer.dev/keep-for` would keep more credentials
/// valid than there are `slots`.
pub(super) fn exhaustion(record: &Rotation, spec: &Spec, slots: usize) -> Option<String> {
    let time = Duration::from_secs(record.keep_for?);
    let room = spec.interval.saturating_mul(u32::try_from(slots - 1).ok()?);
    let issues = spec.is_periodic() && record.current().is_some_and(|it| !it.states.is_empty());
    (issues && room <= time).then(|| {
        format!("refreshes will wait, because {KEEP_FOR} needs more than the {slots} credentials that can be valid at a time. Shorten it, or lengthen refreshInterval")
    })
}
