//! What the restarts and searches of a rotation have found. `act::restart` produces this.

use std::ops::RangeInclusive;
use std::time::Duration;

/// The characters of a message in a record.
const MAX_MESSAGE: usize = 1000;

#[derive(Clone, Default, PartialEq)]
pub(crate) struct Report {
    /// Whether no workload needs a restart.
    pub(crate) has_rolled: bool,
    /// Whether the last search has found nobody.
    pub(crate) is_clear: bool,
    /// If so, the monotonic time since which every search has.
    pub(crate) clear_since: Option<Duration>,
    pub(crate) obstacle: String,
    /// `None` until a search has named them or found nobody.
    pub(crate) holders: Option<Vec<String>>,
    /// Why a restart has failed.
    pub(crate) halt: Option<String>,
    /// The workload of that restart, or "". It is `None` while the halt is one that an earlier task has found.
    pub(crate) failed_workload: Option<String>,
    /// Whether the restarts have continued since a halt.
    pub(crate) has_resumed: bool,
    /// Whether the obstacle has needed a person for a settling time.
    pub(crate) is_stuck: bool,
    pub(crate) proof: Option<Unheld>,
    pub(crate) pinned: Option<Pinned>,
}

impl Report {
    /// The report before the first search.
    pub(crate) fn waiting() -> Self {
        Self {
            obstacle: "the holders of earlier values are being searched for".to_owned(),
            ..Self::default()
        }
    }
}

/// Two searches, a settling time apart, have found nobody, and so has every one between them.
#[derive(Clone, PartialEq)]
pub(crate) struct Unheld {
    /// The monotonic time at which the last one ended.
    pub(crate) at: Duration,
    /// Whether a pod runs with the current value.
    pub(crate) is_in_use: bool,
    /// Whether a workload will need it, and no pod has worked with it.
    pub(crate) is_untried: bool,
}

/// Two searches, a settling time apart, have found only the same pods and copies, which need a person.
#[derive(Clone, PartialEq)]
pub(crate) struct Pinned {
    /// The monotonic time at which the last one ended.
    pub(crate) at: Duration,
    /// See `Inspection::stale_reads`.
    pub(crate) reads: Vec<RangeInclusive<i64>>,
}

pub(crate) fn shortened(message: &str) -> String {
    message.chars().take(MAX_MESSAGE).collect()
}
