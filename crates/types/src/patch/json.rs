//! JSON patch (RFC 6902) as the API server applies it. It has limits, and it is as lenient as upstream's library:
//! `replace` and `test` treat a missing member as null.

use crate::codec::limits::MAX_DEPTH;
use crate::go::quote::go_quote;
use crate::{Map, Value};

/// The maximum number of operations in one patch.
pub(crate) const OPERATIONS_LIMIT: usize = 10_000;
/// The maximum size, in bytes of JSON, of what all `copy` operations of one patch copy.
pub(crate) const COPY_LIMIT: usize = 3 * 1024 * 1024;
/// The maximum number of values (scalars, lists and objects) that all `copy` operations of one patch copy. Upstream
/// has no such limit, but a repeatedly doubled list of empty lists takes far more memory than its JSON.
pub(crate) const COPIED_VALUES_LIMIT: usize = 100_000;

/// The maximum number of list items that all insertions and removals of one patch shift. Upstream has no such
/// limit, but ten thousand insertions at the front of a list cost more than all the rest of a request.
pub(crate) const MOVED_ITEMS_LIMIT: usize = 10_000_000;

/// The reason that a JSON patch was not applied. No message quotes a value of the document.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JsonPatchError {
    /// The patch is not a list of operations. The client gets status 400 with this message.
    #[error("{0}")]
    Malformed(String),
    /// The patch has this many operations, which exceeds the limit. The client gets status 413.
    #[error("The allowed maximum operations in a JSON patch is {OPERATIONS_LIMIT}, got {0}")]
    TooManyOperations(usize),
    /// An operation failed. The client gets status 422 with a fixed message, and this one is for the log.
    #[error("{0}")]
    Failed(String),
}

impl JsonPatchError {
    /// Whether the patch failed because a `test` operation found another value.
    pub fn is_failed_test(&self) -> bool {
        matches!(self, Self::Failed(text) if text.starts_with(TESTING))
    }
}

/// The start of the message of a failed `test` operation.
const TESTING: &str = "testing value";

/// Applies `patch`, a list of operations, to `document`. After an error, `document` may be partly changed.
pub fn apply(document: &mut Value, patch: &Value) -> Result<(), JsonPatchError> {
    let operations = match patch {
        Value::Array(operations) => operations.as_slice(),
        Value::Null => &[],
        other => return Err(unmarshal(other.json_kind(), "Patch")),
    };
    if let Some(other) = operations.iter().find(|operation| operation.as_object().is_none()) {
        return Err(unmarshal(other.json_kind(), "Operation"));
    }
    if operations.len() > OPERATIONS_LIMIT {
        return Err(JsonPatchError::TooManyOperations(operations.len()));
    }

    let mut budget = Budget::default();
    for operation in operations {
        apply_operation(document, operation, &mut budget).map_err(JsonPatchError::Failed)?;
    }
    Ok(())
}

fn unmarshal(kind: &str, into: &str) -> JsonPatchError {
    JsonPatchError::Malformed(format!("json: cannot unmarshal {kind} into Go value of type jsonpatch.{into}"))
}

fn apply_operation(document: &mut Value, operation: &Value, budget: &mut Budget) -> Result<(), String> {
    match operation.get("op").and_then(Value::as_str).unwrap_or("unknown") {
        "add" => add(document, operation, budget),
        "remove" => {
            let path = text(operation, "path").map_err(|_| failed_to_decode("remove", "path", MISSING))?;
            let target = find(document, path).ok_or_else(|| absent_quoted("remove", path))?;
            target
                .remove(budget)
                .map(drop)
                .map_err(|why| format!("error in remove for path: '{path}': {why}"))
        }
        "replace" => replace(document, operation, budget),
        "move" => move_value(document, operation, budget),
        "copy" => copy(document, operation, budget),
        "test" => test(document, operation),
        other => Err(format!("Unexpected kind: {other}")),
    }
}

/// The suffix of upstream's messages about something that is missing.
const MISSING: &str = "missing value";

