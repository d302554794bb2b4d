//! The fields of stored volumes, claims and their owners that decide whether a volume is safe.

use prost::Message;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::sync::object::{Metadata, Owner};

/// `runtime.Unknown`, which follows `k8s\0` in a value that is stored as protobuf.
#[derive(Message)]
struct Envelope {
    #[prost(bytes = "vec", tag = "2")]
    raw: Vec<u8>,
}

/// Parses a stored value. Returns `None` for ciphertext and anything else that is not an object in protobuf or JSON.
pub(super) fn parse<T: Message + Default + DeserializeOwned>(stored: &[u8]) -> Option<T> {
    match stored.strip_prefix(b"k8s\0") {
        Some(envelope) => T::decode(&*Envelope::decode(envelope).ok()?.raw).ok(),
        None => serde_json::from_slice(stored).ok(),
    }
}

#[derive(Message, Deserialize)]
pub(super) struct Object {
    #[prost(message, required, tag = "1")]
    #[serde(default)]
    pub(super) metadata: Metadata,
}

impl Owner {
    /// Returns the etcd keys, without the API servers' prefix, at which the owner may be stored. A kind with an
    /// irregular plural is missed.
    pub(super) fn paths(&self, namespace: &str) -> Vec<String> {
        let kind = self.kind.to_lowercase();
        let name = &self.name;
        let plural = match kind.strip_suffix('y').filter(|stem| !stem.ends_with(['a', 'e', 'o', 'u'])) {
            Some(stem) => format!("{stem}ies"),
            None if ["s", "x", "ch", "sh"].iter().any(|end| kind.ends_with(end)) => format!("{kind}es"),
            None => format!("{kind}s"),
        };

        let grouped = self.api_version.split_once('/').map(|(group, _)| format!("{group}/{plural}"));
        let paths = |resource| [format!("{resource}/{namespace}/{name}"), format!("{resource}/{name}")];
        [plural].into_iter().chain(grouped).flat_map(paths).collect()
    }
}

#[derive(Message, Deserialize)]
#[serde(default)]
pub(super) struct Volume {
    #[prost(message, required, tag = "1")]
    pub(super) metadata: Metadata,
    #[prost(message, required, tag = "2")]
    spec: Spec,
    #[prost(message, required, tag = "3")]
    status: Status,
}

impl Volume {
    /// Returns the claim that the volume is bound to, unless the volume has already been released.
    pub(super) fn claim(&self) -> Option<&Claim> {
        self.spec.claim_ref.as_ref().filter(|claim| !claim.uid.is_empty() && !self.is_released())
    }

    /// Whether a controller could bind the volume to a claim of its own site.
    pub(super) fn is_unbound(&self) -> bool {
        self.claim().is_none() && !self.is_released()
    }

    pub(super) fn is_released(&self) -> bool {
        matches!(&*self.status.phase, "Released" | "Failed")
    }
}

#[derive(Message, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Spec {
    #[prost(message, optional, tag = "4")]
    claim_ref: Option<Claim>,
}

#[derive(Message, Deserialize)]
#[serde(default)]
struct Status {
    #[prost(string, tag = "1")]
    phase: String,
}

/// A volume's `spec.claimRef`.
#[derive(Message, Deserialize)]
#[serde(default)]
pub(super) struct Claim {
    #[prost(string, tag = "2")]
    pub(super) namespace: String,
    #[prost(string, tag = "3")]
    pub(super) name: String,
    #[prost(string, tag = "4")]
    pub(super) uid: String,
}
