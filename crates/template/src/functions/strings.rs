//! Cutting, joining and quoting strings. Lengths and offsets count bytes.

use std::collections::BTreeSet;

use memchr::memmem;

use super::Type::{Any, Int, Str};
use super::{Function, Outcome, function, lists, variadic};
use crate::context::{Context, ENTRY};
use crate::error::Fallible;
use crate::format;
use crate::text::{self, runes};
use crate::value::{Entries, ListType, MapType, Value};

pub(super) const FUNCTIONS: &[Function] = &[
    function("toString", &[Any], |c, a| format::to_bytes(c, a[0]).map(Value::Str)),
    function("trim", &[Str], |_, a| Ok(Value::Str(text::trim(a[0].bytes(), &char::is_whitespace)))),
    function("trimAll trimall", &[Str, Str], |_, a| {
        let unwanted: BTreeSet<char> = runes(a[0].bytes()).map(|(rune, _)| rune).collect();
        Ok(Value::Str(text::trim(a[1].bytes(), &|rune| unwanted.contains(&rune))))
    }),
    function("trimPrefix", &[Str, Str], |_, a| {
        Ok(a[1].bytes().strip_prefix(a[0].bytes()).map_or(a[1], Value::Str))
    }),
    function("trimSuffix", &[Str, Str], |_, a| {
        Ok(a[1].bytes().strip_suffix(a[0].bytes()).map_or(a[1], Value::Str))
    }),
    function("contains", &[Str, Str], |_, a| {
        Ok(Value::Bool(memmem::find(a[1].bytes(), a[0].bytes()).is_some()))
    }),
    function("hasPrefix", &[Str, Str], |_, a| Ok(Value::Bool(a[1].bytes().starts_with(a[0].bytes())))),
    function("hasSuffix", &[Str, Str], |_, a| Ok(Value::Bool(a[1].bytes().ends_with(a[0].bytes())))),
    function("trunc", &[Int, Str], |_, a| {
        let bytes = a[1].bytes();
        let kept = bytes.len().min(a[0].int().unsigned_abs() as usize);
        Ok(Value::Str(if a[0].int() < 0 { &bytes[bytes.len() - kept..] } else { &bytes[..kept] }))
    }),
    function("substr", &[Int, Int, Str], |_, a| {
        let bytes = a[2].bytes();
        let end = usize::try_from(a[1].int()).unwrap_or(usize::MAX);
        let range = usize::try_from(a[0].int()).map_or(0..end, |start| start..end.min(bytes.len()));
        Ok(Value::Str(bytes.get(range).ok_or("slice bounds out of range")?))
    }),
    function("abbrev", &[Int, Str], |c, a| abbreviate(c, 0, a[0].int(), a[1].bytes())),
    function("abbrevboth", &[Int, Int, Str], |c, a| abbreviate(c, a[0].int(), a[1].int(), a[2].bytes())),
    function("repeat", &[Int, Str], |c, a| c.string(repeat(c, a[0].int(), a[1].bytes())?)),
    // As in sprig, `nospace` and `initials` read each byte as a Latin-1 character.
    function("nospace", &[Str], |c, a| {
        if !a[0].bytes().iter().any(is_latin1_space) {
            return Ok(a[0]);
        }
        c.string(a[0].bytes().split(is_latin1_space).flatten().copied().map(char::from).collect::<String>())
    }),
    function("initials", &[Str], |c, a| {
        c.string(
            a[0].bytes()
                .split(is_latin1_space)
                .filter_map(<[u8]>::first)
                .copied()
                .map(char::from)
                .collect::<String>(),
        )
    }),
    function("wrap", &[Int, Str], |c, a| wrap(c, a[0].int(), None, a[1].bytes())),
    function("wrapWith", &[Int, Str, Str], |c, a| wrap(c, a[0].int(), Some(a[1].bytes()), a[2].bytes())),
    variadic("quote", &[], Any, |c, a| words(c, a, |word| text::quote(word).into())),
    variadic("squote", &[], Any, |c, a| words(c, a, |word| [b"'", word, b"'"].concat())),
    variadic("cat", &[], Any, |c, a| words(c, a, <[u8]>::to_vec)),
    function("indent", &[Int, Str], |c, a| Ok(Value::Str(&indent(c, a)?.bytes()[1..]))),
    function("nindent", &[Int, Str], indent),
    function("replace", &[Str, Str, Str], |c, a| {
        // The empty string also matches at both ends.
        let edge = a[0].bytes().is_empty().then_some(a[0].bytes());
        join(c, a[1].bytes(), &mut edge.into_iter().chain(split(a[0].bytes(), -1, a[2].bytes())).chain(edge))
    }),
    function("plural", &[Str, Str, Int], |_, a| Ok(if a[2].int() == 1 { a[0] } else { a[1] })),
    function("join", &[Str, Any], |c, a| join(c, a[0].bytes(), &mut lists::strings(c, a[1])?.into_iter())),
    function("splitList", &[Str, Str], |c, a| {
        c.list(ListType::Strings, split(a[0].bytes(), -1, a[1].bytes()).map(Value::Str))
    }),
    function("split", &[Str, Str], |c, a| numbered(c, split(a[0].bytes(), -1, a[1].bytes()))),
    function("splitn", &[Str, Int, Str], |c, a| numbered(c, split(a[0].bytes(), a[1].int(), a[2].bytes()))),
];

