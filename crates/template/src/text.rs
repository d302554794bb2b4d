//! Go's view of byte strings: runes, case mapping, quoting and number syntax.

use std::borrow::Cow;

use coffer_types::codec::text::lossy;
use coffer_types::go::quote::go_quote;

/// Iterates over the runes, each with its bytes. An invalid byte yields one U+FFFD.
pub(crate) fn runes(mut bytes: &[u8]) -> impl Iterator<Item = (char, &[u8])> {
    std::iter::from_fn(move || {
        let first = *bytes.first()?;
        let rune = match first {
            ..0x80 => Some(char::from(first)),
            _ => bytes[..bytes.len().min(4)].utf8_chunks().next()?.valid().chars().next(),
        };
        let encoded = bytes.split_off(..rune.map_or(1, char::len_utf8))?;
        Some((rune.unwrap_or(char::REPLACEMENT_CHARACTER), encoded))
    })
}

/// The string with each invalid byte replaced by U+FFFD.
pub(crate) fn utf8(bytes: &[u8]) -> Cow<'_, str> {
    str::from_utf8(bytes).map_or_else(|_| lossy(bytes).into(), Cow::Borrowed)
}

/// Converts a rune to upper case. Go maps one rune to one rune, so `ß` is unchanged.
pub(crate) fn upper(rune: char) -> char {
    let mut mapped = rune.to_uppercase();
    if mapped.len() == 1 { mapped.next().unwrap_or(rune) } else { rune }
}

pub(crate) fn lower(rune: char) -> char {
    rune.to_lowercase().next().unwrap_or(rune)
}

/// Removes the `unwanted` characters from both ends, as Go's `strings.TrimFunc` does.
pub(crate) fn trim<'b>(bytes: &'b [u8], unwanted: &dyn Fn(char) -> bool) -> &'b [u8] {
    let start: usize = runes(bytes).take_while(|(rune, _)| unwanted(*rune)).map(|(_, raw)| raw.len()).sum();
    let mut rest = &bytes[start..];
    while let Some((rune, raw)) = runes(&rest[rest.len().saturating_sub(4)..]).last()
        && unwanted(rune)
    {
        rest = &rest[..rest.len() - raw.len()];
    }
    rest
}

/// Puts a string in double quotes and escapes it, as Go's `strconv.Quote` does.
pub(crate) fn quote(bytes: &[u8]) -> String {
    if let Ok(text) = str::from_utf8(bytes) {
        return go_quote(text);
    }
    let mut out = String::from('"');
    for chunk in bytes.utf8_chunks() {
        let quoted = go_quote(chunk.valid());
        out.push_str(&quoted[1..quoted.len() - 1]);
        out.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    out + "\""
}

/// Formats a character for an error as Go's `%#U` does, such as `U+0041 'A'`.
pub(crate) fn describe(rune: char) -> String {
    let code = format!("U+{:04X}", u32::from(rune));
    if coffer_types::go::quote::is_print(rune) { format!("{code} '{rune}'") } else { code }
}

/// `strconv.ParseInt` with base 0: prefixes and underscores as in Go source.
pub(crate) fn parse_int(text: &str) -> Option<i128> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (radix, digits) = match unsigned.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &unsigned[2..]),
        [b'0', b'o' | b'O', ..] => (8, &unsigned[2..]),
        [b'0', b'b' | b'B', ..] => (2, &unsigned[2..]),
        [b'0', ..] => (8, unsigned),
        _ => (10, unsigned),
    };

    if digits.is_empty() || unsigned.split('_').any(str::is_empty) {
        return None;
    }
    let magnitude = digits.chars().filter(|digit| *digit != '_').try_fold(0_u64, |sum, digit| {
        sum.checked_mul(radix.into())?.checked_add(digit.to_digit(radix)?.into())
    })?;
    Some(if text.starts_with('-') { -i128::from(magnitude) } else { magnitude.into() })
}

/// Parses a float as Go's `strconv.ParseFloat` does. A number out of range gives `None`.
pub(crate) fn parse_float(text: &str) -> Option<f64> {
    let digit = |at: usize| text.as_bytes().get(at).is_some_and(u8::is_ascii_digit);
    if !text.match_indices('_').all(|(at, _)| digit(at.wrapping_sub(1)) && digit(at + 1)) {
        return None;
    }

    let text = text.replace('_', "").to_ascii_lowercase();
    let number = match text.split_once('p') {
        Some((mantissa, exponent)) if mantissa.contains("0x") => {
            let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
            let exponent = exponent.parse::<i32>().ok()?.checked_sub(4 * fraction.len() as i32)?;
            parse_int(&format!("{whole}{fraction}"))? as f64 * 2_f64.powi(exponent)
        }
        _ => text.parse().ok()?,
    };
    // Infinity and NaN are valid only if they are spelled out, and all their spellings contain an `n`.
    (number.is_finite() || text.contains('n')).then_some(number)
}
