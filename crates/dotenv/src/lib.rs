//! Reads a `.env` file into the keys of a Secret. Pure.
//!
//! The format has no specification, so the reference is what Docker Compose, Node.js and python-dotenv all do.
//! A line that they read differently is rejected, or gets a warning if its value has no spelling that they share.
//! Problems and warnings contain only line numbers, because any part of a damaged line may belong to a value.
//!
//! ```
//! let file = coffer_dotenv::parse(b"export USER=app # for tests\nPASSWORD='pa$word'\n").expect("valid");
//! assert_eq!(file.values["USER"].expose(), b"app");
//! assert_eq!(file.values["PASSWORD"].expose(), b"pa$word");
//!
//! // Compose would replace `$word`, and the others would not.
//! let problems = coffer_dotenv::parse(b"USER=app\nPASSWORD=pa$word\n").expect_err("ambiguous");
//! assert_eq!((problems[0].line, problems[0].finding), (2, coffer_dotenv::Problem::Interpolation));
//! ```

mod findings;
mod value;
mod wrapped;

use std::collections::BTreeMap;

use coffer_types::SecretBytes;
use coffer_types::names::is_config_map_key;

pub use self::findings::{AtLine, Problem, Warning};

/// The white space that every reader skips around names and values.
const BLANKS: [char; 2] = [' ', '\t'];

/// The content of a valid file.
#[derive(Debug, Default)]
pub struct EnvFile {
    /// The values by name. Each name is a valid key of a Secret.
    pub values: BTreeMap<String, SecretBytes>,
    /// The lines whose result may surprise their author.
    pub warnings: Vec<AtLine<Warning>>,
}

/// Parses a file in UTF-8, with or without a byte order mark, in linear time.
///
/// # Errors
/// Returns a problem for each line that is invalid or ambiguous, in the order of the file.
pub fn parse(bytes: &[u8]) -> Result<EnvFile, Vec<AtLine<Problem>>> {
    let text = decode(bytes).map_err(|problem| vec![problem])?;
    let mut reader = Reader { rest: text, line: 1 };
    let mut file = EnvFile::default();
    let mut problems = Vec::new();
    let mut line_of_name = BTreeMap::new();
    let mut previous_line = "";

    while !reader.rest.is_empty() {
        let line = reader.line;
        let text = first_line(reader.rest);
        let is_wrapped = wrapped::continues(previous_line, text);
        previous_line = text;

        match reader.assignment() {
            Ok(_) if is_wrapped => problems.push(AtLine { line, finding: Problem::WrappedValue }),
            Ok(None) => {}
            Ok(Some((name, value))) => {
                let repeated = line_of_name.insert(name, line).map(|earlier| Warning::Repeated { earlier });
                let warnings = value.warnings.into_iter().chain(repeated);
                file.warnings.extend(warnings.map(|finding| AtLine { line, finding }));
                file.values.insert(name.to_owned(), value.bytes);
            }
            Err(finding) => problems.push(AtLine { line, finding }),
        }
    }

    if problems.is_empty() { Ok(file) } else { Err(problems) }
}

/// Checks that the file is text, and removes its byte order mark.
fn decode(bytes: &[u8]) -> Result<&str, AtLine<Problem>> {
    let text = str::from_utf8(bytes).map_err(|error| {
        let line = bytes[..error.valid_up_to()].split(|byte| *byte == b'\n').count();
        AtLine { line, finding: Problem::NotUtf8 }
    })?;

    for (line, content) in (1..).zip(text.split('\n')) {
        if content.contains('\0') {
            return Err(AtLine { line, finding: Problem::NulByte });
        }
        if content.trim_end_matches('\r').contains('\r') {
            return Err(AtLine { line, finding: Problem::CarriageReturn });
        }
    }
    Ok(text.strip_prefix('\u{feff}').unwrap_or(text))
}

/// A position in the file.
struct Reader<'a> {
    rest: &'a str,
    /// The number of the line in which `rest` starts.
    line: usize,
}

impl<'a> Reader<'a> {
    /// Consumes one line, or all lines of a quoted value, even if they have a problem.
    /// Returns `None` for an empty line or a comment.
    fn assignment(&mut self) -> Result<Option<(&'a str, value::Value)>, Problem> {
        let line = first_line(self.rest);
        let Some((left, _)) = line.split_once('=').filter(|_| !is_blank_or_comment(line)) else {
            self.take_line();
            return if is_blank_or_comment(line) { Ok(None) } else { Err(Problem::NoAssignment) };
        };

        self.rest = self.rest[left.len() + 1..].trim_start_matches(BLANKS);
        let value = match self.rest.chars().next() {
            Some(quote @ ('"' | '\'')) => self.quoted(quote),
            _ => self.unquoted(),
        };
        Ok(Some((name(left)?, value?)))
    }

    fn quoted(&mut self, quote: char) -> Result<value::Value, Problem> {
        let Some((content, rest)) = split_at_closing_quote(&self.rest[1..], quote) else {
            // The remaining lines may belong to the value, so they are not checked.
            self.rest = "";
            return Err(Problem::UnclosedQuote);
        };
        self.rest = rest;
        self.line += content.matches('\n').count();
        let after_quote = self.take_line();

        let value = if quote == '"' { value::double_quoted(content) } else { value::single_quoted(content) }?;
        if is_blank_or_comment(after_quote) { Ok(value) } else { Err(Problem::TextAfterQuote) }
    }

    fn unquoted(&mut self) -> Result<value::Value, Problem> {
        // Node.js takes a backtick for a quote if there is a second one anywhere below.
        let is_in_backticks = self.rest.strip_prefix('`').is_some_and(|rest| rest.contains('`'));
        let line = self.take_line();
        if is_in_backticks { Err(Problem::Backtick) } else { value::unquoted(line) }
    }

    /// Consumes the rest of the current line, and returns it without its line end.
    fn take_line(&mut self) -> &'a str {
        let line = first_line(self.rest);
        self.rest = self.rest.split_once('\n').map_or("", |(_, rest)| rest);
        self.line += 1;
        line
    }
}

fn first_line(text: &str) -> &str {
    text.split_once('\n').map_or(text, |(line, _)| line).trim_end_matches('\r')
}

fn is_blank_or_comment(text: &str) -> bool {
    text.trim_start().chars().next().is_none_or(|first| first == '#')
}

/// Extracts the variable's name from `left`, the text before `=`, which may start with `export`.
fn name(left: &str) -> Result<&str, Problem> {
    let left = left.trim_start_matches(BLANKS);
    let after_export = left.strip_prefix("export").filter(|rest| rest.starts_with(BLANKS));
    let name = after_export.unwrap_or(left).trim_matches(BLANKS);
    if is_config_map_key(name).is_empty() { Ok(name) } else { Err(Problem::InvalidName) }
}

/// Splits `text` around the first `quote` that no backslash escapes.
fn split_at_closing_quote(text: &str, quote: char) -> Option<(&str, &str)> {
    let mut characters = text.char_indices();
    while let Some((offset, character)) = characters.next() {
        if character == quote {
            return Some((&text[..offset], &text[offset + 1..]));
        }
        if character == '\\' {
            characters.next();
        }
    }
    None
}
