//! The shell of the queue: waits, wakes and spawns.

use std::fmt::Debug;
use std::future::Future;
use std::hash::Hash;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use coffer_types::time::Clock;
use futures::FutureExt;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::core::{Next, Queue, QueueConfig, Urgency};
use super::metrics::{Controllers, Meter, Sample, remarked};
use crate::lease::within_term;
use crate::metrics::Registry;

/// The result of a handler, which decides when its key runs again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The key does not run again until it is added.
    Done,
    /// The key runs again after this time.
    After(Duration),
    /// The run failed, so the key runs again after its back-off.
    Retry,
}

/// One run of a key, as it is passed to the handler.
#[derive(Debug, Clone)]
pub struct Work<K> {
    /// The key to reconcile.
    pub key: K,
    /// Why it runs now.
    pub urgency: Urgency,
    /// How long it was ready before it ran.
    pub waited: Duration,
    /// Cancelled at shutdown, and when the key is added as a deletion during this run. A handler that is waiting
    /// for a store should then give up.
    pub cancelled: CancellationToken,
}

/// The state of a queue that is being run, for probes and metrics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct QueueStatus {
    /// How many keys are ready and wait for their turn.
    pub depth: usize,
    /// The age of the oldest run.
    pub longest_run: Duration,
    /// How long the queue's own loop has ignored new or due work, which shows that it is stuck. Keys that wait for a
    /// concurrency limit do not count, so slow handlers leave this at zero.
    pub unattended: Duration,
}

/// A controller's work queue, which many tasks feed and one [`WorkQueue::run`] empties. Each key `K` is in a lane `L`:
/// a group with its own concurrency limit, such as the keys of one store.
pub struct WorkQueue<K, L> {
    clock: Arc<dyn Clock>,
    state: Mutex<State<K, L>>,
    changed: Notify,
    paused: watch::Receiver<bool>,
    meter: OnceLock<Meter<K>>,
}

struct State<K, L> {
    queue: Queue<K, L>,
    /// The token that cancels the run, for each key that is running.
    tokens: std::collections::HashMap<K, CancellationToken>,
    /// Whether [`WorkQueue::run`] hands out work.
    active: bool,
    /// When a key was first added or finished since [`WorkQueue::run`] last looked for work. Its age shows a stuck
    /// loop.
    unseen: Option<Duration>,
}

