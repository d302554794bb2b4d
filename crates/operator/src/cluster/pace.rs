//! Spaces the reconciles that children and namespaces cause for their parent. Pure.
//!
//! Each reconcile visits all namespaces. With a pause in proportion to their number, an event in each of them causes
//! as many reconciles in a large cluster as in a small one.
//!
//! A change in a child or a namespace waits for at most 2 seconds per 1,000 namespaces.

use std::collections::HashMap;
use std::time::Duration;

/// The number of namespaces that add one [`STEP`] to the pause. A smaller cluster has none.
const NAMESPACES_PER_STEP: usize = 50;
const STEP: Duration = Duration::from_millis(100);

/// The monotonic time at which the last reconcile of each parent has started.
#[derive(Default)]
pub(super) struct Pace(HashMap<String, Duration>);

impl Pace {
    pub(super) fn start(&mut self, parent: &str, now: Duration) {
        self.0.insert(parent.to_owned(), now);
    }

    pub(super) fn forget(&mut self, parent: &str) {
        self.0.remove(parent);
    }

    /// How long `parent` waits for its next reconcile in a cluster with this many `namespaces`.
    pub(super) fn wait(&self, parent: &str, namespaces: usize, now: Duration) -> Duration {
        let pause = STEP.saturating_mul((namespaces / NAMESPACES_PER_STEP).try_into().unwrap_or(u32::MAX));
        self.0
            .get(parent)
            .map_or(Duration::ZERO, |started| pause.saturating_sub(now.saturating_sub(*started)))
    }
}
