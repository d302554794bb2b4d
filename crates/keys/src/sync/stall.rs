//! Distinguishes a replicator that keeps failing from one that is only busy.

use std::time::Duration;

use coffer_types::time::{Timestamp, rfc3339};

use super::{Error, Options};
use crate::pair::{Problem, Reason};

/// Failing requests are reported as a stall once the Standby is this many poll intervals behind.
const TOLERATED_POLLS: u32 = 10;

/// How far the target is behind.
#[derive(Clone, Copy, Default)]
pub(super) struct Lag {
    /// The time since the source had the latest state that the target is known to have.
    pub(super) age: Duration,
    /// Whether the target has been current since this process started. If not, `age` counts from that start.
    pub(super) was_current: bool,
}

/// Tracks the replicator's failed requests, to tell a stalled Standby from one that lags only because of load.
#[derive(Default)]
pub(super) struct Stall {
    failure: Option<String>,
    since_failure: Duration,
    /// The reported problem. Its message is kept unchanged, so that the Standby's marker ConfigMap is written only
    /// once.
    problem: Option<Problem>,
}

impl Stall {
    pub(super) fn failed(&mut self, error: &Error) {
        self.failure = Some(error.to_string());
        self.since_failure = Duration::ZERO;
    }

    /// Accounts for one poll, and returns the problem if the target lags and a request has failed recently.
    pub(super) fn observe(&mut self, lag: Lag, options: &Options, now: Timestamp) -> Option<Problem> {
        self.since_failure += options.poll_interval;
        // Retries pause for several polls, and a silent watch fails once in each timeout.
        // A failure that is older than both must not make a long but healthy copy count as stalled.
        let retention = (options.poll_interval * 60).max(options.stall_timeout * 2);
        if lag.age < options.poll_interval * TOLERATED_POLLS || retention < self.since_failure {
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
        for (poll_millis, remembered) in [(100, 600), (1000, 60), (10_000, 60)] {
            let mut stall = Stall::default();
            let mut options = Options::new(String::new());
            options.poll_interval = Duration::from_millis(poll_millis);
            stall.failed(&Error::Source(KvError::Timeout));
            let lag = Lag { age: Duration::from_secs(1000), was_current: false };
            let observe = || stall.observe(lag, &options, Timestamp::UNIX_EPOCH);
            let problems = Vec::from_iter(std::iter::from_fn(observe).take(1000));
            assert_eq!(problems.len(), remembered);
            assert!(problems[0].message.contains("has not been current"));
        }
    }
}
