//! The findings about one file.

use std::fmt;
use std::path::{Path, PathBuf};

use coffer_types::Value;
use coffer_types::encoding::to_utf8;

use super::position::{Index, Position, join};
use super::warnings::Warning;
use crate::document::{self, Rejected, STRICT_PREFIX};

/// An error or a warning. `Display` prints `FILE:LINE:COLUMN: message`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The checked file, or one that it refers to.
    pub file: PathBuf,
    /// The field's position. A missing field has the position of its parent.
    pub position: Position,
    /// Whether kube-apiserver would reject the file.
    pub is_error: bool,
    /// The description of the problem. It never contains an encryption key.
    pub message: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Position { line, column } = self.position;
        let label = if self.is_error { "" } else { "warning: " };
        write!(formatter, "{}:{line}:{column}: {label}{}", self.file.display(), self.message)
    }
}

pub(super) struct Report<'a> {
    pub(super) file: &'a Path,
    pub(super) index: Index,
    pub(super) findings: Vec<Finding>,
}

impl<'a> Report<'a> {
    /// Starts a report and parses the file. The tree is `null` after a syntax error.
    pub(super) fn open(file: &'a Path, bytes: &[u8]) -> (Self, Value) {
        let source = to_utf8(bytes).unwrap_or_default();
        let index = Index::new(&String::from_utf8_lossy(source.expose()));
        let mut report = Self { file, index, findings: Vec::new() };
        if let Some(at) = report.index.second_document {
            report.add(at, false, "only the first YAML document is read".to_owned());
        }
        (report, document::parse(bytes).map(|document| document.object).unwrap_or_default())
    }

    pub(super) fn add(&mut self, position: Position, is_error: bool, message: String) {
        self.findings.push(Finding { file: self.file.to_owned(), position, is_error, message });
    }

    pub(super) fn error(&mut self, path: &str, message: String) {
        self.add(self.index.field(path), true, message);
    }

    /// Adds the warnings about the document at the path `base`.
    pub(super) fn warn(&mut self, base: &str, warnings: Vec<Warning>) {
        for (path, message) in warnings {
            self.add(self.index.field(&join(base, &path)), false, message.to_owned());
        }
    }

    /// Adds the errors in `tree`, the document at the path `base`.
    pub(super) fn reject(&mut self, base: &str, tree: &Value, rejected: Rejected) {
        match rejected {
            Rejected::Decode(message) => {
                for message in split_strict(&message) {
                    self.add(self.index.decoding_error(&message, base, tree), true, message);
                }
            }
            Rejected::Invalid(errors) => {
                errors.iter().for_each(|error| self.error(&join(base, &error.field), error.to_string()));
            }
            Rejected::Other(message) => self.error(base, message),
        }
    }
}

/// Splits a strict decoding error into one error per field. Other errors are returned whole.
pub(super) fn split_strict(message: &str) -> Vec<String> {
    let Some((context, fields)) = message.split_once(STRICT_PREFIX) else { return vec![message.to_owned()] };
    let fields = fields
        .replace(", unknown field ", "\0unknown field ")
        .replace(", duplicate field ", "\0duplicate field ");
    fields.split('\0').map(|field| format!("{context}{STRICT_PREFIX}{field}")).collect()
}
