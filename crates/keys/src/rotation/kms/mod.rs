//! Following a KMS: the decisions of a manager whose `spec.type` is `kms`. They perform no I/O.
//!
//! The KMS rotates its key by itself, so there is no plan, and the agents only read their files. What remains of a
//! rotation is to notice the new key ID, to migrate and to audit. Three invariants hold:
//!
//! 1. A migration writes only while every agent has just confirmed that its server has the same key ID.
//! 2. Once a Standby has reported, the Active migrates only after it has read a value under that key ID.
//! 3. A key ID is reported as unneeded only if no server of either site writes with it, and neither site stores a
//!    live value under it.

mod confirmation;
mod follower;
mod servers;
mod usage;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use coffer_crypto::kms::key_id_hash;
use serde::{Deserialize, Serialize};

pub(super) use follower::{Action, Facts, Follower};
pub(super) use servers::Target;
pub(crate) use servers::Writers;
pub use usage::{KeyUse, Kms, KmsKey};

use super::machine::Counts;

/// The advice for a Standby that does not report. Deleting its report is the only way to declare it gone.
pub(super) const IF_GONE: &str =
    "if the other site is gone for good, delete the ConfigMap kube-public/etcd-encryption-standby-status";

/// The key with which an API server writes through one plugin. Servers publish only the hash of its ID.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct PluginKey {
    /// The provider's name in the EncryptionConfiguration.
    pub(super) provider: String,
    pub(super) key_id_hash: String,
}

/// The counts of stored values by KMS key, from an audit of etcd. The manager cannot decrypt, so it reads only the
/// envelopes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Census {
    /// The number of live values under each key ID, of any KMS v2 plugin.
    pub(super) by_key_id: BTreeMap<String, u64>,
    /// The number of live values by provider or local key.
    pub(super) by_prefix: Counts,
    /// The number of values of a KMS plugin that name no key ID, and so may need any.
    pub(super) unattributed: u64,
    /// The number of values that are not under the current KMS key, and that this site has to rewrite.
    pub(super) stale: u64,
    /// The first values that have to be rewritten, as `RESOURCE/NAMESPACE/NAME`.
    pub(super) stale_names: Vec<String>,
}

/// What an Active knows about its Standby's access to the shared KMS.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum Standby {
    /// This site has no other, or is itself the Standby.
    #[default]
    Absent,
    /// The other site has not reported since a failover or a pairing. It may still need any key ID.
    Unreported,
    /// The replicator's report from the Standby is old or unreadable.
    Silent,
    /// The replicator reports, but the Active's test Secret has not reached the Standby.
    Unprobed,
    /// The Standby has tried to read the probe, which is a Secret that the Active writes for this purpose.
    Probed(Probe),
}

/// What the Standby reports about the test Secret that the Active writes under its current KMS key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Probe {
    /// The KMS key ID under which the test Secret is stored.
    pub(super) key_id: String,
    /// The reason for which the Standby's API server did not return the test Secret.
    pub(super) failure: Option<String>,
    /// The key IDs of the Standby's live values, once the replicator has counted them.
    pub(super) key_ids_in_use: Option<BTreeSet<String>>,
    /// The hashes of the key IDs with which the Standby's servers write, if its agents prove them.
    pub(super) write_hashes: Option<BTreeSet<String>>,
}

impl Standby {
    /// Whether a replicator has reported, so that a test Secret can be expected to reach the Standby.
    pub(super) fn has_reported(&self) -> bool {
        !matches!(self, Self::Absent | Self::Unreported)
    }

    /// The Standby's report on the test Secret, if that is under the key ID with which the Active writes now.
    pub(super) fn probe_under(&self, target: &Target) -> Option<&Probe> {
        match self {
            Self::Probed(probe) if key_id_hash(&probe.key_id) == target.key_id_hash => Some(probe),
            _ => None,
        }
    }
}
