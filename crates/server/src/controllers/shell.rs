//! Runs a controller: passes it its events, has it reconcile what they affect, and retries after failures.
//!
//! A key is reconciled only on a cache that has every change which the store had when the key was queued. That includes
//! the controller's own earlier writes, so no action is repeated because its result has not arrived yet.

use std::collections::VecDeque;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use coffer_auth::authz::rbac::PolicyKind;
use coffer_auth::authz::{NodeAuthorizer, Rbac};
use coffer_auth::ports::{GroupResource, Interest, Objects, ServedResource, Watched};
use coffer_types::time::{Clock, backoff};
use futures::future::join_all;
use futures::{FutureExt as _, StreamExt as _};

use super::perform::{Outcome, perform};
use super::timers::{PROBE_INTERVAL, Timers};
use super::watches::{Inputs, MAX_BATCH, Watches};
use super::{Action, Controller, Event, Key, core};

/// The interval of the periodic resync, which also picks up newly served resources, as in upstream's garbage
/// collector.
const RESYNC: Duration = Duration::from_secs(30);
/// The delay of the resync after a failure. It doubles with each failure in a row.
const FIRST_RETRY: Duration = Duration::from_millis(500);
const LONGEST_RETRY: Duration = Duration::from_secs(60);

/// A controller's deletion that fails with a server error after this long counts as timed out, and the other keys of
/// its queue are postponed. It is the shortest timeout that a webhook can have.
const TIMED_OUT: Duration = Duration::from_secs(1);

/// What the shell does next.
enum Work {
    Event(Event),
    /// Keys whose inputs are confirmed to be current.
    Reconcile(Inputs, Vec<Key>),
}

/// Runs a controller until the future is dropped: watches its resources, passes it each change, timer and periodic
/// resync, and performs the actions that it returns.
pub async fn run(controller: Box<dyn Controller>, objects: Arc<dyn Objects>, clock: Arc<dyn Clock>) {
    let mut resync = clock.sleep(RESYNC);
    let mut probe = clock.sleep(PROBE_INTERVAL);
    let mut shell = Shell {
        controller,
        objects,
        timers: Timers::new(Arc::clone(&clock)),
        clock,
        watches: Watches::default(),
        chosen_from: None,
        failures: 0,
        retry_planned: false,
    };

    loop {
        shell.choose_watches().await;
        shell.watches.query();
        if let Some((inputs, keys)) = shell.watches.take_confirmed() {
            shell.handle_catching_panics(Work::Reconcile(inputs, keys)).await;
            // A batch can run without waiting for anything.
            tokio::task::yield_now().await;
            continue;
        }

        let event = tokio::select! {
            Some((resource, item)) = shell.watches.items.next() => match item {
                Watched::Changed(change) => Event::Changed(resource, change),
                Watched::Current(query) => {
                    shell.watches.confirm(&resource, query);
                    shell.timers.note_reached();
                    continue;
                }
            },
            Some(event) = shell.timers.next() => {
                shell.retry_planned &= event != Event::Resync;
                event
            }
            () = &mut resync => {
                resync = shell.clock.sleep(RESYNC);
                Event::Resync
            }
            () = &mut probe => {
                probe = shell.clock.sleep(PROBE_INTERVAL);
                if !shell.timers.is_empty() {
                    shell.watches.probe();
                }
                continue;
            }
        };
        shell.handle_catching_panics(Work::Event(event)).await;
    }
}

/// Runs one controller, which does no I/O itself: performs its actions, and keeps its watches, timers and retries.
struct Shell {
    controller: Box<dyn Controller>,
    objects: Arc<dyn Objects>,
    clock: Arc<dyn Clock>,
    watches: Watches,
    /// The served resources from which the watches were chosen, or `None` if they must be chosen again.
    chosen_from: Option<Arc<[ServedResource]>>,
    timers: Timers,
    /// The number of failures in a row, which sets the backoff.
    failures: u32,
    /// Whether a retry is among the timers. A lasting failure would otherwise add one with each resync.
    retry_planned: bool,
}

impl Shell {
    /// Starts and ends watches if the served resources or the controller's needs have changed.
    async fn choose_watches(&mut self) {
        let served = self.objects.served();
        if self.chosen_from.as_ref().is_some_and(|chosen_from| Arc::ptr_eq(chosen_from, &served)) {
            return;
        }
        let wanted = self.controller.watches(&served);
        self.chosen_from = Some(served);
        if self.watches.keep(&wanted, &*self.controller, &*self.objects) {
            self.handle_catching_panics(Work::Event(Event::Watching(wanted))).await;
        }
    }

    /// Does some work. If that panics, the work is lost and a resync is scheduled.
    async fn handle_catching_panics(&mut self, work: Work) {
        let name = self.controller.name();
        if AssertUnwindSafe(self.handle(work)).catch_unwind().await.is_err() {
            tracing::error!(controller = name, "a controller panicked; it will resync");
            self.schedule_retry();
        }
    }

