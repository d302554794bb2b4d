//! Transcodes custom resources. They are stored as JSON with sorted keys, into which `resourceVersion` is inserted.

use std::cmp::Ordering;

use super::METADATA_KIND;
use crate::codec::{DecodeError, json, proto, text};
use crate::schema::{self, Message};
use crate::{Map, Value};

const RESOURCE_VERSION: &[u8] = b"resourceVersion";

/// Appends an object that is stored as JSON to a response, with the store's `revision` as its `resourceVersion`.
pub(super) fn whole(stored: &[u8], revision: i64, out: &mut Vec<u8>) -> Result<(), DecodeError> {
    let stored = stored.trim_ascii_end();
    let metadata = find_metadata(stored)?;
    out.extend_from_slice(&stored[..metadata.start]);
    put_metadata(&stored[metadata.clone()], revision, out)?;
    out.extend_from_slice(&stored[metadata.end..]);
    Ok(())
}

/// The offset after the last member of `metadata` that sorts before `resourceVersion`, in JSON with sorted keys.
///
/// Returns `None` if there is no such member, or if the object already has a `resourceVersion`.
pub fn revision_offset(object: &[u8]) -> Option<usize> {
    let start = metadata_start(object)?;
    let mut members = Members { json: object, at: start + 1 };
    let mut offset = None;
    while let Some(member) = members.next().ok()? {
        match member.name.cmp(RESOURCE_VERSION) {
            Ordering::Less => offset = Some(member.end),
            Ordering::Equal => return None,
            Ordering::Greater => break,
        }
    }
    offset
}

/// Appends an object that was split at its [`revision_offset`], with a `resourceVersion` between the parts.
pub fn insert_revision((before, after): (&[u8], &[u8]), revision: i64, out: &mut Vec<u8>) {
    out.extend_from_slice(before);
    out.extend_from_slice(b",\"resourceVersion\":\"");
    text::int(out, revision);
    out.push(b'"');
    out.extend_from_slice(after);
}

/// Decodes the metadata of stored JSON, except for `managedFields`, which take longer than all the rest.
pub fn decode_json_metadata(stored: &[u8]) -> Result<Value, DecodeError> {
    let stored = stored.trim_ascii();
    let start = metadata_start(stored).ok_or_else(|| broken("no metadata"))?;
    let mut members = Members { json: stored, at: start + 1 };
    let mut metadata = Map::new();
    while let Some(member) = members.next()? {
        if member.name != b"managedFields" {
            let value = json::decode_untyped(&stored[member.value_start..member.end])?.object;
            metadata.insert(text::lossy(member.name), value);
        }
    }
    Ok(Value::Object(metadata))
}

/// Appends the object's `PartialObjectMetadata` as JSON, with Go's order of fields.
pub(super) fn metadata(
    stored: &[u8],
    revision: i64,
    api_version: Option<&str>,
    out: &mut Vec<u8>,
) -> Result<(), DecodeError> {
    let (message, metadata) = typed_metadata(stored, revision)?;
    let mut object = Map::new();
    if let Some(api_version) = api_version {
        object.insert("kind".to_owned(), METADATA_KIND.into());
        object.insert("apiVersion".to_owned(), api_version.into());
    }
    object.insert("metadata".to_owned(), metadata);
    json::encode(message, &Value::Object(object), out);
    Ok(())
}

/// Appends the object's `PartialObjectMetadata` as a protobuf message.
pub(super) fn metadata_message(stored: &[u8], revision: i64, out: &mut Vec<u8>) -> Result<(), DecodeError> {
    let (message, metadata) = typed_metadata(stored, revision)?;
    let object = Value::Object(Map::from([("metadata".to_owned(), metadata)]));
    proto::encode(message, &object, out);
    Ok(())
}

fn typed_metadata(stored: &[u8], revision: i64) -> Result<(&'static Message, Value), DecodeError> {
    let stored = stored.trim_ascii_end();
    let range = find_metadata(stored)?;
    let mut object = Vec::with_capacity(range.len() + 64);
    object.extend_from_slice(b"{\"metadata\":");
    put_metadata(&stored[range], revision, &mut object)?;
    object.push(b'}');
    let kind = schema::lookup("meta.k8s.io", "v1", METADATA_KIND).ok_or_else(|| broken("no tables"))?;
    let mut decoded = json::decode(kind.message, &object)?.object;
    let metadata = decoded.remove(&["metadata"]).unwrap_or_default();
    Ok((kind.message, metadata))
}

