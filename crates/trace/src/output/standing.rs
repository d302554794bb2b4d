//! Whether a person has to act. Pure.
//!
//! A [`Verdict`] says whether everything has the current value, and decides waits and exit codes. It does not say
//! whether that is known or presumed, or whether Coffer is already at work on it.

use coffer_inventory::verdict::Verdict;
use serde::Serialize;

use super::finding::Severity;

/// How urgently an object needs a person, from least to most. Unlike a [`Verdict`], it distinguishes proven from
/// presumed staleness, and shows that a change is still being delivered.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Standing {
    /// The object has the current value.
    Current,
    /// A restart, a rotation or the kubelet is delivering the value.
    InProgress,
    /// The evidence does not show whether the value is current.
    #[default]
    Unknown,
    /// The object is older than a write of the Secret that may have changed nothing.
    PossiblyStale,
    /// The object is known to be stale or broken, and stays so until a person acts.
    Stale,
}

/// Whether a finding will end without a person, from most to least likely.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outlook {
    /// A restart, a refresh or the kubelet will end the finding, even if that takes long.
    Passing,
    /// The finding ends soon or not at all, like a failed request.
    #[default]
    Open,
    /// The finding lasts until a person acts.
    NeedsPerson,
}

impl Standing {
    /// All standings, from most to least urgent.
    pub const ALL: &[Self] =
        &[Self::Stale, Self::PossiblyStale, Self::Unknown, Self::InProgress, Self::Current];

    /// Returns the standing of a `verdict` while no restart or rotation is in progress. `certain` says whether a
    /// stale verdict is proven.
    pub fn of(verdict: Verdict, certain: bool) -> Self {
        match verdict {
            Verdict::Current => Self::Current,
            Verdict::Unknown => Self::Unknown,
            Verdict::Stale if certain => Self::Stale,
            Verdict::Stale => Self::PossiblyStale,
        }
    }

    /// Returns the name that JSON and metrics use, such as `possiblyStale`.
    pub fn name(self) -> &'static str {
        match self {
            Self::InProgress => "inProgress",
            Self::PossiblyStale => "possiblyStale",
            other => other.label(),
        }
    }

    /// Returns the name for display, such as "possibly stale".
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