    async fn handle(&mut self, work: Work) {
        match work {
            Work::Event(event) => {
                let actions = self.controller.step(event);
                let sequence = self.enqueue_keys(actions);
                if !sequence.is_empty() {
                    self.perform_all(vec![sequence]).await;
                }
            }
            Work::Reconcile(inputs, keys) => {
                // A change can have given a key other inputs since it was queued.
                let (confirmed, moved): (Vec<_>, Vec<_>) =
                    keys.into_iter().partition(|key| self.controller.inputs(key) == inputs);
                moved.into_iter().for_each(|key| self.enqueue(key));

                let sequences = confirmed.iter().map(|key| self.controller.reconcile(key).into()).collect();
                let has_timed_out = self.perform_all(sequences).await;
                // One batch that succeeds says nothing about the others of a retry.
                if !self.retry_planned && self.watches.is_idle() {
                    self.failures = 0;
                }
                // A dead webhook would cost its timeout for each batch, while other queues wait. The retry brings the
                // keys back.
                if has_timed_out {
                    self.watches.clear(&inputs);
                }
            }
        }
    }

    /// Queues the keys that `actions` request, and returns the other actions.
    fn enqueue_keys(&mut self, actions: Vec<Action>) -> VecDeque<Action> {
        let mut others = VecDeque::new();
        for action in actions {
            match action {
                Action::Reconcile(key) => self.enqueue(key),
                other => others.push_back(other),
            }
        }
        others
    }

    /// Queues a key, unless it needs nothing. If the cache is stale, the missing change requests the key again.
    fn enqueue(&mut self, key: Key) {
        if !self.controller.reconcile(&key).is_empty() {
            self.watches.enqueue(self.controller.inputs(&key), key);
        }
    }

    /// Performs the sequences concurrently, and the actions of each in order, including those that follow from their
    /// results. A failure schedules a retry. Returns whether a deletion has timed out.
    async fn perform_all(&mut self, mut sequences: Vec<VecDeque<Action>>) -> bool {
        let mut has_timed_out = false;
        while sequences.iter().any(|sequence| !sequence.is_empty()) {
            let started = self.clock.monotonic();
            let mut running = Vec::new();
            for (index, sequence) in sequences.iter_mut().enumerate() {
                for action in next_actions(sequence) {
                    let is_deletion = matches!(action, Action::Delete(..));
                    let precondition = self.controller.precondition(&action);
                    let outcome = perform(&*self.objects, &*self.clock, action, precondition);
                    running.push(outcome.map(move |outcome| (index, is_deletion, outcome)));
                }
            }

            for (index, is_deletion, outcome) in join_all(running).await {
                match outcome {
                    Ok(Outcome::Done) => {}
                    Ok(Outcome::Feedback(event)) => sequences[index].extend(self.controller.step(event)),
                    Ok(Outcome::Reconcile(key)) => self.enqueue(key),
                    Ok(Outcome::Rewatch) => self.chosen_from = None,
                    Ok(Outcome::Later(delay, event)) => self.timers.start(delay, event),
                    Err(status) => {
                        let error = crate::cause::for_log(&status);
                        let controller = self.controller.name();
                        tracing::warn!(controller, error, "an action failed and will be retried");
                        self.schedule_retry();
                        let is_late = started + TIMED_OUT <= self.clock.monotonic();
                        has_timed_out |= is_deletion && 500 <= status.code && is_late;
                    }
                }
            }
        }
        has_timed_out
    }

    /// Schedules a resync with exponential backoff, unless one is already scheduled.
    fn schedule_retry(&mut self) {
        if std::mem::replace(&mut self.retry_planned, true) {
            return;
        }
        let delay = backoff(FIRST_RETRY, LONGEST_RETRY, self.failures);
        self.failures = self.failures.saturating_add(1);
        self.timers.start(delay, Event::Resync);
    }
}

/// Takes the first action of a sequence. Adjacent creations are independent, so they are taken together, and the store
/// can sync them at once.
fn next_actions(sequence: &mut VecDeque<Action>) -> Vec<Action> {
    let creations =
        sequence.iter().take(MAX_BATCH).take_while(|action| matches!(action, Action::Create(..))).count();
    sequence.drain(..creations.max(1).min(sequence.len())).collect()
}

/// Feeds roles and bindings to the RBAC authorizer until the future is dropped. Sets `ready` once all four kinds have
/// been listed.
pub async fn feed_policy(rbac: Arc<Rbac>, objects: Arc<dyn Objects>, ready: Arc<AtomicBool>) {
    let streams = PolicyKind::ALL.map(|kind| {
        let resource = GroupResource::new(coffer_auth::authz::bootstrap::GROUP, kind.resource());
        objects.watch(&resource, Interest::Whole).map(move |change| (kind, change)).boxed()
    });
    let mut changes = futures::stream::select_all(streams);
    let mut seen: Vec<PolicyKind> = Vec::new();
    while let Some((kind, change)) = changes.next().await {
        rbac.apply(kind, &change);
        if !seen.contains(&kind) {
            seen.push(kind);
        }
        if seen.len() == PolicyKind::ALL.len() {
            ready.store(true, Ordering::Release);
        }
    }
}

/// Feeds pods to the Node authorizer, which derives from them what each node may read, until the future is dropped.
pub async fn feed_node_graph(node: Arc<NodeAuthorizer>, objects: Arc<dyn Objects>) {
    let mut pods = objects.watch(&core("pods"), Interest::Whole);
    while let Some(change) = pods.next().await {
        node.apply(&change);
    }
}