impl<K, L> WorkQueue<K, L>
where
    K: Clone + Eq + Hash + Ord + Debug + Send + 'static,
    L: Clone + Eq + Hash + Debug + Send + 'static,
{
    /// An empty queue.
    pub fn new(config: QueueConfig, clock: Arc<dyn Clock>) -> Self {
        let state = State {
            queue: Queue::new(config),
            tokens: std::collections::HashMap::new(),
            active: false,
            unseen: None,
        };
        let paused = watch::channel(false).1;
        Self { clock, state: Mutex::new(state), changed: Notify::new(), paused, meter: OnceLock::new() }
    }

    /// Bounds the extra keys that a full queue starts for idle, healthy stores to twice `reserve`, and shares the queue
    /// fairly between tenants. `tenant` returns a key's owner, such as a hash of its namespace.
    /// [`Queue::with_reserves`] has the rules.
    #[must_use]
    pub fn with_reserves(self, reserve: usize, tenant: fn(&K) -> u64) -> Self {
        let mut state = self.state.into_inner();
        state.queue = state.queue.with_reserves(reserve, tenant);
        Self { state: Mutex::new(state), ..self }
    }

    /// Starts no work while `paused` is true. Work that has started continues.
    #[must_use]
    pub fn with_pause(self, paused: watch::Receiver<bool>) -> Self {
        Self { paused, ..self }
    }

    /// Reports the `workqueue_*` and `controller_runtime_*` metrics. `limit` is how many keys can run at once.
    pub fn export(self: &Arc<Self>, registry: &Registry, controllers: Controllers<K>, limit: usize) {
        self.meter.get_or_init(|| Meter::new(registry, controllers, limit));
        let queue = Arc::downgrade(self);
        registry.on_render(move || {
            if let Some(queue) = queue.upgrade()
                && let Some(meter) = queue.meter.get()
            {
                meter.show(&queue.sample(&meter.controllers));
            }
        });
    }

    fn sample(&self, controllers: &Controllers<K>) -> Sample {
        let state = self.state.lock();
        let now = self.clock.monotonic();
        let run = |key| Some((controllers.of(key), now.saturating_sub(state.queue.running_since(key)?)));
        Sample {
            // A queue that is paused or not being run reports no depth, because its keys are not being delayed.
            depth: if state.active { state.queue.depth() } else { 0 },
            adds: state.queue.adds,
            runs: state.tokens.keys().filter_map(run).collect(),
        }
    }

    /// Queues `key` to run as soon as possible. A deletion cancels the key's current run.
    pub fn add(&self, key: K, lane: L, urgency: Urgency) {
        let now = self.clock.monotonic();
        let mut state = self.state.lock();
        if urgency == Urgency::Deletion
            && let Some(token) = state.tokens.get(&key)
        {
            token.cancel();
        }
        state.queue.add(key, lane, urgency, now);
        state.unseen.get_or_insert(now);
        drop(state);
        self.changed.notify_one();
    }

    /// Schedules `key` to run after `delay`.
    pub fn add_after(&self, key: K, lane: L, delay: Duration) {
        self.state.lock().queue.add_after(key, lane, delay, self.clock.monotonic());
        self.changed.notify_one();
    }

    /// Drops whatever is planned for `key`.
    pub fn forget(&self, key: &K) {
        self.state.lock().queue.forget(key);
    }

    /// How many keys are ready and wait for their turn.
    pub fn depth(&self) -> usize {
        self.state.lock().queue.depth()
    }

    /// Returns the queue's state for probes and metrics, or `None` while it hands out no work: before
    /// [`WorkQueue::run`], while it is paused and after its shutdown.
    pub fn status(&self) -> Option<QueueStatus> {
        let state = self.state.lock();
        let now = self.clock.monotonic();
        let age = |since: Option<Duration>| now.saturating_sub(since.unwrap_or(now));
        state.active.then(|| QueueStatus {
            depth: state.queue.depth(),
            longest_run: age(state.tokens.keys().filter_map(|key| state.queue.running_since(key)).min()),
            unattended: age(state.unseen).max(age(state.queue.next_wake())),
        })
    }

    /// Runs `handler` in a new task for each key whose turn has come, until `shutdown`. Then waits for the running
    /// tasks.
    ///
    /// A panic in the handler ends neither the queue nor the process; it counts as a failure.
    ///
    /// The `meter`, if the queue has one, records its metrics.
    pub async fn run<F, Fut>(self: Arc<Self>, shutdown: CancellationToken, handler: F)
    where
        F: Fn(Work<K>) -> Fut,
        Fut: Future<Output = Outcome> + Send + 'static,
    {
        let mut tasks = JoinSet::new();
        let mut paused = self.paused.clone();
        self.meter.get().into_iter().for_each(Meter::start);

        loop {
            // While the owner has paused the queue, nothing starts. If nobody can resume it, only the shutdown is left.
            while *paused.borrow_and_update() {
                self.state.lock().active = false;
                if !matches!(shutdown.run_until_cancelled(paused.changed()).await, Some(Ok(()))) {
                    shutdown.cancelled().await;
                    break;
                }
            }

            // Start every key that is due and fits within the concurrency limits.
            while let Some(work) = self.next(&shutdown) {
                let queue = self.clone();
                let key = work.key.clone();
                let meter = self.meter.get();
                let started = self.clock.monotonic();
                meter.into_iter().for_each(|meter| meter.waited(work.waited));
                let controller = meter.map(|meter| meter.controllers.of(&key));

                // `within_term` stops the handler if this replica's Lease runs out. The future is boxed, or each
                // wrapper would hold another copy of it.
                let task = AssertUnwindSafe(within_term(Box::pin(handler(work)))).catch_unwind();
                tasks.spawn(async move {
                    // `outcome` is `None` after a panic. `remark` is the handler's note on how the metrics should count
                    // the run.
                    let (outcome, remark) = remarked(controller, task.map(Result::ok)).await;
                    if let Some(meter) = queue.meter.get() {
                        meter.finished(
                            &key,
                            outcome,
                            remark,
                            queue.clock.monotonic().saturating_sub(started),
                        );
                    }
                    let outcome = outcome.unwrap_or_else(|| {
                        tracing::error!(?key, "reconciling panicked; retrying");
                        Outcome::Retry
                    });
                    queue.finish(&key, outcome);
                });
            }

            // Sleep until a key is added, finishes or becomes due.
            let wake = self.state.lock().queue.next_wake();
            let now = self.clock.monotonic();
            tokio::select! {
                () = shutdown.cancelled() => break,
                () = self.changed.notified() => {}
                Ok(()) = paused.changed() => {}
                Some(_) = tasks.join_next(), if !tasks.is_empty() => {}
                () = self.clock.sleep(wake.unwrap_or_default().saturating_sub(now)), if wake.is_some() => {}
            }
        }

        self.state.lock().active = false;
        while tasks.join_next().await.is_some() {}
    }

    fn next(&self, shutdown: &CancellationToken) -> Option<Work<K>> {
        if shutdown.is_cancelled() || *self.paused.borrow() {
            return None;
        }
        let mut state = self.state.lock();
        state.active = true;
        state.unseen = None;
        let taken = state.queue.take(self.clock.monotonic())?;
        let cancelled = shutdown.child_token();
        state.tokens.insert(taken.key.clone(), cancelled.clone());
        Some(Work { key: taken.key, urgency: taken.urgency, waited: taken.waited, cancelled })
    }

    fn finish(&self, key: &K, outcome: Outcome) {
        let next = match outcome {
            Outcome::Done => Next::Forget,
            Outcome::After(delay) => Next::After(delay),
            Outcome::Retry => Next::Retry,
        };
        let mut state = self.state.lock();
        state.tokens.remove(key);
        let now = self.clock.monotonic();
        state.queue.done(key, next, now);
        state.unseen.get_or_insert(now);
        drop(state);
        self.changed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use crate::clock::SystemClock;

    use super::*;

    fn queue(per_lane: usize) -> Arc<WorkQueue<u32, &'static str>> {
        let config =
            QueueConfig { per_lane, backoff_base: Duration::from_millis(5), ..QueueConfig::default() };
        Arc::new(WorkQueue::new(config, Arc::new(SystemClock::new())))
    }

    #[tokio::test]
    async fn a_panic_is_a_failure_that_is_tried_again() {
        let queue = queue(1);
        let stop = CancellationToken::new();
        let runs = Arc::new(AtomicUsize::new(0));
        queue.add(1, "s", Urgency::Fresh);
        let (counter, end) = (runs.clone(), stop.clone());
        queue
            .run(stop, move |_| {
                let (counter, end) = (counter.clone(), end.clone());
                async move {
                    assert!(0 < counter.fetch_add(1, Ordering::SeqCst), "the first try panics");
                    end.cancel();
                    Outcome::Done
                }
            })
            .await;
        assert_eq!(runs.load(Ordering::SeqCst), 2);
    }

    #[tokio::test]
    async fn a_deletion_ends_the_wait_of_its_own_key() {
        let queue = queue(1);
        let stop = CancellationToken::new();
        queue.add(1, "s", Urgency::Fresh);
        let (feeder, end) = (queue.clone(), stop.clone());
        queue
            .run(stop, move |work| {
                let (feeder, end) = (feeder.clone(), end.clone());
                async move {
                    if work.urgency == Urgency::Deletion {
                        end.cancel();
                    } else {
                        feeder.add(work.key, "s", Urgency::Deletion);
                        work.cancelled.cancelled().await;
                    }
                    Outcome::Done
                }
            })
            .await;
    }

    #[tokio::test]
    async fn a_hanging_lane_delays_only_its_own_keys() {
        let queue = queue(1);
        let stop = CancellationToken::new();
        let fast = Arc::new(AtomicUsize::new(0));
        for key in 0..100 {
            queue.add(key, "dead", Urgency::Fresh);
            queue.add(100 + key, "alive", Urgency::Fresh);
        }
        let (counter, end) = (fast.clone(), stop.clone());
        queue
            .run(stop, move |work| {
                let (counter, end) = (counter.clone(), end.clone());
                async move {
                    if work.key < 100 {
                        work.cancelled.cancelled().await;
                    } else if counter.fetch_add(1, Ordering::SeqCst) == 99 {
                        end.cancel();
                    }
                    Outcome::Done
                }
            })
            .await;
        assert_eq!(fast.load(Ordering::SeqCst), 100);
    }

    #[tokio::test]
    async fn work_is_unattended_when_the_loop_stalls_and_not_when_handlers_hang() {
        let clock = coffer_sim::clock::SimClock::default();
        let queue = Arc::new(WorkQueue::new(QueueConfig::default(), Arc::new(clock.clone())));
        let minute = Duration::from_secs(60);
        queue.add(1, "dead", Urgency::Fresh);
        queue.add(2, "dead", Urgency::Fresh);
        assert_eq!(queue.status(), None, "a standby does not run its queues");
        let mut run = Box::pin(queue.clone().run(CancellationToken::new(), |_| std::future::pending()));
        assert!((&mut run).now_or_never().is_none());
        clock.advance(minute);
        let waiting = QueueStatus { depth: 1, longest_run: minute, unattended: Duration::ZERO };
        assert_eq!(queue.status(), Some(waiting));
        queue.add(3, "alive", Urgency::Fresh);
        clock.advance(minute);
        assert_eq!(queue.status().unwrap().unattended, minute);
        assert!((&mut run).now_or_never().is_none());
        assert_eq!(queue.status().unwrap().unattended, Duration::ZERO);
    }

    #[tokio::test]
    async fn each_reconcile_is_counted_by_its_result() {
        use crate::queue::Remark;
        let hour = Outcome::After(Duration::from_secs(3600));
        for (outcome, remark, expected) in [
            (Some(Outcome::Done), None, "success"),
            (Some(hour), None, "requeue_after"),
            (Some(hour), Some(Remark::Failed), "error"),
            (Some(Outcome::Retry), None, "error"),
            (Some(Outcome::Retry), Some(Remark::Stale), "requeue"),
            (None, None, "error"),
        ] {
            let queue = queue(1);
            let stop = CancellationToken::new();
            let registry = Registry::default();
            queue.export(&registry, Controllers::new("even").and("odd", |key: &u32| key % 2 == 1), 1);
            queue.add(1, "s", Urgency::Periodic);
            queue.add(1, "s", Urgency::Fresh);
            let handler = |_| {
                stop.cancel();
                async move {
                    remark.into_iter().for_each(Remark::record);
                    outcome.expect("this case panics")
                }
            };
            queue.clone().run(stop.clone(), handler).await;
            let line = format!("reconcile_total{{controller=\"odd\",result=\"{expected}\"}} 1\n");
            assert!(registry.render().contains(&line), "{line}");
            let sum = |name| registry.values(name).iter().sum::<f64>();
            assert_eq!(["controller_runtime_reconcile_total", "workqueue_adds_total"].map(sum), [1.0; 2]);
        }
    }

    #[tokio::test]
    async fn a_delayed_key_runs_when_its_time_has_come() {
        let queue = queue(1);
        let stop = CancellationToken::new();
        let start = std::time::Instant::now();
        queue.add_after(1, "s", Duration::from_millis(30));
        let end = stop.clone();
        queue
            .run(stop, move |_| {
                end.cancel();
                async { Outcome::Done }
            })
            .await;
        assert!(Duration::from_millis(30) <= start.elapsed());
    }
}
