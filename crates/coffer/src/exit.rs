//! How a command ends: its exit code, or an error that says what to do next.

mod control_plane;

use std::fmt;

use coffer_check::Outcome;
use coffer_inventory::verdict::Verdict;
use coffer_keys::Health;
use coffer_types::user_error::{UserError, UserErrorKind};

/// The exit codes that `coffer --help` documents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Exit {
    /// The command succeeded.
    Done = 0,
    /// The command found a problem, or the operation failed.
    Problem = 1,
    /// The command line is invalid.
    Usage = 2,
    /// A server or a file could not be reached or read.
    Unreachable = 3,
    /// The command could not determine the result.
    Undetermined = 4,
    /// The command timed out.
    TimedOut = 124,
}

impl From<Verdict> for Exit {
    fn from(verdict: Verdict) -> Self {
        match verdict {
            Verdict::Current => Self::Done,
            Verdict::Stale => Self::Problem,
            Verdict::Unknown => Self::Undetermined,
        }
    }
}

impl From<Health> for Exit {
    fn from(health: Health) -> Self {
        match health {
            Health::Healthy => Self::Done,
            Health::Failed => Self::Problem,
            _ => Self::Undetermined,
        }
    }
}

impl From<Outcome> for Exit {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Passed => Self::Done,
            Outcome::Failed => Self::Problem,
            Outcome::Unknown => Self::Undetermined,
        }
    }
}

impl From<Exit> for std::process::ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

/// Why a command failed. Neither `message` nor `next` ever contains secret bytes.
#[derive(Debug)]
pub(crate) struct Failure {
    /// The code with which the process exits.
    pub(crate) exit: Exit,
    /// The error message, which is printed first.
    pub(crate) message: String,
    /// The advice that is printed below the message, or "" if there is none.
    pub(crate) next: String,
    /// The HTTP status with which a server rejected the request, or 0.
    pub(crate) status: u16,
}

impl Failure {
    fn new(exit: Exit, message: impl fmt::Display) -> Self {
        Self { exit, message: message.to_string(), next: String::new(), status: 0 }
    }

    /// Creates the failure for an operation that did not succeed (exit code 1).
    pub(crate) fn problem(message: impl fmt::Display) -> Self {
        Self::new(Exit::Problem, message)
    }

    /// Creates the failure for an invalid command line (exit code 2).
    pub(crate) fn usage(message: impl fmt::Display) -> Self {
        Self::new(Exit::Usage, message)
    }

    /// Creates the failure for a server or a file that could not be reached or read (exit code 3).
    pub(crate) fn unreachable(message: impl fmt::Display) -> Self {
        Self::new(Exit::Unreachable, message)
    }

    /// Creates the failure for a command that exists only in builds for Linux.
    #[cfg(not(target_os = "linux"))]
    pub(crate) fn needs_linux() -> Self {
        Self::usage("this command needs Linux").next("run it there, or in Coffer's container image")
    }

    /// Creates the failure for a wait that timed out (exit code 124).
    pub(crate) fn timed_out(message: impl fmt::Display) -> Self {
        Self::new(Exit::TimedOut, message)
    }

    /// Records the server's HTTP status.
    pub(crate) fn status(self, status: u16) -> Self {
        Self { status, ..self }
    }

    /// Sets the advice that is printed below the message, and replaces any earlier advice.
    pub(crate) fn next(mut self, next: impl fmt::Display) -> Self {
        self.next = next.to_string();
        self
    }
}

impl From<UserError> for Failure {
    fn from(UserError { kind, message, next }: UserError) -> Self {
        let exit = match kind {
            UserErrorKind::Usage => Exit::Usage,
            UserErrorKind::Unreachable => Exit::Unreachable,
            UserErrorKind::Problem => Exit::Problem,
        };
        Self { exit, message, next, status: 0 }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.message)?;
        if !self.next.is_empty() {
            write!(formatter, "\n  {}", self.next)?;
        }
        Ok(())
    }
}
