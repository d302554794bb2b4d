//! The pod annotation in which Coffer's node reports the Secret versions that it delivered, for `coffer trace`.
//!
//! No value and no digest of one leaves the node: only names, resource versions and states.

use serde::{Deserialize, Serialize};

/// The annotation on a pod, set by its node, that holds a [`Report`] as JSON.
pub const ANNOTATION: &str = "node.coffer.dev/secrets";

/// The type of the pod condition in which the node reports where it has written the pod's volumes.
pub const CONDITION: &str = "coffer.dev/SecretsMaterialized";

/// The `resourceVersion` of a mount that the node can no longer update. Only a restart of the container replaces it.
pub const UNKNOWN_VERSION: &str = "unknown";

/// The versions of the Secrets that the node has delivered to one pod.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Report {
    /// One entry for each use of a Secret, sorted by [`Consumer::order`].
    pub consumers: Vec<Consumer>,
}

/// One use of a Secret by a pod.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Consumer {
    /// The Secret's name.
    pub secret: String,
    /// How the pod uses the Secret.
    pub kind: ConsumerKind,
    /// The name of the volume, or of the container for variables and subPath mounts. It is "" for a pull credential.
    pub place: String,
    /// For a subPath mount: the name of the mounted volume.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub volume: String,
    /// For a subPath mount: the `subPath`, or the `subPathExpr` as it was written.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub sub_path: String,
    /// For a volume: the directory on the node that has its files.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// The `resourceVersion` of the Secret whose content the pod has, or "" if it has none.
    pub resource_version: String,
    /// Whether the pod has the newest content that the node knows.
    pub state: ConsumerState,
    /// Why the content is not current, or "". It never contains a secret value.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

impl Consumer {
    /// Returns the key that identifies this entry in a report, and by which the entries are sorted.
    pub fn order(&self) -> (&str, &str, &str, &str) {
        (&self.secret, &self.place, &self.volume, &self.sub_path)
    }
}

/// How a Secret is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ConsumerKind {
    /// Files of a volume, which follow every change.
    Volume,
    /// A part of a volume that a container mounts by `subPath`: fixed when the container started.
    SubPath,
    /// Environment variables of a container, fixed when it started.
    Environment,
    /// A pull credential, read at each pull.
    PullCredential,
}

impl ConsumerKind {
    /// Whether a change of the Secret reaches this kind of consumer without a restart.
    pub fn follows_changes(self) -> bool {
        match self {
            Self::Volume | Self::PullCredential => true,
            Self::SubPath | Self::Environment => false,
        }
    }
}

/// Whether a consumer has the newest content of its Secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ConsumerState {
    /// The consumer has the newest content.
    Current,
    /// The consumer has older content.
    Stale,
    /// The consumer has no content, because the delivery failed.
    Missing,
}
