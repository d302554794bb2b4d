//! Finds the keys that may have been removed before the monitor started. Pure. Times are Unix seconds.
//!
//! A write that only removes fields leaves no time, but gives the Secret a later revision than its pods have.

use coffer_inventory::pod::Pod;
use coffer_inventory::secret::Outline;

/// A placeholder for the keys that may have been removed from a Secret before the monitor started, and whose names are
/// unknown. No real key has this name.
pub(super) const KEY: &str = "?";

/// The revision and the last write of a Secret, as they were in the monitor's first list.
#[derive(Clone, Copy)]
pub(super) struct Listed {
    pub(super) revision: u64,
    written: i64,
}

impl Listed {
    pub(super) fn new(secret: &Outline) -> Option<Self> {
        Some(Self { revision: secret.timeline.version.parse().ok()?, written: secret.written? })
    }

    /// Returns the time to assume for a removal of keys, which raises a Secret's revision but leaves no timestamp: just
    /// after the start of the latest of its `users` that such a write has followed.
    ///
    /// A migration to another encryption key is such a write, but to every Secret. So a pod counts only if it is
    /// newer than the `oldest` revision of any Secret.
    pub(super) fn removal(self, users: &[&Pod], oldest: u64) -> Option<i64> {
        let started = |pod: &Pod| pod.steady_since().unwrap_or_default().max(pod.created);
        let precedes = |pod: &&&Pod| {
            self.written <= started(pod) && pod.revision.is_some_and(|it| oldest < it && it < self.revision)
        };
        users.iter().filter(precedes).map(|pod| started(pod) + 1).max()
    }
}
