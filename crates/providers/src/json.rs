//! JSON as Go's decoders and encoders treat it, on the original text.
//!
//! Values stay raw text until they are needed, because `1.10` and `1.1`, or a large number and its nearest float,
//! are different secrets.

use std::fmt;

use coffer_types::SecretBytes;
use serde::Deserializer as _;
use serde::de::{MapAccess, Visitor};
use serde_json::value::RawValue;

/// The deepest nesting of a JSON value that is decoded and encoded again. The limit protects the stack, since raw
/// values are parsed without one.
const MAX_DEPTH: usize = 128;

/// How a JSON number is encoded again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Numbers {
    /// The number keeps its original spelling, as with Go's `json.Number`.
    Raw,
    /// The number is rounded to a float64 and printed again, which is Go's default.
    Float,
}

/// Returns the members of a JSON object in their original order, or `None` if `text` is no object.
pub fn members(text: &str) -> Option<Vec<(String, &RawValue)>> {
    struct Members;
    impl<'de> Visitor<'de> for Members {
        type Value = Vec<(String, &'de RawValue)>;

        fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
            formatter.write_str("an object")
        }

        fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
            let mut members = Vec::new();
            while let Some(member) = map.next_entry()? {
                members.push(member);
            }
            Ok(members)
        }
    }
    let mut reader = serde_json::Deserializer::from_str(text);
    let members = reader.deserialize_map(Members).ok()?;
    reader.end().ok()?;
    Some(members)
}

/// Returns the items of a JSON array, or `None` if `text` is no array.
pub(crate) fn items(text: &str) -> Option<Vec<&RawValue>> {
    serde_json::from_str(text).ok()
}

/// Decodes a JSON string, or returns `None` if `text` is no string.
pub(crate) fn string(text: &str) -> Option<String> {
    serde_json::from_str(text).ok()
}

/// Whether `selected` has U+FFFD, plain or escaped. If it is a part of a document that is not UTF-8, it has lost bytes.
pub(crate) fn has_replacement(selected: &str) -> bool {
    selected.contains(char::REPLACEMENT_CHARACTER) || selected.contains("\\ufffd")
}

/// The last member of this name, as Go's decoder keeps it.
pub(crate) fn member<'a>(members: &'a [(String, &'a RawValue)], name: &str) -> Option<&'a RawValue> {
    members.iter().rev().find(|(key, _)| key == name).map(|(_, value)| *value)
}

/// The text of the member `name` of the JSON `object`.
pub(crate) fn field<'a>(object: &'a str, name: &str) -> Option<&'a str> {
    members(object)?.into_iter().rfind(|(key, _)| key == name).map(|(_, value)| value.get())
}

/// Decodes and encodes again as Go does: no space, keys sorted, `<`, `>` and `&` escaped when `html`.
/// Numbers keep their text.
pub fn canonical(text: &str, html: bool) -> Option<String> {
    encode(text, Numbers::Raw, html)
}

/// Whether two JSON values are equal once their numbers are rounded to a float64, as a service may store them.
pub(crate) fn is_same_when_rounded(one: &str, other: &str) -> bool {
    rounded(one).is_some_and(|one| Some(one) == rounded(other))
}

/// Whether a service that stores numbers as float64 would return another number for one in the JSON value `text`.
/// That is assumed for a value that is nested too deeply to check.
pub(crate) fn loses_digits(text: &str) -> bool {
    let digits = |number: &str| {
        let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
        mantissa.replace(['-', '.'], "").trim_matches('0').to_owned()
    };
    if text.trim_start().starts_with(['{', '[']) && rounded(text).is_none() {
        return true;
    }
    let mut pending = vec![text.trim()];
    while let Some(value) = pending.pop() {
        match value.as_bytes().first() {
            Some(b'{') => pending.extend(members(value).into_iter().flatten().map(|(_, it)| it.get())),
            Some(b'[') => pending.extend(items(value).into_iter().flatten().map(RawValue::get)),
            Some(b'-' | b'0'..=b'9') if rounded(value).is_none_or(|it| digits(&it) != digits(value)) => {
                return true;
            }
            _ => {}
        }
    }
    false
}

/// The JSON value `text` as a service returns it that stores numbers as float64.
pub(crate) fn rounded(text: &str) -> Option<String> {
    encode(text, Numbers::Float, false)
}

fn encode(text: &str, numbers: Numbers, html: bool) -> Option<String> {
    let mut out = String::with_capacity(text.len());
    write_canonical(text.trim(), numbers, html, MAX_DEPTH, &mut out)?;
    Some(out)
}

