//! Positions in a YAML file, for messages to the person who wrote it. Nothing here quotes the file.

use granit_parser::{ErrorKind, Event, Marker, Parser};

/// Where and why `stream` is not valid YAML, as `line L, column C: cause`. `None` if its syntax is valid.
pub fn diagnose(stream: &str) -> Option<String> {
    let result = walk(stream, &mut |_, _, _| {});
    let (marker, cause) = result.err()?;
    let line = stream.lines().nth(marker.line().saturating_sub(1)).unwrap_or_default();
    Some(
        match line.chars().take_while(|character| character.is_whitespace()).position(|space| space == '\t') {
            Some(tab) => {
                format!("line {}, column {}: a tab indents this line; use spaces", marker.line(), tab + 1)
            }
            None => format!("{}: {cause}", show(marker)),
        },
    )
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

/// Visits every key and list item with its document and path.
fn walk(stream: &str, visit: &mut dyn FnMut(usize, &[String], Marker)) -> Result<(), (Marker, String)> {
    let (mut document, mut open, mut path) = (0, Vec::new(), Vec::new());
    for next in Parser::new_from_str(stream) {
        let (event, span) = next.map_err(|error| match error.kind() {
            ErrorKind::UnexpectedCharacter { .. } => {
                (*error.marker(), "a value cannot start with this character; put it in quotes".to_owned())
            }
            kind => (*error.marker(), kind.to_string()),
        })?;
        let (key, opens) = match event {
            Event::Scalar(text, ..) => (text.into_owned(), None),
            Event::Alias(_) => (String::new(), None),
            Event::MappingStart(..) => (String::new(), Some(Next::Key)),
            Event::SequenceStart(..) => (String::new(), Some(Next::Item(0))),
            Event::MappingEnd | Event::SequenceEnd => {
                open.pop();
                continue;
            }
            Event::DocumentEnd => {
                document += 1;
                continue;
            }
            _ => continue,
        };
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
