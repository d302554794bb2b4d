//! `NAME=VALUE` and `NAME: VALUE`, as in `.env` files, connection strings, JSON and YAML, and their quotes. Pure.

use coffer_types::SecretBytes;

use super::escapes::unescaped;

/// The longest name that is recognized, which is the limit for the key of a Secret.
const MAX_NAME_BYTES: usize = 253;
pub(crate) const QUOTES: [u8; 2] = *b"\"'";
/// The two ways in which a shell script writes a single quote inside single quotes.
pub const SHELL_QUOTES: [&[u8]; 2] = [br#"'"'"'"#, br"'\''"];

/// A text that may be `NAME=VALUE` or `NAME: VALUE`, split at the `=` or `:`.
#[derive(Clone, Copy)]
pub struct Assignment<'a> {
    pub before: &'a [u8],
    pub sign: u8,
    pub after: &'a [u8],
}

impl<'a> Assignment<'a> {
    /// Splits `text` at each `=` and `:` in turn, and yields one assignment for each.
    pub fn all(text: &'a [u8]) -> impl Iterator<Item = Self> {
        memchr::memchr2_iter(b'=', b':', text).map(move |at| Self {
            before: &text[..at],
            sign: text[at],
            after: &text[at + 1..],
        })
    }

    pub fn first(text: &'a [u8]) -> Option<Self> {
        Self::all(text).next()
    }

    /// The word before the sign.
    pub fn name(self) -> Option<&'a str> {
        let name = self.before[self.before.len().saturating_sub(MAX_NAME_BYTES)..].trim_ascii_end();
        let name = QUOTES.iter().find_map(|quote| name.strip_suffix(&[*quote])).unwrap_or(name);
        str::from_utf8(name.rsplit(|byte| !is_in_name(byte)).next()?).ok()
    }

    /// Whether the whole text sets a shell's variable.
    pub fn is_statement(self) -> bool {
        self.sign == b'='
            && self.before.strip_prefix(b"export ").unwrap_or(self.before).iter().all(is_in_name)
    }

    /// Whether the sign is a `=` that only more `=` follow, so that it can be the padding of base64.
    pub fn may_be_padding(self) -> bool {
        self.sign == b'=' && self.after.iter().all(|byte| *byte == b'=')
    }

    /// Whether the text is base64 rather than a name without a value, which seldom has letters of both cases.
    pub fn is_base64(self) -> bool {
        let has = |test: fn(&u8) -> bool| self.before.iter().any(test);
        self.may_be_padding() && has(u8::is_ascii_uppercase) && has(u8::is_ascii_lowercase)
    }

    pub fn is_quoted(self) -> bool {
        in_quotes(without_blanks(self.after)).is_some()
    }

    /// The value in two forms: as it is written, and with its escapes decoded.
    ///
    /// Only the caller knows where a value without quotes ends, so `cut` takes such a value from the rest of the
    /// text.
    pub fn value(self, cut: impl FnOnce(&'a [u8]) -> &'a [u8]) -> (&'a [u8], SecretBytes) {
        let rest = without_blanks(self.after);
        let written = in_quotes(rest).unwrap_or_else(|| cut(rest));
        match rest {
            [b'"', ..] => (written, unescaped(written)),
            _ => (written, in_single_quotes(rest).unwrap_or_else(|| written.to_vec().into())),
        }
    }
}

/// Whether `value` is a placeholder such as `${NAME}`, `$(NAME)` or `{{ name }}`, which is replaced before its use.
pub fn is_template(value: &[u8]) -> bool {
    matches!(value, [b'$' | b'{', b'{' | b'(', ..])
}

fn is_in_name(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || b"_.-".contains(byte)
}

pub(crate) fn without_blanks(text: &[u8]) -> &[u8] {
    &text[text.iter().take_while(|byte| b" \t".contains(byte)).count()..]
}

/// The start of `text`, up to the first byte that is among `ends`.
pub fn until<'a>(text: &'a [u8], ends: &[u8]) -> &'a [u8] {
    text.split(|byte| ends.contains(byte)).next().unwrap_or_default()
}

/// The content of the single quotes with which `text` starts, as a shell reads them.
pub fn in_single_quotes(mut text: &[u8]) -> Option<SecretBytes> {
    let mut parts = Vec::new();
    loop {
        let part = in_quotes(text).filter(|_| text[0] == b'\'')?;
        parts.push(part);
        let end = &text[1 + part.len()..];
        match SHELL_QUOTES.iter().find(|it| end.starts_with(it)) {
            // The last byte of that sequence is the quote that opens the next part.
            Some(quote) => text = &end[quote.len() - 1..],
            None => return Some(parts.join(&b'\'').into()),
        }
    }
}

/// The content of the quotes with which `text` starts.
pub(crate) fn in_quotes(text: &[u8]) -> Option<&[u8]> {
    let (quote, rest) = text.split_first().filter(|(first, _)| QUOTES.contains(first))?;
    let end = memchr::memchr_iter(*quote, rest).find(|at| !rest[..*at].ends_with(b"\\"))?;
    Some(&rest[..end])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_a_name_and_a_value() {
        for (text, name, value, is_statement) in [
            ("export a.b-c=x=y z", "a.b-c", "x=y", true),
            (r"PW='it'\''s'", "PW", "it's", true),
            (r#"{"pw" : "a\"b c"}"#, "pw", "a\"b c", false),
            ("set PW= x", "PW", "x", false),
        ] {
            let found = Assignment::first(text.as_bytes()).unwrap();
            assert_eq!((found.name(), found.is_statement()), (Some(name), is_statement), "{text}");
            assert_eq!(found.value(|rest| until(rest, b" ")).1.expose(), value.as_bytes(), "{text}");
        }
    }
}
