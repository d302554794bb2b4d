//! The checks behind `/healthz` and `/readyz`.
//!
//! Liveness fails only for faults of this process, which a restart repairs: a task has ended, or a queue ignores
//! its work. Faults of the API server or of the operator's role fail readiness. No store and no object fails
//! either of them.
//!
//! Nor does a probe fail if the operator cannot watch a kind that only templates or generic targets use.

use std::fmt::Debug;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use coffer_runtime::api::ObjectKey;
use coffer_runtime::health::Health;
use coffer_runtime::metrics::Registry;
use coffer_runtime::outage::{Cause, Outages};
use coffer_runtime::queue::WorkQueue;
use coffer_types::time::Clock;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

/// How long a queue may ignore work that could start. It normally takes microseconds.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The health checks of this process, and the outages that it tracks.
pub(crate) struct Probes {
    pub(crate) health: Arc<Health>,
    pub(crate) registry: Arc<Registry>,
    /// The outages of watches, by the name of the watch.
    pub(crate) watches: Outages,
    /// The failing requests of reconciles to the API server, by object. They may keep a condition from being written.
    pub(crate) updates: Outages,
    /// The failing renewals of credentials' leases, by GeneratorState.
    pub(crate) renewals: Outages,
    /// Failures that an object's condition and its metric show already, by object.
    pub(crate) syncs: Outages,
}

/// The name under which the outages of an object are tracked.
pub(crate) fn subject(kind: &str, key: &ObjectKey) -> String {
    format!("{kind}/{key}")
}

impl Probes {
    pub(crate) fn new(health: Arc<Health>, registry: Arc<Registry>, clock: Arc<dyn Clock>) -> Self {
        Self {
            watches: Outages::grouped("watch", clock.clone()).exported(&registry),
            updates: Outages::new("update", clock.clone()).exported(&registry),
            renewals: Outages::new("renewal", clock.clone()).exported(&registry),
            syncs: Outages::new("sync", clock),
            health,
            registry,
        }
    }

    /// Records that the sync of an object has failed, and returns whether to log it.
    pub(crate) fn sync_failed(&self, kind: &str, key: &ObjectKey, error: &str) -> bool {
        self.syncs.record_failure(&subject(kind, key), Cause::Other, error)
    }

    /// Drops the outages of an object that is gone.
    pub(crate) fn forget(&self, kind: &str, key: &ObjectKey) {
        let subject = subject(kind, key);
        for outages in [&self.updates, &self.renewals, &self.syncs] {
            outages.forget(&subject);
        }
    }

    /// Fails liveness if `task` ends or panics before `stop`.
    pub(crate) fn task(
        &self,
        name: &str,
        stop: &CancellationToken,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> BoxFuture<'static, ()> {
        let ended = CancellationToken::new();
        let stop = stop.clone();
        let guard = ended.clone().drop_guard();
        self.health
            .add_liveness(&format!("task/{name}"), move || !ended.is_cancelled() || stop.is_cancelled());
        task.map(move |()| drop(guard)).boxed()
    }

    /// Fails liveness while `queue` ignores its work.
    pub(crate) fn queue<K, L>(&self, name: &'static str, queue: &Arc<WorkQueue<K, L>>)
    where
        K: Clone + Eq + Hash + Ord + Debug + Send + 'static,
        L: Clone + Eq + Hash + Debug + Send + 'static,
    {
        let queue = Arc::downgrade(queue);
        let status = move || queue.upgrade().and_then(|queue| queue.status()).unwrap_or_default();
        self.health.add_liveness(&format!("queue/{name}"), move || status().unattended < STALL_TIMEOUT);
    }

    /// Fails readiness while the outage of the watch `name` lasts.
    pub(crate) fn watch(&self, name: String) {
        let watches = self.watches.clone();
        self.health.add(&format!("watch/{name}"), move || !watches.lasts(&name));
    }
}

#[cfg(test)]
mod tests {
    use coffer_runtime::queue::{QueueConfig, Urgency};
    use coffer_sim::clock::SimClock;

    use super::*;

    #[tokio::test]
    async fn a_stuck_controller_fails_its_probe_until_it_continues() {
        let clock = Arc::new(SimClock::default());
        let probes = Probes::new(Arc::default(), Arc::default(), clock.clone());
        let queue = Arc::new(WorkQueue::new(QueueConfig::default(), clock.clone()));
        probes.queue("stores", &queue);
        let mut run = Box::pin(queue.clone().run(CancellationToken::new(), |_| std::future::pending()));
        assert!((&mut run).now_or_never().is_none());
        queue.add(1, "lane", Urgency::Fresh);
        clock.advance(STALL_TIMEOUT / 2);
        assert_eq!(probes.health.failing(), [""; 0]);
        clock.advance(STALL_TIMEOUT / 2);
        assert_eq!(probes.health.failing(), ["queue/stores"]);
        assert!((&mut run).now_or_never().is_none());
        assert_eq!(probes.health.failing(), [""; 0]);
    }
}
