//! An error in what a person has given to a command.

use std::fmt::Display;

/// An error for a person, with what to do next. Neither text ever contains secret bytes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct UserError {
    /// What is at fault.
    pub kind: UserErrorKind,
    /// What is wrong.
    pub message: String,
    /// What to do, or "".
    pub next: String,
}

/// What a [`UserError`] is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UserErrorKind {
    /// A flag is missing or wrong.
    Usage,
    /// A file or an object cannot be read.
    Unreachable,
    /// The content of a file or an object cannot be used.
    Problem,
}

impl UserError {
    /// Creates an error of the kind [`UserErrorKind::Usage`].
    pub fn usage(message: impl Display) -> Self {
        Self { kind: UserErrorKind::Usage, ..Self::problem(message) }
    }

    /// Creates an error of the kind [`UserErrorKind::Unreachable`].
    pub fn unreachable(message: impl Display) -> Self {
        Self { kind: UserErrorKind::Unreachable, ..Self::problem(message) }
    }

    /// Creates an error of the kind [`UserErrorKind::Problem`].
    pub fn problem(message: impl Display) -> Self {
        Self { kind: UserErrorKind::Problem, message: message.to_string(), next: String::new() }
    }

    /// Sets what to do next.
    #[must_use]
    pub fn next(self, next: impl Display) -> Self {
        Self { next: next.to_string(), ..self }
    }
}
