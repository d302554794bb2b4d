//! The framing around objects: the head and tail of a list, and the frame of a watch event.

use super::splice::{ChunkOffsets, Spliced};
use super::{Part, Source, message};
use crate::codec::proto::MAGIC;
use crate::codec::wire::{WireType, bytes_length, put_bytes, put_nested, put_number, put_tag, put_varint};
use crate::codec::{DecodeError, proto, text};

/// The type and metadata of a list response, which are written around its items.
#[derive(Debug, Clone, Copy)]
pub struct ListHead<'a> {
    /// `apiVersion` of the list.
    pub api_version: &'a str,
    /// `kind` of the list.
    pub kind: &'a str,
    /// The list's `metadata.resourceVersion`.
    pub revision: i64,
    /// The list's `metadata.continue`, or "" on the last page.
    pub continue_token: &'a str,
    /// The list's `metadata.remainingItemCount`, if it is known.
    pub remaining: Option<i64>,
    /// Whether the items are whole objects or only their metadata.
    pub part: Part,
    /// Whether the items of built-in kinds carry `kind` and `apiVersion` in JSON.
    pub typed_items: bool,
}

/// Appends a whole list as JSON, with a final newline. `custom` marks a list of custom resources, whose keys
/// upstream sorts.
pub fn list_json<'a>(
    head: &ListHead<'_>,
    custom: bool,
    items: impl IntoIterator<Item = Source<'a>>,
    out: &mut Vec<u8>,
) -> Result<(), DecodeError> {
    begin_json(head, custom, out);
    items_json(head, true, items, usize::MAX, out)?;
    end_json(head, custom, out);
    Ok(())
}

/// Appends the part of a JSON list that precedes its items. `custom` marks a list of custom resources.
pub fn begin_json(head: &ListHead<'_>, custom: bool, out: &mut Vec<u8>) {
    if custom && head.part == Part::Whole {
        // An unstructured list: keys sorted.
        out.extend_from_slice(b"{\"apiVersion\":");
        text::quote(out, head.api_version.as_bytes());
        out.extend_from_slice(b",\"items\":[");
        return;
    }
    out.extend_from_slice(b"{\"kind\":");
    text::quote(out, head.kind.as_bytes());
    out.extend_from_slice(b",\"apiVersion\":");
    text::quote(out, head.api_version.as_bytes());
    out.extend_from_slice(b",\"metadata\":{\"resourceVersion\":\"");
    text::int(out, head.revision);
    out.push(b'"');
    if !head.continue_token.is_empty() {
        out.extend_from_slice(b",\"continue\":");
        text::quote(out, head.continue_token.as_bytes());
    }
    if let Some(remaining) = head.remaining {
        out.extend_from_slice(b",\"remainingItemCount\":");
        text::int(out, remaining);
    }
    out.extend_from_slice(b"},\"items\":[");
}

/// Appends items of a JSON list until `out` has at least `full` bytes, and returns how many were appended. `first`
/// means that no item of this list has been written before.
pub fn items_json<'a>(
    head: &ListHead<'_>,
    first: bool,
    items: impl IntoIterator<Item = Source<'a>>,
    full: usize,
    out: &mut Vec<u8>,
) -> Result<usize, DecodeError> {
    let mut writer = message::Writer::default();
    let mut written = 0;
    for item in items {
        if full <= out.len() {
            break;
        }
        if !first || 0 < written {
            out.push(b',');
        }
        item.append_json(head.part, head.typed_items, &mut writer, out)?;
        written += 1;
    }
    Ok(written)
}

/// Appends the part of a JSON list that follows its items. `custom` marks a list of custom resources.
pub fn end_json(head: &ListHead<'_>, custom: bool, out: &mut Vec<u8>) {
    if custom && head.part == Part::Whole {
        out.extend_from_slice(b"],\"kind\":");
        text::quote(out, head.kind.as_bytes());
        out.extend_from_slice(b",\"metadata\":");
        sorted_metadata(head, out);
        out.extend_from_slice(b"}\n");
    } else {
        out.extend_from_slice(b"]}\n");
    }
}

fn sorted_metadata(head: &ListHead<'_>, out: &mut Vec<u8>) {
    out.extend_from_slice(b"{\"continue\":");
    text::quote(out, head.continue_token.as_bytes());
    if let Some(remaining) = head.remaining {
        out.extend_from_slice(b",\"remainingItemCount\":");
        text::int(out, remaining);
    }
    out.extend_from_slice(b",\"resourceVersion\":\"");
    text::int(out, head.revision);
    out.extend_from_slice(b"\"}");
}

/// The protobuf field number of `metadata` in every list.
const LIST_METADATA: u32 = 1;

/// The protobuf field number of `items` in every list.
const LIST_ITEMS: u32 = 2;

/// An upper bound on the bytes of a list's framing, not counting its type names and its continue token.
const FRAMING_BYTES: usize = 128;

