//! Quotes scalars before a document is decoded, because YAML 1.1 reads `007123` as 3667 and `no` as false.

use std::ops::Range;

use coffer_types::{SecretBytes, encoding};
use granit_parser::{Event, Parser};

use crate::numbers;

/// The tags that ask for a number or a boolean.
const TYPES: [&str; 3] = ["tag:yaml.org,2002:int", "tag:yaml.org,2002:float", "tag:yaml.org,2002:bool"];

/// Makes a string of every number and boolean, for a document whose values are all text.
pub(super) fn as_strings(document: &[u8]) -> SecretBytes {
    const BOOLEANS: [&str; 8] = ["y", "n", "yes", "no", "on", "off", "true", "false"];
    replace(document, &TYPES, |word| {
        let is_boolean = BOOLEANS.iter().any(|it| it.eq_ignore_ascii_case(word));
        (is_boolean || word.starts_with(|first: char| first.is_ascii_digit() || "+-.".contains(first)))
            .then(|| quoted(word))
    })
}

/// Marks the numbers of a document, so that they keep their text. One that JSON cannot express, such as `007`, becomes
/// a string.
pub(crate) fn mark_numbers(document: &[u8]) -> SecretBytes {
    replace(document, &[], |word| match numbers::is_number(word) {
        true => Some(numbers::marked(word)),
        false => is_numeric(word).then(|| quoted(word)),
    })
}

/// Makes a string of each number that is too long, and of each scalar such as `007` that `is_selected`.
pub(super) fn quote_inexact(document: &[u8], is_selected: impl Fn(&str) -> bool) -> SecretBytes {
    replace(document, &[], |word| {
        let is_inexact = match numbers::is_number(word) {
            true => numbers::is_too_long(word),
            false => is_numeric(word) && is_selected(word),
        };
        is_inexact.then(|| quoted(word))
    })
}

fn is_numeric(word: &str) -> bool {
    word.trim_start_matches(['+', '-', '.']).starts_with(|first: char| first.is_ascii_digit())
}

fn quoted(word: &str) -> String {
    format!("\"{word}\"")
}

/// Applies `replacement` to each unquoted scalar that could be a number or a boolean, and that has no tag or one of
/// `tags`. The tag of a replaced scalar is removed. A document that is not valid stays so.
fn replace(document: &[u8], tags: &[&str], replacement: impl Fn(&str) -> Option<String>) -> SecretBytes {
    let decoded = encoding::to_utf8_lossy(document);
    // A document in UTF-16 is left to the decoder, which rejects it.
    let source = str::from_utf8(document).and(str::from_utf8(decoded.expose())).unwrap_or_default();
    let mut edits: Vec<(Range<usize>, String)> = Vec::new();
    for (event, span) in Parser::new_from_str(source).map_while(Result::ok) {
        let Event::Scalar { value, style, tag, .. } = event else { continue };
        let is_word = value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-._".contains(&byte));
        let is_open =
            tag.is_none_or(|tag| tags.contains(&format!("{}{}", tag.handle(), tag.suffix()).as_str()));
        if style.is_plain()
            && is_word
            && is_open
            && !value.is_empty()
            && let Some((text, range)) = replacement(&value).zip(span.byte_range())
        {
            edits.extend(span.tag_span().and_then(|tag| tag.byte_range()).map(|tag| (tag, String::new())));
            edits.push((range, text));
        }
    }
    let edited = if edits.is_empty() { None } else { apply(source, edits) };
    edited.unwrap_or_else(|| document.to_vec().into())
}

fn apply(source: &str, edits: Vec<(Range<usize>, String)>) -> Option<SecretBytes> {
    let mut out = String::with_capacity(source.len() + 16 * edits.len());
    let mut copied = 0;
    for (range, replacement) in edits {
        out.extend([source.get(copied..range.start)?, replacement.as_str()]);
        copied = range.end;
    }
    out.push_str(source.get(copied..)?);
    Some(out.into())
}
