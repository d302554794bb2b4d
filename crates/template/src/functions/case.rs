//! Letter case and naming conventions.

use std::sync::LazyLock;

use regex::Regex;

use super::Type::Str;
use super::{Function, Outcome, function};
use crate::context::Context;
use crate::text::{lower, runes, upper, utf8};
use crate::value::Value;

pub(super) const FUNCTIONS: &[Function] = &[
    function("upper", &[Str], |c, a| map(c, a[0], |_, rune| upper(rune))),
    function("lower", &[Str], |c, a| map(c, a[0], |_, rune| lower(rune))),
    function("title", &[Str], |c, a| {
        map(c, a[0], |before, rune| if ends_word(before) { upper(rune) } else { rune })
    }),
    function("untitle", &[Str], |c, a| {
        map(c, a[0], |before, rune| if before.is_whitespace() { lower(rune) } else { rune })
    }),
    function("swapcase", &[Str], |c, a| {
        map(c, a[0], |_, rune| if rune.is_lowercase() { upper(rune) } else { lower(rune) })
    }),
    function("camelcase", &[Str], |c, a| c.string(pascal(&utf8(a[0].bytes())))),
    function("snakecase", &[Str], |c, a| c.string(delimited(&utf8(a[0].bytes()), '_'))),
    function("kebabcase", &[Str], |c, a| c.string(delimited(&utf8(a[0].bytes()), '-'))),
];

/// Maps each rune with `convert`, which receives the previous rune and the current one.
fn map<'a>(context: &'a Context<'a>, text: Value<'a>, convert: fn(char, char) -> char) -> Outcome<'a> {
    let mut before = ' ';
    let mut out = String::with_capacity(text.bytes().len());
    out.extend(runes(text.bytes()).map(|(rune, _)| convert(std::mem::replace(&mut before, rune), rune)));
    context.string(out)
}

fn ends_word(rune: char) -> bool {
    if rune.is_ascii() { !rune.is_ascii_alphanumeric() && rune != '_' } else { rune.is_whitespace() }
}

fn is_connector(rune: char) -> bool {
    matches!(rune, '-' | '_') || rune.is_whitespace()
}

/// Implements sprig's `camelcase`, which also capitalizes the first word.
fn pascal(text: &str) -> String {
    let words = text.trim_start_matches(is_connector);
    let mut out = text[..text.len() - words.len()].to_owned();
    if words.is_empty() {
        // sprig repeats the last character of a string that consists only of connectors.
        out.extend(text.chars().last());
    }

    let mut starts_word = true;
    let mut in_capitals = false;
    for (at, rune) in words.char_indices() {
        if starts_word && !is_connector(rune) {
            if at != 0 {
                out.pop();
            }
            in_capitals = rune.is_uppercase();
            out.push(upper(rune));
        } else {
            in_capitals &= rune.is_uppercase();
            out.push(if in_capitals { lower(rune) } else { rune });
        }
        starts_word = is_connector(rune);
    }
    out
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Class {
    Connector,
    Punctuation,
    Upper,
    Lower,
    Number,
    Other,
}

fn class(rune: char) -> Class {
    match rune {
        _ if is_connector(rune) => Class::Connector,
        '\u{3400}'..='\u{4d85}' | '\u{4e00}'..='\u{9fcc}' | '\u{20000}'..='\u{2b81d}' => Class::Other,
        _ if rune.is_uppercase() => Class::Upper,
        _ if rune.is_alphabetic() => Class::Lower,
        _ if rune.is_numeric() => Class::Number,
        _ if is_punctuation(rune) => Class::Punctuation,
        _ => Class::Other,
    }
}

fn is_punctuation(rune: char) -> bool {
    static PUNCTUATION: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(r"\pP").ok());
    PUNCTUATION.as_ref().is_some_and(|set| set.is_match(rune.encode_utf8(&mut [0; 4])))
}

/// Splits off the first word, and returns its class, the word and the rest. `HTTPServer` splits after `HTTP`.
fn first_word(text: &str) -> Option<(Class, &str, &str)> {
    let word_class = class(text.chars().next()?);
    let mut rest = text.trim_start_matches(|rune| {
        class(rune) == word_class || (word_class == Class::Punctuation && matches!(rune, '-' | '_'))
    });
    let is_lower = |rune| class(rune) == Class::Lower;
    if word_class == Class::Upper && rest.starts_with(is_lower) {
        rest = match text[..text.len() - rest.len()].char_indices().last()? {
            (0, _) => rest.trim_start_matches(is_lower),
            (last, _) => &text[last..],
        };
    }
    Some((word_class, &text[..text.len() - rest.len()], rest))
}

/// Implements `snakecase` and `kebabcase`.
///
/// A number joins the lower-case letters after it (`http_2xx`), or else the word before it (`http2`).
fn delimited(mut text: &str, connector: char) -> String {
    let mut out = String::new();
    let mut before = Class::Connector;
    let mut after_number = false;
    while let Some((word_class, word, rest)) = first_word(text) {
        let separate = match (before, word_class) {
            (Class::Connector | Class::Punctuation, _) | (_, Class::Connector | Class::Punctuation) => false,
            (_, Class::Lower | Class::Number) if after_number => false,
            (_, Class::Number) => rest.starts_with(|rune| class(rune) == Class::Lower),
            _ => true,
        };
        if separate {
            out.push(connector);
        }
        out.extend(
            word.chars().map(|rune| if word_class == Class::Connector { connector } else { lower(rune) }),
        );

        after_number = word_class == Class::Number || (after_number && word_class == Class::Lower);
        before = word_class;
        text = rest;
    }
    out
}
