//! The errors of an evaluation.

use std::borrow::Cow;
use std::fmt;

use super::value::Value;

/// An evaluation's error.
///
/// `&&`, `||`, `all` and `exists` ignore an operand's error if another operand decides the result.
/// They never ignore an error that ends the whole evaluation ([`Error::ends_evaluation`]).
#[derive(Clone, PartialEq, Eq)]
pub struct Error {
    message: Cow<'static, str>,
    kind: Kind,
}

/// The category of an error, so that callers need not inspect its message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    /// An operation failed.
    Plain,
    /// The cost limit is exceeded.
    Cost,
    /// The caller interrupted the evaluation.
    Interrupted,
    /// The memory limit is exceeded.
    Memory,
}

impl Error {
    /// Creates the error of a failed operation.
    pub fn new(message: impl Into<Cow<'static, str>>) -> Self {
        Self { message: message.into(), kind: Kind::Plain }
    }

    /// Creates the error for a function or operator that does not accept the types of its arguments.
    pub(crate) fn no_such_overload() -> Self {
        Self::new("no such overload")
    }

    /// Creates the error for reading a `key` that a map or an object lacks.
    pub(crate) fn no_such_key(key: &Value<'_>) -> Self {
        Self::new(format!("no such key: {}", key.in_messages()))
    }

    /// The result of an integer operation is out of range.
    pub(crate) fn integer_overflow() -> Self {
        Self::new("integer overflow")
    }

    /// The cost limit is exceeded.
    pub fn cost_limit() -> Self {
        Self { message: Cow::Borrowed("operation cancelled: actual cost limit exceeded"), kind: Kind::Cost }
    }

    /// The caller interrupted the evaluation.
    pub fn interrupted() -> Self {
        Self { message: Cow::Borrowed("operation interrupted"), kind: Kind::Interrupted }
    }

    /// The evaluation's values exceed the memory limit.
    pub fn memory_limit() -> Self {
        Self {
            message: Cow::Borrowed("operation cancelled: the expression's values need too much memory"),
            kind: Kind::Memory,
        }
    }

    /// Returns the message, which matches upstream's.
    pub fn message(&self) -> &str {
        &self.message
    }

    /// Whether no operator may ignore the error, because a limit was exceeded or the caller interrupted.
    pub fn ends_evaluation(&self) -> bool {
        self.kind != Kind::Plain
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)
    }
}

/// Prints only the kind, because the message may quote a value from the evaluated object.
impl fmt::Debug for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Error({:?})", self.kind)
    }
}

impl std::error::Error for Error {}
