//! Custom resources that were stored as CBOR. Nothing is written or served in it.

use ciborium::Value as Item;

use super::text;
use crate::Value;

/// The tag of self-described CBOR (RFC 8949, 3.4.6), with which upstream begins.
pub(super) const MAGIC: &[u8] = b"\xd9\xd9\xf7";

/// `None` when it is malformed, more than 256 levels deep, or holds what JSON cannot.
pub(super) fn decode(bytes: &[u8]) -> Option<Value> {
    let mut rest = bytes.strip_prefix(MAGIC)?;
    let item = ciborium::from_reader(&mut rest).ok()?;
    value(item).filter(|_| rest.is_empty())
}

fn value(item: Item) -> Option<Value> {
    Some(match item {
        Item::Null => Value::Null,
        Item::Bool(flag) => Value::Bool(flag),
        Item::Integer(number) => Value::Int(number.try_into().ok()?),
        Item::Float(number) if number.is_finite() => Value::Float(number),
        Item::Array(items) => Value::Array(items.into_iter().map(value).collect::<Option<_>>()?),
        Item::Map(members) => {
            let members = members.into_iter().map(|(name, member)| Some((string(name)?, value(member)?)));
            Value::Object(members.collect::<Option<_>>()?)
        }
        item => Value::String(string(item)?),
    })
}

/// Upstream writes text as bytes, because Go's need not be UTF-8.
fn string(item: Item) -> Option<String> {
    match item {
        Item::Text(text) => Some(text),
        Item::Bytes(bytes) => Some(text::lossy(&bytes)),
        _ => None,
    }
}