fn is_latin1_space(byte: &u8) -> bool {
    char::from(*byte).is_whitespace()
}

/// `strings.SplitN`: a negative count has no limit, and an empty separator splits into runes.
fn split<'a>(separator: &'a [u8], mut count: i64, text: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
    let mut rest = (count != 0).then_some(text);
    std::iter::from_fn(move || {
        let text = rest.take()?;
        let end = match separator {
            [] => Some(runes(text).next()?.1.len()),
            [byte] => memchr::memchr(*byte, text),
            _ => memmem::find(text, separator),
        };
        count = count.saturating_sub(1);
        let Some(end) = end.filter(|_| count != 0) else { return Some(text) };
        rest = Some(&text[end + separator.len()..]);
        Some(&text[..end])
    })
}

pub(super) fn join<'a>(
    context: &'a Context<'a>,
    separator: &[u8],
    parts: &mut dyn Iterator<Item = &'a [u8]>,
) -> Outcome<'a> {
    let mut out = Vec::with_capacity(64);
    for (index, part) in parts.enumerate() {
        context.append(&mut out, if index == 0 { b"" } else { separator })?;
        context.append(&mut out, part)?;
    }
    context.string(out)
}

/// Collects `parts` into a map with the keys `_0`, `_1` and so on, as sprig's `split` does.
fn numbered<'a>(context: &'a Context<'a>, parts: impl Iterator<Item = &'a [u8]>) -> Outcome<'a> {
    let mut entries = Entries::new();
    for (index, part) in parts.enumerate() {
        context.fits(index * ENTRY)?;
        entries.insert(context.keep(format!("_{index}").into())?, Value::Str(part));
    }
    context.map(MapType::Strings, entries)
}

/// Formats the values that are not nil, applies `decorate` to each, and joins them with spaces.
fn words<'a>(context: &'a Context<'a>, values: &[Value<'a>], decorate: fn(&[u8]) -> Vec<u8>) -> Outcome<'a> {
    let mut out = Vec::new();
    for (index, value) in values.iter().filter(|value| !value.is_nil()).enumerate() {
        let word = format::to_bytes(context, *value)?;
        context.fits(out.len() + 4 * word.len())?;
        match index {
            0 => out = decorate(word),
            _ => out.extend(std::iter::once(b' ').chain(decorate(word))),
        }
    }
    context.string(out)
}

fn repeat(context: &Context<'_>, count: i64, text: &[u8]) -> Fallible<Vec<u8>> {
    let count = usize::try_from(count).map_err(|_| "strings: negative Repeat count")?;
    context.fits(count.saturating_mul(text.len()))?;
    Ok(text.repeat(count))
}

/// Starts every line, the first too, with a line break and the indentation.
fn indent<'a>(context: &'a Context<'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    let line_start = [&b"\n"[..], &repeat(context, arguments[0].int(), b" ")?].concat();
    join(context, &line_start, &mut std::iter::once(&[][..]).chain(split(b"\n", -1, arguments[1].bytes())))
}

/// Shortens `text` to `width` bytes around `offset`, and marks each cut with `...`. A width that is too small for the
/// marks leaves the text unchanged.
fn abbreviate<'a>(context: &'a Context<'a>, offset: i64, width: i64, text: &'a [u8]) -> Outcome<'a> {
    if width < 4 || (0 < offset && width < 7) || text.len() as i64 <= width {
        return Ok(Value::Str(text));
    }
    let kept = width as usize - 3;
    let offset = (offset.max(0) as usize).min(text.len() - kept);
    context.string(match offset {
        ..=4 => [&text[..kept], b"..."].concat(),
        _ if offset + kept < text.len() => [b"...", &text[offset..offset + kept - 3], b"..."].concat(),
        _ => [b"...", &text[offset..]].concat(),
    })
}

/// Wraps text at `width` bytes. Words longer than a line are split only if `line_break` is given.
fn wrap<'a>(context: &'a Context<'a>, width: i64, line_break: Option<&[u8]>, mut rest: &[u8]) -> Outcome<'a> {
    let width = width.max(1) as usize;
    let mut out = Vec::new();
    while width < rest.len() {
        if let [b' ', tail @ ..] = rest {
            rest = tail;
            continue;
        }
        let (end, next) = match memchr::memrchr(b' ', &rest[..=width]) {
            Some(space) => (space, space + 1),
            None if line_break.is_some() => (width, width),
            None if let Some(space) = memchr::memchr(b' ', rest) => (space, space + 1),
            None => break,
        };
        out.extend_from_slice(&rest[..end]);
        context.append(&mut out, line_break.filter(|text| !text.is_empty()).unwrap_or(b"\n"))?;
        rest = &rest[next..];
    }
    out.extend_from_slice(rest);
    context.string(out)
}
