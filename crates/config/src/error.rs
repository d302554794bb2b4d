//! Why a configuration was refused.

use std::fmt;

use coffer_types::validation::field::{FieldError, FieldErrors, aggregate};

/// A configuration that was refused.
///
/// `Display` is upstream's text, which names the field and the rule, but not always
/// the file; `file` does.
#[derive(Clone, PartialEq, Eq)]
pub struct ConfigError {
    /// The file, as the caller named it.
    pub file: String,
    /// What is wrong with it.
    pub problem: Problem,
}

/// What is wrong with a configuration. It is shown through [`ConfigError`] alone, which takes keys out.
#[derive(Clone, PartialEq, Eq)]
pub enum Problem {
    /// There is nothing in it.
    Empty,
    /// It is no configuration of this kind, or holds fields that the kind does not have.
    Decode(String),
    /// It is a configuration of another kind.
    Kind(String),
    /// It breaks rules.
    Invalid(FieldErrors),
    /// It keeps the rules, but nothing can be built from it.
    Build(String),
}

impl ConfigError {
    /// The fields that break rules, if that is what is wrong.
    pub fn fields(&self) -> &[FieldError] {
        match &self.problem {
            Problem::Invalid(errors) => errors,
            Problem::Empty | Problem::Decode(_) | Problem::Kind(_) | Problem::Build(_) => &[],
        }
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        const WHAT: &str = "encryption provider configuration file";
        let file = &self.file;
        match &self.problem {
            Problem::Empty => {
                write!(
                    formatter,
                    "error while parsing file: error while loading file: {WHAT} {file:?} is empty"
                )
            }
            Problem::Decode(text) => {
                write!(
                    formatter,
                    "error while parsing file: error decoding {WHAT} {file:?}: {}",
                    redacted(text)
                )
            }
            Problem::Kind(kind) => {
                write!(formatter, "error while parsing file: got unexpected config type: {}", redacted(kind))
            }
            Problem::Invalid(errors) => {
                write!(formatter, "error while parsing file: {}", redacted(&aggregate(errors)))
            }
            Problem::Build(text) => {
                write!(formatter, "error while building transformers: {}", redacted(text))
            }
        }
    }
}

impl std::error::Error for ConfigError {}

impl fmt::Debug for ConfigError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

/// Digits of base64 from which on a text may be most of a key; the shortest key has 24.
const KEY_DIGITS: usize = 16;

/// A text without what looks like a key. One typo makes a key the name of a field, of an anchor or of a
/// provider, and errors quote those.
fn redacted(text: &str) -> String {
    let is_digit = |digit: char| digit.is_ascii_alphanumeric() || "+/=".contains(digit);
    let pieces = text.split_inclusive(|other| !is_digit(other)).flat_map(|piece| {
        let (run, rest) = piece.split_at(piece.find(|other| !is_digit(other)).unwrap_or(piece.len()));
        [if KEY_DIGITS <= run.len() && !is_words(run) { "REDACTED" } else { run }, rest]
    });
    pieces.collect()
}

/// Whether it reads like `Kind=EncryptionConfiguration` or a path: base64 has a capital every few digits.
fn is_words(run: &str) -> bool {
    let run = run.replace("KMS", "").replace("AES", "");
    let others = run.bytes().filter(|byte| !byte.is_ascii_lowercase() && !b"/=".contains(byte)).count();
    others * 5 <= run.len() && !run.ends_with('=')
}