fn failed_to_decode(operation: &str, field: &str, why: &str) -> String {
    format!("{operation} operation failed to decode {field}: {why}")
}

fn absent(operation: &str, what: &str, path: &str) -> String {
    format!("{operation} operation does not apply: doc is missing {what}: {path}: {MISSING}")
}

fn absent_quoted(operation: &str, path: &str) -> String {
    format!("{operation} operation does not apply: doc is missing path: \"{path}\": {MISSING}")
}

fn text<'a>(operation: &'a Value, field: &str) -> Result<&'a str, String> {
    let comma = if field == "from" { "," } else { "" };
    operation
        .get(field)
        .and_then(Value::as_str)
        .ok_or_else(|| format!("operation{comma} missing {field} field: {MISSING}"))
}

fn value_of(operation: &Value) -> Value {
    operation.get("value").cloned().unwrap_or_default()
}

fn add(document: &mut Value, operation: &Value, budget: &mut Budget) -> Result<(), String> {
    let path = text(operation, "path").map_err(|_| failed_to_decode("add", "path", MISSING))?;
    let target = find(document, path).ok_or_else(|| absent_quoted("add", path))?;
    let value = value_of(operation);
    budget.check_depth(&value, depth(path))?;
    target.add(value, budget).map_err(|why| format!("error in add for path: '{path}': {why}"))
}

fn replace(document: &mut Value, operation: &Value, budget: &mut Budget) -> Result<(), String> {
    let path = text(operation, "path").map_err(|why| failed_to_decode("replace", "path", &why))?;
    let value = value_of(operation);
    if path.is_empty() {
        if !matches!(value, Value::Object(_) | Value::Array(_)) {
            return Err("replace operation value must be object or array: %!w(<nil>)".to_owned());
        }
        *document = value;
        return Ok(());
    }
    let target = find(document, path).ok_or_else(|| absent("replace", "path", path))?;
    budget.check_depth(&value, depth(path))?;
    match target {
        Target::Member(members, key) => {
            members.insert(key, value);
        }
        Target::Item(items, key) => {
            let index = index(&key, items.len()).map_err(|_| absent("replace", "key", path))?;
            items[index] = value;
        }
    }
    Ok(())
}

fn move_value(document: &mut Value, operation: &Value, budget: &mut Budget) -> Result<(), String> {
    let from = text(operation, "from").map_err(|why| failed_to_decode("move", "from", &why))?;
    let target = find(document, from).ok_or_else(|| absent("move", "from path", from))?;
    let key = target.key().to_owned();
    let moved = target.remove(budget).map_err(|why| format!("error in move for path: '{key}': {why}"))?;
    let path = text(operation, "path").map_err(|why| failed_to_decode("move", "path", &why))?;
    let target = find(document, path).ok_or_else(|| absent("move", "destination path", path))?;
    if depth(from) < depth(path) {
        budget.check_depth(&moved, depth(path))?;
    }
    target.add(moved, budget).map_err(|why| format!("error in move for path: '{path}': {why}"))
}

fn copy(document: &mut Value, operation: &Value, budget: &mut Budget) -> Result<(), String> {
    let from = text(operation, "from").map_err(|why| failed_to_decode("copy", "from", &why))?;
    let target = find(document, from).ok_or_else(|| absent("copy", "from path", from))?;
    let source = target.get().map_err(|why| format!("error in copy for from: '{from}': {why}"))?;
    let source = match source {
        Some(source) => {
            budget.copy(source)?;
            source.clone()
        }
        None => Value::Null,
    };
    let path = text(operation, "path").map_err(|_| failed_to_decode("copy", "path", MISSING))?;
    let target = find(document, path).ok_or_else(|| absent("copy", "destination path", path))?;
    budget.check_depth(&source, depth(path))?;
    target.add(source, budget).map_err(|why| format!("error while adding value during copy: {why}"))
}

