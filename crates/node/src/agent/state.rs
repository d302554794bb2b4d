//! The state that a pod's delivery loop keeps from one round to the next.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use super::checkpoint::Checkpoint;
use super::tokens::{IssuedToken, TokenSpec};

/// The state that the loop which writes one pod's volumes and status keeps between updates. All times are monotonic.
#[derive(Default)]
pub(super) struct PodState {
    /// When the pod's next update is due for a reason that no watch reports, such as a failed write or an expiring
    /// token.
    pub(super) retry_at: Option<Duration>,
    /// When the pod began to wait for the API server's first response about one of its Secrets or ConfigMaps.
    pub(super) waiting_since: Option<Duration>,
    /// The versions of the Secrets that each volume's files were written from.
    pub(super) checkpoint: Checkpoint,
    /// The versions of the volumes' Secrets as they were last stored on the tmpfs, so that equal ones are not written
    /// again.
    pub(super) saved_checkpoint: Option<Checkpoint>,
    /// The bytes that the current version of each volume occupies.
    pub(super) sizes: BTreeMap<String, u64>,
    pub(super) tokens: BTreeMap<TokenSpec, IssuedToken>,
    pub(super) retired: Vec<RetiredVersion>,
    /// The status patch that was sent last. An equal patch is not sent again.
    pub(super) reported: Option<serde_json::Value>,
}

impl PodState {
    /// Whether the pod waits for the API server's first response about one of its objects.
    pub(super) fn awaits_response(&self) -> bool {
        self.waiting_since.is_some()
    }

    /// Schedules an update of the pod at `at`, unless an earlier one is already scheduled.
    pub(super) fn schedule_round(&mut self, at: Duration) {
        self.retry_at = Some(self.retry_at.map_or(at, |other| other.min(at)));
    }
}

/// The directory of a volume's earlier version, which stays for a moment because readers may still be opening
/// its files.
pub(super) struct RetiredVersion {
    pub(super) volume: PathBuf,
    pub(super) name: String,
    /// When the directory is removed, in monotonic time.
    pub(super) due: Duration,
}
