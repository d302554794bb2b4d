//! `remoteRef.property`: a path into JSON, in the syntax of the Go library gjson.
//!
//! Like gjson, this works on the raw text and tolerates malformed documents and paths.
//! Inside the module, the empty string stands for a value that does not exist.
//! A path can multiply its input, so every step draws on one budget.

mod modifiers;
mod outline;
mod path;
mod pretty;
mod query;
mod scan;
mod select;

use std::cell::Cell;

pub use self::outline::Outline;
use crate::contract::{Absence, ProviderError};

/// The longest path, in bytes.
const MAX_PATH: usize = 4096;
/// The most steps of a path, and the deepest nesting that a modifier follows.
const MAX_DEPTH: usize = 128;
/// The work of one lookup, in bytes read: enough for several passes over the largest response.
const MAX_WORK: usize = 128 << 20;
/// How much work on a property's path, in bytes read, counts as one step against the reconcile's limit on computation.
pub(crate) const WORK_PER_STEP: usize = 32;
/// The cost of writing one byte of a property's result, in bytes read. Counting it also bounds memory.
const WRITE: usize = 4;
/// The cost of visiting one JSON element while a property is selected, in bytes read. Counting it also bounds memory.
const ELEMENT: usize = 64;

/// The value at `path` as gjson's `String()` prints it, except that a number keeps its text; `None` when there is
/// none.
///
/// Exceeding a limit is an error, never `None`, so that it cannot be mistaken for a deleted value.
pub fn get(text: &str, path: &str) -> Result<Option<String>, ProviderError> {
    if MAX_PATH < path.len() {
        return Err(ProviderError::config(format!("property is longer than {MAX_PATH} bytes")));
    }

    let meter = crate::budget::meter();
    let allowed = MAX_WORK.min(meter.steps_left() * WORK_PER_STEP);
    let work = Cell::new(allowed);
    let found = select::get(Budget { work: &work, depth: MAX_DEPTH }, text, path);
    // A lookup that the meter cut short costs more than the meter has left.
    meter.spend((allowed - work.get()) / WORK_PER_STEP + usize::from(found.is_err()))?;
    let found = found.map_err(|Exceeded| {
        ProviderError::config(format!("property {path:?} exceeds the limit on depth or work"))
    })?;
    Ok(match scan::kind(&found) {
        _ if found.is_empty() => None,
        scan::Kind::Number if found.parse::<f64>().is_ok() => Some(found),
        _ => Some(scan::display(&found).into_owned()),
    })
}

/// The value at `path`, or the error `missing`.
pub(crate) fn require(
    text: &str,
    path: &str,
    missing: impl FnOnce() -> ProviderError,
) -> Result<String, ProviderError> {
    get(text, path)?.ok_or_else(|| not_in(text, path, missing()))
}

/// Records in `error`, which reports that `text` has nothing at `path`, whether that shows the property's absence.
pub(crate) fn not_in(text: &str, path: &str, error: ProviderError) -> ProviderError {
    if let Err(limit) = crate::budget::meter().spend(text.len() / WORK_PER_STEP) {
        return limit.into();
    }
    let absence =
        if is_object_or_array(text) { Absence::Certain } else { Absence::InMalformedValue(path.into()) };
    ProviderError { absence, ..error }
}

fn is_object_or_array(text: &str) -> bool {
    text.trim_start().starts_with(['{', '[']) && serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok()
}

struct Exceeded;

type Limited<T = String> = Result<T, Exceeded>;

#[derive(Clone, Copy)]
struct Budget<'w> {
    work: &'w Cell<usize>,
    depth: usize,
}

