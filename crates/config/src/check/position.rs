//! Maps field paths and decoding errors to lines and columns.

use std::collections::HashMap;

use coffer_types::Value;
use granit_parser::{Event, Marker, Parser};

/// The length of the longest field path whose position in the file is recorded. The limit keeps the index linear in the
/// size of the file.
const MAX_PATH: usize = 256;

/// A location in a file. Lines and columns start at 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The line.
    pub line: usize,
    /// The column, in characters.
    pub column: usize,
}

impl Position {
    const START: Self = Self { line: 1, column: 1 };

    fn of(marker: &Marker) -> Self {
        Self { line: marker.line(), column: marker.col() + 1 }
    }
}

/// The positions of the keys and list items of a file's first document.
#[derive(Default)]
pub(super) struct Index {
    fields: HashMap<String, Position>,
    duplicate: Option<Position>,
    syntax_error: Option<Position>,
    pub(super) second_document: Option<Position>,
}

/// A mapping or sequence that is being parsed.
struct Collection {
    path: String,
    is_mapping: bool,
    children: usize,
    /// The path of the latest key or item.
    child: String,
}

impl Index {
    pub(super) fn new(source: &str) -> Self {
        let mut index = Self::default();
        let mut open = Vec::new();
        let mut first_document_ended = false;

        for next in Parser::new_from_str(source) {
            let (event, at) = match next {
                Ok((event, span)) => (event, Position::of(&span.start)),
                Err(error) => {
                    index.syntax_error = Some(Position::of(error.marker()));
                    break;
                }
            };

            match &event {
                Event::MappingStart { .. } if first_document_ended => {
                    index.second_document = Some(at);
                    break;
                }
                _ if first_document_ended => {}
                Event::Scalar { value, .. } => _ = index.enter(open.last_mut(), value, at),
                Event::Alias { .. } => _ = index.enter(open.last_mut(), "*", at),
                Event::MappingStart { .. } | Event::SequenceStart { .. } => {
                    let path = index.enter(open.last_mut(), "?", at);
                    let is_mapping = matches!(event, Event::MappingStart { .. });
                    open.push(Collection { path, is_mapping, children: 0, child: String::new() });
                }
                Event::MappingEnd { .. } | Event::SequenceEnd { .. } => _ = open.pop(),
                Event::DocumentEnd { .. } => first_document_ended = true,
                _ => {}
            }
        }
        index
    }

    /// Records a node and returns its path. `name` is used if the node is a key.
    fn enter(&mut self, parent: Option<&mut Collection>, name: &str, at: Position) -> String {
        let Some(parent) = parent else { return String::new() };
        parent.children += 1;
        let is_value = parent.is_mapping && parent.children.is_multiple_of(2);
        if !is_value {
            parent.child = match parent.is_mapping {
                true => join(&parent.path, name),
                false => format!("{}[{}]", parent.path, parent.children - 1),
            };
            if MAX_PATH < parent.child.len() {
                parent.child = "?".repeat(MAX_PATH);
            } else if self.fields.insert(parent.child.clone(), at).is_some() {
                self.duplicate.get_or_insert(at);
            }
        }
        parent.child.clone()
    }

    /// Returns the position of a field, or of its closest ancestor in the file.
    pub(super) fn field(&self, path: &str) -> Position {
        let ancestors = path.rmatch_indices(['.', '[']).map(|(end, _)| &path[..end]);
        let mut paths = std::iter::once(path).chain(ancestors).filter(|path| path.len() <= MAX_PATH);
        paths.find_map(|path| self.fields.get(path).copied()).unwrap_or(Position::START)
    }

    /// Returns the position of a decoding error in `tree`, the document at the path `base`.
    pub(super) fn decoding_error(&self, message: &str, base: &str, tree: &Value) -> Position {
        let in_syntax = if tree.is_null() {
            self.syntax_error
        } else {
            self.duplicate.filter(|_| message.contains("already set in map"))
        };
        in_syntax.unwrap_or_else(|| self.field(&join(base, &subject(message, tree).unwrap_or_default())))
    }
}

pub(super) fn join(base: &str, path: &str) -> String {
    if base.is_empty() { path.to_owned() } else { format!("{base}.{path}") }
}

/// Returns the path of the field that one of Go's decoding errors is about.
fn subject(message: &str, tree: &Value) -> Option<String> {
    if let Some((_, path)) = message.split_once(" field \"") {
        return path.strip_suffix('"').map(str::to_owned);
    }
    if let Some((_, rest)) = message.split_once("cannot unmarshal ") {
        // The path in the message has no list indices, so the offending value selects the item.
        let (found, rest) = rest.split_once(" into Go struct field ")?;
        let fields = rest.split_once('.')?.1.split_once(" of type ")?.0;
        let is_found = |value: &Value| match (found.strip_prefix("number "), value) {
            (Some(digits), Value::Int(number)) => digits == number.to_string(),
            (Some(_), value) => matches!(value, Value::Float(_)),
            (None, value) => value.json_kind() == found,
        };
        return find(tree, "", "", &|path, value| path == fields && is_found(value));
    }
    if let Some((_, duration)) = message.split_once("duration \"") {
        let duration = duration.strip_suffix('"')?;
        return find(tree, "", "", &|_, value| value.as_str() == Some(duration));
    }
    Some("kind".to_owned())
}

/// Returns the path of the first value that matches. The predicate gets paths without indices.
fn find(value: &Value, path: &str, fields: &str, matches: &dyn Fn(&str, &Value) -> bool) -> Option<String> {
    let below = match value {
        _ if MAX_PATH < path.len() => None,
        Value::Array(items) => items
            .iter()
            .enumerate()
            .find_map(|(index, item)| find(item, &format!("{path}[{index}]"), fields, matches)),
        Value::Object(members) => members
            .iter()
            .find_map(|(name, member)| find(member, &join(path, name), &join(fields, name), matches)),
        _ => None,
    };
    below.or_else(|| matches(fields, value).then(|| path.to_owned()))
}
