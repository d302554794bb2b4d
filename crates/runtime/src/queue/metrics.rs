//! The metrics of a queue and of its reconciles, with controller-runtime's names, labels and buckets.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use super::Outcome;
use crate::metrics::{DECADES, Family, Registry};

const CONTROLLER: &[&str] = &["controller"];
const QUEUE: &[&str] = &["name", "controller"];
const RECONCILE_SECONDS: &[f64] = &[
    0.005, 0.01, 0.025, 0.05, 0.1, 0.15, 0.2, 0.25, 0.3, 0.35, 0.4, 0.45, 0.5, 0.6, 0.7, 0.8, 0.9, 1.0, 1.25,
    1.5, 1.75, 2.0, 2.5, 3.0, 3.5, 4.0, 4.5, 5.0, 6.0, 7.0, 8.0, 9.0, 10.0, 15.0, 20.0, 25.0, 30.0, 40.0,
    50.0, 60.0,
];

tokio::task_local! {
    static RUN: Run;
}

struct Run {
    controller: Option<&'static str>,
    remark: Cell<Option<Remark>>,
}

/// A note that a reconcile leaves about itself, so that the metrics count it correctly as an error or not. It does not
/// affect when the key runs again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Remark {
    /// The reconcile read from a cache that was behind, so its retry does not count as an error.
    Stale,
    /// The reconcile counts as an error, even if the object is not retried before its next interval.
    Failed,
}

impl Remark {
    /// Leaves this note for the metrics of the reconcile that this task runs, if any. [`Remark::Failed`] overrides
    /// [`Remark::Stale`].
    pub fn record(self) {
        let _ = RUN.try_with(|run| run.remark.set(run.remark.get().max(Some(self))));
    }
}

/// Returns the name of the controller whose reconcile this task runs, if its queue reports metrics.
pub fn current_controller() -> Option<&'static str> {
    RUN.try_with(|run| run.controller).ok().flatten()
}

/// Runs a reconcile, and returns its result with the [`Remark`] that it has left for the metrics, if any.
pub(super) async fn remarked<T>(
    controller: Option<&'static str>,
    reconcile: impl Future<Output = T>,
) -> (T, Option<Remark>) {
    let run = Run { controller, remark: Cell::new(None) };
    RUN.scope(run, async { (reconcile.await, RUN.with(|run| run.remark.get())) }).await
}

/// The names of the one or two controllers that share a work queue, for the labels of its metrics. The first gives the
/// queue its name.
#[derive(Debug)]
pub struct Controllers<K> {
    first: &'static str,
    second: Option<(&'static str, Selects<K>)>,
}

type Selects<K> = fn(&K) -> bool;

impl<K> Controllers<K> {
    /// One controller for all keys.
    pub fn new(name: &'static str) -> Self {
        Self { first: name, second: None }
    }

    /// Adds a second controller, `name`. The metrics count the keys that `selects` accepts under it.
    #[must_use]
    pub fn and(self, name: &'static str, selects: Selects<K>) -> Self {
        Self { second: Some((name, selects)), ..self }
    }

    /// The queue's name.
    pub fn name(&self) -> &'static str {
        self.first
    }

    pub(super) fn of(&self, key: &K) -> &'static str {
        self.second.filter(|(_, selects)| selects(key)).map_or(self.first, |(name, _)| name)
    }

    fn all(&self) -> impl Iterator<Item = &'static str> {
        std::iter::once(self.first).chain(self.second.map(|(name, _)| name))
    }
}

