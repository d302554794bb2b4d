//! Verbs for strings and numbers. `None` means that the verb does not apply to the type.

use std::iter::repeat_n;

use coffer_types::go::float::go_float;

use super::Spec;
use crate::text::{describe, quote, runes, utf8};

/// A float has no nonzero digits beyond this precision.
const MAX_EXACT_DIGITS: usize = 1100;

impl Spec {
    pub(super) fn pad(self, out: &mut Vec<u8>, text: &[u8]) {
        let missing = self.width - runes(text).take(self.width).count();
        let (before, after) = if self.minus { (0, missing) } else { (missing, 0) };
        out.extend(repeat_n(if self.zero { b'0' } else { b' ' }, before));
        out.extend_from_slice(text);
        out.extend(repeat_n(b' ', after));
    }

    fn pad_with_spaces(self, out: &mut Vec<u8>, text: &str) {
        Self { zero: false, ..self }.pad(out, text.as_bytes());
    }

    pub(super) fn string_as(self, verb: char, out: &mut Vec<u8>, bytes: &[u8]) -> Option<()> {
        let truncated = self.precision.map_or(bytes, |precision| {
            &bytes[..runes(bytes).take(precision).map(|(_, raw)| raw.len()).sum()]
        });
        match verb {
            's' | 'v' if !self.go_syntax => self.pad(out, truncated),
            'q' if self.sharp && can_backquote(truncated) => {
                self.pad(out, format!("`{}`", utf8(truncated)).as_bytes())
            }
            'q' | 'v' => self.pad(out, self.quote(truncated).as_bytes()),
            'x' | 'X' => {
                let mut hex = String::new();
                for (index, byte) in bytes.iter().take(self.precision.unwrap_or(usize::MAX)).enumerate() {
                    hex += if self.space && index != 0 { " " } else { "" };
                    hex += if self.sharp && (self.space || index == 0) { "0x" } else { "" };
                    data_encoding::HEXLOWER.encode_append(&[*byte], &mut hex);
                }
                self.pad(out, self.cased(hex).as_bytes());
            }
            _ => return None,
        }
        Some(())
    }

    fn quote(self, bytes: &[u8]) -> String {
        let quoted = quote(bytes);
        let ascii = |rune: char| match u32::from(rune) {
            ..0x80 => rune.to_string(),
            code @ 0x80..0x10000 => format!("\\u{code:04x}"),
            code => format!("\\U{code:08x}"),
        };
        if self.plus { quoted.chars().map(ascii).collect() } else { quoted }
    }

    /// Converts the output to upper case if the verb asks for it.
    fn cased(self, text: String) -> String {
        if matches!(self.verb, 'X' | 'E' | 'G') { text.to_ascii_uppercase() } else { text }
    }

