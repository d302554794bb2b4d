//! Sets, finds and removes a string in a JSON document, at a path of Go's sjson. Setting keeps the rest of
//! the text as it is, so Coffer and ESO push the same bytes.

use crate::contract::{Result, config};
use crate::{go_json, json};

const MAX_DEPTH: usize = 128;
/// The highest array index of a path. The limit exists because an index beyond the end pads the array with nulls.
const MAX_INDEX: usize = 10_000;

#[derive(Default)]
struct Step {
    name: String,
    /// Whether the step has a leading colon, which makes a number the name of a member.
    is_member: bool,
}

impl Step {
    fn index(&self) -> Option<usize> {
        let numeric =
            !self.is_member && !self.name.is_empty() && self.name.bytes().all(|byte| byte.is_ascii_digit());
        numeric.then(|| self.name.parse().unwrap_or(usize::MAX))
    }

    fn appends(&self) -> bool {
        !self.is_member && self.name == "-1"
    }
}

/// Returns `document`, which is valid JSON or empty, with `value` at the dotted `path`.
pub(crate) fn set(document: &str, path: &str, value: &str) -> Result<String> {
    replace(document, &steps(path)?, &quote(value))
}

/// What a JSON document has at the path to which a push would write a property.
pub(crate) enum Slot {
    Vacant,
    String(String),
    /// A value of another type, at the path or on the way to it.
    Other,
}

/// Returns what the JSON `document` has at the dotted `path`, which a push of that property would replace.
pub(crate) fn slot(document: &str, path: &str) -> Result<Slot> {
    let mut text = document;
    for step in steps(path)? {
        let child = match (json::members(text), json::items(text)) {
            (Some(members), _) => {
                members.into_iter().find(|(name, _)| *name == step.name).map(|(_, child)| child)
            }
            (_, Some(items)) => step.index().and_then(|index| items.get(index).copied()),
            _ => return Ok(Slot::Other),
        };
        match child.map(|child| child.get()) {
            None | Some("null") => return Ok(Slot::Vacant),
            Some(child) => text = child,
        }
    }
    Ok(json::string(text).map_or(Slot::Other, Slot::String))
}

/// Whether setting `path` in the JSON `document` would destroy a string on the way to it, as setting `a.b` does if `a`
/// is a string.
pub(crate) fn replaces_parent(document: &str, path: &str) -> Result<bool> {
    let steps = steps(path)?;
    Ok((1..steps.len()).any(|end| !matches!(without(document, &steps[..end]), Rest::Unchanged)))
}

/// What remains of a JSON document after a pushed property is removed from it.
pub(crate) enum Rest {
    /// The path held no string, so no push wrote it.
    Unchanged,
    Document(String),
    Nothing,
}

/// Removes the string at `path`, and the containers that this leaves empty. Other values keep their text.
pub(crate) fn remove(document: &str, path: &str) -> Result<Rest> {
    Ok(without(document, &steps(path)?))
}

/// Normalizes the dotted path of a JSON property, so that paths to the same value compare equal.
pub(crate) fn canonical(path: &str) -> Result<String> {
    let escaped = |step: &Step| step.name.replace('\\', "\\\\").replace('.', "\\.");
    Ok(steps(path)?.iter().map(escaped).collect::<Vec<_>>().join("."))
}

/// Removes the string that `steps` lead to from the JSON value `text`.
fn without(text: &str, steps: &[Step]) -> Rest {
    let Some((step, rest)) = steps.split_first() else {
        return if json::string(text).is_some() { Rest::Nothing } else { Rest::Unchanged };
    };

    if let Some(members) = json::members(text) {
        let Some(index) = members.iter().position(|(name, _)| *name == step.name) else {
            return Rest::Unchanged;
        };
        let mut entries: Vec<_> =
            members.iter().map(|(name, value)| format!("{}:{value}", quote(name))).collect();
        match without(members[index].1.get(), rest) {
            Rest::Unchanged => return Rest::Unchanged,
            Rest::Document(child) => entries[index] = format!("{}:{child}", quote(&step.name)),
            Rest::Nothing => drop(entries.remove(index)),
        }
        return if entries.is_empty() {
            Rest::Nothing
        } else {
            Rest::Document(format!("{{{}}}", entries.join(",")))
        };
    }

    let mut items: Vec<_> = json::items(text).into_iter().flatten().map(ToString::to_string).collect();
    let Some(index) = step.index().filter(|index| *index < items.len()) else { return Rest::Unchanged };
    match without(&items[index], rest) {
        Rest::Unchanged => return Rest::Unchanged,
        Rest::Document(child) => items[index] = child,
        Rest::Nothing if index + 1 == items.len() => drop(items.pop()),
        // Closing the gap would move other items to the addresses of their neighbours.
        Rest::Nothing => "null".clone_into(&mut items[index]),
    }
    if items.iter().all(|item| item == "null") {
        Rest::Nothing
    } else {
        Rest::Document(format!("[{}]", items.join(",")))
    }
}