/// The state of a work queue at the moment when its metrics are scraped.
pub(super) struct Sample {
    pub(super) depth: usize,
    pub(super) adds: u64,
    /// The controller and the age of each run.
    pub(super) runs: Vec<(&'static str, Duration)>,
}

pub(super) struct Meter<K> {
    pub(super) controllers: Controllers<K>,
    limit: usize,
    reconciles: Arc<Family>,
    errors: Arc<Family>,
    panics: Arc<Family>,
    time: Arc<Family>,
    active: Arc<Family>,
    workers: Arc<Family>,
    depth: Arc<Family>,
    adds: Arc<Family>,
    retries: Arc<Family>,
    waited: Arc<Family>,
    worked: Arc<Family>,
    unfinished: Arc<Family>,
    longest: Arc<Family>,
}

impl<K> Meter<K> {
    /// Registers the metrics of a work queue and its reconciles, with controller-runtime's names. `limit` is how many
    /// reconciles may run at once.
    pub(super) fn new(registry: &Registry, controllers: Controllers<K>, limit: usize) -> Self {
        let counter = |name, labels, help| registry.counter(name, help, labels);
        let gauge = |name, labels, help| registry.gauge(name, help, labels);
        let histogram = |name, labels, bounds, help| registry.histogram(name, help, labels, bounds);
        Self {
            controllers,
            limit,
            reconciles: counter(
                "controller_runtime_reconcile_total",
                &["controller", "result"],
                "Reconciles by result: success, requeue_after, requeue or error.",
            ),
            errors: counter(
                "controller_runtime_reconcile_errors_total",
                CONTROLLER,
                "Reconciles that failed.",
            ),
            panics: counter(
                "controller_runtime_reconcile_panics_total",
                CONTROLLER,
                "Reconciles that panicked.",
            ),
            time: histogram(
                "controller_runtime_reconcile_time_seconds",
                CONTROLLER,
                RECONCILE_SECONDS,
                "Duration of reconciles.",
            ),
            active: gauge("controller_runtime_active_workers", CONTROLLER, "Reconciles that are running."),
            workers: gauge(
                "controller_runtime_max_concurrent_reconciles",
                CONTROLLER,
                "Reconciles that may run at once, apart from deletions.",
            ),
            depth: gauge("workqueue_depth", QUEUE, "Current depth of workqueue"),
            adds: counter(
                "workqueue_adds_total",
                QUEUE,
                "Times that an object became ready for a reconcile.",
            ),
            retries: counter(
                "workqueue_retries_total",
                QUEUE,
                "Reconciles that are repeated after a backoff.",
            ),
            waited: histogram(
                "workqueue_queue_duration_seconds",
                QUEUE,
                DECADES,
                "Time that a ready object waited for its reconcile.",
            ),
            worked: histogram(
                "workqueue_work_duration_seconds",
                QUEUE,
                DECADES,
                "Duration of a queue's reconciles.",
            ),
            unfinished: gauge(
                "workqueue_unfinished_work_seconds",
                QUEUE,
                "Sum of the ages of the reconciles that are still running.",
            ),
            longest: gauge(
                "workqueue_longest_running_processor_seconds",
                QUEUE,
                "Age of the oldest reconcile that is still running.",
            ),
        }
    }

    /// Creates the series at zero, so that a rate includes the first error. A replica that does not lead does not call
    /// this, because sums would include its series.
    pub(super) fn start(&self) {
        for controller in self.controllers.all() {
            for result in ["error", "requeue", "requeue_after", "success"] {
                self.reconciles.add(&[controller, result], 0.0);
            }
            self.errors.add(&[controller], 0.0);
            self.panics.add(&[controller], 0.0);
            self.workers.set(&[controller], self.limit as f64);
        }
        self.retries.add(&[self.controllers.first; 2], 0.0);
    }

    pub(super) fn waited(&self, time: Duration) {
        self.waited.observe(&[self.controllers.first; 2], time.as_secs_f64());
    }

    /// Counts a reconcile that has ended. `outcome` is `None` after a panic.
    pub(super) fn finished(&self, key: &K, outcome: Option<Outcome>, remark: Option<Remark>, took: Duration) {
        let controller = self.controllers.of(key);
        let queue = [self.controllers.first; 2];
        let result = match (outcome, remark) {
            (Some(Outcome::Retry), Some(Remark::Stale)) => "requeue",
            (None | Some(Outcome::Retry), _) | (_, Some(Remark::Failed)) => "error",
            (Some(Outcome::After(_)), _) => "requeue_after",
            (Some(Outcome::Done), _) => "success",
        };

        self.reconciles.increment(&[controller, result]);
        self.errors.add(&[controller], f64::from(result == "error"));
        self.panics.add(&[controller], f64::from(outcome.is_none()));
        self.retries.add(&queue, f64::from(matches!(outcome, None | Some(Outcome::Retry))));
        self.time.observe(&[controller], took.as_secs_f64());
        self.worked.observe(&queue, took.as_secs_f64());
    }

    pub(super) fn show(&self, Sample { depth, adds, runs }: &Sample) {
        let queue = [self.controllers.first; 2];
        let ages = || runs.iter().map(|(_, age)| *age);
        self.depth.set(&queue, *depth as f64);
        self.adds.set(&queue, *adds as f64);
        self.unfinished.set(&queue, ages().sum::<Duration>().as_secs_f64());
        self.longest.set(&queue, ages().max().unwrap_or_default().as_secs_f64());
        for controller in self.controllers.all() {
            self.active
                .set(&[controller], runs.iter().filter(|(name, _)| *name == controller).count() as f64);
        }
    }
}
