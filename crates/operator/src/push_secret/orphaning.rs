//! Finds out whether a deletion was an orphaning one.
//!
//! Kubernetes shows `--cascade=orphan` only for a moment, so an operator that loses its watch for more than five
//! minutes can miss it.

use std::collections::HashMap;

use coffer_runtime::api::{Api, ApiError};
use parking_lot::Mutex;

use crate::api::cascade::Propagation;
use crate::api::object::Meta;
use crate::push_record::object::PUSH_SECRETS;

/// Whether the deletion of a PushSecret may delete its values, or was made with `--cascade=orphan`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cascade {
    Deletes,
    Orphans,
    /// The deletion began before the first list, and the API server no longer has the states since then.
    Unknown,
}

/// What is known about each PushSecret that is being deleted, by its UID.
#[derive(Default)]
pub(super) struct Deletions(Mutex<HashMap<String, Cascade>>);

impl Deletions {
    /// Notes a watch event of an object, and returns whether it shows something new about its deletion.
    pub(super) fn observe(&self, old: Option<&Meta>, new: Option<&Meta>) -> bool {
        let mut seen = self.0.lock();
        let replaced = old.filter(|old| new.is_none_or(|new| new.uid != old.uid));
        if let Some(gone) = replaced {
            seen.remove(&gone.uid);
        }
        let Some(new) = new.filter(|new| new.is_deleting()) else { return false };
        if is_orphaning(new) {
            return seen.insert(new.uid.clone(), Cascade::Orphans) != Some(Cascade::Orphans);
        }
        (old.is_none() || replaced.is_some()) && seen.insert(new.uid.clone(), Cascade::Unknown).is_none()
    }

    /// Determines how the PushSecret was deleted. The API server's history is read even if the watch was running,
    /// because a relist can skip states.
    pub(super) async fn cascade(&self, api: &Api, meta: &Meta) -> Result<Cascade, ApiError> {
        let seen = || self.0.lock().get(&meta.uid).copied();
        if is_orphaning(meta) {
            return Ok(Cascade::Orphans);
        }
        if let Some(known) = seen().filter(|it| *it != Cascade::Unknown) {
            return Ok(known);
        }

        let recalled = match Propagation::recall(api, &PUSH_SECRETS, &meta.reference(&PUSH_SECRETS)).await? {
            Some(Propagation::Orphan) => Cascade::Orphans,
            Some(Propagation::Background | Propagation::Foreground) => Cascade::Deletes,
            None => Cascade::Unknown,
        };
        let mut seen = self.0.lock();
        let known = seen.entry(meta.uid.clone()).or_insert(Cascade::Deletes);
        if *known != Cascade::Orphans && recalled != Cascade::Unknown {
            *known = recalled;
        }
        Ok(*known)
    }
}

/// Whether this state shows a deletion with `--cascade=orphan`.
pub(super) fn is_orphaning(meta: &Meta) -> bool {
    meta.is_deleting() && Propagation::shown(&meta.finalizers) == Some(Propagation::Orphan)
}
