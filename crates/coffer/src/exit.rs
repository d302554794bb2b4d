//! How a command ends: the exit codes of the contract, and errors that say what to do next.

use std::fmt;

use coffer_keys::Health;
use coffer_trace::Verdict;

/// Exit codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Exit {
    /// Done.
    Done = 0,
    /// Found a problem, or the operation failed.
    Problem = 1,
    /// Wrong usage.
    Usage = 2,
    /// Could not reach or read what was named.
    Unreachable = 3,
    /// Could not determine the result.
    Undetermined = 4,
    /// Out of time.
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

impl From<Exit> for std::process::ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

/// Why a command failed. Neither text ever holds secret bytes.
#[derive(Debug)]
pub(crate) struct Failure {
    /// The exit code.
    pub(crate) exit: Exit,
    /// What happened.
    pub(crate) message: String,
    /// What to do next, or "".
    pub(crate) next: String,
    /// The HTTP status with which a server rejected the request, or 0.
    pub(crate) status: u16,
}

impl Failure {
    fn new(exit: Exit, message: impl fmt::Display) -> Self {
        Self { exit, message: message.to_string(), next: String::new(), status: 0 }
    }

    /// The operation failed.
    pub(crate) fn problem(message: impl fmt::Display) -> Self {
        Self::new(Exit::Problem, message)
    }

    /// The command line asks for something that cannot be.
    pub(crate) fn usage(message: impl fmt::Display) -> Self {
        Self::new(Exit::Usage, message)
    }

    /// What was named could not be reached or read.
    pub(crate) fn unreachable(message: impl fmt::Display) -> Self {
        Self::new(Exit::Unreachable, message)
    }

    /// This build lacks the command.
    #[cfg(not(target_os = "linux"))]
    pub(crate) fn needs_linux() -> Self {
        Self::usage("this command needs Linux").next("run it there, or in Coffer's container image")
    }

    /// Out of time.
    pub(crate) fn timed_out(message: impl fmt::Display) -> Self {
        Self::new(Exit::TimedOut, message)
    }

    /// Records the server's HTTP status.
    pub(crate) fn status(self, status: u16) -> Self {
        Self { status, ..self }
    }

    /// Adds what to do next.
    pub(crate) fn next(mut self, next: impl fmt::Display) -> Self {
        self.next = next.to_string();
        self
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
