//! What all controllers share. This module imports no controller.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::hash::Hash;
use std::ops::Deref;
use std::sync::Arc;

use coffer_runtime::events::Recorder;
use coffer_runtime::queue::{Controllers, QueueConfig, WorkQueue};
use parking_lot::Mutex;

use super::lockouts::Lockouts;
use super::metrics::Metrics;
use super::probes::Probes;
use super::signer::Signer;
use super::view::View;

/// ESO's field manager for everything but target Secrets.
pub(crate) const FIELD_MANAGER: &str = "external-secrets";

/// What all controllers share: access to the cluster and the stores (a [`View`]), and the means to schedule work and to
/// report on it.
pub(crate) struct Shared {
    pub(crate) view: View,
    pub(crate) metrics: Arc<Metrics>,
    /// The name that each ClusterExternalSecret gives its children.
    pub(crate) child_names: Mutex<BTreeMap<String, String>>,
    /// The specs of the ClusterGenerators that share an administrator's login between namespaces, by name. The latest
    /// for each server is kept, so that a revocation works after its ClusterGenerator is deleted.
    pub(crate) shared_administrators: Mutex<BTreeMap<String, Vec<serde_json::Value>>>,
    pub(crate) lockouts: Lockouts,
    pub(crate) signer: Signer,
    pub(crate) probes: Probes,
    pub(crate) recorder: Recorder,
    /// While this is true, every queue is paused.
    pub(crate) idle: tokio::sync::watch::Sender<bool>,
}

impl Deref for Shared {
    type Target = View;

    fn deref(&self) -> &View {
        &self.view
    }
}

impl Shared {
    /// The queue of the controller `name`. `tenant` returns a digest of a key's namespace.
    pub(crate) fn queue<K, L>(&self, name: &'static str, tenant: fn(&K) -> u64) -> Arc<WorkQueue<K, L>>
    where
        K: Clone + Eq + Hash + Ord + Debug + Send + 'static,
        L: Clone + Eq + Hash + Debug + Send + 'static,
    {
        self.queue_for(Controllers::new(name), tenant)
    }

    /// Creates a work queue that several `controllers` share. `tenant` returns a digest of a key's namespace.
    pub(crate) fn queue_for<K, L>(
        &self,
        controllers: Controllers<K>,
        tenant: fn(&K) -> u64,
    ) -> Arc<WorkQueue<K, L>>
    where
        K: Clone + Eq + Hash + Ord + Debug + Send + 'static,
        L: Clone + Eq + Hash + Debug + Send + 'static,
    {
        // Half of the slots are shared, and each of the two reserves has a quarter.
        let all = self.settings.concurrent_total.max(4);
        let reserve = all / 4;
        let per_lane = self.settings.concurrent.max(1);
        let config = QueueConfig { per_lane, total: all - 2 * reserve, ..QueueConfig::default() };
        let queue = WorkQueue::new(config, self.clock.clone()).with_reserves(reserve, tenant);
        let queue = Arc::new(queue.with_pause(self.idle.subscribe()));
        self.probes.queue(controllers.name(), &queue);
        // A lane type without data has only one lane.
        let limit = if size_of::<L>() == 0 { per_lane.min(config.total) } else { all };
        queue.export(&self.probes.registry, controllers, limit);
        queue
    }
}