impl Budget<'_> {
    fn spend(self, work: usize) -> Limited<()> {
        let left = self.work.get().checked_sub(work);
        self.work.set(left.unwrap_or(0));
        left.map(drop).ok_or(Exceeded)
    }

    /// Counts the reading of `bytes` against the limit on a lookup's work, and returns the limits for one level of
    /// nesting deeper.
    fn enter(self, bytes: usize) -> Limited<Self> {
        self.spend(ELEMENT + bytes)?;
        Ok(Self { depth: self.depth.checked_sub(1).ok_or(Exceeded)?, ..self })
    }

    /// Adds an existing value to a comma-separated list. `key` is quoted, or empty in an array.
    fn push(self, list: &mut String, key: &str, value: &str) -> Limited<()> {
        self.spend(WRITE * (key.len() + value.len()))?;
        if !value.is_empty() {
            list.extend([
                if list.is_empty() { "" } else { "," },
                key,
                if key.is_empty() { "" } else { ":" },
                value,
            ]);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The document of gjson's own documentation.
    const PEOPLE: &str = r#"{
  "name": {"first": "Tom", "last": "Anderson"},
  "age": 37,
  "children": ["Sara","Alex","Jack"],
  "fav.movie": "Deer Hunter",
  "friends": [
    {"first": "Dale", "last": "Murphy", "age": 44, "nets": ["ig", "fb", "tw"]},
    {"first": "Roger", "last": "Craig", "age": 68, "nets": ["fb", "tw"]},
    {"first": "Jane", "last": "Murphy", "age": 47, "nets": ["ig", "tw"]}
  ],
  "big": 12345678901234567890, "float": 1.50, "exp": 1e3, "null": null, "yes": true, "a*b": 1
}"#;

    #[test]
    fn paths_of_gjsons_documentation() {
        let cases = [
            ("name.last", Some("Anderson")),
            ("name", Some(r#"{"first": "Tom", "last": "Anderson"}"#)),
            ("age", Some("37")),
            ("children", Some(r#"["Sara","Alex","Jack"]"#)),
            ("children.0", Some("Sara")),
            ("children.1", Some("Alex")),
            ("children.9", None),
            ("child*.2", Some("Jack")),
            ("c?ildren.0", Some("Sara")),
            ("fav\\.movie", Some("Deer Hunter")),
            ("fav.movie", None),
            ("a\\*b", Some("1")),
            ("children.#", Some("3")),
            ("friends.#.age", Some("[44,68,47]")),
            ("friends.#.first", Some(r#"["Dale","Roger","Jane"]"#)),
            (r#"friends.#(last=="Murphy").first"#, Some("Dale")),
            (r#"friends.#(last=="Murphy")#.first"#, Some(r#"["Dale","Jane"]"#)),
            ("friends.#(age>45)#.last", Some(r#"["Craig","Murphy"]"#)),
            (r#"friends.#(first%"D*").last"#, Some("Murphy")),
            (r#"friends.#(first!%"D*").last"#, Some("Craig")),
            (r#"friends.#(nets.#(=="fb"))#.first"#, Some(r#"["Dale","Roger"]"#)),
            ("friends.#.first|0", Some("Dale")),
            ("name|@tostr|@fromstr|last", Some("Anderson")),
            ("friends|1|first", Some("Roger")),
            ("friends.1.first", Some("Roger")),
            ("big", Some("12345678901234567890")),
            ("float", Some("1.50")),
            ("exp", Some("1e3")),
            ("null", Some("")),
            ("yes", Some("true")),
            ("absent", None),
            ("age.x", None),
            ("", None),
        ];
        for (path, expected) in cases {
            assert_eq!(get(PEOPLE, path).unwrap().as_deref(), expected, "{path}");
        }
    }

    #[test]
    fn generated_paths_match_gjson() {
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/gjson.jsonl");
        let mut document = String::new();
        let mut count = 0;
        let mut wrong = Vec::new();
        for line in std::fs::read_to_string(file).unwrap().lines() {
            let record: serde_json::Value = serde_json::from_str(line).unwrap();
            let Some(path) = record["in"].as_str() else {
                document = record["document"].as_str().unwrap().to_owned();
                continue;
            };
            count += 1;
            let ours = get(&document, path).unwrap();
            // gjson prints a number again, so only the values are compared.
            let number = |text: Option<&str>| text?.parse::<f64>().ok();
            let is_same_number =
                number(ours.as_deref()).is_some_and(|it| Some(it) == number(record["out"].as_str()));
            if ours.as_deref() != record["out"].as_str() && !is_same_number {
                wrong.push(format!("{line}\n  ours: {ours:?} in {document:.12}"));
            }
        }
        assert!(1000 < count && wrong.is_empty(), "{} of {count} differ:\n{}", wrong.len(), wrong.join("\n"));
    }

    #[test]
    fn an_exceeded_limit_is_an_error_and_not_an_absent_value() {
        assert_eq!(get(PEOPLE, &"a".repeat(MAX_PATH)).unwrap(), None);
        assert!(get(PEOPLE, &"a".repeat(MAX_PATH + 1)).is_err());
        let deep = "[".repeat(2000);
        let steps = |count: usize| vec!["0"; count].join(".");
        assert!(get(&deep, &steps(MAX_DEPTH)).unwrap().is_some());
        for path in [
            &steps(MAX_DEPTH + 1),
            "@pretty",
            "@dig:a",
            r#"@flatten:{"deep":true}"#,
            &"[@this,@this].".repeat(40),
        ] {
            assert!(get(&deep, path).is_err(), "{path}");
        }
    }

    #[test]
    fn hostile_paths_end() {
        let stars = "*a".repeat(200);
        assert_eq!(get(&format!("{{\"{}\":1}}", "a".repeat(2000)), &stars).unwrap(), Some("1".to_owned()));
        assert!(get(PEOPLE, &"@this|".repeat(200)).is_err());
        assert_eq!(get("not json", "a").unwrap(), None);
        assert_eq!(get("", "a").unwrap(), None);
    }
}
