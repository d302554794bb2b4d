//! The outcome of the last request for a refresh, which both the companion Secret and the Rotation object store.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The operator's record of one request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Receipt {
    /// The value of the ExternalSecret's annotation `force-sync`, up to 100 characters.
    pub id: String,
    /// The generation that the Secret had when the request arrived.
    pub replaced: u64,
    /// The generation that the Secret had after the refresh.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
    /// How far the request has come.
    pub outcome: RequestOutcome,
}

/// The state of a request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RequestOutcome {
    /// Its refresh has not succeeded yet.
    #[default]
    Pending,
    /// The refresh has found the values that the Secret had.
    Unchanged,
    /// The Secret has new values, and their rotation is under way.
    Delivered,
    /// Their rotation needs a person.
    Stalled,
    /// Nobody holds an earlier value, and those that can be revoked are.
    Finished,
    /// An earlier value was restored.
    Undone,
}
