//! Reads the stored object as Go's protobuf does, without copying the value.
//!
//! Prost's derived decoder rejects a known field with an unexpected wire type, which Go skips as unknown.
//! Coffer must be able to read every value that kube-apiserver can read.

use super::Annotations;
use super::invalid::InvalidObject;

/// The largest field number that protobuf allows.
const LAST_FIELD: u64 = (1 << 29) - 1;
/// The maximum nesting of protobuf groups, which are skipped. No known writer produces groups.
const DEEPEST_GROUP: usize = 64;

const VARINT: u64 = 0;
const FIXED64: u64 = 1;
const BYTES: u64 = 2;
const START_GROUP: u64 = 3;
const END_GROUP: u64 = 4;
const FIXED32: u64 = 5;

/// The fields of a stored KMS v2 object before validation.
#[derive(Default)]
pub(super) struct Fields<'a> {
    pub(super) data: &'a [u8],
    pub(super) key_id: &'a str,
    pub(super) source: &'a [u8],
    pub(super) annotations: Annotations,
    pub(super) source_type: i32,
}

impl<'a> Fields<'a> {
    /// Parses a message. If a field or an annotation is repeated, the last occurrence wins.
    pub(super) fn scan(message: &'a [u8]) -> Result<Self, InvalidObject> {
        let mut fields = Self::default();
        let mut rest = message;
        while !rest.is_empty() {
            match take_field(&mut rest).ok_or(InvalidObject::Wire)? {
                (1, Field::Bytes(data)) => fields.data = data,
                (2, Field::Bytes(text)) => fields.key_id = utf8(text)?,
                (3, Field::Bytes(source)) => fields.source = source,
                (4, Field::Bytes(entry)) => {
                    let (name, value) = annotation(entry)?;
                    fields.annotations.insert(name.to_owned(), value.to_vec());
                }
                // As in Go, an enum is truncated to its low 32 bits.
                (5, Field::Varint(number)) => fields.source_type = number as i32,
                _ => {}
            }
        }
        Ok(fields)
    }
}

/// Parses one entry of the annotations map into its name and value.
fn annotation(entry: &[u8]) -> Result<(&str, &[u8]), InvalidObject> {
    let mut name = "";
    let mut value: &[u8] = &[];
    let mut rest = entry;
    while !rest.is_empty() {
        match take_field(&mut rest).ok_or(InvalidObject::Wire)? {
            (1, Field::Bytes(text)) => name = utf8(text)?,
            (2, Field::Bytes(bytes)) => value = bytes,
            _ => {}
        }
    }
    Ok((name, value))
}

fn utf8(text: &[u8]) -> Result<&str, InvalidObject> {
    std::str::from_utf8(text).map_err(|_| InvalidObject::Text)
}

enum Field<'a> {
    Varint(u64),
    Bytes(&'a [u8]),
    /// A fixed-width number or a group, which no field of the object uses.
    Other,
}

/// Consumes one field and returns its number and content, or `None` if the input is malformed.
fn take_field<'a>(rest: &mut &'a [u8]) -> Option<(u64, Field<'a>)> {
    let (number, wire_type) = tag(rest)?;
    Some((number, content(rest, number, wire_type)?))
}

fn tag(rest: &mut &[u8]) -> Option<(u64, u64)> {
    let tag = varint(rest)?;
    let number = tag >> 3;
    (1..=LAST_FIELD).contains(&number).then_some((number, tag & 7))
}

fn content<'a>(rest: &mut &'a [u8], number: u64, wire_type: u64) -> Option<Field<'a>> {
    match wire_type {
        VARINT => varint(rest).map(Field::Varint),
        BYTES => {
            let length = usize::try_from(varint(rest)?).ok()?;
            take(rest, length).map(Field::Bytes)
        }
        FIXED64 => take(rest, 8).map(|_| Field::Other),
        FIXED32 => take(rest, 4).map(|_| Field::Other),
        START_GROUP => skip_group(rest, number).map(|()| Field::Other),
        _ => None,
    }
}

/// Skips to the end of the group with this field number, including nested groups.
fn skip_group(rest: &mut &[u8], number: u64) -> Option<()> {
    let mut open = vec![number];
    while let Some(innermost) = open.last() {
        match tag(rest)? {
            (number, END_GROUP) => {
                if number != *innermost {
                    return None;
                }
                open.pop();
            }
            (number, START_GROUP) if open.len() < DEEPEST_GROUP => open.push(number),
            (_, START_GROUP) => return None,
            (number, wire_type) => {
                content(rest, number, wire_type)?;
            }
        }
    }
    Some(())
}

fn take<'a>(rest: &mut &'a [u8], length: usize) -> Option<&'a [u8]> {
    let (taken, left) = rest.split_at_checked(length)?;
    *rest = left;
    Some(taken)
}

fn varint(rest: &mut &[u8]) -> Option<u64> {
    let mut value = 0_u64;
    for shift in (0..64).step_by(7) {
        let (byte, left) = rest.split_first()?;
        *rest = left;
        // Only one bit of the tenth byte fits into 64 bits.
        if shift == 63 && *byte > 1 {
            return None;
        }
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}
