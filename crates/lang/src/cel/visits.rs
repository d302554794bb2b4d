//! Work that upstream's costs do not count: going through the parts of a value.
//!
//! Values share their parts. `[x, x]` costs the same whatever `x` holds, and comparing two such lists costs by
//! their length alone, so that thirty cheap steps make a value that nobody gets through.

use super::error::Error;
use super::limits::{NESTING, PER_CALL, VISITS};
use super::value::{List, Map, Object, Value};

/// So many visits leave the cost of an evaluation exactly as upstream counts it.
const FREE: u64 = 50_000;
/// Bytes of text that count as one part when they are copied.
const TEXT_PART: usize = 8;

/// How many parts an evaluation has visited.
#[derive(Debug, Default)]
pub(crate) struct Visits(u64);

impl Visits {
    /// Counts `parts`; too many end the evaluation.
    pub(crate) fn count(&mut self, parts: usize) -> Result<(), Error> {
        self.0 = self.0.saturating_add(parts as u64);
        if VISITS < self.0 { Err(Error::cost_limit()) } else { Ok(()) }
    }

    /// The least that the evaluation has cost, so that a budget for many bounds their visits too.
    pub(crate) fn cost(&self) -> u64 {
        if self.0 <= FREE { 0 } else { self.0.min(VISITS) / (VISITS / PER_CALL) }
    }

    /// For a value that becomes part of another: counts what expressions have made of it.
    pub(crate) fn nest(&mut self, value: &Value<'_>) -> Result<(), Error> {
        self.walk(value, false, 0)
    }

    /// For a value that a function reads to its end: counts all of it, with texts and parts of objects.
    pub(crate) fn read(&mut self, value: &Value<'_>) -> Result<(), Error> {
        self.walk(value, true, 0)
    }

    fn walk(&mut self, value: &Value<'_>, all: bool, depth: usize) -> Result<(), Error> {
        if NESTING < depth {
            return Err(Error::memory_limit());
        }
        let mut part = |part: &Value<'_>| self.count(1).and_then(|()| self.walk(part, all, depth + 1));
        let mut entry = |(key, value): &(Value<'_>, Value<'_>)| part(key).and_then(|()| part(value));
        match value {
            Value::List(List::Tree { .. }) | Value::Map(Map::Tree { .. }) if !all => Ok(()),
            Value::List(List::Items(items)) => items.iter().try_for_each(part),
            Value::List(list) => list.iter().flatten().try_for_each(|item| part(&item)),
            Value::Map(Map::Entries(entries)) => entries.items().iter().try_for_each(&mut entry),
            Value::Map(map) => map.entries().unwrap_or_default().iter().try_for_each(entry),
            Value::Object(Object::Made(made)) => made.fields.iter().try_for_each(|(_, value)| part(value)),
            Value::Optional(Some(inner)) => part(inner),
            Value::String(text) if all => self.count(text.len() / TEXT_PART),
            Value::Bytes(bytes) if all => self.count(bytes.len() / TEXT_PART),
            _ => Ok(()),
        }
    }
}
