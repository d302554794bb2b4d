//! What the two sites of a pair publish about their keys, and the rule that admits a value to the Standby.
//!
//! Everything here is pure, and contains check values but no key.

mod upgrade;

use std::collections::BTreeSet;

use coffer_crypto::{ENCRYPTED_PREFIX, describe};
use serde::{Deserialize, Serialize};

/// The namespace of the ConfigMaps [`MARKER`] and [`REPORT`], which hold a site's role and its Standby's report.
pub const NAMESPACE: &str = "kube-public";
/// The ConfigMap whose presence makes a cluster the Standby.
pub const MARKER: &str = "etcd-sync";
/// The ConfigMap on the Active that contains the [`StandbyReport`].
pub const REPORT: &str = "etcd-encryption-standby-status";
/// The content of [`REPORT`] on a site that shares its keys with another site, but has no report from that site.
/// Without it, a promoted site would assume that it is alone, and report a KMS key as unneeded that the former Active
/// still needs.
pub(crate) const NO_REPORT: &str = "{}";
/// The data key under which the marker and the report store their JSON.
pub const DATA_KEY: &str = "status.json";
/// The Lease of the replicator, in `kube-system`.
pub const LEASE: &str = "etcd-sync-mirror";
/// The Secret in `kube-system` that the Active writes under a new KMS key, for the Standby to read.
/// It holds only the time of that write.
pub(crate) const KMS_PROBE: &str = "coffer-kms-probe";

/// The keys of one site: `status.keyring` of its EtcdEncryptionConfig.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Keyring {
    /// The name that sites which derive the same keys share; empty with random keys.
    pub group: String,
    /// The name of the series of derived keys within the group; empty with random keys.
    pub dimension: String,
    /// A digest of the root secret from which keys are derived, for comparing the sites; empty without a usable root.
    pub root_check_value: String,
    /// The encrypted resources, as an EncryptionConfiguration names them.
    pub resources: Vec<String>,
    /// Every key of the configuration.
    pub keys: Vec<PublishedKey>,
    /// The bytes with which newly encrypted values begin, which name the write key.
    pub write_prefix: String,
    /// The number of API servers that have loaded the current configuration.
    pub nodes_loaded: u32,
    /// The number of API servers.
    pub nodes_total: u32,
}

/// One key of a [`Keyring`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PublishedKey {
    /// The start of its stored values, such as `k8s:enc:aesgcm:v1:key_3:`; empty for identity.
    pub prefix: String,
    /// A value that is equal for equal keys and does not reveal them; empty for identity and KMS.
    pub check_value: String,
    /// Whether every API server has loaded the key, and it is not about to be dropped.
    pub loaded: bool,
}

impl Keyring {
    /// Whether every API server has loaded this key.
    pub fn holds(&self, prefix: &str, check_value: &str) -> bool {
        self.keys.iter().any(|key| key.loaded && key.prefix == prefix && key.check_value == check_value)
    }
}

/// Why the replicator cannot copy some values to the Standby, or why a failover would be unsafe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reason {
    /// The sites have different root secrets to derive keys from, or different keys of one name.
    KeyCheckMismatch,
    /// The sites derive different keys, because their replication groups or dimensions differ.
    GroupMismatch,
    /// The Standby lacks the EtcdKeySeedBundle from which one of the Active's keys is derived.
    BundleMissing,
    /// Some API server of the Standby has not loaded a key.
    KeyNotLoaded,
    /// A site does not publish the key, so the two cannot be compared.
    KeyUnknown,
    /// The source was replaced or restored, or the target was promoted.
    SourceChanged,
    /// A full copy would overwrite or delete keys of the Standby that are not proven to have come from the Active.
    ApprovalRequired,
    /// The target rejects a value for its size.
    ValueTooLarge,
    /// The Standby lacks the claim of a PersistentVolume.
    ClaimMissing,
    /// The rules limit replication to listed prefixes, and those match no key of the source.
    NothingSelected,
    /// Requests to a store fail, and the target is falling behind.
    Stalled,
    /// The rule ConfigMaps are rejected, and the previous rules apply.
    RulesInvalid,
    /// The target has replicated keys that the source lacks.
    SurplusKeys,
    /// The Standby's key manager or one of its nodes is down, so it would not load a new key.
    StandbyNotReady,
}

/// A condition that keeps the replicator from copying some values, or endangers a failover, with its details.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{reason:?}: {message}")]
#[serde(from = "upgrade::StoredProblem")]
pub struct Problem {
    /// The kind of the problem, for programs and metrics.
    pub reason: Reason,
    /// The details, and what to do.
    pub message: String,
}

/// The status that the replicator publishes in the Standby's marker ConfigMap.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MarkerStatus {
    /// The Active's keys, as last seen.
    pub source: Option<Keyring>,
    /// The namespaces that are not replicated.
    pub local_namespaces: Vec<String>,
    /// The names of the ConfigMaps that the preset replicates in no namespace.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub local_config_maps: Vec<String>,
    /// Why the replicator does not, or soon will not, copy some values.
    pub problem: Option<Problem>,
}

