//! Equality and order of values, and how upstream's messages print a value.

use std::cmp::Ordering;
use std::collections::VecDeque;

use coffer_types::go::duration;
use coffer_types::go::float::go_float;

use super::declared::{DeclaredType, ListIdentity, Shape};
use super::error::Error;
use super::times;
use super::value::{List, Map, Object, Value};
use super::visits::Visits;

/// How many compared bytes count as one element against an evaluation's limit on traversal work ([`Visits`]).
const BYTES_PER_VISIT: usize = 256;
/// The length after which the elements of a printed value are cut off with `...`.
const MAX_MESSAGE_BYTES: usize = 1024;

/// Compares two values, treating incomparable ones as unequal. Fails only if a limit ends the evaluation.
pub(crate) fn same(visits: &mut Visits, one: &Value<'_>, other: &Value<'_>) -> Result<bool, Error> {
    equal(visits, one, other).or_else(|error| if error.ends_evaluation() { Err(error) } else { Ok(false) })
}

/// Whether one of `items` is the [`same`] as `wanted`.
pub(crate) fn among(visits: &mut Visits, items: &[Value<'_>], wanted: &Value<'_>) -> Result<bool, Error> {
    for item in items {
        if same(visits, wanted, item)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Compares two values as `==` does. Some incomparable types are an error.
pub(crate) fn equal(visits: &mut Visits, one: &Value<'_>, other: &Value<'_>) -> Result<bool, Error> {
    visits.count(1)?;
    match (one, other) {
        (Value::Int(one), Value::Int(other)) => Ok(one == other),
        (Value::Null, Value::Null) => Ok(true),
        (Value::Null, _) | (_, Value::Null) => Ok(false),
        (Value::Bool(one), Value::Bool(other)) => Ok(one == other),
        (Value::String(one), Value::String(other)) => equal_bytes(visits, one.as_bytes(), other.as_bytes()),
        (Value::Bytes(one), Value::Bytes(other)) => equal_bytes(visits, one, other),
        (Value::Timestamp(one), Value::Timestamp(other)) => Ok(one.cmp_instant(other) == Ordering::Equal),
        (Value::Duration(one), Value::Duration(other)) => Ok(one == other),
        (Value::Type(one), Value::Type(other)) => Ok(one.name() == other.name()),
        (Value::List(one), Value::List(other)) => equal_lists(visits, one, other),
        (Value::List(List::Tree { schema, .. }), _) if !matches!(schema.shape, Shape::Dyn) => {
            Err(Error::no_such_overload())
        }
        (Value::Map(one), Value::Map(other)) => equal_maps(visits, one, other),
        (Value::Object(one), Value::Object(other)) => equal_objects(visits, one, other),
        (Value::Map(map), Value::Object(object)) | (Value::Object(object), Value::Map(map)) => {
            equal_object_and_map(visits, object, map)
        }
        (Value::Optional(one), Value::Optional(other)) => match (one, other) {
            (None, None) => Ok(true),
            (Some(one), Some(other)) => equal(visits, one, other),
            _ => Ok(false),
        },
        (Value::Opaque(one), Value::Opaque(other)) => one.equals(&**other),
        // As upstream, a library value on the left rejects another type, while one on the right is just unequal.
        (Value::Opaque(_), _) => Err(Error::no_such_overload()),
        _ => Ok(one.numeric_cmp(other) == Some(Ordering::Equal)),
    }
}

/// Orders two values, with upstream's errors for NaN and for types that have no common order.
pub(crate) fn compare(one: &Value<'_>, other: &Value<'_>) -> Result<Ordering, Error> {
    match (one, other) {
        (Value::Bool(one), Value::Bool(other)) => Ok(one.cmp(other)),
        (Value::String(one), Value::String(other)) => Ok((**one).cmp(&**other)),
        (Value::Bytes(one), Value::Bytes(other)) => Ok((**one).cmp(&**other)),
        (Value::Timestamp(one), Value::Timestamp(other)) => Ok(one.cmp_instant(other)),
        (Value::Duration(one), Value::Duration(other)) => Ok(one.cmp(other)),
        (
            Value::Int(_) | Value::Uint(_) | Value::Double(_),
            Value::Int(_) | Value::Uint(_) | Value::Double(_),
        ) => one.numeric_cmp(other).ok_or_else(|| Error::new("NaN values cannot be ordered")),
        _ => Err(Error::no_such_overload()),
    }
}

fn equal_bytes(visits: &mut Visits, one: &[u8], other: &[u8]) -> Result<bool, Error> {
    visits.count(one.len().min(other.len()) / BYTES_PER_VISIT).map(|()| one == other)
}

fn equal_lists(visits: &mut Visits, one: &List<'_>, other: &List<'_>) -> Result<bool, Error> {
    if one.len() != other.len() {
        return Ok(false);
    }

    match one.schema().map(|schema| &schema.shape) {
        Some(Shape::List { identity: ListIdentity::Set, .. }) => return equal_sets(visits, one, other),
        Some(Shape::List { identity: ListIdentity::Map(keys), .. }) => {
            return equal_keyed(visits, one, other, keys);
        }
        _ => {}
    }

    if let (List::Items(one), List::Items(other)) = (one, other) {
        // The elements are compared by reference, because cloning one costs more than comparing it.
        for (one, other) in one.iter().zip(other.iter()) {
            if !equal(visits, one, other)? {
                return Ok(false);
            }
        }
        return Ok(true);
    }
    for index in 0..one.len() {
        if !equal(visits, &one.get(index)?, &other.get(index)?)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether two lists of unique scalars have the same elements.
fn equal_sets(visits: &mut Visits, one: &List<'_>, other: &List<'_>) -> Result<bool, Error> {
    visits.count(one.len())?;
    let mut items = one.iter().collect::<Result<VecDeque<_>, _>>()?;
    for item in other.iter() {
        let item = item?;
        let mut found = None;
        for (position, candidate) in items.iter().enumerate() {
            if equal(visits, candidate, &item)? {
                found = Some(position);
                break;
            }
        }
        let Some(position) = found else { return Ok(false) };
        // Removal keeps the order of the rest, so that lists in the same order are compared in one pass.
        items.remove(position);
    }
    Ok(true)
}

/// Whether two lists of objects with keys have equal objects for equal keys.
fn equal_keyed(
    visits: &mut Visits,
    one: &List<'_>,
    other: &List<'_>,
    keys: &[String],
) -> Result<bool, Error> {
    visits.count(one.len())?;
    let items = one.iter().collect::<Result<Vec<_>, _>>()?;
    for (index, item) in other.iter().enumerate() {
        let item = item?;
        let Some(position) = find_keyed(visits, &items, index, &item, keys)? else { return Ok(false) };
        if !equal(visits, &items[position], &item)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Finds the object in `list` that has the same `keys` as `item`. The search starts at the index `likely`.
pub(crate) fn find_keyed(
    visits: &mut Visits,
    list: &[Value<'_>],
    likely: usize,
    item: &Value<'_>,
    keys: &[String],
) -> Result<Option<usize>, Error> {
    for position in (likely..list.len()).chain(0..likely.min(list.len())) {
        visits.count(1)?;
        let mut same = true;
        for key in keys {
            same = match (member(&list[position], key)?, member(item, key)?) {
                (None, None) => true,
                (Some(one), Some(other)) => equal(visits, &one, &other)?,
                _ => false,
            };
            if !same {
                break;
            }
        }
        if same {
            return Ok(Some(position));
        }
    }
    Ok(None)
}

fn member<'v>(value: &Value<'v>, name: &str) -> Result<Option<Value<'v>>, Error> {
    match value {
        Value::Map(map) => map.member(name),
        Value::Object(object) => object.field(name),
        _ => Ok(None),
    }
}

fn equal_maps(visits: &mut Visits, one: &Map<'_>, other: &Map<'_>) -> Result<bool, Error> {
    if one.len() != other.len() {
        return Ok(false);
    }
    visits.count(one.len())?;
    for (key, value) in one.entries()? {
        match other.get(&key)? {
            Some(found) if equal(visits, &value, &found)? => {}
            _ => return Ok(false),
        }
    }
    Ok(true)
}

/// Whether two objects have equal fields. An object read from JSON (`Tree`) never equals one that an expression
/// constructed (`Made`).
fn equal_objects(visits: &mut Visits, one: &Object<'_>, other: &Object<'_>) -> Result<bool, Error> {
    match (one, other) {
        (Object::Tree { members, schema }, Object::Tree { members: others, schema: other_schema }) => {
            if members.len() != others.len() {
                return Ok(false);
            }
            for (name, value) in *members {
                let Some(found) = others.get(name) else { return Ok(false) };
                // A field that both schemas declare is compared as its CEL type, and any other as plain JSON. `visits`
                // limits the work.
                match (property(schema, name), property(other_schema, name)) {
                    (Some(declared), Some(other_declared)) => {
                        if value.is_null() || found.is_null() {
                            if value.is_null() != found.is_null() {
                                return Ok(false);
                            }
                        } else if !equal(
                            visits,
                            &Value::view(value, declared)?,
                            &Value::view(found, other_declared)?,
                        )? {
                            return Ok(false);
                        }
                    }
                    _ => {
                        visits.read(&Value::plain(value))?;
                        if value != found {
                            return Ok(false);
                        }
                    }
                }
            }
            Ok(true)
        }
        (Object::Made(one), Object::Made(other)) => {
            if one.type_name != other.type_name || one.fields.len() != other.fields.len() {
                return Ok(false);
            }
            for (name, value) in &one.fields {
                let found = other.fields.iter().find(|(candidate, _)| candidate == name);
                match found {
                    Some((_, found)) if equal(visits, value, found)? => {}
                    _ => return Ok(false),
                }
            }
            Ok(true)
        }
        _ => Ok(false),
    }
}

fn equal_object_and_map(visits: &mut Visits, object: &Object<'_>, map: &Map<'_>) -> Result<bool, Error> {
    let Object::Tree { members, schema } = object else { return Ok(false) };
    if members.len() != map.len() {
        return Ok(false);
    }
    let Shape::Object(fields) = &schema.shape else { return Ok(false) };
    for field in fields.iter() {
        match (object.field(&field.name)?, map.member(&field.name)?) {
            (None, None) => {}
            (Some(one), Some(other)) if equal(visits, &one, &other)? => {}
            _ => return Ok(false),
        }
    }
    Ok(true)
}

fn property<'v>(schema: &'v DeclaredType, property: &str) -> Option<&'v DeclaredType> {
    let Shape::Object(fields) = &schema.shape else { return None };
    fields.by_property(property).map(|field| &*field.declared)
}

/// Formats a value as Go's `%v` does, but cuts off long lists and maps.
pub(crate) fn go_text(value: &Value<'_>) -> String {
    shown(value, MAX_MESSAGE_BYTES)
}

/// Joins `items` with commas, and ends with `...` once the text has reached `max_len`.
fn listed<T>(items: impl Iterator<Item = T>, max_len: usize, show: impl Fn(T, usize) -> String) -> String {
    let mut text = String::new();
    for (index, item) in items.enumerate() {
        text += if index == 0 { "" } else { ", " };
        if max_len <= text.len() {
            return text + "...";
        }
        text += &show(item, max_len - text.len());
    }
    text
}

fn shown(value: &Value<'_>, max_len: usize) -> String {
    match value {
        Value::Null => "NULL_VALUE".to_owned(),
        Value::Bool(flag) => flag.to_string(),
        Value::Int(number) => number.to_string(),
        Value::Uint(number) => number.to_string(),
        Value::Double(number) => go_float(*number),
        Value::String(text) => text.to_string(),
        Value::Bytes(bytes) => {
            let numbers: Vec<String> = bytes.iter().map(u8::to_string).collect();
            format!("[{}]", numbers.join(" "))
        }
        Value::Timestamp(instant) => times::go_time(*instant),
        Value::Duration(nanoseconds) => duration::format(*nanoseconds),
        Value::List(list) => {
            format!("[{}]", listed(list.iter().flatten(), max_len, |item, max_len| shown(&item, max_len)))
        }
        Value::Map(map) => {
            let entry = |(key, value), max_len| {
                let key = shown(&key, max_len);
                format!("{key}: {}", shown(&value, max_len.saturating_sub(key.len())))
            };
            format!("{{{}}}", listed(map.entries().unwrap_or_default().into_iter(), max_len, entry))
        }
        Value::Object(object) => object.type_of().name().to_owned(),
        Value::Type(inner) => inner.name().to_owned(),
        Value::Optional(None) => "optional.none()".to_owned(),
        Value::Optional(Some(inner)) => format!("optional({})", shown(inner, max_len)),
        Value::Opaque(inner) => inner.type_of().name().to_owned(),
    }
}
