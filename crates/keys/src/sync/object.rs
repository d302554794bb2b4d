//! A stored object in a form that can be compared, whether it is in protobuf or JSON.

use std::collections::BTreeMap;

use prost::Message as _;
use prost::encoding::{WireType, decode_key, decode_varint};
use serde::Deserialize;
use serde_json::{Map, Value as Json};

/// A stored object, split into its metadata and the rest. It has no `Debug`, because it can be a Secret.
#[derive(PartialEq)]
pub(super) struct Object<'a> {
    pub(super) metadata: Metadata,
    pub(super) body: Body<'a>,
}

/// The parts of `ObjectMeta` that people and controllers set.
#[derive(PartialEq, prost::Message, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Metadata {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(string, tag = "5")]
    pub(super) uid: String,
    #[prost(message, optional, tag = "9")]
    #[serde(deserialize_with = "presence")]
    pub(super) deletion_timestamp: Option<()>,
    #[prost(btree_map = "string, string", tag = "11")]
    pub(super) labels: BTreeMap<String, String>,
    #[prost(btree_map = "string, string", tag = "12")]
    pub(super) annotations: BTreeMap<String, String>,
    #[prost(message, repeated, tag = "13")]
    pub(super) owner_references: Vec<Owner>,
    #[prost(string, repeated, tag = "14")]
    pub(super) finalizers: Vec<String>,
    #[prost(message, repeated, tag = "17")]
    pub(super) managed_fields: Vec<Manager>,
}

impl Metadata {
    /// Whether the object has owners, and all of them are Pods.
    pub(super) fn is_owned_by_pods(&self) -> bool {
        let is_pod = |owner: &Owner| owner.api_version == "v1" && owner.kind == "Pod";
        !self.owner_references.is_empty() && self.owner_references.iter().all(is_pod)
    }
}

/// An entry of `metadata.ownerReferences`.
#[derive(PartialEq, prost::Message, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Owner {
    #[prost(string, tag = "1")]
    pub(super) kind: String,
    #[prost(string, tag = "3")]
    pub(super) name: String,
    #[prost(string, tag = "4")]
    pub(super) uid: String,
    #[prost(string, tag = "5")]
    pub(super) api_version: String,
    #[prost(bool, tag = "6")]
    pub(super) controller: bool,
}

impl Owner {
    /// Whether the owner is a Pod or a Node. Each site has its own, so the owner never exists on the other site.
    pub(super) fn is_local(&self) -> bool {
        self.api_version == "v1" && matches!(&*self.kind, "Pod" | "Node")
    }
}

/// An entry of `metadata.managedFields`.
#[derive(PartialEq, prost::Message, Deserialize)]
#[serde(default)]
pub(super) struct Manager {
    #[prost(string, tag = "1")]
    pub(super) manager: String,
    #[prost(string, tag = "8")]
    pub(super) subresource: String,
}

/// Deserializes an optional timestamp, and keeps only whether it is set.
fn presence<'de, D: serde::Deserializer<'de>>(input: D) -> Result<Option<()>, D::Error> {
    Ok(Option::<String>::deserialize(input)?.map(drop))
}

