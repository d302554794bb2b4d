//! The error of loading an encryption configuration.

use std::fmt;

use coffer_types::validation::field::{FieldError, FieldErrors, aggregate};

/// The reason that an encryption configuration was rejected.
///
/// `Display` is upstream's message. It names the field and the rule, but not always the file.
#[derive(Clone, PartialEq, Eq)]
pub struct ConfigError {
    /// The file, as the caller named it.
    pub file: String,
    /// What is wrong with the file.
    pub problem: Problem,
}

/// What is wrong with a configuration. Its strings may contain keys, so only [`ConfigError`], which redacts them,
/// can be displayed.
#[derive(Clone, PartialEq, Eq)]
pub enum Problem {
    /// The file is empty.
    Empty,
    /// The file cannot be decoded as this kind, or has unknown fields.
    Decode(String),
    /// The file is a configuration of another kind.
    Kind(String),
    /// Some fields fail validation.
    Invalid(FieldErrors),
    /// The configuration is valid, but its transformers cannot be built.
    Build(String),
}

impl ConfigError {
    /// Returns the fields that fail validation. The list is empty for every other problem.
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

/// The length from which a run of base64 digits in an error may be most of an encryption key, and is a candidate for
/// redaction. The shortest key has 24 digits.
const KEY_DIGITS: usize = 16;

/// Replaces everything in `text` that looks like a key. One typo can turn a key into the name of a field, an anchor
/// or a provider, and errors quote those.
fn redacted(text: &str) -> String {
    let is_digit = |digit: char| digit.is_ascii_alphanumeric() || "+/=".contains(digit);
    let chunks = text.split_inclusive(|other| !is_digit(other)).flat_map(|chunk| {
        let (run, rest) = chunk.split_at(chunk.find(|other| !is_digit(other)).unwrap_or(chunk.len()));
        [if KEY_DIGITS <= run.len() && !looks_like_words(run) { "REDACTED" } else { run }, rest]
    });
    chunks.collect()
}

/// Whether a run of base64 digits reads like `Kind=EncryptionConfiguration` or a path. A real key has a capital
/// letter or a number every few characters.
fn looks_like_words(run: &str) -> bool {
    let run = run.replace("KMS", "").replace("AES", "");
    let others = run.bytes().filter(|byte| !byte.is_ascii_lowercase() && !b"/=".contains(byte)).count();
    others * 5 <= run.len() && !run.ends_with('=')
}
