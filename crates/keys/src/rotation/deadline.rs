//! Deadlines for the passes of the manager and the agent.
//!
//! The client repeats a throttled request ten times, and kube-apiserver throttles every list of a resource for as
//! long as it cannot decrypt one value. Without a deadline, that value would stall the processes that repair it.

use std::time::Duration;

use coffer_runtime::api::ApiError;
use coffer_types::time::Clock;

/// The deadline for listing the key Secrets and seed bundles. It is short, because an undecryptable value blocks such a
/// list, and the repair takes several passes that each wait this long.
pub(super) const KEY_LIST_TIMEOUT: Duration = Duration::from_secs(10);
/// The deadline for one request, or a few, other than the list of keys.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The status code of a missed deadline, as a gateway would report it.
pub(super) const TIMEOUT_CODE: u16 = 504;

const SHORTEST_SCAN: Duration = Duration::from_secs(60);
const LONGEST_SCAN: Duration = Duration::from_secs(16 * 60);

/// Runs `work`, and cancels it with an error once `limit` has passed.
pub(super) async fn within<T, E: From<ApiError>>(
    clock: &dyn Clock,
    limit: Duration,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    tokio::select! {
        biased;
        result = work => result,
        () = clock.sleep(limit) => {
            let message = format!("no result within {}s; the server is slow or throttles requests", limit.as_secs());
            Err(ApiError { code: TIMEOUT_CODE, reason: "Timeout".to_owned(), message }.into())
        }
    }
}

/// The deadline of work whose duration depends on the cluster: an audit, or one page of a migration.
///
/// Each attempt gets twice the time that the previous one took, so that the audit of a large store eventually finishes.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ScanDeadline {
    previous: Duration,
}

impl ScanDeadline {
    pub(super) fn limit(self) -> Duration {
        self.previous.saturating_mul(2).clamp(SHORTEST_SCAN, LONGEST_SCAN)
    }

    /// Runs `work` within the limit, and adjusts the limit for the next attempt.
    pub(super) async fn run<T, E: From<ApiError>>(
        &mut self,
        clock: &dyn Clock,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let started = clock.monotonic();
        let result = within(clock, self.limit(), work).await;
        self.previous = clock.monotonic().saturating_sub(started);
        result
    }
}

#[cfg(test)]
mod tests {
    use coffer_sim::SimClock;

    use super::*;

    /// Runs work that takes `seconds`, and returns whether it finished.
    fn finishes(deadline: &mut ScanDeadline, seconds: u64) -> bool {
        let clock = SimClock::default();
        let work = async {
            clock.sleep(Duration::from_secs(seconds)).await;
            Ok::<(), ApiError>(())
        };
        let mut attempt = Box::pin(deadline.run(&clock, work));
        loop {
            if let Some(result) = futures::FutureExt::now_or_never(&mut attempt) {
                return result.is_ok();
            }
            clock.advance(Duration::from_secs(1));
        }
    }

    #[test]
    fn a_long_scan_finishes_after_a_few_attempts_and_keeps_its_time() {
        let mut deadline = ScanDeadline::default();
        let attempts = [200; 5].map(|seconds| finishes(&mut deadline, seconds));
        assert_eq!(attempts, [false, false, true, true, true]);

        assert!(finishes(&mut deadline, 1));
        assert_eq!(deadline.limit(), SHORTEST_SCAN);
    }

    #[test]
    fn no_scan_outlasts_the_longest_deadline() {
        let mut deadline = ScanDeadline { previous: LONGEST_SCAN };
        assert!(finishes(&mut deadline, LONGEST_SCAN.as_secs()));
        assert!(!finishes(&mut deadline, LONGEST_SCAN.as_secs() + 1));
    }
}
