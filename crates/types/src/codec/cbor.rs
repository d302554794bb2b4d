//! Decodes custom resources that were stored as CBOR. Coffer never writes or serves CBOR.

use ciborium::Value as Item;

use super::text;
use crate::Value;

/// The tag of self-described CBOR (RFC 8949, 3.4.6), with which upstream starts every object.
pub(super) const MAGIC: &[u8] = b"\xd9\xd9\xf7";

/// Decodes an object. Returns `None` if it is malformed, is more than 256 levels deep, or has no equivalent in
/// JSON.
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

/// Reads a string. Upstream writes byte strings, because Go's strings need not be UTF-8.
fn string(item: Item) -> Option<String> {
    match item {
        Item::Text(text) => Some(text),
        Item::Bytes(bytes) => Some(text::lossy(&bytes)),
        _ => None,
    }
}
