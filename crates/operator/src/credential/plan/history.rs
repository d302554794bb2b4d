//! Keeps the history in the record of a rotation. Pure.

use std::collections::BTreeSet;

use coffer_model::annotations::history::{Entry, Outcome, Trigger};
use coffer_model::annotations::rotation::Rotation;
use coffer_types::time::Timestamp;

/// The most rotations that the history keeps.
const MAX_ENTRIES: usize = 20;
/// The most restarts that are counted for one rotation. Their UIDs go into an annotation, which has a size limit.
const MAX_RESTARTS: usize = 1000;

/// Adds the workloads with these `uids` to the restarts of the current generation. Each counts once.
pub(crate) fn count_restarts(record: &mut Rotation, uids: BTreeSet<String>) {
    let Some(entry) = record.history.last_mut() else { return };
    record.restarted.extend(uids.into_iter().take(MAX_RESTARTS.saturating_sub(record.restarted.len())));
    entry.restarts = entry.restarts.max(record.restarted.len());
}

/// Brings the history of `record` up to date. `before` is the stored record, and `trigger` caused the last delivery.
pub(crate) fn update(before: &Rotation, record: &mut Rotation, trigger: Trigger, now: Timestamp) {
    begin(record, trigger);

    for entry in &mut record.history {
        let has_ended =
            record.generations.iter().any(|it| it.number == entry.generation && it.fate.has_ended());
        entry.retired = entry.retired.or(has_ended.then_some(now));
    }

    let is_at_rest = record.is_at_rest();
    let Some(entry) = record.history.last_mut() else { return };
    if is_at_rest {
        // An earlier release has not recorded when it finished.
        let was_finished = before.is_at_rest() && before.verified == record.verified;
        entry.finished = entry.finished.or((!was_finished).then_some(now));
        entry.outcome = if record.unconfirmed.is_empty() { Outcome::Finished } else { Outcome::Unconfirmed };
        record.restarted.clear();
    } else if matches!(entry.outcome, Outcome::InProgress | Outcome::Halted) {
        entry.outcome = if record.halt.is_empty() { Outcome::InProgress } else { Outcome::Halted };
    }
}

/// Adds the current generation to the rotation history if it is missing, and ends the entry before it.
fn begin(record: &mut Rotation, trigger: Trigger) {
    let Some(current) = record.generations.last() else { return };
    if let Some(last) = record.history.last_mut() {
        if last.generation == current.number {
            return;
        }
        if matches!(last.outcome, Outcome::InProgress | Outcome::Halted) {
            last.finished = Some(current.delivered);
        }
        last.outcome = match last.outcome {
            _ if current.restores.is_some() => Outcome::Undone,
            Outcome::InProgress => Outcome::Superseded,
            outcome => outcome,
        };
    }

    let entry = Entry {
        generation: current.number,
        delivered: current.delivered,
        trigger: match current.restores {
            Some(_) => Trigger::Undo,
            None if current.number == 1 => Trigger::First,
            None => trigger,
        },
        ..Entry::default()
    };
    record.history.push(entry);
    record.history.drain(..record.history.len().saturating_sub(MAX_ENTRIES));
    record.restarted.clear();
}