    fn sign(self, negative: bool) -> &'static str {
        match (negative, self.plus, self.space) {
            (true, ..) => "-",
            (_, true, _) => "+",
            (.., true) => " ",
            _ => "",
        }
    }

    pub(super) fn integer(self, out: &mut Vec<u8>, number: i64) -> Option<()> {
        let magnitude = number.unsigned_abs();
        let (prefix, digits) = match self.verb {
            'd' | 'v' => ("", magnitude.to_string()),
            'b' => ("0b", format!("{magnitude:b}")),
            'o' | 'O' => ("0", format!("{magnitude:o}")),
            'x' | 'X' => ("0x", format!("{magnitude:x}")),
            _ => return self.rune(out, number),
        };
        if self.precision == Some(0) && number == 0 {
            self.pad_with_spaces(out, "");
            return Some(());
        }

        let sign = self.sign(number < 0);
        let min_digits =
            self.precision.unwrap_or(if self.zero { self.width.saturating_sub(sign.len()) } else { 0 });
        let digits = zero_padded(digits, min_digits);
        let prefix = if self.sharp && !(prefix == "0" && digits.starts_with('0')) { prefix } else { "" };
        let octal = if self.verb == 'O' { "0o" } else { "" };
        self.pad_with_spaces(out, &self.cased([sign, octal, prefix, &digits].concat()));
        Some(())
    }

    fn rune(self, out: &mut Vec<u8>, number: i64) -> Option<()> {
        let valid = u32::try_from(number).ok().and_then(char::from_u32);
        let rune = valid.unwrap_or(char::REPLACEMENT_CHARACTER);
        match (self.verb, rune) {
            ('c', _) => self.pad(out, rune.to_string().as_bytes()),
            ('q', '\'') => self.pad(out, br"'\''"),
            ('q', '"') => self.pad(out, b"'\"'"),
            ('q', _) => self.pad(out, self.quote(rune.to_string().as_bytes()).replace('"', "'").as_bytes()),
            ('U', _) => {
                let digits = zero_padded(format!("{number:04X}"), self.precision.unwrap_or(0));
                let described = valid.filter(|_| self.sharp).map(describe).unwrap_or_default();
                let shown = described.trim_start_matches(|c| c != ' ');
                self.pad_with_spaces(out, &format!("U+{digits}{shown}"));
            }
            _ => return None,
        }
        Some(())
    }

    pub(super) fn float(self, out: &mut Vec<u8>, number: f64) -> Option<()> {
        let magnitude = number.abs();
        let digits = match (self.verb, self.precision) {
            ('f' | 'F' | 'e' | 'E' | 'g' | 'G' | 'v', _) if !number.is_finite() => {
                let sign = Self { plus: self.plus || (number.is_infinite() && !self.space), ..self }
                    .sign(number < 0.0);
                self.pad_with_spaces(out, &[sign, if number.is_nan() { "NaN" } else { "Inf" }].concat());
                return Some(());
            }
            ('f' | 'F', precision) => fixed(magnitude, precision.unwrap_or(6)),
            ('e' | 'E', precision) => {
                let (mantissa, exponent) = scientific(magnitude, precision.unwrap_or(6));
                format!("{mantissa}e{exponent:+03}")
            }
            ('g' | 'G' | 'v', None) => go_float(magnitude),
            ('g' | 'G' | 'v', Some(precision)) => general(magnitude, precision.clamp(1, MAX_EXACT_DIGITS)),
            _ => return None,
        };

        let digits = if self.sharp { self.alternate(&digits) } else { digits };
        let sign = self.sign(number.is_sign_negative());
        let digits = zero_padded(digits, if self.zero { self.width.saturating_sub(sign.len()) } else { 0 });
        self.pad_with_spaces(out, &self.cased([sign, &digits].concat()));
        Some(())
    }

    /// The `#` flag: always a decimal point, and trailing zeros for `%g`.
    fn alternate(self, digits: &str) -> String {
        let (mantissa, exponent) = digits.split_at(digits.find('e').unwrap_or(digits.len()));
        let wanted = if "gGv".contains(self.verb) { self.precision.unwrap_or(6) } else { 0 };
        let present =
            mantissa.trim_start_matches(['0', '.']).bytes().filter(u8::is_ascii_digit).count().max(1);
        let point = if mantissa.contains('.') { "" } else { "." };
        [mantissa, point, &"0".repeat(wanted.saturating_sub(present)), exponent].concat()
    }
}

fn can_backquote(bytes: &[u8]) -> bool {
    let unfit = |c: char| (c.is_ascii_control() && c != '\t') || matches!(c, '`' | '\u{feff}');
    str::from_utf8(bytes).is_ok_and(|text| !text.contains(unfit))
}

fn zero_padded(digits: String, min_digits: usize) -> String {
    if min_digits <= digits.len() { digits } else { "0".repeat(min_digits - digits.len()) + &digits }
}

fn fixed(number: f64, precision: usize) -> String {
    format!("{number:.*}", precision.min(MAX_EXACT_DIGITS))
        + &"0".repeat(precision.saturating_sub(MAX_EXACT_DIGITS))
}

fn scientific(number: f64, precision: usize) -> (String, i64) {
    let text = format!("{number:.*e}", precision.min(MAX_EXACT_DIGITS));
    let (mantissa, exponent) = text.split_once('e').unwrap_or_default();
    (
        mantissa.to_owned() + &"0".repeat(precision.saturating_sub(MAX_EXACT_DIGITS)),
        exponent.parse().unwrap_or(0),
    )
}

/// Formats `%g` with a precision: in the fixed or scientific form, without trailing zeros.
fn general(number: f64, precision: usize) -> String {
    let short = |text: String| {
        if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.').to_owned() } else { text }
    };
    let (mantissa, exponent) = scientific(number, precision - 1);
    if (-4..precision as i64).contains(&exponent) {
        return short(fixed(number, (precision as i64 - 1 - exponent) as usize));
    }
    format!("{}e{exponent:+03}", short(mantissa))
}
