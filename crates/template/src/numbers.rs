//! Carries the text of numbers through the JSON and YAML decoders, which would round them to a float64.
//!
//! Before a document is decoded, each number becomes a string with a mark that no text has.

use coffer_types::SecretBytes;

/// The start of a string that stands for a number, and its escaped form in both JSON and YAML.
const MARK: &str = "\0number:";
const ESCAPED_MARK: &str = "\\u0000number:";

/// Whether `text` is a number in JSON's syntax and in the range of a float64.
pub(crate) fn is_number(text: &str) -> bool {
    text.starts_with(|first: char| first == '-' || first.is_ascii_digit())
        && serde_json::from_str::<f64>(text).is_ok()
}

/// Whether the number `text` has more digits than a typed document can hold, whose numbers have 64 bits.
pub(crate) fn is_too_long(text: &str) -> bool {
    let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
    let digits = mantissa.trim_matches(['-', '0', '.']).bytes().filter(u8::is_ascii_digit).count();
    let is_shortest = text.parse::<f64>().is_ok_and(|number| number.to_string() == text);
    f64::DIGITS < digits as u32 && text.parse::<i64>().is_err() && !is_shortest
}

/// The quoted string that stands for the number `text`.
pub(crate) fn marked(text: &str) -> String {
    format!("\"{ESCAPED_MARK}{text}\"")
}

/// The number for which a decoded `string` stands, if any.
pub(crate) fn unmarked(string: &str) -> Option<&str> {
    string.strip_prefix(MARK)
}

/// Marks the numbers of a JSON document. An invalid document stays invalid.
pub(crate) fn mark_json(mut rest: &[u8]) -> SecretBytes {
    let mut out = Vec::with_capacity(rest.len());
    while let [first, ..] = rest {
        let length = match first {
            b'"' => string_length(rest),
            _ => {
                rest.iter().take_while(|byte| byte.is_ascii_digit() || b"+-.eE".contains(byte)).count().max(1)
            }
        };
        let (token, after) = rest.split_at(length);
        match str::from_utf8(token) {
            Ok(text) if is_number(text) && !after.trim_ascii_start().starts_with(b":") => {
                out.extend(marked(text).bytes())
            }
            _ => out.extend_from_slice(token),
        }
        rest = after;
    }
    out.into()
}

/// The length of the JSON string at the start of `text`, with its quotes.
fn string_length(text: &[u8]) -> usize {
    let mut at = 1;
    while let Some(byte) = text.get(at) {
        match byte {
            b'"' => return at + 1,
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
    text.len()
}
