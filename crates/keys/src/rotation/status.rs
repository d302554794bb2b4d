//! The status of the EtcdEncryptionConfig.
//!
//! It is written by merge patch, so an absent value must serialize as `null`, and no field may be a map.

use std::time::Duration;

use coffer_types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::kms::{Kms, PluginKey};
use super::layout::{KeyId, Rule};
use super::machine::{Problem, State};
use super::report::{Key, Phase};
use crate::migrate::Progress;
use crate::pair::Keyring;

/// An unchanged status is written again after this long, to show that its writer is alive.
pub(super) const HEARTBEAT: Duration = Duration::from_secs(60);
/// A report of this age no longer describes the present.
pub(super) const STALE_AFTER: Duration = Duration::from_secs(300);

/// Whether `time` is known and within `limit` of `now`.
pub(super) fn is_recent(time: Option<Timestamp>, now: Timestamp, limit: Duration) -> bool {
    time.is_some_and(|time| now.duration_since(time).unsigned_abs() < limit)
}

/// The part of the status that the manager writes. Only `rotation` and the progress of migrations affect decisions.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Status {
    pub(super) revision: u64,
    pub(super) next_revision: u64,
    pub(super) phase: Phase,
    pub(super) message: String,
    pub(super) observed_generation: u64,
    pub(super) observed_at: Option<Timestamp>,
    /// The start times of the server processes that the agents had reported, in Unix microseconds.
    pub(super) server_starts: Option<Vec<i64>>,
    pub(super) rotation: State,
    /// The token that agents repeat after they have checked their servers again.
    pub(super) challenge: String,
    /// The keys that have no encrypted copy in etcd (an escrow) and cannot be derived. The stored name is the one that
    /// earlier releases use.
    #[serde(rename = "soleKeys")]
    pub(super) unescrowed: Vec<NodeKey>,
    pub(super) keyring: Keyring,
    pub(super) keys: Vec<Key>,
    pub(super) missing_nodes: Vec<String>,
    pub(super) migration: Option<Migration>,
    pub(super) conditions: Vec<Condition>,
    pub(super) history: Vec<HistoryEntry>,
    /// The key IDs of the KMS, while the manager follows one.
    pub(super) kms: Option<Kms>,
    /// Whether this site has a report of a Standby, even an old one.
    pub(super) standby_has_reported: bool,
    /// The hash of the KMS key ID of the last successful migration.
    pub(super) migrated_key_id_hash: String,
}

impl Status {
    /// The problem of a migration that is being retried. An earlier release leaves the field behind on success.
    pub(super) fn migration_failure(&self) -> Option<&MigrationFailure> {
        self.migration.as_ref().filter(|migration| migration.state == "Failed")?.failure.as_ref()
    }
}

/// A key that has no encrypted copy in etcd and cannot be derived, with a node that has it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct NodeKey {
    pub(super) node: String,
    pub(super) key: KeyId,
}

/// The progress of the last migration.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Migration {
    pub(super) revision: u64,
    pub(super) resources: Vec<String>,
    /// `Processing`, `Success` or `Failed`.
    pub(super) state: String,
    pub(super) message: String,
    pub(super) complete_timestamp: Option<Timestamp>,
    pub(super) done: u64,
    pub(super) total: u64,
    pub(super) failed: usize,
    pub(super) checkpoint: Option<Progress>,
    /// The problem of the migration's last complete pass over the objects. It stays during each retry, until a pass
    /// succeeds.
    pub(super) failure: Option<MigrationFailure>,
}

/// Why a migration's pass over all objects has left some under an old key.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct MigrationFailure {
    pub(super) reason: String,
    pub(super) message: String,
}

impl Migration {
    pub(super) fn succeed(&mut self, now: Timestamp) {
        "Success".clone_into(&mut self.state);
        self.complete_timestamp = Some(now);
        self.failure = None;
    }

    /// Marks the migration as failed, if `problem` is the result of one of its passes. Other problems are ignored.
    pub(super) fn record(&mut self, problem: &Problem) {
        if !matches!(problem.reason, "MigrationFailed" | "MigrationIncomplete") {
            return;
        }

        "Failed".clone_into(&mut self.state);
        self.message.clone_from(&problem.message);
        self.failure =
            Some(MigrationFailure { reason: problem.reason.to_owned(), message: problem.message.clone() });
    }
}

/// The type of the condition that says whether the API servers' KMS plugins work. Only a site with a plugin has it.
pub(crate) const KMS_HEALTHY: &str = "KMSHealthy";

/// One aspect of the manager's health. `True` is always the healthy status.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Condition {
    /// The name of the condition, such as `Reconciled`.
    #[serde(rename = "type")]
    pub kind: String,
    /// `True`, `False` or `Unknown`.
    pub status: String,
    /// A CamelCase identifier of the cause.
    pub reason: String,
    /// A description of the cause for people.
    pub message: String,
    /// The time of the last change of `status`.
    pub last_transition_time: Timestamp,
}

/// One past event of key rotation, as the status lists it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HistoryEntry {
    /// The time of the transition.
    pub time: Timestamp,
    /// `RoleChanged`, `Started`, `Added`, `Prepared`, `Approved`, `Promoted`, `Migrated` or `Pruned`.
    pub event: String,
    /// The names of the keys concerned.
    pub keys: String,
    /// The cause or manner of the transition, such as `scheduled`. Empty for events that have only one.
    pub detail: String,
}