/// A field by its JSON name and protobuf number.
#[derive(Clone, Copy)]
pub(super) struct Field(pub(super) &'static str, pub(super) u32);

/// The fields of a message. For a whole object, these are all fields except its type and metadata.
#[derive(PartialEq)]
pub(super) enum Body<'a> {
    Protobuf(Vec<(u32, &'a [u8])>),
    Json(Map<String, Json>),
}

impl<'a> Object<'a> {
    /// Parses a stored value. Returns `None` for ciphertext and anything else that is not an object.
    pub(super) fn parse(stored: &'a [u8]) -> Option<Self> {
        if let Some(envelope) = stored.strip_prefix(b"k8s\0") {
            let mut fields = fields(take(&mut fields(envelope)?, 2)?)?;
            let metadata = Metadata::decode(take(&mut fields, 1)?).ok()?;
            return Some(Self { metadata, body: Body::Protobuf(fields) });
        }

        let mut fields: Map<String, Json> = serde_json::from_slice(stored).ok()?;
        let metadata = Metadata::deserialize(fields.remove("metadata")?).ok()?;
        fields.retain(|name, _| name != "apiVersion" && name != "kind");
        Some(Self { metadata, body: Body::Json(fields) })
    }
}

impl<'a> Body<'a> {
    pub(super) fn is_empty(&self) -> bool {
        match self {
            Self::Protobuf(fields) => fields.is_empty(),
            Self::Json(fields) => fields.is_empty(),
        }
    }

    /// Counts the values of a field: 0 if it is absent, and the number of items if it is repeated.
    pub(super) fn count(&self, Field(name, number): Field) -> usize {
        match self {
            Self::Protobuf(fields) => fields.iter().filter(|field| field.0 == number).count(),
            Self::Json(fields) => match fields.get(name) {
                None | Some(Json::Null) => 0,
                Some(Json::Array(items)) => items.len(),
                Some(_) => 1,
            },
        }
    }

    /// Returns the messages in a repeated field.
    pub(super) fn messages(&self, Field(name, number): Field) -> Vec<Self> {
        match self {
            Self::Protobuf(all) => {
                let values = all.iter().filter(|field| field.0 == number);
                values.filter_map(|field| fields(field.1)).map(Self::Protobuf).collect()
            }
            Self::Json(all) => {
                let values = all.get(name).and_then(Json::as_array).into_iter().flatten();
                values.filter_map(Json::as_object).cloned().map(Self::Json).collect()
            }
        }
    }

    pub(super) fn string(&self, Field(name, number): Field) -> Option<&str> {
        match self {
            Self::Protobuf(fields) => str::from_utf8(fields.iter().rfind(|field| field.0 == number)?.1).ok(),
            Self::Json(fields) => fields.get(name)?.as_str(),
        }
    }

    /// Removes a field, and returns its content if that is a message.
    pub(super) fn remove(&mut self, Field(name, number): Field) -> Option<Self> {
        match self {
            Self::Protobuf(all) => fields(take(all, number)?).map(Self::Protobuf),
            Self::Json(all) => match all.remove(name)? {
                Json::Object(fields) => Some(Self::Json(fields)),
                _ => None,
            },
        }
    }

    /// Removes the entry `key` from a field that is a map.
    pub(super) fn remove_entry(&mut self, Field(name, number): Field, key: &str) {
        match self {
            Self::Protobuf(all) => all.retain(|&(found, entry)| {
                found != number || !fields(entry).is_some_and(|entry| entry.contains(&(1, key.as_bytes())))
            }),
            Self::Json(all) => drop(all.get_mut(name).and_then(|map| map.as_object_mut()?.remove(key))),
        }
    }
}

/// Splits a protobuf message into field numbers and raw values. Returns `None` if it is malformed, or has a wire
/// type that Kubernetes does not use.
fn fields(mut message: &[u8]) -> Option<Vec<(u32, &[u8])>> {
    let mut found = Vec::new();
    while !message.is_empty() {
        let (number, wire_type) = decode_key(&mut message).ok()?;
        let length = match wire_type {
            WireType::Varint => message.iter().position(|byte| *byte < 0x80)? + 1,
            WireType::LengthDelimited => usize::try_from(decode_varint(&mut message).ok()?).ok()?,
            _ => return None,
        };
        found.push((number, message.split_off(..length)?));
    }
    Some(found)
}

/// Removes every value of a field and returns the last.
fn take<'a>(fields: &mut Vec<(u32, &'a [u8])>, number: u32) -> Option<&'a [u8]> {
    fields.extract_if(.., |field| field.0 == number).last().map(|field| field.1)
}
