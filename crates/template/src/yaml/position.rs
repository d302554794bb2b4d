//! Positions in a YAML file, for messages to the person who wrote it. Nothing here quotes the file.

use std::collections::HashMap;

use granit_parser::{ErrorKind, Event, Marker, Parser};

/// Where and why `stream` is not valid YAML, as `line L, column C: cause`. `None` if its syntax is valid.
pub fn diagnose(stream: &str) -> Option<String> {
    let SyntaxError { line, column, cause } = Outline::of(stream).syntax_error?;
    Some(format!("line {line}, column {column}: {cause}"))
}

/// The line of each key and list item of one document, for a reader that reports many problems.
pub struct Outline {
    lines: HashMap<Vec<String>, usize>,
    /// The path of the first key that appears twice in its map.
    pub repeated_key: Option<Vec<String>>,
    /// Why the text is not valid YAML. The keys before that error still have their lines.
    pub syntax_error: Option<SyntaxError>,
}

/// The position and cause of a YAML syntax error.
pub struct SyntaxError {
    /// The line, counted from 1.
    pub line: usize,
    /// The column, counted from 1.
    pub column: usize,
    /// What is wrong there.
    pub cause: String,
}

impl Outline {
    /// Outlines the first document of `stream`, and checks the syntax of all documents.
    pub fn of(stream: &str) -> Self {
        let mut lines = HashMap::new();
        let mut repeated_key = None;
        let result = walk(stream, &mut |document, path, marker| {
            if document == 0 && lines.insert(path.to_vec(), marker.line()).is_some() {
                repeated_key.get_or_insert_with(|| path.to_vec());
            }
        });
        let syntax_error = result.err().map(|(marker, cause)| SyntaxError::new(stream, marker, cause));
        Self { lines, repeated_key, syntax_error }
    }

    /// Returns the line of the node at `path`, or else of its nearest ancestor. Lines count from 1.
    pub fn line(&self, path: &[String]) -> usize {
        let nearest = (1..=path.len()).rev().find_map(|steps| self.lines.get(&path[..steps]));
        nearest.or_else(|| self.lines.values().min()).copied().unwrap_or(1)
    }
}

impl SyntaxError {
    fn new(stream: &str, marker: Marker, cause: String) -> Self {
        let line = marker.line();
        let text = stream.lines().nth(line.saturating_sub(1)).unwrap_or_default();
        match text.chars().take_while(|character| character.is_whitespace()).position(|space| space == '\t') {
            Some(tab) => {
                Self { line, column: tab + 1, cause: "a tab indents this line; use spaces".to_owned() }
            }
            None => Self { line, column: marker.col() + 1, cause },
        }
    }
}

/// The position of a key or list item, as `line L, column C`. `document` counts from 0, and `path` has the keys and
/// list indexes that lead there.
pub fn position(stream: &str, document: usize, path: &[String]) -> Option<String> {
    let mut found = None;
    // The nodes before a syntax error still have positions.
    let _ = walk(stream, &mut |index, here, marker| {
        if index == document && here == path {
            found = Some(show(marker));
        }
    });
    found
}

fn show(marker: Marker) -> String {
    format!("line {}, column {}", marker.line(), marker.col() + 1)
}

/// What an open collection expects next.
enum Next {
    Key,
    Value,
    Item(usize),
}

/// Visits every key and list item of a YAML stream, with the index of its document, its path and its position.
fn walk(stream: &str, visit: &mut dyn FnMut(usize, &[String], Marker)) -> Result<(), (Marker, String)> {
    let mut document = 0;
    // What each enclosing collection expects next, from the outermost to the innermost.
    let mut open = Vec::new();
    let mut path = Vec::new();

    for next in Parser::new_from_str(stream) {
        let (event, span) = next.map_err(|error| match error.kind() {
            ErrorKind::UnexpectedCharacter { .. } => {
                (*error.marker(), "a value cannot start with this character; put it in quotes".to_owned())
            }
            kind => (*error.marker(), kind.to_string()),
        })?;

        // For an event that starts a node, `key` is its text, in case it is a map's key, and `opens` is what it expects
        // first if it is a collection.
        let (key, opens) = match event {
            Event::Scalar { value: text, .. } => (text.into_owned(), None),
            Event::Alias { .. } => (String::new(), None),
            Event::MappingStart { .. } => (String::new(), Some(Next::Key)),
            Event::SequenceStart { .. } => (String::new(), Some(Next::Item(0))),
            Event::MappingEnd { .. } | Event::SequenceEnd { .. } => {
                open.pop();
                continue;
            }
            Event::DocumentEnd { .. } => {
                document += 1;
                continue;
            }
            _ => continue,
        };

        // Advance the enclosing collection. A key or a list item replaces the path from this depth on, and is visited.
        // A map's value keeps the path of its key.
        let depth = open.len();
        if let Some(parent) = open.last_mut() {
            let (step, then) = match *parent {
                Next::Key if opens.is_some() => {
                    let cause = "a key is not a string; put a value that starts with {{ in quotes";
                    return Err((span.start, cause.to_owned()));
                }
                Next::Key => (Some(key), Next::Value),
                Next::Value => (None, Next::Key),
                Next::Item(index) => (Some(index.to_string()), Next::Item(index + 1)),
            };
            *parent = then;
            if let Some(step) = step {
                path.truncate(depth - 1);
                path.push(step);
                visit(document, &path, span.start);
            }
        }
        open.extend(opens);
    }
    Ok(())
}
