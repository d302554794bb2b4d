//! Errors. Messages are built from template source, type names and fixed strings, never from values.

use std::fmt;

use crate::context::Context;
use crate::limits;
use crate::meter::Limit;

/// A template could not be parsed or executed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error(Box<Details>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Details {
    name: String,
    line: usize,
    column: usize,
    phase: Phase,
    message: String,
    /// Whether the error is at a field with a hyphen, such as `.db-user`.
    is_at_hyphen: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Parse,
    /// A call has too many or too few arguments, which Go notices only when it executes that call.
    Arguments,
    Execute,
}

impl Error {
    #[cold]
    pub(crate) fn new(context: &Context<'_>, phase: Phase, offset: usize, message: String) -> Self {
        let before = context.source.get(..offset).unwrap_or(context.source);
        let line = 1 + memchr::memchr_iter(b'\n', before).count();
        let column = before.iter().rev().take_while(|byte| **byte != b'\n').count();
        let field = context.source.get(offset..).and_then(|it| it.strip_prefix(b"."));
        let after_name =
            field.and_then(|it| it.iter().find(|byte| !byte.is_ascii_alphanumeric() && **byte != b'_'));
        let is_at_hyphen = phase == Phase::Parse && after_name == Some(&b'-');
        Self(Box::new(Details { name: context.name.to_owned(), line, column, phase, message, is_at_hyphen }))
    }

    /// Advice that Go's message lacks. It quotes nothing of the template.
    pub fn remedy(&self) -> Option<&'static str> {
        self.0.is_at_hyphen.then_some(r#"read a key with a hyphen as {{ index . "KEY" }}"#)
    }

    /// Whether the template is invalid whatever its data.
    pub fn is_parse(&self) -> bool {
        self.0.phase == Phase::Parse
    }

    /// Whether a function has the wrong number of arguments, so that its call fails with any data.
    pub fn is_argument_count(&self) -> bool {
        self.0.phase == Phase::Arguments
    }

    /// Returns the template's line in which the error occurred, starting at 1.
    pub fn line(&self) -> usize {
        self.0.line
    }

    /// Returns the error's byte offset in its line, starting at 0 as in Go.
    pub fn column(&self) -> usize {
        self.0.column
    }

    /// Returns a message with only the position, for templates whose source is itself secret.
    pub fn without_source(&self) -> String {
        let what = if self.is_parse() { "syntax error" } else { "execution failed" };
        let Details { name, line, column, .. } = &*self.0;
        format!(
            "template: {name}:{line}:{column}: {what} (details are hidden because the template is secret)"
        )
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Details { name, line, column, message, .. } = &*self.0;
        write!(formatter, "template: {name}:{line}:{column}: {message}")
    }
}

impl std::error::Error for Error {}

/// A failure during a render, before its position in the template is attached. Template functions that ignore errors
/// may ignore only `Invalid`.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Fault {
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    ArgumentCount(String),
    #[error("a value is not valid UTF-8, so JSON and YAML cannot hold it; encode it with b64enc")]
    NotText,
    #[error(transparent)]
    Limit(#[from] Limit),
    #[error("exceeded the output limit of {} MiB", limits::OUTPUT >> 20)]
    Output,
    #[error("exceeded maximum template depth ({})", limits::DEPTH)]
    Recursion,
    #[error("value contains itself or is nested deeper than {} levels", limits::DEPTH)]
    Depth,
    #[error(transparent)]
    Random(#[from] coffer_types::random::RandomError),
}

pub(crate) type Fallible<T = ()> = Result<T, Fault>;

impl From<&'static str> for Fault {
    fn from(message: &'static str) -> Self {
        Self::Invalid(message.to_owned())
    }
}

impl From<String> for Fault {
    fn from(message: String) -> Self {
        Self::Invalid(message)
    }
}
