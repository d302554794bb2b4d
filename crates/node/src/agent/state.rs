//! What the node knows of one pod, between two looks at it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use super::checkpoint::Checkpoint;
use super::tokens::{HeldToken, Wanted};

/// What the node knows of one pod.
#[derive(Default)]
pub(super) struct PodState {
    /// When to look again for a reason that no watch will tell, in monotonic time.
    pub(super) retry_at: Option<Duration>,
    /// Since when the first answer about some object is waited for.
    pub(super) waiting_since: Option<Duration>,
    /// Which content each volume holds.
    pub(super) held: Checkpoint,
    /// The checkpoint as it is on the tmpfs.
    pub(super) saved: Option<Checkpoint>,
    /// The bytes that the current version of each volume occupies.
    pub(super) sizes: BTreeMap<String, u64>,
    pub(super) tokens: BTreeMap<Wanted, HeldToken>,
    pub(super) retired: Vec<Retired>,
    /// What was reported last.
    pub(super) reported: Option<serde_json::Value>,
}

impl PodState {
    /// Whether it waits for the first answer about some object.
    pub(super) fn waits(&self) -> bool {
        self.waiting_since.is_some()
    }

    /// Looks again at a time, or earlier.
    pub(super) fn try_again(&mut self, at: Duration) {
        self.retry_at = Some(self.retry_at.map_or(at, |other| other.min(at)));
    }
}

/// The directory of an old version.
pub(super) struct Retired {
    pub(super) volume: PathBuf,
    pub(super) name: String,
    /// When it goes, in monotonic time.
    pub(super) due: Duration,
}
