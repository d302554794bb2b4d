//! The searches and restarts of one rotation.

use std::sync::Arc;

use coffer_restart::RestartListener;
use coffer_runtime::api::ObjectKey;
use coffer_types::time::Clock;

use super::restarts::Restarts;
use super::search::Search;
use super::{HolderSearch, Inquiry, Rollout, Sighting, StaleCopy};

/// Searches for the holders of one rotation's earlier values, and restarts them. Its calls can be cancelled and
/// repeated.
pub struct Inspection {
    clock: Arc<dyn Clock>,
    search: Search,
    restarts: Restarts,
}

impl Inspection {
    /// Prepares the work for `inquiry`. This sends no request.
    pub fn new(holders: &HolderSearch, inquiry: Inquiry) -> Self {
        Self {
            clock: holders.clock.clone(),
            restarts: Restarts::new(holders.clone(), &inquiry),
            search: Search::new(holders.clone(), inquiry),
        }
    }

    /// Looks for whoever may hold an earlier value. A failure counts as a holder.
    pub async fn search(&mut self) -> Sighting {
        Box::pin(self.search.run()).await
    }

    /// The copies of the Secret that the last successful search has found to be stale, or to have stale consumers.
    pub fn stale_copies(&self) -> &[StaleCopy] {
        &self.search.stale_copies
    }

    /// Registers `listener`, which is called for each restart of a workload.
    pub fn on_restart(&mut self, listener: RestartListener) {
        self.restarts.options.on_restart = Some(listener);
    }

    /// Restarts the stale consumers of the Secret, and then those of its `copies`. `progress` gets a line for each step.
    ///
    /// After a workload has failed, the others are left alone until it works, unless the inquiry is urgent.
    pub async fn restart(
        &mut self,
        copies: &[ObjectKey],
        progress: &mut (dyn FnMut(&str) + Send),
    ) -> Rollout {
        let begun = self.clock.monotonic();
        let rollout = Box::pin(self.restarts.run(copies, progress)).await;
        // New pods are expected to be unready while a restart waits for them.
        self.search.trouble.excuse(self.clock.monotonic().saturating_sub(begun));
        rollout
    }

    /// Restarts the stale consumers of all these `copies` at once, because the earlier credential has ended or is about
    /// to. It reports nothing, but a later [`Self::restart`] sees the result.
    pub async fn restart_copies(&mut self, copies: Vec<ObjectKey>) {
        Box::pin(self.restarts.run_side_by_side(copies)).await;
    }
}
