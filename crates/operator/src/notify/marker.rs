//! Collects the ExternalSecrets that notifications concern, and annotates each once per burst.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::ObjectKey;
use coffer_runtime::queue::{Outcome, QueueConfig, Work, WorkQueue};
use futures::StreamExt as _;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::matching;
use super::message::Change;
use crate::api::refresh::{may_refresh, request_refresh};
use crate::context::shared::Shared;

/// The most requests to the API server at a time.
const CONCURRENT: usize = 8;
/// The time limit for writing the pending annotations at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Requests a refresh of each notified ExternalSecret after a delay, so that a burst of notifications causes one.
pub(super) struct Marker {
    shared: Arc<Shared>,
    delay: Duration,
    queue: Arc<WorkQueue<ObjectKey, ()>>,
    /// The ExternalSecrets that wait for their annotation. `None` once the shutdown has begun and nothing more is
    /// accepted.
    pending: Mutex<Option<BTreeSet<ObjectKey>>>,
}

/// How many ExternalSecrets read a changed key.
pub(super) struct Counts {
    /// The number that will refresh.
    pub(super) matched: usize,
    /// The number that are being deleted, or whose spec allows no refresh now.
    pub(super) skipped: usize,
}

impl Marker {
    pub(super) fn new(shared: Arc<Shared>, delay: Duration) -> Self {
        let config = QueueConfig { per_lane: CONCURRENT, ..QueueConfig::default() };
        let queue =
            Arc::new(WorkQueue::new(config, shared.clock.clone()).with_pause(shared.idle.subscribe()));
        Self { shared, delay, queue, pending: Mutex::new(Some(BTreeSet::new())) }
    }

    /// Schedules a refresh of the ExternalSecrets that read one of the `changes`. Returns `None` during shutdown.
    pub(super) fn accept(&self, changes: &[Change]) -> Option<Counts> {
        let shared = &self.shared;
        // The objects are copied out of the cache first, so that matching does not block the watch.
        let mut readers = shared.caches.external_secrets.select("", |_, object| Some(object.clone()));
        readers.retain(|object| {
            matching::reads(object, changes, &|key| shared.store(key)) && shared.manages(object)
        });

        let mut pending = self.pending.lock();
        let pending = pending.as_mut()?;
        let mut counts = Counts { matched: 0, skipped: 0 };
        for object in readers {
            if !self.may_refresh(&object) {
                counts.skipped += 1;
                self.count("skipped");
                continue;
            }
            counts.matched += 1;
            if !pending.insert(object.key.clone()) {
                self.count("collapsed");
            }
            self.queue.add_after(object.key.clone(), (), self.delay);
        }
        Some(counts)
    }

    pub(super) async fn run(self: Arc<Self>, stop: CancellationToken) {
        self.queue.clone().run(stop, move |work| self.clone().work(work)).await;
    }

    /// Stops accepting notifications, and requests the pending refreshes without their delay.
    pub(super) async fn drain(&self) {
        let pending = self.pending.lock().take().unwrap_or_default();
        let writes = futures::stream::iter(pending).for_each_concurrent(CONCURRENT, |key| async move {
            self.annotate(&key).await;
        });
        tokio::select! {
            biased;
            () = writes => {}
            () = self.shared.clock.sleep(DRAIN_TIMEOUT) => {
                tracing::warn!("some notifications were not recorded; their ExternalSecrets refresh at the interval");
            }
        }
    }

    async fn work(self: Arc<Self>, Work { key, cancelled, .. }: Work<ObjectKey>) -> Outcome {
        // The key is removed first, because a notification that arrives during the write needs another write.
        let is_pending = self.pending.lock().as_mut().is_some_and(|pending| pending.remove(&key));
        if !is_pending || cancelled.run_until_cancelled(self.annotate(&key)).await == Some(true) {
            return Outcome::Done;
        }
        if let Some(pending) = self.pending.lock().as_mut() {
            pending.insert(key);
        }
        Outcome::Retry
    }

    /// Annotates the ExternalSecret `key` so that it refreshes. Returns false if that has to be retried.
    async fn annotate(&self, key: &ObjectKey) -> bool {
        let object = self.shared.caches.external_secrets.get(key);
        let Some(object) = object.filter(|object| self.may_refresh(object)) else { return true };
        match request_refresh(&self.shared, &object).await {
            Ok(()) => self.count("requested"),
            Err(error) if error.is_not_found() => {}
            Err(error) => {
                self.count("error");
                let ObjectKey { name, namespace } = key;
                tracing::warn!(name, namespace, %error, "cannot record a notification in an ExternalSecret");
                return false;
            }
        }
        true
    }

    fn may_refresh(&self, object: &ExternalSecret) -> bool {
        let now = self.shared.clock.now();
        !object.deleting && object.spec.as_ref().is_ok_and(|spec| may_refresh(spec, now))
    }

    fn count(&self, result: &str) {
        self.shared.metrics.notifications.refreshes.increment(&[result]);
    }
}