fn test(document: &mut Value, operation: &Value) -> Result<(), String> {
    let path = text(operation, "path").map_err(|why| failed_to_decode("test", "path", &why))?;
    let value = value_of(operation);
    let equal = if path.is_empty() {
        *document == value
    } else {
        let target = find(document, path)
            .ok_or_else(|| format!("test operation does not apply: is missing path: {path}: {MISSING}"))?;
        let found = target.get().map_err(|why| format!("error in test for path: '{path}': {why}"))?;
        *found.unwrap_or(&Value::Null) == value
    };
    if equal { Ok(()) } else { Err(format!("{TESTING} {path} failed: test failed")) }
}

/// The location that a JSON pointer names: a member of an object, which may be absent, or a list item by its
/// unparsed index.
enum Target<'a> {
    Member(&'a mut Map, String),
    Item(&'a mut Vec<Value>, String),
}

impl<'a> Target<'a> {
    fn key(&self) -> &str {
        match self {
            Self::Member(_, key) | Self::Item(_, key) => key,
        }
    }

    fn get(self) -> Result<Option<&'a Value>, String> {
        match self {
            Self::Member(members, key) => Ok(members.get(&key)),
            Self::Item(items, key) => {
                let index = index(&key, items.len())?;
                Ok(items.get(index))
            }
        }
    }

    fn add(self, value: Value, budget: &mut Budget) -> Result<(), String> {
        match self {
            Self::Member(members, key) => {
                members.insert(key, value);
            }
            Self::Item(items, key) if key == "-" => items.push(value),
            Self::Item(items, key) => {
                if let Err(why) = number(&key) {
                    return Err(format!("value was not a proper array index: '{key}': {why}"));
                }
                let index = index(&key, items.len() + 1)?;
                budget.shift(items.len() - index)?;
                items.insert(index, value);
            }
        }
        Ok(())
    }

    fn remove(self, budget: &mut Budget) -> Result<Value, String> {
        match self {
            Self::Member(members, key) => members
                .remove(&key)
                .ok_or_else(|| format!("Unable to remove nonexistent key: {key}: {MISSING}")),
            Self::Item(items, key) => {
                let index = index(&key, items.len())?;
                budget.shift(items.len() - index)?;
                Ok(items.remove(index))
            }
        }
    }
}

/// Resolves a JSON pointer. Returns `None` if the parent of its target is missing, or is neither an object nor a
/// list.
fn find<'a>(document: &'a mut Value, path: &str) -> Option<Target<'a>> {
    // As upstream, anything before the first slash is ignored.
    let (_, path) = path.split_once('/')?;
    let (parents, last) = path.rsplit_once('/').map_or((None, path), |(parents, last)| (Some(parents), last));
    let mut current = document;
    for part in parents.into_iter().flat_map(|parents| parents.split('/')) {
        let key = unescape(part);
        current = match current {
            Value::Object(members) => members.get_mut(&key)?,
            Value::Array(items) => {
                let index = index(&key, items.len()).ok()?;
                &mut items[index]
            }
            _ => return None,
        };
    }
    match current {
        Value::Object(members) => Some(Target::Member(members, unescape(last))),
        Value::Array(items) => Some(Target::Item(items, unescape(last))),
        _ => None,
    }
}

/// Returns the number of lists and objects that enclose a pointer's target.
fn depth(path: &str) -> usize {
    path.matches('/').count()
}

fn unescape(part: &str) -> String {
    part.replace("~1", "/").replace("~0", "~")
}

/// Parses an index that must be below `length`. As upstream, a negative one counts from the end.
fn index(key: &str, length: usize) -> Result<usize, String> {
    let number = number(key)?;
    let from_start = if number < 0 { number + i64::try_from(length).unwrap_or(i64::MAX) } else { number };
    usize::try_from(from_start)
        .ok()
        .filter(|index| *index < length)
        .ok_or_else(|| format!("Unable to access invalid index: {number}: invalid index referenced"))
}

/// Parses a list index of a JSON pointer, with the error message of Go's `strconv.Atoi`.
fn number(key: &str) -> Result<i64, String> {
    key.parse().map_err(|_| format!("strconv.Atoi: parsing {}: invalid syntax", go_quote(key)))
}

