//! JSON from the API server, decoded within limits on depth and size.
//!
//! The API server accepts 10,000 levels, and a megabyte of tiny maps decodes to a hundred. What exceeds a limit is
//! skipped without recursion and reported as a [`Problem`], so that the rest of a list or watch is still decoded.

use std::fmt;

use serde::de::{DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value as Json};

/// The limit on nested maps and lists. serde_json stops at 128 levels, which include the list or event around an
/// object.
pub(crate) const DEPTH: usize = 100;
/// The limit on a decoded value's estimated size in memory, in bytes. It fits about 10,000 entries of an
/// ExternalSecret.
pub(crate) const SIZE: usize = 16 << 20;
/// The estimated size of one JSON value in memory, in bytes.
const VALUE: usize = size_of::<Json>();
/// The estimated overhead of one entry of a map, in bytes.
const ENTRY: usize = 64;
/// The estimated size in bytes of the first node that a map allocates.
pub const MAP: usize = 640;
/// The maps of this many outer levels keep their members in spite of the size limit, because they hold the policies
/// that a deletion needs.
const COMPLETE_LEVELS: usize = 2;
/// The member that is added to an object if a part of it was too deep or too large to decode. Its value describes the
/// [`Problem`].
const MARK: &str = "coffer.dev/undecodable";

/// Why a part of an object from the API server was skipped when it was decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// The object is nested deeper than 100 levels.
    #[error("the object is nested deeper than the limit of {DEPTH} levels; flatten its free-form fields")]
    Depth,
    /// The object would take more than 16 MiB in memory.
    #[error("the object exceeds the limit of {} MiB when decoded; split it", SIZE >> 20)]
    Size,
}

/// A JSON value that was decoded up to `LEVELS` levels of nesting and `BYTES` bytes of memory.
#[derive(Default)]
pub struct Tree<const LEVELS: usize = DEPTH, const BYTES: usize = SIZE> {
    /// The part of the value that was within the limits.
    pub json: Json,
    /// The first limit that was exceeded, or `None` if the value is complete.
    pub problem: Option<Problem>,
}

impl Tree {
    /// Returns the JSON of a whole object. If a part was skipped, the object gets a mark that makes [`check`] fail.
    pub fn into_marked(mut self) -> Json {
        if let (Some(problem), Some(members)) = (self.problem, self.json.as_object_mut()) {
            members.insert(MARK.to_owned(), problem.to_string().into());
        }
        self.json
    }
}

/// Fails if a part of `object` was skipped when it was decoded.
pub fn check(object: &Json) -> Result<(), String> {
    object[MARK].as_str().map_or(Ok(()), |problem| Err(problem.to_owned()))
}

/// Estimates the size of `json` in memory, in bytes. Fails if it exceeds the limit on depth or size.
pub fn measure(json: &Json) -> Result<usize, Problem> {
    let mut budget = Budget { levels: DEPTH, bytes: SIZE, problem: None };
    // Reading a value that is already in memory cannot fail.
    let _ = Builder { budget: &mut budget, level: 0 }.deserialize(json);
    budget.problem.map_or(Ok(SIZE - budget.bytes), Err)
}

impl<'de, const LEVELS: usize, const BYTES: usize> Deserialize<'de> for Tree<LEVELS, BYTES> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut budget = Budget { levels: LEVELS, bytes: BYTES, problem: None };
        let json = Builder { budget: &mut budget, level: 0 }.deserialize(deserializer)?;
        Ok(Self { json, problem: budget.problem })
    }
}

/// The depth that is allowed and the bytes that remain while one value is decoded.
struct Budget {
    levels: usize,
    bytes: usize,
    problem: Option<Problem>,
}

impl Budget {
    /// Deducts `bytes` and returns whether they fit. After the first failure, no bytes remain.
    fn take(&mut self, bytes: usize) -> bool {
        let fits = bytes <= self.bytes;
        self.bytes = self.bytes.saturating_sub(bytes);
        if !fits {
            self.problem.get_or_insert(Problem::Size);
        }
        fits
    }

