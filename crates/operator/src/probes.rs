//! The checks behind `/healthz` and `/readyz`.
//!
//! Liveness fails only for faults of this process, which a restart repairs: a task has ended, or a queue ignores
//! its work. Faults of the API server or of the operator's role fail readiness. No store and no object fails
//! either of them.

use std::fmt::Debug;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use coffer_runtime::health::Health;
use coffer_runtime::informer::Source;
use coffer_runtime::metrics::Registry;
use coffer_runtime::queue::WorkQueue;
use coffer_types::time::Clock;
use futures::future::BoxFuture;
use futures::{FutureExt as _, Stream, StreamExt as _};
use kube::runtime::watcher::{self, Event};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::wire::Events;

/// How long a queue may ignore work that could start. It normally takes microseconds.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a watch may fail. A restart of the API server takes less.
const WATCH_TIMEOUT: Duration = Duration::from_secs(60);
/// A watch of a quiet resource gives no sign that it has recovered, except that its errors end. While it fails,
/// they are at most 70 seconds apart: 30 of backoff, and 40 until a request times out.
const WATCH_RECOVERY: Duration = Duration::from_secs(75);

pub(crate) struct Probes {
    pub(crate) health: Arc<Health>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) clock: Arc<dyn Clock>,
}

impl Probes {
    /// Fails liveness if `task` ends or panics before `stop`.
    pub(crate) fn task(
        &self,
        name: &str,
        stop: &CancellationToken,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> BoxFuture<'static, ()> {
        let (ended, stop) = (CancellationToken::new(), stop.clone());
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

    /// Fails readiness while the list or watch of `source` keeps failing.
    pub(crate) fn watch<K: 'static>(
        &self,
        source: Source<impl Stream<Item = watcher::Result<Event<K>>> + Send + 'static>,
    ) -> Events<K> {
        let failures = Arc::new(Mutex::new(Failures::default()));
        let (probed, clock) = (failures.clone(), self.clock.clone());
        self.health
            .add(&format!("watch/{}", source.plural), move || !probed.lock().persist(clock.monotonic()));
        let clock = self.clock.clone();
        let events = source.events.inspect(move |event| match event {
            // A list may still fail on a later page.
            Ok(Event::Init | Event::InitApply(_)) => {}
            Ok(_) => *failures.lock() = Failures::default(),
            Err(error) if is_fault(error) => failures.lock().record(clock.monotonic()),
            Err(_) => {}
        });
        Source { plural: source.plural, events: events.boxed() }
    }
}

/// The times of the first and the latest of a series of failures.
#[derive(Default)]
struct Failures(Option<(Duration, Duration)>);

impl Failures {
    fn record(&mut self, now: Duration) {
        self.0 = Some((self.ongoing(now).map_or(now, |(first, _)| first), now));
    }

    fn persist(&self, now: Duration) -> bool {
        self.ongoing(now).is_some_and(|(first, latest)| WATCH_TIMEOUT <= latest - first)
    }

    fn ongoing(&self, now: Duration) -> Option<(Duration, Duration)> {
        self.0.filter(|(_, latest)| now.saturating_sub(*latest) < WATCH_RECOVERY)
    }
}

/// A CRD that is not installed (404), an expired resource version (410) and a connection that a proxy closed are
/// all part of normal operation.
fn is_fault(error: &watcher::Error) -> bool {
    match error {
        watcher::Error::WatchError(status)
        | watcher::Error::InitialListFailed(kube::Error::Api(status))
        | watcher::Error::WatchStartFailed(kube::Error::Api(status))
        | watcher::Error::WatchFailed(kube::Error::Api(status)) => !matches!(status.code, 404 | 410),
        watcher::Error::WatchFailed(kube::Error::ReadEvents(_)) => false,
        _ => true,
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
        let probes = Probes { health: Arc::default(), registry: Arc::default(), clock: clock.clone() };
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
