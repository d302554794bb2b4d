//! Limits the reads of external stores and of unreadable history by a caller that repeats its traces.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use coffer_resolver::compare::Comparison;
use coffer_types::time::{Clock, Timestamp};
use parking_lot::Mutex;

/// The start of a read, and the comparison with the stores or the reason why they could not be read.
pub type Outcome = Arc<(Timestamp, Result<Comparison, String>)>;

/// The most request paths that are remembered for earlier resource versions of Secrets that the API server cannot
/// decrypt, so that they are not requested again. Adding another path first forgets them all.
const MAX_UNREADABLE: usize = 1024;

/// Recent comparisons with external stores. They contain no values.
///
/// A comparison, or its failure, is reused until it expires or the Secret or the ExternalSecret's spec changes.
pub struct RecentReads {
    lifetime: Duration,
    /// The outcomes by the versions of the compared objects, each with the monotonic time at which its read ended.
    outcomes: Mutex<HashMap<String, (Duration, Outcome)>>,
    /// The paths of earlier Secret versions that the server cannot decrypt, usually because their key was pruned.
    /// It logs an error for each request.
    unreadable: Mutex<HashSet<String>>,
}

impl RecentReads {
    /// Reuses each comparison for `lifetime`.
    pub fn new(lifetime: Duration) -> Self {
        Self { lifetime, outcomes: Mutex::default(), unreadable: Mutex::default() }
    }

    pub(crate) fn is_unreadable(&self, path: &str) -> bool {
        self.unreadable.lock().contains(path)
    }

    pub(crate) fn add_unreadable(&self, path: String) {
        let mut paths = self.unreadable.lock();
        if MAX_UNREADABLE <= paths.len() {
            paths.clear();
        }
        paths.insert(path);
    }

    /// Runs `read`, unless there is a recent outcome for these `versions` of the compared objects.
    pub async fn get(
        &self,
        clock: &dyn Clock,
        versions: String,
        read: impl Future<Output = Outcome>,
    ) -> Outcome {
        {
            let mut outcomes = self.outcomes.lock();
            let now = clock.monotonic();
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
            let recent = RecentReads::new(lifetime);
            let clock = SystemClock::new();
            let reads = Cell::new(0);
            for versions in ["1", "1", "2", "2"] {
                let read = async {
                    reads.set(reads.get() + 1);
                    Arc::new((clock.now(), Err("sealed".to_owned())))
                };
                assert!(recent.get(&clock, versions.to_owned(), read).await.1.is_err());
            }
            assert_eq!(reads.get(), expected);
        }
    }
}