    /// Returns whether a map or list at `level` may have children, and records a problem if not.
    fn enter(&mut self, level: usize) -> bool {
        if self.levels <= level {
            self.problem.get_or_insert(Problem::Depth);
        }
        level < self.levels
    }
}

/// A visitor that builds the value at one level of nesting, and skips what the budget does not cover.
struct Builder<'a> {
    budget: &'a mut Budget,
    level: usize,
}

impl Builder<'_> {
    fn child(&mut self) -> Builder<'_> {
        Builder { budget: self.budget, level: self.level + 1 }
    }
}

impl<'de> DeserializeSeed<'de> for Builder<'_> {
    type Value = Json;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Json, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Builder<'_> {
    type Value = Json;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<Json, E> {
        Ok(Json::Null)
    }

    fn visit_bool<E>(self, flag: bool) -> Result<Json, E> {
        Ok(flag.into())
    }

    fn visit_i64<E>(self, number: i64) -> Result<Json, E> {
        Ok(number.into())
    }

    fn visit_u64<E>(self, number: u64) -> Result<Json, E> {
        Ok(number.into())
    }

    fn visit_f64<E>(self, number: f64) -> Result<Json, E> {
        Ok(number.into())
    }

    fn visit_str<E>(self, text: &str) -> Result<Json, E> {
        self.budget.take(text.len());
        Ok(text.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut access: A) -> Result<Json, A::Error> {
        let mut items = Vec::new();
        while self.budget.enter(self.level) && self.budget.take(VALUE) {
            let Some(item) = access.next_element_seed(self.child())? else { return Ok(items.into()) };
            items.push(item);
        }

        // A limit was reached. The remaining items are consumed without being built.
        while access.next_element::<IgnoredAny>()?.is_some() {}
        Ok(items.into())
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut access: A) -> Result<Json, A::Error> {
        let mut members = Map::new();
        while let Some(key) = access.next_key::<String>()? {
            let size = ENTRY + VALUE + key.len() + if members.is_empty() { MAP } else { 0 };
            if self.budget.enter(self.level) && (self.budget.take(size) || self.level < COMPLETE_LEVELS) {
                members.insert(key, access.next_value_seed(self.child())?);
            } else {
                access.next_value::<IgnoredAny>()?;
            }
        }
        Ok(members.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(value: &str) -> Tree {
        serde_json::from_str(&format!(r#"{{"a": {value}, "policy": "Delete"}}"#)).unwrap()
    }

    #[test]
    fn what_exceeds_a_limit_is_skipped_and_reported() {
        let lists = |depth| "[".repeat(depth) + &"]".repeat(depth);
        let maps = |depth| r#"{"a":"#.repeat(depth) + "1" + &"}".repeat(depth);
        let wide = |count| format!("[{}1]", r#"{"a":0},"#.repeat(count));
        for (value, problem) in [
            (r#"[null, true, -1, 18446744073709551615, 1.5, "é\n", {}]"#.to_owned(), None),
            (lists(DEPTH - 1), None),
            (maps(DEPTH - 1), None),
            (wide(20_000), None),
            (lists(DEPTH), Some(Problem::Depth)),
            (maps(DEPTH), Some(Problem::Depth)),
            (lists(10_000), Some(Problem::Depth)),
            (maps(10_000), Some(Problem::Depth)),
            (wide(25_000), Some(Problem::Size)),
        ] {
            let tree = decode(&value);
            assert_eq!(
                (tree.problem, tree.json["policy"].as_str()),
                (problem, Some("Delete")),
                "{value:.20}"
            );
            if problem.is_none() {
                assert_eq!(tree.json["a"], serde_json::from_str::<Json>(&value).unwrap());
            }
            assert_eq!(check(&tree.into_marked()).is_ok(), problem.is_none());
        }
    }
}
