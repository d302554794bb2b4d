//! Limits the reads of external stores by a caller that repeats its traces.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use coffer_operator::compare::Comparison;
use coffer_types::time::Clock;
use parking_lot::Mutex;

/// A comparison with the stores, or the reason why they could not be read.
pub(crate) type Outcome = Arc<Result<Comparison, String>>;

/// Recent comparisons with external stores. They contain no values.
///
/// A comparison, or its failure, is reused until it expires or the Secret or the ExternalSecret's spec changes.
pub struct RecentReads {
    lifetime: Duration,
    /// Each with the monotonic time of its end.
    outcomes: Mutex<HashMap<String, (Duration, Outcome)>>,
}

impl RecentReads {
    /// Reuses each comparison for `lifetime`.
    pub fn new(lifetime: Duration) -> Self {
        Self { lifetime, outcomes: Mutex::default() }
    }

    /// Runs `read`, unless there is a recent outcome for these `versions` of the compared objects.
    pub(crate) async fn get(
        &self,
        clock: &dyn Clock,
        versions: String,
        read: impl Future<Output = Outcome>,
    ) -> Outcome {
        {
            let (mut outcomes, now) = (self.outcomes.lock(), clock.monotonic());
            outcomes.retain(|_, (at, _)| now.saturating_sub(*at) < self.lifetime);
            if let Some((_, outcome)) = outcomes.get(&versions) {
                return outcome.clone();
            }
        }
        let outcome = read.await;
        self.outcomes.lock().insert(versions, (clock.monotonic(), outcome.clone()));
        outcome
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use coffer_runtime::clock::SystemClock;

    use super::*;

    #[tokio::test]
    async fn a_store_is_read_again_only_after_a_change_or_the_lifetime() {
        for (lifetime, expected) in [(Duration::MAX, 2), (Duration::ZERO, 4)] {
            let (recent, clock, reads) = (RecentReads::new(lifetime), SystemClock::new(), Cell::new(0));
            for versions in ["1", "1", "2", "2"] {
                let read = async {
                    reads.set(reads.get() + 1);
                    Arc::new(Err("sealed".to_owned()))
                };
                assert!(recent.get(&clock, versions.to_owned(), read).await.is_err());
            }
            assert_eq!(reads.get(), expected);
        }
    }
}
