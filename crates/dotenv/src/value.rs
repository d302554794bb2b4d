//! Decodes unquoted, single-quoted and double-quoted values, and rejects the spellings that Compose, Node.js and
//! python-dotenv read differently.

use coffer_types::SecretBytes;

use crate::{BLANKS, Problem, Warning};

/// The characters that some readers decode after a backslash in double quotes, and others do not. All decode `\n`.
const DISPUTED_IN_DOUBLE_QUOTES: &str = "abfrtv0$\\\"'";
/// The characters that some readers decode after a backslash in single quotes, and others do not.
const DISPUTED_IN_SINGLE_QUOTES: &str = "\\'";

/// A decoded value.
pub(crate) struct Value {
    pub(crate) bytes: SecretBytes,
    pub(crate) warnings: Vec<Warning>,
}

/// Decodes a value without quotes. `line` runs from the first non-blank character after `=` to the end of the line,
/// so it can include a comment.
pub(crate) fn unquoted(line: &str) -> Result<Value, Problem> {
    let text = match line.split_once('#') {
        None => line,
        Some(("", _)) => return Err(Problem::CommentWithoutValue),
        Some((text, _)) if text.ends_with(' ') => text,
        Some(_) => return Err(Problem::HashInValue),
    };
    let text = text.trim_end_matches(BLANKS);

    if text.starts_with(is_trimmed_by_python) || text.ends_with(is_trimmed_by_python) {
        return Err(Problem::UnusualSpace);
    }
    // After a backtick that is never closed, Node.js keeps the comment and the trailing blanks.
    if text.starts_with('`') && text != line {
        return Err(Problem::Backtick);
    }
    if has_interpolation(text) {
        return Err(Problem::Interpolation);
    }
    Ok(Value { bytes: text.to_owned().into(), warnings: Vec::new() })
}

/// Decodes the text between single quotes.
pub(crate) fn single_quoted(text: &str) -> Result<Value, Problem> {
    if has_escape(text, DISPUTED_IN_SINGLE_QUOTES) {
        return Err(Problem::EscapeInSingleQuotes);
    }

    let mut value = quoted(text, false)?;
    if text.split_once("${").is_some_and(|(_, rest)| rest.contains('}')) {
        value.warnings.push(Warning::LiteralReference);
    }
    Ok(value)
}

/// Decodes the text between double quotes.
pub(crate) fn double_quoted(text: &str) -> Result<Value, Problem> {
    if has_escape(text, DISPUTED_IN_DOUBLE_QUOTES) {
        return Err(Problem::EscapeInDoubleQuotes);
    }
    if has_interpolation(text) {
        return Err(Problem::Interpolation);
    }
    quoted(text, true)
}

/// Decodes the text between either kind of quotes. CRLF becomes LF, with a warning. With `decodes_newlines`, the
/// escape `\n` becomes LF too.
fn quoted(text: &str, decodes_newlines: bool) -> Result<Value, Problem> {
    if text.contains("\r\r") {
        return Err(Problem::CarriageReturn);
    }

    // The buffer never grows, so it leaves no copy of the value in freed memory.
    let mut decoded = Vec::with_capacity(text.len());
    let mut bytes = text.bytes().peekable();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\r' => {}
            b'\\' if decodes_newlines && bytes.next_if_eq(&b'n').is_some() => decoded.push(b'\n'),
            _ => decoded.push(byte),
        }
    }

    let warnings = if text.contains('\r') { vec![Warning::WindowsLineEnds] } else { Vec::new() };
    Ok(Value { bytes: decoded.into(), warnings })
}

/// Whether `text` has a backslash before one of the `escaped` characters.
fn has_escape(text: &str, escaped: &str) -> bool {
    is_followed_by(text, '\\', |next| escaped.contains(next))
}

/// Whether Compose would replace a `$`, as it does in `$NAME`, `${NAME}` and `$$`.
fn has_interpolation(text: &str) -> bool {
    is_followed_by(text, '$', |next| next.is_ascii_alphabetic() || "_{$".contains(next))
}

fn is_followed_by(text: &str, marker: char, matches: impl Fn(char) -> bool) -> bool {
    text.match_indices(marker).any(|(offset, _)| text[offset + 1..].starts_with(&matches))
}

/// Whether python-dotenv strips `character` from the ends of an unquoted value. It strips Unicode's white space and
/// four ASCII separators, whereas Node.js strips only spaces and tabs.
fn is_trimmed_by_python(character: char) -> bool {
    character.is_whitespace() || ('\u{1c}'..='\u{1f}').contains(&character)
}
