//! JSON from the API server, decoded within limits on depth and size.
//!
//! The API server accepts 10,000 levels, and a megabyte of tiny maps decodes to a hundred. What exceeds a limit is
//! skipped without recursion and reported as a [`Problem`], so that the rest of a list or watch is still decoded.

use std::fmt;

use serde::de::{DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value as Json};

/// Levels of maps and lists. serde_json stops at 128, which includes the list or event around an object.
pub(crate) const DEPTH: usize = 100;
/// Estimated bytes in memory: about 10,000 entries of an ExternalSecret.
pub(crate) const SIZE: usize = 16 << 20;
/// Estimated bytes of a value, and of a map's entry.
const VALUE: usize = size_of::<Json>();
const ENTRY: usize = 64;
/// Estimated bytes of a map's first node.
pub const MAP: usize = 640;
/// The maps of these first levels stay complete, because they hold the policies that a deletion needs.
const COMPLETE_LEVELS: usize = 2;
/// The member that reports a [`Problem`] in an object's JSON.
const MARK: &str = "coffer.dev/undecodable";

/// Why a part of an object was skipped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Problem {
    /// It is nested deeper than 100 levels.
    #[error("the object is nested deeper than the limit of {DEPTH} levels; flatten its free-form fields")]
    Depth,
    /// It is larger than 16 MiB in memory.
    #[error("the object exceeds the limit of {} MiB when decoded; split it", SIZE >> 20)]
    Size,
}

/// A value, which is incomplete if there is a problem.
#[derive(Default)]
#[non_exhaustive]
pub struct Tree<const LEVELS: usize = DEPTH, const BYTES: usize = SIZE> {
    /// What was decoded.
    pub json: Json,
    /// Why the rest was not.
    pub problem: Option<Problem>,
}

impl Tree {
    /// The JSON of a whole object, for which [`check`] fails if it is incomplete.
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

/// The estimated bytes of `json` in memory, if it is within the limits.
pub fn measure(json: &Json) -> Result<usize, Problem> {
    let mut left = Left { levels: DEPTH, bytes: SIZE, problem: None };
    // Reading a value that is already in memory cannot fail.
    let _ = Builder { left: &mut left, level: 0 }.deserialize(json);
    left.problem.map_or(Ok(SIZE - left.bytes), Err)
}

impl<'de, const LEVELS: usize, const BYTES: usize> Deserialize<'de> for Tree<LEVELS, BYTES> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut left = Left { levels: LEVELS, bytes: BYTES, problem: None };
        let json = Builder { left: &mut left, level: 0 }.deserialize(deserializer)?;
        Ok(Self { json, problem: left.problem })
    }
}

struct Left {
    levels: usize,
    bytes: usize,
    problem: Option<Problem>,
}

impl Left {
    /// Whether `bytes` fit. Once some do not, none do.
    fn take(&mut self, bytes: usize) -> bool {
        let fits = bytes <= self.bytes;
        self.bytes = self.bytes.saturating_sub(bytes);
        if !fits {
            self.problem.get_or_insert(Problem::Size);
        }
        fits
    }

    fn enter(&mut self, level: usize) -> bool {
        if self.levels <= level {
            self.problem.get_or_insert(Problem::Depth);
        }
        level < self.levels
    }
}

struct Builder<'a> {
    left: &'a mut Left,
    level: usize,
}

impl Builder<'_> {
    fn child(&mut self) -> Builder<'_> {
        Builder { left: self.left, level: self.level + 1 }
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
        self.left.take(text.len());
        Ok(text.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut access: A) -> Result<Json, A::Error> {
        let mut items = Vec::new();
        while self.left.enter(self.level) && self.left.take(VALUE) {
            let Some(item) = access.next_element_seed(self.child())? else { return Ok(items.into()) };
            items.push(item);
        }
        while access.next_element::<IgnoredAny>()?.is_some() {}
        Ok(items.into())
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut access: A) -> Result<Json, A::Error> {
        let mut members = Map::new();
        while let Some(key) = access.next_key::<String>()? {
            let size = ENTRY + VALUE + key.len() + if members.is_empty() { MAP } else { 0 };
            if self.left.enter(self.level) && (self.left.take(size) || self.level < COMPLETE_LEVELS) {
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
