//! The state that all resources in one store share: the engine, the clock, and the batched requests to the
//! engine.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use coffer_types::time::Clock;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::kv::{Kv, Revision, catch_panic};
use crate::round_trips::RoundTrips;

/// How often the store is requested to report a watch's revision while a read waits for its cache to catch up.
pub const PROGRESS_PERIOD: Duration = Duration::from_millis(100);

/// The state that all resources in one key-value store share: its client, the clock, and the batched requests to it.
pub(crate) struct Shared {
    pub(crate) kv: Arc<dyn Kv>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) round_trips: RoundTrips,
    pub(crate) progress: ProgressRequests,
    compacted: AtomicI64,
}

impl Shared {
    /// Creates the shared state of `kv`. `probe` is the key that is read to learn the current revision; it need not
    /// exist.
    pub(crate) fn new(kv: Arc<dyn Kv>, clock: Arc<dyn Clock>, probe: Bytes) -> Self {
        Self {
            round_trips: RoundTrips::new(kv.clone(), probe),
            progress: ProgressRequests::new(kv.clone(), clock.clone()),
            compacted: AtomicI64::new(0),
            kv,
            clock,
        }
    }

    /// The revision to which the store has been compacted. The cache serves no earlier one, so that it agrees
    /// with the store.
    pub(crate) fn compacted(&self) -> Revision {
        self.compacted.load(Ordering::Relaxed)
    }

    /// Records that the store's history before `revision` has been compacted.
    pub(crate) fn note_compacted(&self, revision: Revision) {
        self.compacted.fetch_max(revision, Ordering::Relaxed);
    }
}

/// Requests that the store report the revision that a watch has reached, for as long as a read waits for that watch's
/// cache. An idle cache has no other way to learn that it is current.
pub(crate) struct ProgressRequests {
    inner: Arc<ProgressInner>,
}

struct ProgressInner {
    kv: Arc<dyn Kv>,
    clock: Arc<dyn Clock>,
    waiting: Mutex<ProgressWaiting>,
    /// Wakes the requesting task when a new read starts to wait.
    new_waiter: Notify,
}

#[derive(Default)]
struct ProgressWaiting {
    /// The number of waiting reads for each watch, by the first key of its range.
    by_start: BTreeMap<Bytes, usize>,
    task_running: bool,
}

/// Keeps the store reporting the revision that one watch has reached, until it is dropped.
pub(crate) struct ProgressGuard {
    progress: Arc<ProgressInner>,
    start: Bytes,
}

impl ProgressRequests {
    fn new(kv: Arc<dyn Kv>, clock: Arc<dyn Clock>) -> Self {
        let inner = ProgressInner { kv, clock, waiting: Mutex::default(), new_waiter: Notify::new() };
        Self { inner: Arc::new(inner) }
    }

    /// Requests the revision reached by the watch whose range begins at the key `start`, now and then every
    /// [`PROGRESS_PERIOD`]. Other watches are left alone, because each report makes a cache take its locks and wake its
    /// readers.
    pub(crate) fn request(&self, start: Bytes) -> ProgressGuard {
        let must_start_task = {
            let mut waiting = self.inner.waiting.lock();
            *waiting.by_start.entry(start.clone()).or_default() += 1;
            !std::mem::replace(&mut waiting.task_running, true)
        };
        self.inner.new_waiter.notify_one();
        if must_start_task {
            tokio::spawn(request_while_wanted(self.inner.clone()));
        }
        ProgressGuard { progress: self.inner.clone(), start }
    }
}

impl Drop for ProgressGuard {
    fn drop(&mut self) {
        let mut waiting = self.progress.waiting.lock();
        if let Some(count) = waiting.by_start.get_mut(&self.start) {
            *count -= 1;
            if *count == 0 {
                waiting.by_start.remove(&self.start);
            }
        }
    }
}

async fn request_while_wanted(progress: Arc<ProgressInner>) {
    loop {
        tokio::select! {
            () = progress.new_waiter.notified() => {}
            () = progress.clock.sleep(PROGRESS_PERIOD) => {}
        }
        let starts: Vec<Bytes> = {
            let mut waiting = progress.waiting.lock();
            if waiting.by_start.is_empty() {
                waiting.task_running = false;
                return;
            }
            waiting.by_start.keys().cloned().collect()
        };
        for start in starts {
            if let Err(error) = catch_panic(progress.kv.request_progress(&start)).await {
                tracing::debug!(%error, "the watch progress request failed");
            }
        }
    }
}
