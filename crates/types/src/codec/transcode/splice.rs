//! Puts a `resourceVersion` into a stored protobuf message by copying what is around it.

use super::Part;
use crate::codec::DecodeError;
use crate::codec::wire::{Reader, WireType, bytes_length, put_bytes, put_tag, put_varint};

/// The protobuf field number of `resourceVersion` in `ObjectMeta`.
const RESOURCE_VERSION: u32 = 6;

/// The protobuf field number of `metadata` in `PartialObjectMetadata`.
const METADATA: u32 = 1;

/// A stored protobuf object, split where its `resourceVersion` belongs, so that a response can insert the store's
/// revision without decoding the object.
pub(super) struct Spliced<'a> {
    /// The message's bytes before and after its metadata field.
    around: (&'a [u8], &'a [u8]),
    /// The field number of the metadata.
    number: u32,
    /// The metadata's bytes before and after its `resourceVersion`.
    metadata: (&'a [u8], &'a [u8]),
    revision: i64,
}

/// The locations of the pieces of a stored protobuf object that was split around its `resourceVersion` ([`Spliced`]).
/// They borrow nothing, so an object can be split once and written later.
#[derive(Debug, Clone, Copy)]
pub(super) struct ChunkOffsets {
    around: [Span; 2],
    metadata: [Span; 2],
    number: u32,
}

/// The offset and length of a chunk.
type Span = (u32, u32);

impl ChunkOffsets {
    /// Locates the chunks of `spliced` in `stored`. Returns `None` if they are beyond 4 GiB.
    pub(super) fn of(spliced: &Spliced<'_>, stored: &[u8]) -> Option<Self> {
        let span = |chunk: &[u8]| -> Option<Span> {
            if chunk.is_empty() {
                return Some((0, 0));
            }
            let start = chunk.as_ptr().addr().checked_sub(stored.as_ptr().addr())?;
            Some((u32::try_from(start).ok()?, u32::try_from(chunk.len()).ok()?))
        };
        Some(Self {
            around: [span(spliced.around.0)?, span(spliced.around.1)?],
            metadata: [span(spliced.metadata.0)?, span(spliced.metadata.1)?],
            number: spliced.number,
        })
    }

    /// Rebuilds the split message. `stored` must be the bytes in which the offsets were found.
    pub(super) fn spliced<'a>(&self, stored: &'a [u8], revision: i64) -> Option<Spliced<'a>> {
        let chunk = |(start, length): Span| {
            let start = usize::try_from(start).ok()?;
            stored.get(start..start.checked_add(usize::try_from(length).ok()?)?)
        };
        Some(Spliced {
            around: (chunk(self.around[0])?, chunk(self.around[1])?),
            number: self.number,
            metadata: (chunk(self.metadata[0])?, chunk(self.metadata[1])?),
            revision,
        })
    }
}

impl<'a> Spliced<'a> {
    /// Splits the message `raw`, whose metadata is the field `number`. For [`Part::Metadata`], the result is a
    /// `PartialObjectMetadata`.
    pub(super) fn new(raw: &'a [u8], number: u32, revision: i64, part: Part) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(raw, "Object");
        loop {
            let start = raw.len() - reader.remaining();
            let Some(entry) = reader.next()? else {
                return Err(DecodeError::new("stored object has no metadata"));
            };
            if entry.number != number {
                continue;
            }
            let metadata = entry.bytes().ok_or_else(|| DecodeError::new("stored metadata is no message"))?;
            let end = raw.len() - reader.remaining();
            let (number, around) = match part {
                Part::Whole => (number, (&raw[..start], &raw[end..])),
                Part::Metadata(_) => (METADATA, (&[][..], &[][..])),
            };
            return Ok(Self { around, number, metadata: split_metadata(metadata)?, revision });
        }
    }

    fn metadata_length(&self) -> usize {
        self.metadata.0.len() + bytes_length(RESOURCE_VERSION, digits(self.revision)) + self.metadata.1.len()
    }

    /// Returns the message's size in bytes, with the revision inserted.
    pub(super) fn length(&self) -> usize {
        self.around.0.len() + bytes_length(self.number, self.metadata_length()) + self.around.1.len()
    }

    pub(super) fn append(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.around.0);
        put_tag(out, self.number, WireType::Bytes);
        put_varint(out, self.metadata_length() as u64);
        out.extend_from_slice(self.metadata.0);
        put_bytes(out, RESOURCE_VERSION, itoa::Buffer::new().format(self.revision).as_bytes());
        out.extend_from_slice(self.metadata.1);
        out.extend_from_slice(self.around.1);
    }
}

/// Returns the length of a revision in decimal.
fn digits(revision: i64) -> usize {
    itoa::Buffer::new().format(revision).len()
}

/// Returns the bytes of an `ObjectMeta` before and after `resourceVersion`, or around where that field belongs.
fn split_metadata(metadata: &[u8]) -> Result<(&[u8], &[u8]), DecodeError> {
    let mut reader = Reader::new(metadata, "ObjectMeta");
    loop {
        let start = metadata.len() - reader.remaining();
        let next = reader.next()?;
        let end = metadata.len() - reader.remaining();
        match next {
            Some(entry) if entry.number < RESOURCE_VERSION => {}
            Some(entry) if entry.number == RESOURCE_VERSION => {
                return Ok((&metadata[..start], &metadata[end..]));
            }
            _ => return Ok((&metadata[..start], &metadata[start..])),
        }
    }
}
