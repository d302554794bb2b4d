//! The read path: converts stored bytes directly to the encoding that a client requested.
//!
//! No tree is built in the usual case. Stored bytes are the protobuf envelope of a built-in kind or the JSON of a
//! custom resource. They never contain a `resourceVersion`, which is inserted here. Every function appends to the
//! caller's buffer, and its output is byte-identical with that of Go's serializers.

mod attributes;
mod frames;
mod json;
mod message;
mod splice;

pub use attributes::{Selectable, attributes};
pub use frames::{
    ListHead, Planned, begin_json, begin_protobuf, end_json, end_protobuf, item_protobuf, items_json,
    list_json, list_protobuf, plan_protobuf, watch_json, watch_protobuf,
};
pub use json::{decode_json_metadata, insert_revision, revision_offset};

use super::DecodeError;
use super::proto::{self, MAGIC};
use crate::Value;
use crate::meta::Meta;
use crate::schema::{self, Kind, Message};

/// The part of a stored object that a client requested.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// The whole object.
    Whole,
    /// `PartialObjectMetadata` of this `apiVersion`: [`METADATA_V1`] or `meta.k8s.io/v1beta1`.
    Metadata(&'static str),
}

/// Group and version of `PartialObjectMetadata`.
pub const METADATA_V1: &str = "meta.k8s.io/v1";

const METADATA_KIND: &str = "PartialObjectMetadata";

/// A stored object and the revision that it has.
#[derive(Clone, Copy)]
pub struct Source<'a> {
    /// The schema of the object's kind; `None` for a custom resource.
    pub kind: Option<&'static Kind>,
    /// The stored bytes.
    pub bytes: &'a [u8],
    /// The revision to insert as `metadata.resourceVersion`.
    pub revision: i64,
}

impl<'a> Source<'a> {
    /// Appends the object as JSON, without a new line at the end.
    ///
    /// `with_type` adds `kind` and `apiVersion`, which the items of a built-in list go
    /// without. Items of a custom resource always have them.
    pub fn to_json(&self, part: Part, with_type: bool, out: &mut Vec<u8>) -> Result<(), DecodeError> {
        let restore = out.len();
        let result = self.append_json(part, with_type, &mut message::Writer::default(), out);
        if result.is_err() {
            out.truncate(restore);
        }
        result
    }

    /// Appends the stored object, or only its metadata, as JSON with its revision as `resourceVersion`. `with_type`
    /// adds `kind` and `apiVersion`. After an error, `out` may hold partial output.
    fn append_json(
        &self,
        part: Part,
        with_type: bool,
        writer: &mut message::Writer<'a>,
        out: &mut Vec<u8>,
    ) -> Result<(), DecodeError> {
        // A custom resource has no built-in schema, and is stored as JSON.
        let Some(kind) = self.kind else {
            return match part {
                Part::Whole => json::whole(self.bytes, self.revision, out),
                Part::Metadata(version) => {
                    json::metadata(self.bytes, self.revision, with_type.then_some(version), out)
                }
            };
        };

        // Protobuf, which starts with `MAGIC`, is converted directly, without building a tree.
        if self.bytes.starts_with(MAGIC) {
            let raw = proto::raw(self.bytes)?;
            let api_version;
            let (type_meta, only) = match part {
                Part::Whole if with_type => {
                    api_version = kind.api_version();
                    (Some((api_version.as_str(), kind.kind)), None)
                }
                Part::Whole => (None, None),
                Part::Metadata(version) => (with_type.then_some((version, METADATA_KIND)), Some("metadata")),
            };
            let start = out.len();
            if writer.object(kind.message, raw, type_meta, self.revision, only, out).is_ok() {
                return Ok(());
            }
            out.truncate(start);
        }
        // The full decoder handles the rare cases, such as a built-in kind stored as JSON or a message in several
        // parts. It also produces the errors.
        let (message, mut object) = self.decoded(kind, part)?;
        if !with_type {
            object.remove(&["kind"]);
            object.remove(&["apiVersion"]);
        }
        super::json::encode(message, &object, out);
        Ok(())
    }

    fn decoded(&self, kind: &'static Kind, part: Part) -> Result<(&'static Message, Value), DecodeError> {
        let mut object = if self.bytes.starts_with(MAGIC) {
            proto::decode(kind.message, proto::raw(self.bytes)?)?
        } else {
            super::json::decode(kind.message, self.bytes)?.object
        };
        object.set_meta_str("resourceVersion", &self.revision.to_string());
        match (part, schema::lookup("meta.k8s.io", "v1", METADATA_KIND)) {
            (Part::Metadata(version), Some(metadata_kind)) => {
                if let Some(members) = object.as_object_mut() {
                    members.retain(|name, _| name == "metadata");
                }
                object.set_type(version, METADATA_KIND);
                Ok((metadata_kind.message, object))
            }
            _ => {
                super::stored::set_types(kind, &mut object);
                Ok((kind.message, object))
            }
        }
    }

    /// Splits an object that is stored as protobuf into the chunks around its `resourceVersion`.
    fn spliced(&self, kind: &'static Kind, part: Part) -> Result<splice::Spliced<'a>, DecodeError> {
        splice::Spliced::new(proto::raw(self.bytes)?, metadata_number(kind.message), self.revision, part)
    }

    /// Appends the object's protobuf message without an envelope, as the items of a list have it.
    pub fn to_message(&self, part: Part, out: &mut Vec<u8>) -> Result<(), DecodeError> {
        match (self.kind, part) {
            (None, Part::Whole) => Err(not_protobuf()),
            // Only the metadata of a custom resource has a protobuf form. It is converted from the stored JSON.
            (None, Part::Metadata(_)) => json::metadata_message(self.bytes, self.revision, out),
            (Some(kind), _) if self.bytes.starts_with(MAGIC) => {
                self.spliced(kind, part)?.append(out);
                Ok(())
            }
            (Some(kind), _) => {
                let (message, object) = self.decoded(kind, part)?;
                proto::encode(message, &object, out);
                Ok(())
            }
        }
    }

    /// Appends the object in a protobuf envelope.
    pub fn to_envelope(&self, part: Part, out: &mut Vec<u8>) -> Result<(), DecodeError> {
        let api_version = self.kind.map(Kind::api_version);
        let (api_version, kind) = match (part, self.kind, &api_version) {
            (Part::Metadata(version), ..) => (version, METADATA_KIND),
            (Part::Whole, Some(kind), Some(api_version)) => (api_version.as_str(), kind.kind),
            (Part::Whole, ..) => return Err(not_protobuf()),
        };
        let restore = out.len();
        let mut result = Ok(());
        proto::wrap(out, api_version, kind, |out| result = self.to_message(part, out));
        if result.is_err() {
            out.truncate(restore);
        }
        result
    }
}

fn metadata_number(message: &Message) -> u32 {
    message.field("metadata").map_or(1, |field| field.number)
}

fn not_protobuf() -> DecodeError {
    // This is upstream's message for a custom resource that is requested as protobuf.
    DecodeError::new(
        "object does not implement the protobuf marshalling interface and cannot be encoded to a protobuf message",
    )
}
