//! Finds values in raw JSON without validating it.

use std::borrow::Cow;

use super::{Budget, ELEMENT, Limited};
use crate::json;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Absent,
    Null,
    Bool(bool),
    Number,
    String,
    Array,
    Object,
}

pub(super) fn kind(raw: &str) -> Kind {
    match raw.as_bytes() {
        [b'{', ..] => Kind::Object,
        [b'[', ..] => Kind::Array,
        [b'"', ..] => Kind::String,
        [first @ (b't' | b'f'), ..] => Kind::Bool(*first == b't'),
        [b'n'] | [b'n', b'u', ..] => Kind::Null,
        [b'+' | b'-' | b'0'..=b'9' | b'i' | b'I' | b'n' | b'N', ..] => Kind::Number,
        _ => Kind::Absent,
    }
}

pub(super) fn is_container(raw: &str) -> bool {
    raw.starts_with(['{', '['])
}

/// The length of the string that `text` starts with, if it is terminated.
pub(super) fn string_length(text: &[u8]) -> Option<usize> {
    let mut at = 1;
    loop {
        match text.get(at)? {
            b'"' => return Some(at + 1),
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
}

/// The length up to the bracket that closes the first byte, or all of `text`.
pub(super) fn group_length(text: &[u8]) -> usize {
    let mut at = 1;
    let mut depth = 1;
    while at < text.len() && 0 < depth {
        match text[at] {
            b'"' => at += string_length(&text[at..]).unwrap_or(text.len()) - 1,
            b'{' | b'[' | b'(' => depth += 1,
            b'}' | b']' | b')' => depth -= 1,
            _ => {}
        }
        at += 1;
    }
    at.min(text.len())
}

/// The length of a leading string or group.
pub(super) fn enclosed_length(text: &[u8]) -> usize {
    if text.starts_with(b"\"") { string_length(text).unwrap_or(text.len()) } else { group_length(text) }
}

fn length(text: &str) -> Option<usize> {
    let until = |end: fn(char) -> bool| text.find(end).or(Some(text.len()));
    match kind(text) {
        Kind::Absent => Some(0),
        Kind::String => string_length(text.as_bytes()),
        Kind::Array | Kind::Object => Some(group_length(text.as_bytes())),
        Kind::Number => until(|c| c <= ' ' || matches!(c, ',' | ']' | '}')),
        Kind::Null | Kind::Bool(_) => until(|c| !c.is_ascii_lowercase()),
    }
}

/// Returns the JSON value at the start of `text`. For an object or array, the end is not sought, so whatever follows it
/// is included.
pub(super) fn first(text: &str) -> &str {
    let text = text.trim_start_matches(|c| c <= ' ');
    if is_container(text) { text } else { &text[..length(text).unwrap_or(text.len())] }
}

/// Takes the next value from `rest`, skipping anything else. Stops at `close`.
pub(super) fn next<'j>(rest: &mut &'j str, close: Option<char>) -> Option<&'j str> {
    let (start, _) = rest
        .char_indices()
        .take_while(|(_, c)| Some(*c) != close)
        .find(|(at, _)| kind(&rest[*at..]) != Kind::Absent)?;
    let value;
    (value, *rest) = rest[start..].split_at(length(&rest[start..])?);
    Some(value)
}

/// The items that follow an opening bracket.
pub(super) fn items(mut rest: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || next(&mut rest, Some(']')))
}

/// The quoted keys and the values that follow an opening brace.
pub(super) fn members(rest: &str) -> impl Iterator<Item = (&str, &str)> {
    pairs(rest, Some('}'))
}

/// Iterates over quoted keys and their values up to `close`. Without one, it continues through any further objects,
/// as gjson's modifiers do on JSON lines.
pub(super) fn pairs(mut rest: &str, close: Option<char>) -> impl Iterator<Item = (&str, &str)> {
    std::iter::from_fn(move || {
        rest = &rest[rest.find(|c: char| c == '"' || Some(c) == close)?..];
        Some((next(&mut rest, close)?, next(&mut rest, None)?))
    })
}

/// Returns the keys and values of a raw JSON object, or the items of an array with empty keys. A scalar is its own only
/// child.
pub(super) fn children<'j>(budget: Budget<'_>, raw: &'j str) -> Limited<Vec<(&'j str, &'j str)>> {
    let paid = |child| budget.spend(ELEMENT).map(|()| child);
    match kind(raw) {
        Kind::Absent => Ok(Vec::new()),
        Kind::Object => pairs(&raw[1..], None).map(paid).collect(),
        Kind::Array => items(&raw[1..]).map(|item| ("", item)).map(paid).collect(),
        _ => Ok(vec![("", raw)]),
    }
}

pub(super) fn number(raw: &str) -> f64 {
    raw.parse().unwrap_or(0.0)
}

/// The value as a boolean, if it can be read as one.
pub(super) fn truth(raw: &str) -> Option<bool> {
    match kind(raw) {
        Kind::Absent | Kind::Null => Some(false),
        Kind::Bool(flag) => Some(flag),
        Kind::Number => Some(number(raw) != 0.0),
        Kind::String => match display(raw).to_ascii_lowercase().as_str() {
            "1" | "t" | "true" => Some(true),
            "0" | "f" | "false" => Some(false),
            _ => None,
        },
        Kind::Array | Kind::Object => None,
    }
}

/// gjson's `String()`: integers keep all their digits, other numbers go through a float.
pub(super) fn display(raw: &str) -> Cow<'_, str> {
    match kind(raw) {
        Kind::Absent | Kind::Null => "".into(),
        Kind::Bool(flag) => flag.to_string().into(),
        Kind::String => unescape(raw[1..].strip_suffix('"').unwrap_or(&raw[1..])),
        Kind::Number if !raw.strip_prefix('-').unwrap_or(raw).bytes().all(|byte| byte.is_ascii_digit()) => {
            match number(raw) {
                finite if finite.is_finite() => finite.to_string().into(),
                other => coffer_types::go::float::go_float(other).into(),
            }
        }
        Kind::Number | Kind::Array | Kind::Object => raw.into(),
    }
}

pub(super) fn quote(text: &str) -> String {
    let mut quoted = String::new();
    json::write_string(text, true, &mut quoted);
    quoted
}

/// Decodes the escapes of a JSON string. As in gjson, a string with escapes ends at the first invalid escape or
/// control character.
fn unescape(text: &str) -> Cow<'_, str> {
    if !text.contains('\\') {
        return text.into();
    }
    let mut rest = text.chars();
    let characters = std::iter::from_fn(|| match rest.next()? {
        '\\' => match rest.next()? {
            'u' => {
                let unit = code_unit(&mut rest)?;
                let paired = (0xd800..0xe000).contains(&unit) && rest.as_str().starts_with("\\u");
                let low = if paired { rest.nth(1).and_then(|_| code_unit(&mut rest)) } else { None };
                Some(
                    char::decode_utf16([unit].into_iter().chain(low))
                        .next()?
                        .unwrap_or(char::REPLACEMENT_CHARACTER),
                )
            }
            letter => "\\/\"\x08\x0c\n\r\t".chars().nth("\\/\"bfnrt".find(letter)?),
        },
        plain => (' ' <= plain).then_some(plain),
    });
    characters.collect()
}

fn code_unit(rest: &mut std::str::Chars<'_>) -> Option<u16> {
    let (digits, after) = rest.as_str().split_at_checked(4)?;
    *rest = after.chars();
    Some(u16::from_str_radix(digits, 16).unwrap_or(0))
}