/// Appends the metadata object with the revision at its place among the sorted keys.
fn put_metadata(metadata: &[u8], revision: i64, out: &mut Vec<u8>) -> Result<(), DecodeError> {
    let mut members = Members::new(metadata)?;
    // The revision replaces `before..after`, which is empty unless the metadata already has one.
    let mut before = 1;
    let mut after = 1;
    let mut any_before = false;
    while let Some(member) = members.next()? {
        if member.name < RESOURCE_VERSION {
            before = member.end;
            any_before = true;
            after = member.end;
            continue;
        }
        if member.name == RESOURCE_VERSION {
            // Never stored, but another writer may have left one.
            after = member.end;
        }
        break;
    }

    out.extend_from_slice(&metadata[..before]);
    if any_before {
        out.push(b',');
    }
    out.extend_from_slice(b"\"resourceVersion\":\"");
    text::int(out, revision);
    out.push(b'"');

    let rest = metadata[after..].trim_ascii_start();
    let rest = rest.strip_prefix(b",").unwrap_or(rest).trim_ascii_start();
    if rest != b"}" {
        out.push(b',');
    }
    out.extend_from_slice(rest);
    Ok(())
}

/// Returns the range of the value of the top-level member `metadata`.
fn find_metadata(stored: &[u8]) -> Result<std::ops::Range<usize>, DecodeError> {
    let start = metadata_start(stored).ok_or_else(|| broken("no metadata"))?;
    let mut members = Members { json: stored, at: start };
    members.skip_value()?;
    Ok(start..members.at)
}

/// The offset of the brace that opens the top-level member `metadata`.
fn metadata_start(stored: &[u8]) -> Option<usize> {
    let mut members = Members::new(stored).ok()?;
    while let Some(name) = members.next_name().ok()? {
        if name == b"metadata" && stored.get(members.at) == Some(&b'{') {
            return Some(members.at);
        }
        members.skip_value().ok()?;
    }
    None
}

fn broken(what: &str) -> DecodeError {
    DecodeError::new(format!("stored JSON is broken: {what}"))
}

struct Member<'a> {
    /// The JSON member's name, with its escapes unresolved. The names that are searched for have none.
    name: &'a [u8],
    value_start: usize,
    end: usize,
}

/// Scans the members of one JSON object by its brackets and quotes, without parsing their values.
struct Members<'a> {
    json: &'a [u8],
    at: usize,
}

impl<'a> Members<'a> {
    fn new(json: &'a [u8]) -> Result<Self, DecodeError> {
        if json.first() == Some(&b'{') && json.last() == Some(&b'}') && json.len() > 1 {
            Ok(Self { json, at: 1 })
        } else {
            Err(broken("no object"))
        }
    }

    fn next(&mut self) -> Result<Option<Member<'a>>, DecodeError> {
        let Some(name) = self.next_name()? else { return Ok(None) };
        let value_start = self.at;
        self.skip_value()?;
        Ok(Some(Member { name, value_start, end: self.at }))
    }

    /// Reads the name of the next member, and stops at the start of its value.
    fn next_name(&mut self) -> Result<Option<&'a [u8]>, DecodeError> {
        self.skip(b" \t\r\n,");
        if self.json.get(self.at) != Some(&b'"') {
            return Ok(None);
        }
        let name_end = text::string_end(self.json, self.at);
        let name = self.json.get(self.at + 1..name_end - 1).ok_or_else(|| broken("no name"))?;
        self.at = name_end;
        self.skip(b" \t\r\n:");
        Ok(Some(name))
    }

    fn skip(&mut self, any_of: &[u8]) {
        while self.json.get(self.at).is_some_and(|byte| any_of.contains(byte)) {
            self.at += 1;
        }
    }

    fn skip_value(&mut self) -> Result<(), DecodeError> {
        let mut depth = 0_usize;
        loop {
            match self.json.get(self.at) {
                None => return Err(broken("no end")),
                Some(b'"') => {
                    self.at = text::string_end(self.json, self.at);
                    if depth == 0 {
                        return Ok(());
                    }
                    continue;
                }
                Some(b'{' | b'[') => depth += 1,
                Some(b'}' | b']') if depth == 0 => return Ok(()),
                Some(b'}' | b']') if depth == 1 => {
                    self.at += 1;
                    return Ok(());
                }
                Some(b'}' | b']') => depth -= 1,
                Some(b',') if depth == 0 => return Ok(()),
                Some(_) => {}
            }
            self.at += 1;
        }
    }
}
