//! Whether something has the current value, and how that is known.

use serde::Serialize;

/// The result of a check, ordered from best to worst.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Verdict {
    /// It has the current value.
    Current,
    /// The evidence does not decide.
    #[default]
    Unknown,
    /// It has an older value, or is broken.
    Stale,
}

impl Verdict {
    /// The verdict as reports print it. Unless it is `certain`, it is qualified with "presumed" or "possibly".
    pub fn label(self, certain: bool) -> &'static str {
        match (self, certain) {
            (Self::Current, true) => "current",
            (Self::Current, false) => "presumed current",
            (Self::Unknown, _) => "unknown",
            (Self::Stale, true) => "stale",
            (Self::Stale, false) => "possibly stale",
        }
    }
}

/// Which value a consumer holds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum State {
    /// The current value.
    Current,
    /// The current value is in a mounted file, but the program has started earlier and may not have read it again.
    FileUpdated,
    /// An older value.
    Stale,
    /// The Secret or a key that it requires does not exist.
    Missing,
    /// The pod's node no longer reports, so the pod's status may be out of date.
    Silent,
    /// The evidence does not decide.
    #[default]
    Unknown,
}

impl State {
    pub fn verdict(self) -> Verdict {
        match self {
            Self::Current | Self::FileUpdated => Verdict::Current,
            Self::Silent | Self::Unknown => Verdict::Unknown,
            Self::Stale | Self::Missing => Verdict::Stale,
        }
    }
}

/// The basis of a consumer's verdict.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Evidence {
    /// The value was read in the container.
    Exec,
    /// Coffer's node reported the version that it delivered.
    NodeReport,
    /// Earlier versions of the Secret were compared.
    History,
    /// Coffer's operator recorded when the key changed.
    OperatorRecord,
    /// The time at which the key's field manager last wrote.
    ManagedFields,
    /// The kubelet has had time to update the files.
    SyncPeriod,
    /// The pod's spec and status.
    Pod,
    /// There is none.
    #[default]
    None,
}
