//! Orders objects so that the Standby's garbage collector never sees a dependent without its owner.

use std::collections::HashSet;

use bytes::Bytes;
use prost::Message as _;
use serde::Deserialize;

/// `runtime.Unknown`, whose raw bytes are the object.
#[derive(prost::Message)]
struct Envelope {
    #[prost(message, optional, tag = "2")]
    raw: Option<Object>,
}

#[derive(prost::Message, Deserialize)]
struct Object {
    #[prost(message, optional, tag = "1")]
    metadata: Option<Lineage>,
}

/// The UIDs of an object and of its owners, from its `ObjectMeta`.
#[derive(prost::Message, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Lineage {
    #[prost(string, tag = "5")]
    pub(super) uid: String,
    #[prost(message, repeated, tag = "13")]
    owner_references: Vec<Owner>,
}

#[derive(prost::Message, Deserialize)]
struct Owner {
    #[prost(string, tag = "1")]
    #[serde(default)]
    kind: String,
    #[prost(string, tag = "4")]
    uid: String,
}

impl Lineage {
    /// Parses a stored value. Returns `None` for anything but an object in protobuf or JSON, such as ciphertext.
    pub(super) fn of(stored: &[u8]) -> Option<Self> {
        match stored {
            [b'k', b'8', b's', 0, envelope @ ..] => Envelope::decode(envelope).ok()?.raw?.metadata,
            [b'{', ..] => serde_json::from_slice::<Object>(stored).ok()?.metadata,
            _ => None,
        }
    }

    pub(super) fn is_dependent(&self) -> bool {
        !self.owner_references.is_empty()
    }
}

/// Removes from `waiting` the objects whose owners have been written, and returns their keys.
///
/// A full copy writes ConfigMaps and Secrets in its last stage, so their dependents wait for it. So do cycles, which
/// are then returned whole.
pub(super) fn next_generation(waiting: &mut Vec<(Bytes, Lineage)>, last_stage: bool) -> Vec<Bytes> {
    let uids: HashSet<&str> = waiting.iter().map(|(_, lineage)| lineage.uid.as_str()).collect();
    let is_unwritten = |owner: &Owner| {
        uids.contains(&*owner.uid) || (!last_stage && matches!(&*owner.kind, "ConfigMap" | "Secret"))
    };
    let ready: Vec<bool> =
        waiting.iter().map(|(_, lineage)| !lineage.owner_references.iter().any(is_unwritten)).collect();

    let cycle = last_stage && !ready.contains(&true);
    let mut ready = ready.into_iter();
    waiting.extract_if(.., |_| cycle || ready.next() == Some(true)).map(|(key, _)| key).collect()
}
