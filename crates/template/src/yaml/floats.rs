//! Converts unquoted YAML floats to strings, for a document whose values must be strings.
//!
//! The decoder holds numbers as JSON does, so it cannot tell `12345678.0` from `12345678` and has no infinity.
//! Floats are therefore replaced by their strings before the document is decoded.

use std::ops::Range;

use coffer_types::SecretBytes;
use granit_parser::{Event, Parser};

/// Returns `document` with every float replaced by a quoted string, or `None` if it has no floats.
pub(super) fn quoted(document: &[u8]) -> Option<SecretBytes> {
    let source = str::from_utf8(document).ok()?;
    let source = source.strip_prefix('\u{feff}').unwrap_or(source);
    let mut edits: Vec<(Range<usize>, String)> = Vec::new();
    for (event, span) in Parser::new_from_str(source).map_while(Result::ok) {
        let Event::Scalar { value, style, tag, .. } = event else { continue };
        let tagged = tag.as_deref().map(|tag| format!("{}{}", tag.handle(), tag.suffix()));
        let number = match tagged.as_deref() {
            None if style.is_plain() && !is_integer(&value) => float(&value),
            Some("tag:yaml.org,2002:float") => float(&value),
            _ => None,
        };
        if let Some((number, range)) = number.zip(span.byte_range()) {
            edits.extend(span.tag_span().and_then(|tag| tag.byte_range()).map(|tag| (tag, String::new())));
            edits.push((range, format!("\"{}\"", text(number as f32))));
        }
    }

    if edits.is_empty() {
        return None;
    }

    let mut out = String::with_capacity(source.len() + 16 * edits.len());
    let mut copied = 0;
    for (range, replacement) in edits {
        out.extend([source.get(copied..range.start)?, replacement.as_str()]);
        copied = range.end;
    }
    out.push_str(source.get(copied..)?);
    Some(out.into())
}

/// Whether Go reads the scalar as an integer. It is a float if it exceeds 64 bits, or if it has a leading
/// zero but is not octal.
fn is_integer(scalar: &str) -> bool {
    let plain = scalar.replace('_', "");
    let radix = if plain.trim_start_matches(['+', '-']).starts_with('0') { 8 } else { 10 };
    i64::from_str_radix(&plain, radix).is_ok()
        || (!plain.starts_with('+') && u64::from_str_radix(&plain, radix).is_ok())
}

fn float(scalar: &str) -> Option<f64> {
    let finite = |text: &str| text.parse::<f64>().ok().filter(|number| number.is_finite());
    match scalar {
        ".nan" | ".NaN" | ".NAN" => Some(f64::NAN),
        ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" => Some(f64::INFINITY),
        "-.inf" | "-.Inf" | "-.INF" => Some(f64::NEG_INFINITY),
        _ => match scalar.bytes().next()? {
            b'.' => finite(scalar),
            b'0'..=b'9' | b'+' | b'-' => finite(&scalar.replace('_', "")),
            _ => None,
        },
    }
}

/// Formats a float with the fewest digits that identify it, as Go's `strconv.FormatFloat(number, 'g', -1, 32)` does.
fn text(number: f32) -> String {
    let scientific = format!("{number:e}");
    match scientific
        .split_once('e')
        .and_then(|(digits, exponent)| Some((digits, exponent.parse::<i32>().ok()?)))
    {
        Some((_, -4..=5)) => number.to_string(),
        Some((digits, exponent)) => format!("{digits}e{exponent:+03}"),
        None if number.is_nan() => "NaN".to_owned(),
        None if number < 0.0 => "-Inf".to_owned(),
        None => "+Inf".to_owned(),
    }
}
