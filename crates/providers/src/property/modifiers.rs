//! The steps that start with `@`.

use std::collections::HashMap;

use serde_json::value::RawValue;

use super::scan::{self, children, first};
use super::{Budget, Limited, pretty, select};

/// The function of a gjson modifier, which is a step such as `@keys`. It receives the current JSON and the modifier's
/// argument.
type Modifier = fn(Budget<'_>, &str, &str) -> Limited;

/// The modifier that `path` starts with, and the text after its name. An unknown name is an ordinary key.
pub(super) fn find(path: &str) -> Option<(Modifier, &str)> {
    let (name, after) = path.split_at(path.find(['.', '|', ':']).unwrap_or(path.len()));
    let modifier: Modifier = match name {
        "@this" => |_, json, _| Ok(json.to_owned()),
        "@valid" => |_, json, _| Ok(valid(json).to_owned()),
        "@fromstr" => |_, json, _| Ok(scan::display(first(valid(json))).into_owned()),
        "@tostr" => |_, json, _| Ok(scan::quote(json)),
        "@ugly" => |_, json, _| Ok(pretty::compact(json)),
        "@pretty" => pretty::indent,
        "@reverse" => reverse,
        "@keys" => keys,
        "@values" => values,
        "@flatten" => flatten,
        "@join" => join,
        "@group" => group,
        "@dig" => |budget, json, path| {
            let mut list = String::new();
            dig(budget, first(json), path, &mut list).map(|()| format!("[{list}]"))
        },
        _ => return None,
    };
    Some((modifier, after))
}

/// Splits off `:argument`, which is JSON or runs up to the next pipe.
pub(super) fn argument(after_name: &str) -> (&str, &str) {
    let Some(text) = after_name.strip_prefix(':') else { return ("", after_name) };
    let bytes = text.as_bytes();
    if text.starts_with(['{', '[', '"']) {
        return text.split_at(scan::enclosed_length(bytes));
    }
    let mut end = 0;
    while let Some(byte) = bytes.get(end).filter(|byte| **byte != b'|') {
        end += if b"{[(\"".contains(byte) { scan::enclosed_length(&bytes[end..]) } else { 1 };
    }
    text.split_at(end)
}

pub(super) fn option<'a>(argument: &'a str, name: &str) -> Option<&'a str> {
    scan::members(first(argument).strip_prefix('{')?)
        .filter(|(key, _)| scan::display(key) == name)
        .last()
        .map(|(_, value)| value)
}

pub(super) fn flag(argument: &str, name: &str) -> bool {
    option(argument, name).and_then(scan::truth) == Some(true)
}

fn valid(json: &str) -> &str {
    if serde_json::from_str::<&RawValue>(json).is_ok() { json } else { "" }
}

fn list<'j>(budget: Budget<'_>, entries: impl IntoIterator<Item = (&'j str, &'j str)>) -> Limited {
    let mut list = String::new();
    entries.into_iter().try_for_each(|(key, value)| budget.push(&mut list, key, value))?;
    Ok(list)
}

/// A container without its brackets.
fn contents(raw: &str) -> &str {
    raw.get(1..raw.trim_ascii_end().len() - 1).unwrap_or_default()
}

fn reverse(budget: Budget<'_>, json: &str, _: &str) -> Limited {
    let reversed = list(budget, children(budget, first(json))?.into_iter().rev())?;
    Ok(match first(json).chars().next() {
        Some('[') => format!("[{reversed}]"),
        Some('{') => format!("{{{reversed}}}"),
        _ => json.to_owned(),
    })
}

fn keys(budget: Budget<'_>, json: &str, _: &str) -> Limited {
    let keys = children(budget, first(json))?
        .into_iter()
        .map(|(key, _)| ("", if key.is_empty() { "null" } else { key }));
    Ok(format!("[{}]", list(budget, keys)?))
}

fn values(budget: Budget<'_>, json: &str, _: &str) -> Limited {
    if first(json).starts_with('[') {
        return Ok(json.to_owned());
    }
    Ok(format!(
        "[{}]",
        list(budget, children(budget, first(json))?.into_iter().map(|(_, value)| ("", value)))?
    ))
}

fn flatten(budget: Budget<'_>, json: &str, argument: &str) -> Limited {
    let Some(items) = first(json).strip_prefix('[') else { return Ok(json.to_owned()) };
    let deep = flag(argument, "deep");
    let mut list = String::new();
    for item in scan::items(items) {
        let is_array = item.starts_with('[');
        let item = if is_array && deep {
            &flatten(budget.enter(item.len() + argument.len())?, item, argument)?
        } else {
            item
        };
        budget.push(&mut list, "", if is_array { contents(item).trim() } else { item })?;
    }
    Ok(format!("[{list}]"))
}

/// Implements `@join`, which merges an array of objects. A repeated key keeps its first position and its last
/// value.
fn join(budget: Budget<'_>, json: &str, argument: &str) -> Limited {
    if !first(json).starts_with('[') {
        return Ok(json.to_owned());
    }
    let objects =
        children(budget, first(json))?.into_iter().map(|(_, item)| item).filter(|item| item.starts_with('{'));
    if flag(argument, "preserve") {
        return Ok(format!("{{{}}}", objects.map(contents).collect::<Vec<_>>().join(",")));
    }

    let mut members = Vec::<(&str, &str)>::new();
    let mut positions = HashMap::new();
    for object in objects {
        for (key, value) in children(budget, object)? {
            let position = *positions.entry(scan::display(key)).or_insert(members.len());
            match members.get_mut(position) {
                Some(member) => member.1 = value,
                None => members.push((key, value)),
            }
        }
    }
    Ok(format!("{{{}}}", list(budget, members)?))
}

/// Turns an object of arrays into an array of objects.
fn group(budget: Budget<'_>, json: &str, _: &str) -> Limited {
    let Some(members) = first(json).strip_prefix('{') else { return Ok(String::new()) };
    let mut rows = Vec::new();
    for (key, column) in scan::pairs(members, None).filter(|(_, value)| value.starts_with('[')) {
        let cells = children(budget, column)?;
        rows.resize(rows.len().max(cells.len()), String::new());
        rows.iter_mut().zip(cells).try_for_each(|(row, (_, cell))| budget.push(row, key, cell))?;
    }
    Ok(if rows.is_empty() { "[]".to_owned() } else { format!("[{{{}}}]", rows.join("},{")) })
}

fn dig(budget: Budget<'_>, raw: &str, path: &str, list: &mut String) -> Limited<()> {
    budget.push(list, "", &select::get(budget, raw, path)?)?;
    if scan::is_container(raw) {
        for (_, child) in children(budget, raw)? {
            dig(budget.enter(0)?, child, path, list)?;
        }
    }
    Ok(())
}