/// Appends a whole list in a protobuf envelope.
///
/// A message is preceded by its length, so all items are measured first. Their bytes are then copied only once.
pub fn list_protobuf<'a>(
    head: &ListHead<'_>,
    items: impl IntoIterator<Item = Source<'a>>,
    out: &mut Vec<u8>,
) -> Result<(), DecodeError> {
    let items =
        items.into_iter().map(|source| Item::new(&source, head.part)).collect::<Result<Vec<_>, _>>()?;
    let length: usize = items.iter().map(Item::length_in_list).sum();
    let names = head.api_version.len() + head.kind.len() + head.continue_token.len();
    out.reserve(length + names + FRAMING_BYTES);
    begin_protobuf(head, length, out);
    for item in &items {
        item.append_to_list(out);
    }
    end_protobuf(out);
    Ok(())
}

/// An item of a protobuf list that [`plan_protobuf`] has measured, so that [`item_protobuf`] can write it later.
#[derive(Debug, Clone, Copy)]
pub struct Planned {
    /// The item's size in the list, in bytes.
    length: u32,
    /// The locations of the item's chunks in its stored bytes. `None` if the item has to be encoded instead.
    offsets: Option<ChunkOffsets>,
}

impl Planned {
    /// Returns the item's size in the list, in bytes, including its tag and length.
    pub fn length(&self) -> usize {
        self.length as usize
    }
}

/// Measures an item of a protobuf list without writing it, so that the list's length can be sent before its items.
pub fn plan_protobuf(item: &Source<'_>, part: Part) -> Result<Planned, DecodeError> {
    let prepared = Item::new(item, part)?;
    let length = u32::try_from(prepared.length_in_list())
        .map_err(|_| DecodeError::new("the object is too large for a list"))?;
    let offsets = match &prepared {
        Item::Spliced(spliced) => ChunkOffsets::of(spliced, item.bytes),
        Item::Encoded(_) => None,
    };
    Ok(Planned { length, offsets })
}

/// Appends the part of a protobuf list that precedes its items. `items` is their total size in bytes.
pub fn begin_protobuf(head: &ListHead<'_>, items: usize, out: &mut Vec<u8>) {
    let mut metadata = Vec::new();
    put_bytes(&mut metadata, 1, b"");
    put_bytes(&mut metadata, 2, itoa::Buffer::new().format(head.revision).as_bytes());
    put_bytes(&mut metadata, 3, head.continue_token.as_bytes());
    if let Some(remaining) = head.remaining {
        put_number(&mut metadata, 4, remaining as u64);
    }
    let length = bytes_length(LIST_METADATA, metadata.len()) + items;
    proto::begin_sized(out, head.api_version, head.kind, length);
    put_bytes(out, LIST_METADATA, &metadata);
}

/// Appends an item of a protobuf list. `planned` must come from [`plan_protobuf`] for the same `item` and `part`.
pub fn item_protobuf(
    planned: &Planned,
    item: &Source<'_>,
    part: Part,
    out: &mut Vec<u8>,
) -> Result<(), DecodeError> {
    let spliced = planned.offsets.and_then(|offsets| offsets.spliced(item.bytes, item.revision));
    let prepared = match spliced {
        Some(spliced) => Item::Spliced(spliced),
        None => Item::new(item, part)?,
    };
    prepared.append_to_list(out);
    Ok(())
}

/// Appends the part of a protobuf list that follows its items.
pub fn end_protobuf(out: &mut Vec<u8>) {
    proto::end_sized(out);
}

/// An item of a protobuf list.
enum Item<'a> {
    Spliced(Spliced<'a>),
    /// The message of an object that is not stored as protobuf.
    Encoded(Vec<u8>),
}

impl<'a> Item<'a> {
    fn new(source: &Source<'a>, part: Part) -> Result<Self, DecodeError> {
        match source.kind {
            Some(kind) if source.bytes.starts_with(MAGIC) => Ok(Self::Spliced(source.spliced(kind, part)?)),
            _ => {
                let mut encoded = Vec::new();
                source.to_message(part, &mut encoded)?;
                Ok(Self::Encoded(encoded))
            }
        }
    }

    fn length(&self) -> usize {
        match self {
            Self::Spliced(spliced) => spliced.length(),
            Self::Encoded(encoded) => encoded.len(),
        }
    }

    fn length_in_list(&self) -> usize {
        bytes_length(LIST_ITEMS, self.length())
    }

    fn append_to_list(&self, out: &mut Vec<u8>) {
        put_tag(out, LIST_ITEMS, WireType::Bytes);
        put_varint(out, self.length() as u64);
        match self {
            Self::Spliced(spliced) => spliced.append(out),
            Self::Encoded(encoded) => out.extend_from_slice(encoded),
        }
    }
}

/// Appends a watch event as one line of JSON. `object` is JSON without a final newline.
pub fn watch_json(event_type: &str, object: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(b"{\"type\":");
    text::quote(out, event_type.as_bytes());
    out.extend_from_slice(b",\"object\":");
    out.extend_from_slice(object);
    out.extend_from_slice(b"}\n");
}

/// Appends a watch event in protobuf, preceded by its length in four bytes. `object` is in its envelope.
pub fn watch_protobuf(event_type: &str, object: &[u8], out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    put_bytes(out, 1, event_type.as_bytes());
    put_nested(out, 2, |out| put_bytes(out, 1, object));
    let length = u32::try_from(out.len() - start - 4).unwrap_or(u32::MAX);
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
}
