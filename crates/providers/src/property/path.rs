//! Splits the first step off a path. Its meaning depends on whether it meets an object or an array.

use super::modifiers;
use super::scan::enclosed_length;

/// The part of a gjson path after its first step, by the separator that precedes it.
#[derive(Clone, Copy)]
pub(super) enum Rest<'p> {
    End,
    /// The rest follows a `.`, and continues inside the selected value, or inside each of them.
    Dot(&'p str),
    /// The rest follows a `|`, and starts again on the whole result.
    Pipe(&'p str),
}

impl<'p> Rest<'p> {
    /// Parses the rest of a gjson path, which starts with its separator. A dot acts as a pipe before a modifier such as
    /// `@keys`, and before a list of paths such as `[a,b]`.
    pub(super) fn new(text: &'p str) -> Self {
        match Self::literal(text) {
            Self::Dot(path) if path.starts_with(['[', '{']) || modifiers::find(path).is_some() => {
                Self::Pipe(path)
            }
            rest => rest,
        }
    }

    pub(super) fn literal(text: &'p str) -> Self {
        match text.split_at_checked(1) {
            Some((".", path)) => Self::Dot(path),
            Some(("|", path)) => Self::Pipe(path),
            _ => Self::End,
        }
    }
}

/// Splits a gjson path before its first `.` or `|`.
pub(super) fn step(path: &str) -> (&str, &str) {
    path.split_at(path.find(['.', '|']).unwrap_or(path.len()))
}

/// Splits off the first step as a member's name. Returns it without its escapes, whether it has a wildcard, and the
/// rest of the path.
pub(super) fn name(path: &str) -> (String, bool, Rest<'_>) {
    let mut name = String::new();
    let mut wild = false;
    let mut characters = path.char_indices();
    while let Some((at, character)) = characters.next() {
        wild |= matches!(character, '*' | '?');
        match character {
            '.' | '|' => return (name, wild, Rest::new(&path[at..])),
            '\\' => name.extend(characters.next().map(|(_, escaped)| escaped)),
            _ => name.push(character),
        }
    }
    (name, wild, Rest::End)
}

/// The bytes outside strings and escapes, with their offsets.
pub(super) fn syntax(path: &str) -> impl Iterator<Item = (usize, u8)> {
    let mut next = 0;
    std::iter::from_fn(move || {
        let (at, byte) = (next, *path.as_bytes().get(next)?);
        next += match byte {
            b'\\' => 2,
            b'"' => enclosed_length(&path.as_bytes()[at..]),
            _ => 1,
        };
        Some((at, byte))
    })
}

/// Finds the `|` that ends the part of a gjson path which applies to each item of an array, as in `#.name|0`.
pub(super) fn pipe_offset(path: &str) -> Option<usize> {
    let bytes = path.as_bytes();
    if let [b'{', inner @ ..] = bytes {
        return Some(1 + enclosed_length(inner)).filter(|end| bytes.get(*end) == Some(&b'|'));
    }
    let mut at = 0;
    loop {
        at += match bytes.get(at..)? {
            [b'|', ..] => return Some(at),
            [b'\\', ..] => 2,
            [b'.', b'#', b'(' | b'[', ..] => 2 + enclosed_length(&bytes[at + 2..]),
            [b'.', b'#', ..] => 3,
            _ => 1,
        };
    }
}

/// Parses a gjson path that builds an array or an object, such as `[a,b]` or `{"name":a,b}`. Returns the name and path
/// of each element, and the text after it.
pub(super) fn selectors(path: &str) -> Option<(Vec<(&str, &str)>, &str)> {
    let mut selectors = Vec::new();
    let mut depth = 1;
    let mut start = 1;
    let mut name = None;
    let mut in_modifier = false;
    for (at, byte) in syntax(path).skip(1) {
        match byte {
            b'@' => in_modifier |= path[..at].ends_with(['.', '|']),
            b':' if depth == 1 && !in_modifier && name.is_none() => {
                (name, start) = (Some(&path[start..at]), at + 1)
            }
            b',' | b']' | b')' | b'}' if depth == 1 => {
                selectors.push((name.take().unwrap_or_default(), &path[start..at]));
                (start, in_modifier) = (at + 1, false);
                if byte != b',' {
                    return Some((selectors, &path[start..]));
                }
            }
            b'[' | b'(' | b'{' => depth += 1,
            b']' | b')' | b'}' => depth -= 1,
            _ => {}
        }
    }
    None
}

/// Returns the key that an unnamed member gets in a gjson path such as `{a.b,c}`: the last step of its `path` if that
/// is a plain name, and otherwise `_`.
pub(super) fn implied_key(path: &str) -> &str {
    let separator = path.rmatch_indices(['.', '|']).find(|(at, _)| !path[..*at].ends_with('\\'));
    let last = separator.map_or(path, |(at, _)| &path[at + 1..]);
    if last.contains(|c| c < ' ' || "[]{}()#|!".contains(c)) { "_" } else { last }
}
