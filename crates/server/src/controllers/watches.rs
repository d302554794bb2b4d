//! The watches of one controller, and the keys that wait until their caches are confirmed to be current.
//!
//! Keys with the same inputs share a queue. A queue takes a batch of keys, sends one query to the watch of each input,
//! and releases the batch once all have responded. A watch that is behind thus holds only the keys that depend on it.

use std::collections::{BTreeMap, BTreeSet};

use coffer_auth::ports::{GroupResource, Objects, Watched};
use futures::StreamExt as _;
use futures::channel::mpsc;
use futures::stream::{AbortHandle, BoxStream, SelectAll, abortable};

use super::{Controller, Key};

/// How many keys are reconciled concurrently, after one confirmation.
pub(super) const MAX_BATCH: usize = 32;

/// The result of [`Controller::inputs`].
pub(super) type Inputs = Option<Vec<GroupResource>>;

#[derive(Default)]
pub(super) struct Watches {
    /// The items of all watches.
    pub(super) items: SelectAll<BoxStream<'static, (GroupResource, Watched)>>,
    open: BTreeMap<GroupResource, Watch>,
    queues: BTreeMap<Inputs, Queue>,
    /// The number of the last query.
    queries: u64,
}

struct Watch {
    queries: mpsc::UnboundedSender<u64>,
    end: AbortHandle,
}

#[derive(Default)]
struct Queue {
    /// The keys for which no query has been sent yet.
    waiting: BTreeSet<Key>,
    batch: Option<Batch>,
}

impl Queue {
    fn is_empty(&self) -> bool {
        self.batch.is_none() && self.waiting.is_empty()
    }
}

struct Batch {
    keys: Vec<Key>,
    query: u64,
    unconfirmed: BTreeSet<GroupResource>,
}

impl Watches {
    /// Starts and ends watches, so that exactly `wanted` are open. Returns whether that has changed anything.
    pub(super) fn keep(
        &mut self,
        wanted: &[GroupResource],
        controller: &dyn Controller,
        objects: &dyn Objects,
    ) -> bool {
        let wanted = BTreeSet::from_iter(wanted);
        if wanted.iter().copied().eq(self.open.keys()) {
            return false;
        }

        for (resource, watch) in self.open.extract_if(.., |resource, _| !wanted.contains(resource)) {
            watch.end.abort();
            for batch in self.queues.values_mut().filter_map(|queue| queue.batch.as_mut()) {
                batch.unconfirmed.remove(&resource);
            }
        }
        for resource in wanted {
            self.open.entry(resource.clone()).or_insert_with(|| {
                let (queries, received) = mpsc::unbounded();
                let items =
                    objects.watch_confirmed(resource, controller.interest(resource), received.boxed());
                let resource = resource.clone();
                let (items, end) = abortable(items.map(move |item| (resource.clone(), item)));
                self.items.push(items.boxed());
                Watch { queries, end }
            });
        }
        true
    }

    pub(super) fn enqueue(&mut self, inputs: Inputs, key: Key) {
        self.queues.entry(inputs).or_default().waiting.insert(key);
    }

    /// Whether no key is queued.
    pub(super) fn is_idle(&self) -> bool {
        self.queues.values().all(Queue::is_empty)
    }

    /// Drops the keys that wait for `inputs`.
    pub(super) fn clear(&mut self, inputs: &Inputs) {
        self.queues.remove(inputs);
    }

    /// Sends the queries for the next batch of each queue that has none.
    pub(super) fn query(&mut self) {
        self.queues.retain(|_, queue| !queue.is_empty());
        for (inputs, queue) in self.queues.iter_mut().filter(|(_, queue)| queue.batch.is_none()) {
            self.queries += 1;
            let watches = match inputs {
                Some(inputs) => {
                    Vec::from_iter(inputs.iter().filter_map(|input| self.open.get_key_value(input)))
                }
                None => Vec::from_iter(&self.open),
            };
            watches.iter().for_each(|(_, watch)| watch.query(self.queries));

            let keys = std::iter::from_fn(|| queue.waiting.pop_first()).take(MAX_BATCH).collect();
            let unconfirmed = watches.into_iter().map(|(resource, _)| resource.clone()).collect();
            queue.batch = Some(Batch { keys, query: self.queries, unconfirmed });
        }
    }

    /// Sends a query for which no key waits. Its response shows that the store is within reach.
    pub(super) fn probe(&mut self) {
        self.queries += 1;
        if let Some(watch) = self.open.values().next() {
            watch.query(self.queries);
        }
    }

    /// Records that the watch of `resource` has responded to `query`, and so to every earlier one.
    pub(super) fn confirm(&mut self, resource: &GroupResource, query: u64) {
        let batches = self.queues.values_mut().filter_map(|queue| queue.batch.as_mut());
        for batch in batches.filter(|batch| batch.query <= query) {
            batch.unconfirmed.remove(resource);
        }
    }

    /// Takes the oldest batch of keys whose inputs are all confirmed.
    pub(super) fn take_confirmed(&mut self) -> Option<(Inputs, Vec<Key>)> {
        let confirmed = self.queues.iter_mut().filter_map(|(inputs, queue)| {
            let batch = queue.batch.as_ref().filter(|batch| batch.unconfirmed.is_empty())?;
            Some((batch.query, inputs, queue))
        });
        let (_, inputs, queue) = confirmed.min_by_key(|(query, ..)| *query)?;
        Some((inputs.clone(), queue.batch.take()?.keys))
    }
}

impl Watch {
    fn query(&self, number: u64) {
        // This fails only if the watch has ended, and then nothing is confirmed.
        let _ = self.queries.unbounded_send(number);
    }
}
