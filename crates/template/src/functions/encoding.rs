//! Binary-to-text encodings and escaping.
//!
//! sprig's decoders return Go's error message as their result, which would become a password. These fail instead.

use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::{GeneralPurpose, PAD, STANDARD};
use coffer_types::go::quote::is_print;
use data_encoding::{BASE32, Encoding, HEXLOWER_PERMISSIVE};

use super::Type::{Any, Str};
use super::{Function, Outcome, function, variadic};
use crate::context::Context;
use crate::engine::MissingKey;
use crate::execute::NO_VALUE;
use crate::format;
use crate::text::runes;
use crate::value::Value;

pub(super) const FUNCTIONS: &[Function] = &[
    function("b64enc", &[Str], |c, a| c.string(to_base64(a[0].bytes()))),
    function("b64dec", &[Str], |c, a| {
        c.string(from_base64(a[0].bytes()).ok_or("the value is not valid base64")?)
    }),
    function("b32enc", &[Str], |c, a| c.string(BASE32.encode(a[0].bytes()))),
    function("b32dec", &[Str], |c, a| {
        c.string(from_base32(a[0].bytes()).ok_or("the value is not valid base32")?)
    }),
    function("hexdec", &[Str], |c, a| {
        c.string(HEXLOWER_PERMISSIVE.decode(a[0].bytes()).map_err(|_| "the value is not valid hexadecimal")?)
    }),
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

/// Decodes base32 as Go does, ignoring line breaks and trailing bits.
fn from_base32(text: &[u8]) -> Option<Vec<u8>> {
    static LENIENT: LazyLock<Encoding> = LazyLock::new(|| {
        let mut specification = BASE32.specification();
        specification.check_trailing_bits = false;
        specification.encoding().unwrap_or(BASE32)
    });
    LENIENT.decode(&without_line_breaks(text)).ok()
}

/// Prints `values` and escapes each rune with `write`, which also receives the rune's original bytes.
fn escape<'a>(
    context: &'a Context<'a>,
    values: &[Value<'a>],
    write: fn(&mut Vec<u8>, char, &[u8]),
) -> Outcome<'a> {
    let text = match values {
        [Value::Str(text)] => *text,
        _ if context.engine.missing_key == MissingKey::Error && values.iter().any(|it| it.is_nil()) => {
            return Err(NO_VALUE.into());
        }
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