/// The Standby's report to the Active.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StandbyReport {
    /// The UID of the Standby's `kube-system` namespace; empty up to 0.1.2.
    pub cluster: String,
    /// The Standby's keys.
    pub keyring: Keyring,
    /// The time of the report on the Standby's clock, in RFC 3339.
    pub observed_at: String,
    /// Why the replicator does not, or soon will not, copy some values.
    pub problem: Option<Problem>,
}

/// Whether the Standby can decrypt the Active's test Secret ([`KMS_PROBE`]), and which KMS keys it uses. It is stored
/// next to the fields of the [`StandbyReport`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KmsReport {
    /// The KMS key ID under which the Standby's copy of the test Secret is encrypted.
    pub key_id: String,
    /// Why the Standby's API server has not returned the test Secret, and what to do.
    pub failure: Option<String>,
    /// The key IDs of all live values of the Standby, from a scan that began after this version of the test Secret had
    /// arrived.
    pub key_ids_in_use: Option<BTreeSet<String>>,
    /// The hashes of the key IDs with which the Standby's servers write, if its agents prove them. The scan began
    /// after the last write under any other key ID.
    pub write_hashes: Option<BTreeSet<String>>,
}

impl KmsReport {
    pub(crate) const FIELD: &str = "kms";

    /// Extracts the KMS part from the JSON of a report. Returns `None` if the Active's test Secret has not arrived, or
    /// if the replicator is of an earlier release.
    pub fn of(payload: &str) -> Option<Self> {
        let report: serde_json::Value = serde_json::from_str(payload).ok()?;
        Self::deserialize(&report[Self::FIELD]).ok()
    }

    /// Whether the Standby has decrypted a value under this key ID.
    pub fn has_read(&self, key_id: &str) -> bool {
        self.failure.is_none() && self.key_id == key_id
    }
}

/// Finds a difference that makes the sites derive different keys.
pub fn mismatch(active: &Keyring, standby: &Keyring) -> Option<Problem> {
    let differ = |one: &str, other: &str| !one.is_empty() && !other.is_empty() && one != other;
    if differ(&active.group, &standby.group) || differ(&active.dimension, &standby.dimension) {
        let message = format!(
            "the Active has group {:?} and dimension {:?}, the Standby {:?} and {:?}; \
             correct spec.deterministic on the Standby",
            active.group, active.dimension, standby.group, standby.dimension
        );
        return Some(Problem { reason: Reason::GroupMismatch, message });
    }

    differ(&active.root_check_value, &standby.root_check_value).then(|| Problem {
        reason: Reason::KeyCheckMismatch,
        message: format!(
            "the root has check value {} on the Active and {} on the Standby; \
             install the Active's root file on the Standby",
            active.root_check_value, standby.root_check_value
        ),
    })
}

/// Decides whether a stored value may be copied to the Standby. It admits plaintext, and ciphertext whose key all of
/// the Standby's API servers have loaded.
///
/// Several keys can share a name. The value may be under any of them, so the Standby needs them all.
///
/// # Errors
/// The reason for holding the value back.
pub fn admit(value: &[u8], active: &Keyring, standby: &Keyring) -> Result<(), Problem> {
    if !value.starts_with(ENCRYPTED_PREFIX) {
        return Ok(());
    }

    let fits = |key: &&PublishedKey| !key.prefix.is_empty() && value.starts_with(key.prefix.as_bytes());
    let mut candidates = active.keys.iter().filter(fits).peekable();
    if candidates.peek().is_none() {
        let message = format!("the Active does not list {}", key_label(value));
        return Err(Problem { reason: Reason::KeyUnknown, message });
    }
    // Two plugins can share a name without sharing a key.
    if candidates.clone().any(|key| key.check_value.is_empty()) {
        let message = format!(
            "{} has no check value; use --assume-same-keys if the sites share the KMS",
            key_label(value)
        );
        return Err(Problem { reason: Reason::KeyUnknown, message });
    }

    match candidates.find(|key| !standby.holds(&key.prefix, &key.check_value)) {
        None => Ok(()),
        Some(key) => Err(mismatch(active, standby).unwrap_or_else(|| missing_key_problem(key, standby))),
    }
}

/// Explains why the Standby does not hold one of the Active's keys: it has another key of that name, or none yet.
fn missing_key_problem(key: &PublishedKey, standby: &Keyring) -> Problem {
    let label = key_label(key.prefix.as_bytes());
    let mut named = standby.keys.iter().filter(|other| other.prefix == key.prefix);
    let loading = named.clone().any(|other| other.check_value == key.check_value);
    match named.next().filter(|_| !loading) {
        Some(_) => Problem {
            reason: Reason::KeyCheckMismatch,
            message: format!(
                "the sites have different keys under the name of {label}; \
                 if the Standby does not derive the Active's within minutes, rotate on the Active"
            ),
        },
        None => Problem {
            reason: Reason::KeyNotLoaded,
            message: format!("the Standby's API servers have not all loaded {label}"),
        },
    }
}

/// Names the key of a stored value, for messages.
pub(crate) fn key_label(value: &[u8]) -> String {
    match describe(value, &[]) {
        Some(under) if under.key_name.is_empty() => "the identity provider".to_owned(),
        Some(under) => format!("{} key {:?}", under.provider, under.key_name),
        None => "a key of an unknown provider".to_owned(),
    }
}