fn steps(path: &str) -> Result<Vec<Step>> {
    let mut steps = Vec::new();
    let mut step = Step::default();
    let mut characters = path.chars();
    while let Some(character) = characters.next() {
        match character {
            '.' => steps.push(std::mem::take(&mut step)),
            '\\' => step.name.extend(characters.next()),
            ':' if step.name.is_empty() && !step.is_member => step.is_member = true,
            '|' | '#' | '@' | '*' | '?' => {
                return Err(config(format!(
                    "cannot push to the property {path:?}: escape {character} with a backslash"
                )));
            }
            _ => step.name.push(character),
        }
    }

    steps.push(step);
    if steps.len() > MAX_DEPTH {
        return Err(config(format!("the property is nested more than {MAX_DEPTH} levels deep")));
    }
    Ok(steps)
}

fn replace(text: &str, steps: &[Step], value: &str) -> Result<String> {
    let Some((step, rest)) = steps.split_first() else { return Ok(value.to_owned()) };
    let members = json::members(text);
    let items = json::items(text);
    let member = members.iter().flatten().find(|(name, _)| *name == step.name).map(|(_, child)| child);
    if let Some(child) = member.or_else(|| items.as_ref()?.get(step.index()?)) {
        let child = child.get();
        let start = child.as_ptr().addr() - text.as_ptr().addr();
        return Ok([&text[..start], &replace(child, rest, value)?, &text[start + child.len()..]].concat());
    }

    let new = replace(if rest.first().is_some_and(Step::appends) { "[]" } else { "" }, rest, value)?;
    let member = format!("{}:{new}", quote(&step.name));
    match (members, items, step.index()) {
        (Some(members), ..) => Ok(append(text, members.is_empty(), &member)),
        (_, Some(items), _) if step.appends() => Ok(append(text, items.is_empty(), &new)),
        (_, items, Some(index @ ..=MAX_INDEX)) => {
            let mut items: Vec<_> = items.into_iter().flatten().map(|item| item.get()).collect();
            items.resize(index, "null");
            items.push(&new);
            Ok(format!("[{}]", items.join(",")))
        }
        (_, None, None) if !text.trim_start().starts_with(['{', '[']) => Ok(format!("{{{member}}}")),
        _ => Err(config(format!("cannot set {:?}: an array needs an index up to {MAX_INDEX}", step.name))),
    }
}

fn append(container: &str, is_empty: bool, entry: &str) -> String {
    let container = container.trim();
    let (open, close) = container.split_at(container.len() - 1);
    [open, if is_empty { "" } else { "," }, entry, close].concat()
}

/// Quotes a string as sjson does. It calls Go's encoder, which escapes HTML, only for strings that need some
/// escape.
fn quote(text: &str) -> String {
    go_json::string(text.as_bytes(), text.bytes().any(|byte| matches!(byte, ..b' ' | b'"' | b'\\' | 0x80..)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_equal_those_recorded_from_sjson_1_2_5() {
        let cases = [
            ["", "a", "v", r#"{"a":"v"}"#],
            ["", "a.b", "<v>", r#"{"a":{"b":"<v>"}}"#],
            ["", "a", "<\"é>", r#"{"a":"\u003c\"é\u003e"}"#],
            ["", "tls\\.crt", "v", r#"{"tls.crt":"v"}"#],
            ["", "1", "v", r#"[null,"v"]"#],
            ["", ":1", "v", r#"{"1":"v"}"#],
            ["", "a.2.b", "v", r#"{"a":[null,null,{"b":"v"}]}"#],
            ["", "a.-1", "v", r#"{"a":["v"]}"#],
            ["", "-1", "v", r#"{"-1":"v"}"#],
            [r#"{"z":1}"#, "a", "v", r#"{"z":1,"a":"v"}"#],
            [r#" { "z" : 1.0 } "#, "a", "v", r#"{ "z" : 1.0 ,"a":"v"}"#],
            [r#" { "z" : 1.0 } "#, "z", "v", r#" { "z" : "v" } "#],
            [r#"{ }"#, "a", "v", r#"{ "a":"v"}"#],
            [r#"{"a":1}"#, "a.b", "v", r#"{"a":{"b":"v"}}"#],
            [r#"{"a":{}}"#, "a.0", "v", r#"{"a":{"0":"v"}}"#],
            [r#"{"a":1,"a":2}"#, "a", "v", r#"{"a":"v","a":2}"#],
            [r#"{"a":[1, 2]}"#, "a.1", "v", r#"{"a":[1, "v"]}"#],
            [r#"{"a":[1, 2]}"#, "a.3", "v", r#"{"a":[1,2,null,"v"]}"#],
            [r#"{"a":[1, 2]}"#, "a.-1", "v", r#"{"a":[1, 2,"v"]}"#],
            [r#"{"a.b":1}"#, "a.b", "v", r#"{"a.b":1,"a":{"b":"v"}}"#],
        ];
        for [document, path, value, expected] in cases {
            assert_eq!(set(document, path, value).as_deref(), Ok(expected), "{document} {path}");
        }
    }

    #[test]
    fn queries_and_paths_beyond_the_limits_are_rejected() {
        let nested = |depth| vec!["a"; depth].join(".");
        assert!(set("", &nested(MAX_DEPTH), "v").is_ok() && set("", "10000", "v").is_ok());
        for (document, path) in [("[1]", "a"), ("", "a.#"), ("", "10001"), ("", &nested(MAX_DEPTH + 1))] {
            assert!(set(document, path, "v").is_err(), "{path}");
        }
    }
}