/// What the operations of one patch have used of its limits so far.
#[derive(Default)]
struct Budget {
    bytes: usize,
    values: usize,
    moved: usize,
}

impl Budget {
    /// Rejects a value that would exceed [`MAX_DEPTH`] when it is inserted `depth` levels down. A few copies of a
    /// tree into itself would otherwise overflow the stack. The inspected items count as moved.
    fn check_depth(&mut self, value: &Value, depth: usize) -> Result<(), String> {
        match value {
            Value::Array(_) | Value::Object(_) if MAX_DEPTH <= depth => {
                Err(format!("the result is nested deeper than {MAX_DEPTH} levels"))
            }
            Value::Array(items) => {
                self.shift(items.len())?;
                items.iter().try_for_each(|item| self.check_depth(item, depth + 1))
            }
            Value::Object(members) => {
                self.shift(members.len())?;
                members.values().try_for_each(|member| self.check_depth(member, depth + 1))
            }
            _ => Ok(()),
        }
    }

    /// Counts the items that an insertion or removal shifts, and fails at the limit.
    fn shift(&mut self, items: usize) -> Result<(), String> {
        self.moved += items;
        if self.moved <= MOVED_ITEMS_LIMIT {
            return Ok(());
        }
        Err(format!("the accumulated number of moved list items exceeds {MOVED_ITEMS_LIMIT}"))
    }

