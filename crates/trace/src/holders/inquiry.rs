//! What a rotation asks about the holders of an earlier value, and the results.

use std::ops::RangeInclusive;

use coffer_model::HolderName;
use coffer_providers::contract::SecretMap;
use coffer_runtime::api::ObjectKey;
use coffer_types::SecretBytes;
use coffer_types::time::Timestamp;

use super::Holder;

/// A request to find and restart whatever still holds an earlier value of a Secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inquiry {
    /// The rotated Secret. Its companion has the earlier values.
    pub secret: ObjectKey,
    /// When the Secret got its current value. A restart that has failed or was reverted since then is not repeated.
    pub since: Timestamp,
    /// Whether every program reads its mounted files again, as `coffer.dev/files-reread` declares.
    pub rereads_files: bool,
    /// Whether the earlier credentials have ended or are about to, so that no restart waits for its window or for the
    /// repair of another workload.
    pub is_urgent: bool,
    /// Whether the server already rejects the previous value. All workloads then restart at once, before the first
    /// search.
    pub is_cut_over: bool,
    /// The holders that the last [`Held`] has named. A copy among them may have been deleted since.
    pub known: Vec<HolderName>,
    /// Further earlier values, which the companion lacks: those of a deleted ExternalSecret or a lost companion.
    pub issued: Vec<SecretMap>,
    /// The secrets among `issued` that a person has created, and that the rotation revokes.
    pub hand_made: Vec<SecretBytes>,
    /// Values whose copies do not count as holders, because they are revoked or the Secret still has them under another
    /// key.
    pub ignored: Vec<SecretBytes>,
    /// Whether the Secret was deleted for good. Only the holders of `issued` count then, and nothing is restarted.
    pub is_deleted: bool,
    /// The host of a server that takes its password from the Secret, while it has yet to accept the current value. Only
    /// the workloads behind that Service are restarted then.
    pub awaited_server: Option<String>,
}

impl Inquiry {
    /// Whether the earlier credential keeps working, so that a workload loses nothing by waiting for its turn.
    pub fn is_paced(&self) -> bool {
        !self.is_urgent && !self.is_cut_over && self.awaited_server.is_none()
    }
}

/// A Secret that has or had a value of the rotated one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StaleCopy {
    /// The copy.
    pub secret: ObjectKey,
    /// If it is false, the copy has the new value and only its consumers are stale.
    pub lacks_value: bool,
}

/// What a search for the holders of a Secret's earlier values has found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Sighting {
    /// Nobody holds an earlier value, and every consumer works.
    Nobody {
        /// Whether a pod runs with the current value.
        is_in_use: bool,
    },
    /// Nobody holds an earlier value, but a workload will need the current one, and no pod has worked with it yet.
    Untried,
    /// Somebody may hold an earlier value.
    Held(Held),
}

/// The holders that a search has found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Held {
    /// The holder that is least likely to go by itself.
    pub first: Holder,
    /// The objects that may hold an earlier value.
    pub names: Vec<HolderName>,
    /// Whether neither a restart nor time will end the hold.
    pub needs_person: bool,
    /// For each holder, the Unix times between which it has read the Secret. It holds no value that the Secret had at
    /// another time. `None` unless all holders are copies or pods that no longer read the Secret.
    pub reads: Option<Vec<RangeInclusive<i64>>>,
}

/// How far the restarts of the workloads with an earlier value have come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rollout {
    /// No workload needs a restart any more.
    Complete,
    /// A workload cannot be restarted now, for this reason.
    Incomplete(String),
    /// A workload cannot be restarted until a person acts, for this reason.
    Stuck(String),
    /// A workload has failed with the new value. Unless the inquiry is urgent, the others were left alone.
    Failed {
        /// How it has failed.
        why: String,
        /// Its `KIND/NAME`, if that is known.
        workload: Option<String>,
    },
}
