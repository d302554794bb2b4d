//! Keeps the [`Receipt`] of a request.
//!
//! The ID of a request is its `force-sync`, which the operator sets when it accepts `coffer rotate`. Every release has
//! done that, whereas a new annotation would make an earlier operator generate values once more.
//!
//! A request from before the Secret's first value is not recorded.

use coffer_model::annotations::receipt::{Receipt, RequestOutcome};
use coffer_model::annotations::rotation::{FORCE_SYNC, Rotation};
use coffer_model::rotation_status::{Question, Status};
use coffer_resolver::spec::ExternalSecret;

use super::pending::Pending;

/// The most characters of a request's ID that are recorded.
const MAX_ID: usize = 100;

/// The ID of the last rotation request to `object`, which is the start of its annotation `force-sync`.
pub(super) fn id(object: &ExternalSecret) -> Option<String> {
    Some(object.annotations.get(FORCE_SYNC)?.chars().take(MAX_ID).collect())
}

/// Starts the note on the progress of the rotation request `id`, which has arrived while the generation `replaced` was
/// current.
pub(super) fn open(id: String, replaced: u64) -> Receipt {
    Receipt { id, replaced, ..Receipt::default() }
}

/// The note on the progress of the last rotation request, which the operator stores in `record` for `coffer rotate`. A
/// step of the rotation precedes each refresh, so the note is stored before its request can change the target.
pub(crate) fn of(object: &ExternalSecret, record: &Rotation, status: &Status) -> Option<Receipt> {
    let is_synced = object.status.synced == object.current();
    let is_new = |id: &String| record.request.as_ref().is_none_or(|receipt| receipt.id != *id);
    if let Some(id) = id(object).filter(|id| is_new(id) && !is_synced) {
        return Some(open(id, record.current()?.number));
    }

    let mut receipt = record.request.clone()?;
    let is_refreshed = Pending::of_sync(object).is_none() && Pending::of_record(object, record).is_none();
    if receipt.generation.is_some() || is_refreshed {
        advance(&mut receipt, record, status);
    }
    Some(receipt)
}

/// Updates the generation and the outcome of a rotation request in `receipt`, from a `record` that reflects the
/// request's refresh.
pub(super) fn advance(receipt: &mut Receipt, record: &Rotation, status: &Status) {
    let Some(current) = record.current() else { return };
    let generation = *receipt.generation.get_or_insert(current.number);

    let is_replaced = generation < current.number;
    let is_undone = current.number < generation || is_replaced && current.restores.is_some();
    let has_later_rotation = is_replaced && current.restores.is_none_or(|restored| generation <= restored);

    receipt.outcome = match receipt.outcome {
        RequestOutcome::Unchanged | RequestOutcome::Undone => return,
        RequestOutcome::Finished if has_later_rotation => return,
        _ if is_undone => RequestOutcome::Undone,
        _ if generation <= receipt.replaced => RequestOutcome::Unchanged,
        _ => match status.answer(Question::Finishes) {
            Some(true) => RequestOutcome::Finished,
            Some(false) => RequestOutcome::Stalled,
            // A stage can begin again, as after the restore of a server, but the request has been carried out.
            None if receipt.outcome == RequestOutcome::Finished => return,
            None => RequestOutcome::Delivered,
        },
    };
}
