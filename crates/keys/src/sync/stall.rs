//! Tells a replicator that keeps failing from one that is only busy.

use std::time::Duration;

use coffer_types::time::{Timestamp, rfc3339};

use super::Error;
use super::pair::{Problem, Reason};

/// A failure becomes a problem at a lag of this many poll intervals.
const TOLERATED_POLLS: u32 = 10;

/// A failure is forgotten after this many observations, so that it does not taint a long copy that goes on.
const REMEMBERED_POLLS: u32 = 60;

/// How far the target is behind.
#[derive(Clone, Copy, Default)]
pub(super) struct Lag {
    pub(super) age: Duration,
    /// If not, `age` counts from the start of this process.
    pub(super) was_current: bool,
}

/// The recent failures since the target was last current.
#[derive(Default)]
pub(super) struct Stall {
    failure: Option<String>,
    polls_since_failure: u32,
    /// Its text stays the same, so that the marker is written once.
    problem: Option<Problem>,
}

impl Stall {
    pub(super) fn failed(&mut self, error: &Error) {
        (self.failure, self.polls_since_failure) = (Some(error.to_string()), 0);
    }

    pub(super) fn observe(&mut self, lag: Lag, poll_interval: Duration, now: Timestamp) -> Option<Problem> {
        self.polls_since_failure += 1;
        if lag.age < poll_interval * TOLERATED_POLLS || REMEMBERED_POLLS < self.polls_since_failure {
            *self = Self::default();
        } else if let (Some(failure), None) = (&self.failure, &self.problem) {
            let message = match now.checked_sub(lag.age).ok().filter(|_| lag.was_current) {
                Some(at) => {
                    format!("the copy is known to be current only until {}, because {failure}", rfc3339(at))
                }
                None => format!("the copy has not been current since this replicator started, and {failure}"),
            };
            self.problem = Some(Problem { reason: Reason::Stalled, message });
        }
        self.problem.clone()
    }
}

#[cfg(test)]
mod tests {
    use coffer_store::kv::KvError;

    use super::*;

    #[test]
    fn a_first_copy_claims_no_time_and_outlasts_one_failure() {
        let (mut stall, lag) = (Stall::default(), Lag { age: Duration::from_secs(100), was_current: false });
        stall.failed(&Error::Source(KvError::Timeout));
        let mut observe = || stall.observe(lag, Duration::from_secs(1), Timestamp::UNIX_EPOCH);
        assert!(observe().is_some_and(|problem| problem.message.contains("has not been current")));
        assert_eq!(std::iter::from_fn(observe).take(1000).count(), 59);
    }
}
