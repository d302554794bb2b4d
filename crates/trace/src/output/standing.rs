//! Whether a person has to act. Pure.
//!
//! A [`Verdict`] says whether everything has the current value, and decides waits and exit codes. It does not say
//! whether that is known or presumed, or whether Coffer is already at work on it.

use coffer_inventory::verdict::Verdict;
use serde::Serialize;

use super::Severity;

/// A [`Verdict`] as people and alerts need it, from least to most urgent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Standing {
    /// It has the current value.
    Current,
    /// A restart, a rotation or the kubelet is delivering the value.
    InProgress,
    /// The evidence does not decide.
    #[default]
    Unknown,
    /// It is older than a write that may have changed nothing.
    PossiblyStale,
    /// It is known to be stale or broken, and stays so until a person acts.
    Stale,
}

/// Whether a finding will end without a person, from most to least likely.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Outlook {
    /// A restart, a refresh or the kubelet ends it, even if that takes long.
    Passing,
    /// It ends soon or not at all, like a failed request.
    Open,
    /// It lasts until a person acts.
    NeedsPerson,
}

impl Standing {
    /// From most to least urgent.
    pub const ALL: &[Self] =
        &[Self::Stale, Self::PossiblyStale, Self::Unknown, Self::InProgress, Self::Current];

    /// That of a verdict on which nothing is at work.
    pub fn of(verdict: Verdict, certain: bool) -> Self {
        match verdict {
            Verdict::Current => Self::Current,
            Verdict::Unknown => Self::Unknown,
            Verdict::Stale if certain => Self::Stale,
            Verdict::Stale => Self::PossiblyStale,
        }
    }

    /// As in JSON and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::InProgress => "inProgress",
            Self::PossiblyStale => "possiblyStale",
            other => other.label(),
        }
    }

    /// The words for people.
    pub fn label(self) -> &'static str {
        match self {
            Self::Current => "current",
            Self::InProgress => "in progress",
            Self::Unknown => "unknown",
            Self::PossiblyStale => "possibly stale",
            Self::Stale => "stale",
        }
    }
}

impl From<Severity> for Standing {
    fn from(severity: Severity) -> Self {
        match severity {
            Severity::Problem => Self::Stale,
            Severity::Undetermined => Self::Unknown,
            Severity::Warning => Self::Current,
        }
    }
}
