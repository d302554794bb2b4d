//! The past rotations of an ExternalSecret, which both its companion Secret and its Rotation object store.

use coffer_types::time::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::time;

/// The delivery of one generation, and what became of it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Entry {
    /// The number of the generation.
    pub generation: u64,
    /// What caused it.
    pub trigger: Trigger,
    /// When the operator first saw it in the Secret.
    #[serde(with = "time")]
    #[schemars(with = "String")]
    pub delivered: Timestamp,
    /// When its rotation ended.
    #[serde(default, with = "time::optional", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub finished: Option<Timestamp>,
    /// When a later rotation revoked it, or found that nobody holds it.
    #[serde(default, with = "time::optional", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub retired: Option<Timestamp>,
    /// The number of workloads that its rotation has restarted.
    pub restarts: usize,
    /// How its rotation ended.
    pub outcome: Outcome,
}

/// The cause of a new generation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Trigger {
    /// The record begins with it.
    First,
    /// The refresh interval had passed.
    Schedule,
    /// A command, a notification or an edit of the ExternalSecret asked for it.
    Request,
    /// Its predecessor was about to expire.
    Expiry,
    /// `coffer rotate --emergency` asked for it.
    Emergency,
    /// It restores an earlier generation.
    Undo,
    /// A periodic refresh found a new value in a store.
    Source,
    /// The Secret or a template's source was deleted or edited.
    Repair,
    /// The operator ended between the delivery and the record, or an earlier release delivered it.
    #[default]
    Unknown,
}

/// The result of one rotation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Outcome {
    /// It has not ended.
    #[default]
    InProgress,
    /// Nobody holds an earlier value, and those that can be revoked are.
    Finished,
    /// It has ended, but the server has not confirmed a revocation.
    Unconfirmed,
    /// A workload has failed with the value.
    Halted,
    /// An earlier value was restored.
    Undone,
    /// A later value was delivered before it ended.
    Superseded,
}
