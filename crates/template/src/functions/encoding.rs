//! Binary-to-text encodings and escaping.
//!
//! sprig's decoders never fail: they return Go's error message as their result, so its offset must match too.

use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::{GeneralPurpose, PAD, STANDARD};
use coffer_types::go::quote::is_print;
use data_encoding::{BASE32, BASE32_NOPAD, Encoding, HEXLOWER_PERMISSIVE};

use super::Type::{Any, Str};
use super::{Function, Outcome, function, variadic};
use crate::context::Context;
use crate::format;
use crate::text::{describe, runes};
use crate::value::Value;

pub(super) const FUNCTIONS: &[Function] = &[
    function("b64enc", &[Str], |c, a| c.string(to_base64(a[0].bytes()))),
    function("b64dec", &[Str], |c, a| {
        let error =
            || format!("illegal base64 data at input byte {}", base64_error_offset(a[0].bytes())).into();
        c.string(from_base64(a[0].bytes()).unwrap_or_else(error))
    }),
    function("b32enc", &[Str], |c, a| c.string(BASE32.encode(a[0].bytes()))),
    function("b32dec", &[Str], |c, a| {
        c.string(
            from_base32(a[0].bytes())
                .unwrap_or_else(|at| format!("illegal base32 data at input byte {at}").into()),
        )
    }),
    function("hexdec", &[Str], |c, a| c.string(from_hex(a[0].bytes()))),
    variadic("html", &[], Any, |c, a| escape(c, a, html)),
    variadic("js", &[], Any, |c, a| escape(c, a, js)),
    variadic("urlquery", &[], Any, |c, a| escape(c, a, query)),
];

pub(super) fn to_base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// Decodes base64 as Go does, ignoring line breaks and trailing bits.
pub(super) fn from_base64(text: &[u8]) -> Option<Vec<u8>> {
    static LENIENT: GeneralPurpose =
        GeneralPurpose::new(&base64::alphabet::STANDARD, PAD.with_decode_allow_trailing_bits(true));
    LENIENT.decode(text).or_else(|_| LENIENT.decode(without_line_breaks(text))).ok()
}

fn without_line_breaks(text: &[u8]) -> Vec<u8> {
    text.iter().copied().filter(|byte| !b"\r\n".contains(byte)).collect()
}

/// The offset that Go reports for invalid base64.
fn base64_error_offset(text: &[u8]) -> usize {
    let mut symbols = text.iter().copied().enumerate().filter(|(_, byte)| !b"\r\n".contains(byte)).peekable();
    let valid = std::iter::from_fn(|| {
        symbols.next_if(|(_, byte)| byte.is_ascii_alphanumeric() || b"+/".contains(byte))
    })
    .count();

    match (valid % 4, symbols.next(), symbols.next(), symbols.next()) {
        (partial, None, ..) => text.len() - partial,
        (2, Some((_, b'=')), None, _) => text.len(),
        (2, Some((_, b'=')), Some((_, b'=')), Some((at, _))) | (3, Some((_, b'=')), Some((at, _)), _) => at,
        (2, Some((_, b'=')), Some((at, _)), _) => at - 1,
        (_, Some((at, _)), ..) => at,
    }
}

/// Decodes base32 as Go does. The error is the offset that Go reports.
fn from_base32(text: &[u8]) -> Result<Vec<u8>, usize> {
    static LENIENT: LazyLock<Encoding> = LazyLock::new(|| {
        let mut specification = BASE32_NOPAD.specification();
        specification.check_trailing_bits = false;
        specification.encoding().unwrap_or(BASE32_NOPAD)
    });

    let text = without_line_breaks(text);
    let valid = text.iter().take_while(|byte| matches!(byte, b'A'..=b'Z' | b'2'..=b'7')).count();
    let partial = valid % 8;
    let rest = &text[valid..];
    match rest {
        [] if partial == 0 => {}
        [] => return Err(valid - partial),
        [b'=', ..] if 2 <= partial && rest.len() <= 8 => {
            let padding = rest.get(..8 - partial).ok_or(text.len())?;
            if let Some(at) = padding.iter().position(|byte| *byte != b'=') {
                return Err(valid + at - 1);
            }
        }
        _ => return Err(valid),
    }

    LENIENT.decode(&text[..valid]).map_err(|_| valid)
}

/// Decodes hexadecimal text, or returns Go's error message as the result.
fn from_hex(text: &[u8]) -> Vec<u8> {
    HEXLOWER_PERMISSIVE.decode(text).unwrap_or_else(|_| {
        match text.iter().find(|byte| !byte.is_ascii_hexdigit()) {
            Some(byte) => format!("encoding/hex: invalid byte: {}", describe(char::from(*byte))).into(),
            None => "encoding/hex: odd length hex string".into(),
        }
    })
}

/// Prints `values` and escapes each rune with `write`, which also receives the rune's original bytes.
fn escape<'a>(
    context: &'a Context<'a>,
    values: &[Value<'a>],
    write: fn(&mut Vec<u8>, char, &[u8]),
) -> Outcome<'a> {
    let text = match values {
        [Value::Str(text)] => *text,
        _ => {
            let shown: Vec<_> = values
                .iter()
                .map(|value| if value.is_nil() { Value::Str(b"<no value>") } else { *value })
                .collect();
            context.keep(format::print(context, &shown)?)?
        }
    };

    context.fits(6 * text.len())?;
    let mut out = Vec::with_capacity(text.len() + 32);
    runes(text).for_each(|(rune, raw)| write(&mut out, rune, raw));
    context.string(out)
}

fn html(out: &mut Vec<u8>, rune: char, raw: &[u8]) {
    out.extend_from_slice(match rune {
        '\0' => "\u{fffd}".as_bytes(),
        '"' => b"&#34;",
        '\'' => b"&#39;",
        '&' => b"&amp;",
        '<' => b"&lt;",
        '>' => b"&gt;",
        _ => raw,
    });
}

fn js(out: &mut Vec<u8>, rune: char, raw: &[u8]) {
    match rune {
        '\\' | '\'' | '"' => out.extend([b'\\', raw[0]]),
        _ if "<>&=".contains(rune) || !(is_print(rune) || rune == '\x7f') => {
            out.extend(format!("\\u{:04X}", u32::from(rune)).bytes())
        }
        _ => out.extend_from_slice(raw),
    }
}

fn query(out: &mut Vec<u8>, rune: char, raw: &[u8]) {
    match rune {
        ' ' => out.push(b'+'),
        'a'..='z' | 'A'..='Z' | '0'..='9' | '-' | '_' | '.' | '~' => out.push(raw[0]),
        _ => out.extend(raw.iter().flat_map(|byte| percent_encoding::percent_encode_byte(*byte).bytes())),
    }
}