/// Whether a node's encryption file has the planned keys, and its API server has loaded them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeployState {
    /// The agent has not applied the plan yet.
    #[default]
    Processing,
    /// The file is written, but the API server has not loaded it yet.
    Updated,
    /// The API server uses the file.
    Success,
    /// The file could not be produced or written.
    UpdateFailed,
    /// The API server did not load the file in time.
    RestartFailed,
}

/// An agent's report on its node, which is one entry of `status.deployStatus`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NodeStatus {
    pub(super) revision: u64,
    pub(super) state: DeployState,
    pub(super) message: String,
    pub(super) config_hash: String,
    pub(super) loaded_hash: String,
    /// The version of the manager's plan that the file has, if the server has provably loaded that file.
    pub(super) loaded_generation: Option<u64>,
    /// The `apiserver_id_hash` label of the server's metrics.
    pub(super) server: String,
    /// The highest number in a key name like `key_3`, in the node's file or its key history.
    pub(super) highest_revision: u64,
    pub(super) rules: Vec<Rule>,
    pub(super) observed_at: Option<Timestamp>,
    /// What the agent has observed of its server. Older agents, whose proofs of a load do not expire, omit it.
    pub(super) evidence: Option<Evidence>,
    pub(super) escrow: Option<Escrow>,
}

/// A node's keys, encrypted to age recipients and stored in its agent's report, so that backups of etcd contain them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Escrow {
    /// The time of the report that carried this escrow. It differs if an older agent has reported since.
    pub(super) observed_at: Option<Timestamp>,
    pub(super) recipients: Vec<String>,
    /// The hash of the file whose rules the export contains.
    pub(super) config_hash: String,
    pub(super) check_values: Vec<String>,
    /// The encrypted export, in base64.
    pub(super) data: String,
}

/// What an agent has observed of its encryption file and its API server, from which the manager judges which keys the
/// server has loaded.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Evidence {
    /// The time of the report that carried this evidence. It differs if an older agent has reported since.
    pub(super) observed_at: Option<Timestamp>,
    /// The manager's token, as the agent read it before it last received the server's metrics. It proves that they are
    /// fresh.
    pub(super) challenge: String,
    /// Whether the last request for the server's metrics succeeded.
    pub(super) responds: bool,
    /// Whether the server's metrics have the hash of its file, as they do since Kubernetes 1.34.
    pub(super) publishes_hash: bool,
    /// The start of the server's process; 0 if it publishes none.
    pub(super) started_micros: i64,
    /// The time at which the server last loaded a configuration, in Unix seconds.
    pub(super) loaded_at: Option<i64>,
    /// The time at which the file last changed, in Unix seconds.
    pub(super) changed_at: i64,
    /// Counts the server's restarts, and changes of the file that the agent did not make.
    pub(super) disturbances: u64,
    /// The rules with which the server runs, if they are known. Empty if it has no configuration.
    pub(super) served: Option<Vec<Rule>>,
    /// The keys in the node's encryption file, and in the history file that keeps its former keys.
    pub(super) known: Vec<KeyId>,
    /// The key with which the server writes through each KMS v2 plugin.
    pub(super) plugin_keys: Vec<PluginKey>,
    /// Whether the server's check of its KMS plugins passes; `None` without a plugin, or without a result.
    pub(super) kms_works: Option<bool>,
}

impl NodeStatus {
    /// Sets the time of the report.
    pub fn stamp(&mut self, now: Timestamp) {
        self.observed_at = Some(now);
        self.evidence.get_or_insert_default().observed_at = Some(now);
        if let Some(escrow) = &mut self.escrow {
            escrow.observed_at = Some(now);
        }
    }

    /// Returns the node's keys, encrypted to its agent's age recipients, in base64.
    pub fn escrow_data(&self) -> Option<&str> {
        self.escrow.as_ref().map(|escrow| escrow.data.as_str())
    }

    /// The local keys of the file and of its history, possibly with repeats. Identity and KMS plugins are omitted.
    pub(super) fn local_keys(&self) -> impl Iterator<Item = &KeyId> {
        let keys = self.known().iter().chain(self.rules.iter().flat_map(|rule| &rule.keys));
        keys.filter(|key| !key.check_value.is_empty())
    }

    /// Whether the file has a KMS plugin.
    pub(super) fn has_kms(&self) -> bool {
        self.rules.iter().flat_map(|rule| &rule.keys).any(KeyId::is_kms)
    }

    /// The write keys of the file.
    pub fn writers(&self) -> impl Iterator<Item = &KeyId> {
        self.rules.iter().filter_map(|rule| rule.keys.first())
    }

    /// The server's name and start time, which identify its process. `None` while the server does not respond.
    pub(super) fn process(&self) -> Option<(&str, i64)> {
        let evidence = self.evidence.as_ref().filter(|evidence| evidence.responds)?;
        Some((self.server.as_str(), evidence.started_micros))
    }

    /// The rules with which the server runs, if they are known. They can differ from those of the file.
    pub(super) fn served(&self) -> Option<&[Rule]> {
        self.evidence.as_ref()?.served.as_deref()
    }

    pub(super) fn known(&self) -> &[KeyId] {
        self.evidence.as_ref().map_or(&[], |evidence| &evidence.known)
    }

    /// Whether the node's file or history has the key.
    pub(super) fn knows(&self, key: &KeyId) -> bool {
        self.known().contains(key) || self.rules.iter().any(|rule| rule.keys.contains(key))
    }
}
