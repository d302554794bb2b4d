//! Tells a replicator that keeps failing from one that is only busy.

use std::time::Duration;

use coffer_types::time::{Timestamp, rfc3339};

use super::Error;
use super::pair::{Problem, Reason};

/// A failure becomes a problem at a lag of this many poll intervals.
const TOLERATED_POLLS: u32 = 10;

/// The failures since the target was last current.
#[derive(Default)]
pub(super) struct Stall {
    failure: Option<String>,
    /// Its text stays the same, so that the marker is written once.
    problem: Option<Problem>,
}

impl Stall {
    pub(super) fn failed(&mut self, error: &Error) {
        self.failure = Some(error.to_string());
    }

    pub(super) fn observe(
        &mut self,
        lag: Duration,
        poll_interval: Duration,
        now: Timestamp,
    ) -> Option<Problem> {
        if lag < poll_interval * TOLERATED_POLLS {
            *self = Self::default();
        } else if let (Some(failure), None) = (&self.failure, &self.problem) {
            let since = rfc3339(now.checked_sub(lag).unwrap_or(now));
            let message = format!("the copy is known to be current only until {since}, because {failure}");
            self.problem = Some(Problem { reason: Reason::Stalled, message });
        }
        self.problem.clone()
    }
}