    /// Counts the values in `value` and their approximate size as JSON, and fails as soon as a limit is exceeded.
    fn copy(&mut self, value: &Value) -> Result<(), String> {
        self.values += 1;
        self.bytes += match value {
            Value::Null | Value::Bool(_) => 4,
            Value::Int(_) | Value::Float(_) => 8,
            Value::String(text) => text.len() + 2,
            Value::Bytes(bytes) => bytes.len().div_ceil(3) * 4 + 2,
            Value::Array(_) => 2,
            Value::Object(members) => members.keys().fold(2, |size, key| size + key.len() + 4),
        };
        if self.bytes > COPY_LIMIT {
            return Err(format!("the accumulated size of copied values exceeds {COPY_LIMIT} bytes"));
        }
        if self.values > COPIED_VALUES_LIMIT {
            return Err(format!("the accumulated number of copied values exceeds {COPIED_VALUES_LIMIT}"));
        }
        match value {
            Value::Array(items) => items.iter().try_for_each(|item| self.copy(item)),
            Value::Object(members) => members.values().try_for_each(|member| self.copy(member)),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::validation::testing::object;

    /// Applies a patch. `expected` is the resulting document, or the class of the failure.
    #[track_caller]
    fn check(document: &str, patch: &str, expected: Result<&str, &str>) {
        let mut value = object(document);
        match (apply(&mut value, &object(patch)), expected) {
            (Ok(()), Ok(expected)) => assert!(value == object(expected), "{patch}"),
            (Err(error), Err(class)) => {
                let actual = match error {
                    JsonPatchError::Malformed(_) => "malformed",
                    JsonPatchError::TooManyOperations(_) => "too many",
                    JsonPatchError::Failed(_) => "failed",
                };
                assert_eq!(actual, class, "{patch}");
            }
            (result, _) => panic!("{patch}: {result:?}"),
        }
    }

    #[test]
    fn operations() {
        let one = |document: &str, operation: &str, expected: Result<&str, &str>| {
            check(document, &format!("[{operation}]"), expected);
        };
        one(r#"{"a":1}"#, r#"{"op":"add","path":"/b","value":2}"#, Ok(r#"{"a":1,"b":2}"#));
        one(r#"{"a":1}"#, r#"{"op":"add","path":"/a","value":2}"#, Ok(r#"{"a":2}"#));
        one(r#"{"a":1}"#, r#"{"op":"add","path":"/b"}"#, Ok(r#"{"a":1,"b":null}"#));
        one(r#"{"a":[1]}"#, r#"{"op":"add","path":"/a/-","value":2}"#, Ok(r#"{"a":[1,2]}"#));
        one(r#"{"a":[1]}"#, r#"{"op":"add","path":"/a/0","value":2}"#, Ok(r#"{"a":[2,1]}"#));
        one(r#"{"a":[1]}"#, r#"{"op":"add","path":"/a/1","value":2}"#, Ok(r#"{"a":[1,2]}"#));
        one(r#"{"a":[1]}"#, r#"{"op":"add","path":"/a/-1","value":2}"#, Ok(r#"{"a":[1,2]}"#));
        one(r#"{"a":[1]}"#, r#"{"op":"add","path":"/a/2","value":2}"#, Err("failed"));
        one(r#"{"a":[1]}"#, r#"{"op":"add","path":"/a/x","value":2}"#, Err("failed"));
        one("{}", r#"{"op":"add","path":"/a/b","value":2}"#, Err("failed"));
        one("{}", r#"{"op":"add","path":"","value":{}}"#, Err("failed"));
        one("{}", r#"{"op":"add","value":{}}"#, Err("failed"));
        one(r#"{"a":1,"b":2}"#, r#"{"op":"remove","path":"/a"}"#, Ok(r#"{"b":2}"#));
        one(r#"{"a":[1,2]}"#, r#"{"op":"remove","path":"/a/0"}"#, Ok(r#"{"a":[2]}"#));
        one("{}", r#"{"op":"remove","path":"/a"}"#, Err("failed"));
        one(r#"{"a":1}"#, r#"{"op":"replace","path":"/a","value":2}"#, Ok(r#"{"a":2}"#));
        one("{}", r#"{"op":"replace","path":"/a","value":2}"#, Ok(r#"{"a":2}"#));
        one("{}", r#"{"op":"replace","path":"/a/b","value":2}"#, Err("failed"));
        one(r#"{"a":1}"#, r#"{"op":"replace","path":"","value":{"b":1}}"#, Ok(r#"{"b":1}"#));
        one(r#"{"a":1}"#, r#"{"op":"replace","path":"","value":1}"#, Err("failed"));
        one(r#"{"a":[1]}"#, r#"{"op":"replace","path":"/a/1","value":2}"#, Err("failed"));
        one(r#"{"a":1}"#, r#"{"op":"move","from":"/a","path":"/b"}"#, Ok(r#"{"b":1}"#));
        one("{}", r#"{"op":"move","from":"/a","path":"/b"}"#, Err("failed"));
        one(r#"{"a":{"b":1}}"#, r#"{"op":"move","from":"/a","path":"/a/b"}"#, Err("failed"));
        one(r#"{"a":1}"#, r#"{"op":"copy","from":"/a","path":"/b"}"#, Ok(r#"{"a":1,"b":1}"#));
        one("{}", r#"{"op":"copy","from":"/a","path":"/b"}"#, Ok(r#"{"b":null}"#));
        one(r#"{"a":1}"#, r#"{"op":"test","path":"/a","value":1}"#, Ok(r#"{"a":1}"#));
        one(r#"{"a":1}"#, r#"{"op":"test","path":"/a","value":2}"#, Err("failed"));
        one(r#"{"a":{"x":[1]}}"#, r#"{"op":"test","path":"/a","value":{"x":[1]}}"#, Ok(r#"{"a":{"x":[1]}}"#));
        one("{}", r#"{"op":"test","path":"/a","value":null}"#, Ok("{}"));
        one("{}", r#"{"op":"test","path":"/a","value":1}"#, Err("failed"));
        one(r#"{"a/b":1,"~":2}"#, r#"{"op":"remove","path":"/a~1b"}"#, Ok(r#"{"~":2}"#));
        one(r#"{"a/b":1,"~":2}"#, r#"{"op":"remove","path":"/~0"}"#, Ok(r#"{"a/b":1}"#));
        one("{}", r#"{"op":"x","path":"/a"}"#, Err("failed"));
        one("{}", r#"{"path":"/a"}"#, Err("failed"));
    }

    /// The messages are those of upstream's library, because a client sees them when a webhook returns a bad patch.
    #[test]
    fn failures_are_worded_as_by_the_original_library() {
        for (operation, expected) in [
            (
                r#"{"op":"add","path":"/x/y"}"#,
                r#"add operation does not apply: doc is missing path: "/x/y": missing value"#,
            ),
            (r#"{"op":"add","value":1}"#, "add operation failed to decode path: missing value"),
            (
                r#"{"op":"add","path":"/l/x","value":1}"#,
                r#"error in add for path: '/l/x': value was not a proper array index: 'x': strconv.Atoi: parsing "x": invalid syntax"#,
            ),
            (
                r#"{"op":"add","path":"/l/9","value":1}"#,
                "error in add for path: '/l/9': Unable to access invalid index: 9: invalid index referenced",
            ),
            (
                r#"{"op":"remove","path":"/x"}"#,
                "error in remove for path: '/x': Unable to remove nonexistent key: x: missing value",
            ),
            (
                r#"{"op":"remove","path":"/x/y"}"#,
                r#"remove operation does not apply: doc is missing path: "/x/y": missing value"#,
            ),
            (
                r#"{"op":"replace","path":"/x/y"}"#,
                "replace operation does not apply: doc is missing path: /x/y: missing value",
            ),
            (
                r#"{"op":"replace","path":"/l/7"}"#,
                "replace operation does not apply: doc is missing key: /l/7: missing value",
            ),
            (
                r#"{"op":"replace"}"#,
                "replace operation failed to decode path: operation missing path field: missing value",
            ),
            (
                r#"{"op":"move","path":"/a"}"#,
                "move operation failed to decode from: operation, missing from field: missing value",
            ),
            (
                r#"{"op":"move","from":"/x","path":"/a"}"#,
                "error in move for path: 'x': Unable to remove nonexistent key: x: missing value",
            ),
            (
                r#"{"op":"copy","from":"/x/y","path":"/a"}"#,
                "copy operation does not apply: doc is missing from path: /x/y: missing value",
            ),
            (r#"{"op":"test","path":"/l","value":1}"#, "testing value /l failed: test failed"),
            (
                r#"{"op":"test","path":"/x/y","value":1}"#,
                "test operation does not apply: is missing path: /x/y: missing value",
            ),
            (r#"{"op":"spoil","path":"/l"}"#, "Unexpected kind: spoil"),
            (r#"{"path":"/l"}"#, "Unexpected kind: unknown"),
        ] {
            let patch = object(&format!("[{operation}]"));
            let error = apply(&mut object(r#"{"l":[]}"#), &patch).expect_err("it fails");
            assert_eq!(error.to_string(), expected, "{operation}");
        }
    }

    #[test]
    fn malformed_patches() {
        check("{}", "{}", Err("malformed"));
        check("{}", "\"x\"", Err("malformed"));
        check("{}", "[1]", Err("malformed"));
        check("{}", "[]", Ok("{}"));
        check("{}", "null", Ok("{}"));
        let text = apply(&mut object("{}"), &object("{}")).expect_err("an object is no patch").to_string();
        assert_eq!(text, "json: cannot unmarshal object into Go value of type jsonpatch.Patch");
    }

    /// CVE-2019-1002100: a hostile patch costs little.
    #[test]
    fn hostile_patches_are_cheap() {
        let repeat = |operation: &str, count: usize| format!("[{}]", vec![operation; count].join(","));
        let test = r#"{"op":"test","path":"/a","value":1}"#;
        check(r#"{"a":1}"#, &repeat(test, OPERATIONS_LIMIT), Ok(r#"{"a":1}"#));
        check(r#"{"a":1}"#, &repeat(test, OPERATIONS_LIMIT + 1), Err("too many"));
        let many =
            apply(&mut object("{}"), &object(&repeat("{}", 10_001))).expect_err("too many").to_string();
        assert_eq!(many, "The allowed maximum operations in a JSON patch is 10000, got 10001");

        let big = "x".repeat(100_000);
        let deep = format!("{}1{}", r#"{"a":"#.repeat(100), "}".repeat(100));
        let hostile = [
            repeat(r#"{"op":"copy","from":"/a","path":"/b/-"}"#, 10_000),
            repeat(r#"{"op":"copy","from":"/b","path":"/b/-"}"#, 10_000),
            repeat(r#"{"op":"copy","from":"/b","path":"/b/0"}"#, 10_000),
            repeat(r#"{"op":"copy","from":"","path":"/b"}"#, 10_000),
            repeat(r#"{"op":"add","path":"/b/0","value":1}"#, 10_000),
            repeat(r#"{"op":"add","path":"/b/-","value":1}"#, 10_000),
            repeat(r#"{"op":"move","from":"/b","path":"/b"}"#, 10_000),
            repeat(r#"{"op":"move","from":"/a","path":"/a"}"#, 10_000),
            repeat(r#"{"op":"remove","path":"/x"}"#, 10_000),
            repeat(r#"{"op":"replace","path":"/a","value":1}"#, 10_000),
            repeat(r#"{"op":"test","path":"/d","value":1}"#, 10_000),
            repeat(r#"{"op":"test","path":"/x","value":null}"#, 10_000),
            repeat("{}", 10_000),
            repeat("{}", 20_000),
            repeat("1", 20_000),
            format!(r#"[{{"op":"add","path":"{}","value":1}}]"#, "/a".repeat(50_000)),
            format!(r#"[{{"op":"add","path":"/{}","value":1}}]"#, "~1".repeat(50_000)),
            format!(r#"[{{"op":"remove","path":"/b/{}"}}]"#, "9".repeat(50_000)),
            format!(r#"[{{"op":"replace","path":"","value":{deep}}}]"#),
            format!(r#"[{{"op":"test","path":"/a","value":"{big}"}}]"#),
        ];
        assert!(hostile.len() >= 20);
        for patch in &hostile {
            let mut document = object(&format!(r#"{{"a":"{big}","b":[],"d":{{"c":1}}}}"#));
            // Accepted or rejected, a patch builds no more than its own size and the copy limit allow.
            let _ = apply(&mut document, &object(patch));
            let size = crate::validation::field::go_json(&document).len();
            assert!(size <= 2 * big.len() + patch.len() + COPY_LIMIT, "{size} bytes for {patch:.60}");
        }
    }

    #[test]
    fn copies_have_a_limit_together() {
        let list = |items: usize| object(&format!(r#"{{"a":[{}]}}"#, vec!["1"; items].join(",")));
        let copy_list = object(r#"[{"op":"copy","from":"/a","path":"/b"}]"#);
        assert_eq!(apply(&mut list(COPIED_VALUES_LIMIT - 1), &copy_list), Ok(()));
        let error = apply(&mut list(COPIED_VALUES_LIMIT), &copy_list);
        assert!(matches!(error, Err(JsonPatchError::Failed(_))));

        let document = format!(r#"{{"a":"{}"}}"#, "x".repeat(COPY_LIMIT / 2 - 2));
        let copy = r#"{"op":"copy","from":"/a","path":"/b"}"#;
        let mut value = object(&document);
        assert_eq!(apply(&mut value, &object(&format!("[{copy},{copy}]"))), Ok(()));
        let error = apply(&mut object(&document), &object(&format!("[{copy},{copy},{copy}]")));
        assert!(matches!(error, Err(JsonPatchError::Failed(_))));
    }

    #[test]
    fn no_operation_nests_deeper_than_a_body_may() {
        let nested = |levels: usize| (0..levels).fold(Value::Null, |inner, _| Value::from([("a", inner)]));
        for op in ["add", "replace", "copy", "move"] {
            for (levels, fits) in [(MAX_DEPTH - 300, true), (MAX_DEPTH - 299, false)] {
                let mut document = nested(300);
                document.set(&["b"], nested(levels));
                let mut operation = Value::from([("op", op), ("from", "/b"), ("path", &"/a".repeat(300))]);
                operation.set(&["value"], nested(levels));
                assert_eq!(apply(&mut document, &vec![operation].into()).is_ok(), fits, "{op} {levels}");
            }
        }
    }
}