/// Appends the JSON value `text` to `out` without spaces and with sorted keys. `numbers` says whether numbers keep
/// their text or pass through a float, and `html` escapes `<`, `>` and `&`. Returns `None` if the value is invalid, or
/// has more than `depth` levels.
fn write_canonical(text: &str, numbers: Numbers, html: bool, depth: usize, out: &mut String) -> Option<()> {
    let depth = depth.checked_sub(1)?;
    match text.as_bytes().first()? {
        b'{' => {
            let mut members = members(text)?;
            // The sort is stable, so the last of several equal keys is kept.
            members.sort_by(|(left, _), (right, _)| left.cmp(right));
            let mut kept: Vec<(String, &RawValue)> = Vec::with_capacity(members.len());
            for member in members {
                match kept.last_mut() {
                    Some(last) if last.0 == member.0 => *last = member,
                    _ => kept.push(member),
                }
            }

            out.push('{');
            for (index, (key, value)) in kept.iter().enumerate() {
                if 0 < index {
                    out.push(',');
                }
                write_string(key, html, out);
                out.push(':');
                write_canonical(value.get(), numbers, html, depth, out)?;
            }
            out.push('}');
        }
        b'[' => {
            out.push('[');
            for (index, value) in items(text)?.iter().enumerate() {
                if 0 < index {
                    out.push(',');
                }
                write_canonical(value.get(), numbers, html, depth, out)?;
            }
            out.push(']');
        }
        b'"' => write_string(&string(text)?, html, out),
        b't' | b'f' | b'n' => out.push_str(text),
        _ => match numbers {
            Numbers::Raw => out.push_str(text),
            Numbers::Float => {
                out.push_str(&json_float(text.parse().ok().filter(|number: &f64| number.is_finite())?))
            }
        },
    }
    Some(())
}

/// Appends `text` as a JSON string as Go writes it.
pub(crate) fn write_string(text: &str, html: bool, out: &mut String) {
    use std::fmt::Write as _;
    out.push('"');
    for character in text.chars() {
        match character {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\u{8}' => out.push_str("\\b"),
            '\u{c}' => out.push_str("\\f"),
            '<' | '>' | '&' if html => {
                let _ = write!(out, "\\u{:04x}", u32::from(character));
            }
            '\u{2028}' | '\u{2029}' => {
                let _ = write!(out, "\\u{:04x}", u32::from(character));
            }
            control if u32::from(control) < 0x20 => {
                let _ = write!(out, "\\u{:04x}", u32::from(control));
            }
            other => out.push(other),
        }
    }
    out.push('"');
}

/// Converts a JSON value to the bytes of a secret. A string loses its quotes, an object or array is encoded again,
/// `null` is empty, and a number keeps its text.
pub fn bytes(text: &str) -> Option<SecretBytes> {
    let text = text.trim();
    let plain = match text.as_bytes().first()? {
        b'"' => string(text)?,
        b'{' | b'[' => canonical(text, true)?,
        b'n' => String::new(),
        _ => text.to_owned(),
    };
    Some(SecretBytes::from(plain))
}

/// Converts a JSON value to the bytes of a secret, as upstream's `JSONToSecretDataMap` does. A string loses its quotes,
/// `null` is empty, and anything else keeps its original text.
pub(crate) fn raw_bytes(value: &RawValue) -> SecretBytes {
    let text = value.get();
    SecretBytes::from(if text == "null" {
        String::new()
    } else {
        string(text).unwrap_or_else(|| text.to_owned())
    })
}

/// A float as Go's JSON encoder writes it: an exponent below 1e-6 and from 1e21 on.
fn json_float(number: f64) -> String {
    let mut out = Vec::new();
    coffer_types::codec::text::float(&mut out, number);
    String::from_utf8(out).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_written_as_go_writes_it() {
        let cases = [
            (r#"{ "b": 1.10, "a": [ 1, "x" ] }"#, r#"{"a":[1,"x"],"b":1.10}"#, r#"{"a":[1,"x"],"b":1.1}"#),
            (r#"{"a":"<&>"}"#, "{\"a\":\"\\u003c\\u0026\\u003e\"}", "{\"a\":\"\\u003c\\u0026\\u003e\"}"),
            (r#"{"a":1,"a":2}"#, r#"{"a":2}"#, r#"{"a":2}"#),
            ("12345678901234567890", "12345678901234567890", "12345678901234567000"),
            ("1e21", "1e21", "1e+21"),
            ("0.0000001", "0.0000001", "1e-7"),
            (r#"{"a":null,"b":true}"#, r#"{"a":null,"b":true}"#, r#"{"a":null,"b":true}"#),
        ];
        for (text, raw, float) in cases {
            assert_eq!(canonical(text, true).as_deref(), Some(raw), "{text}");
            assert!(is_same_when_rounded(text, float), "{text}");
        }
        assert_eq!(canonical("\"<\"", false).as_deref(), Some("\"<\""));
        for bad in ["", "{", "{\"a\":}", "[1,]", &("[".repeat(5000) + &"]".repeat(5000))] {
            assert_eq!(canonical(bad, false), None, "{bad}");
        }
    }

    #[test]
    fn values_become_bytes_without_losing_a_digit() {
        let cases = [
            (r#""x\ny""#, "x\ny"),
            ("true", "true"),
            ("null", ""),
            ("5432", "5432"),
            ("1e3", "1e3"),
            ("0.10", "0.10"),
            ("9007199254740993", "9007199254740993"),
            (r#"{"a": "<"}"#, "{\"a\":\"\\u003c\"}"),
        ];
        for (text, expected) in cases {
            assert_eq!(bytes(text).unwrap().expose(), expected.as_bytes(), "{text}");
        }
    }
}
