//! Limits the work of traversing values, which upstream's costs do not count.
//!
//! Values share their parts. `[x, x]` costs the same whatever `x` holds, and comparing two such lists is charged
//! by their length alone. Thirty cheap steps can therefore build a value that takes billions of steps to traverse.

use super::error::Error;
use super::limits::{NESTING, PER_CALL, VISITS};
use super::value::{List, Map, Object, Value};

/// How many elements an evaluation may traverse before that affects its cost. Up to here, the cost equals upstream's.
const FREE_VISITS: u64 = 50_000;
/// How many bytes of a string or bytes value count as one traversed element when it is read.
const BYTES_PER_VISIT: usize = 8;

/// Counts the elements of values that an evaluation has traversed, in order to limit that work. Upstream's costs miss
/// it: `[x, x]` costs the same however large `x` is.
#[derive(Debug, Default)]
pub(crate) struct Visits(u64);

impl Visits {
    /// Counts visits to `parts` elements, and fails if the total exceeds the limit.
    pub(crate) fn count(&mut self, parts: usize) -> Result<(), Error> {
        self.0 = self.0.saturating_add(parts as u64);
        if VISITS < self.0 { Err(Error::cost_limit()) } else { Ok(()) }
    }

    /// Returns the minimum CEL cost for the elements traversed so far, so that a budget shared by evaluations also
    /// bounds that work.
    pub(crate) fn cost(&self) -> u64 {
        if self.0 <= FREE_VISITS { 0 } else { self.0.min(VISITS) / (VISITS / PER_CALL) }
    }

    /// Counts the elements of a value that is being put into a list, map or object against the traversal limit.
    /// Strings, and lists and maps read from JSON, add nothing.
    pub(crate) fn nest(&mut self, value: &Value<'_>) -> Result<(), Error> {
        self.walk(value, false, 0)
    }

    /// Counts a value that a function reads completely against the traversal limit, including its strings and the lists
    /// and maps read from JSON.
    pub(crate) fn read(&mut self, value: &Value<'_>) -> Result<(), Error> {
        self.walk(value, true, 0)
    }

    fn walk(&mut self, value: &Value<'_>, reads_all: bool, depth: usize) -> Result<(), Error> {
        if NESTING < depth {
            return Err(Error::memory_limit());
        }
        let mut part = |part: &Value<'_>| self.count(1).and_then(|()| self.walk(part, reads_all, depth + 1));
        let mut entry = |(key, value): &(Value<'_>, Value<'_>)| part(key).and_then(|()| part(value));
        match value {
            Value::List(List::Tree { .. }) | Value::Map(Map::Tree { .. }) if !reads_all => Ok(()),
            Value::List(List::Items(items)) => items.iter().try_for_each(part),
            Value::List(list) => list.iter().flatten().try_for_each(|item| part(&item)),
            Value::Map(Map::Entries(entries)) => entries.items().iter().try_for_each(&mut entry),
            Value::Map(map) => map.entries().unwrap_or_default().iter().try_for_each(entry),
            Value::Object(Object::Made(made)) => made.fields.iter().try_for_each(|(_, value)| part(value)),
            Value::Optional(Some(inner)) => part(inner),
            Value::String(text) if reads_all => self.count(text.len() / BYTES_PER_VISIT),
            Value::Bytes(bytes) if reads_all => self.count(bytes.len() / BYTES_PER_VISIT),
            _ => Ok(()),
        }
    }
}
