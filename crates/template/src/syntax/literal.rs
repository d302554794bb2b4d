//! Number, character and string constants.

use std::borrow::Cow;

use crate::text::{parse_float, parse_int, quote, runes, utf8};

/// A number literal in a template. It has no type until a function's parameter receives it.
#[derive(Clone, Copy)]
pub(crate) enum Number {
    Int(i64),
    Float(f64),
    /// Too large for `int`, which is an error only when it is used as one.
    Unsigned(u64),
}

pub(super) fn number(token: &[u8]) -> Result<Number, String> {
    let text = utf8(token);
    let whole = parse_int(&text).and_then(|number| {
        i64::try_from(number).map(Number::Int).or_else(|_| u64::try_from(number).map(Number::Unsigned)).ok()
    });
    match whole.or_else(|| parse_float(&text).map(Number::Float)) {
        Some(Number::Float(_)) if !text.contains(['.', 'e', 'E', 'p', 'P']) => {
            Err(format!("integer overflow: {}", quote(token)))
        }
        Some(number) => Ok(number),
        None => Err(format!("illegal number syntax: {}", quote(token))),
    }
}

pub(super) fn character(token: &[u8]) -> Result<Number, String> {
    let bytes = string(token)?;
    match runes(&bytes).next() {
        Some((_, [byte])) if bytes.len() == 1 => Ok(Number::Int((*byte).into())),
        Some((rune, raw)) if bytes.len() == raw.len() => Ok(Number::Int(u32::from(rune).into())),
        _ => Err(format!("malformed character constant: {}", utf8(token))),
    }
}

/// Decodes a string literal, given with both its quotes, as Go's `strconv.Unquote` does.
pub(super) fn string(token: &[u8]) -> Result<Cow<'_, [u8]>, String> {
    let mark = token[0];
    let mut rest = &token[1..token.len() - 1];
    // A raw string drops carriage returns, and any other string has escapes.
    let special = if mark == b'`' { b'\r' } else { b'\\' };
    if !rest.contains(&special) {
        return Ok(rest.into());
    }

    let mut out = Vec::with_capacity(rest.len());
    while let Some(&byte) = rest.split_off_first() {
        if byte != special {
            out.push(byte);
        } else if mark != b'`' {
            rest = &rest[escape(rest, mark, &mut out).ok_or("invalid syntax")?..];
        }
    }
    Ok(out.into())
}

/// Decodes the escape after a backslash and returns its length.
fn escape(rest: &[u8], mark: u8, out: &mut Vec<u8>) -> Option<usize> {
    let (digits, radix) = match *rest.first()? {
        b'0'..=b'7' => (0..3, 8),
        b'x' => (1..3, 16),
        b'u' => (1..5, 16),
        b'U' => (1..9, 16),
        letter => {
            let known = b"abfnrtv\\".iter().position(|known| *known == letter);
            out.push(known.map(|at| b"\x07\x08\x0c\n\r\t\x0b\\"[at]).or((letter == mark).then_some(mark))?);
            return Some(1);
        }
    };

    let length = digits.end;
    let code = rest
        .get(digits)?
        .iter()
        .try_fold(0, |sum, digit| Some(sum * radix + char::from(*digit).to_digit(radix)?))?;
    match length {
        3 => out.push(u8::try_from(code).ok()?),
        _ => out.extend_from_slice(char::from_u32(code)?.encode_utf8(&mut [0; 4]).as_bytes()),
    }
    Some(length)
}
