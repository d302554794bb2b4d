//! The registry of a cache's watchers, and the dispatch of changes to them.
//!
//! Dispatching never blocks. A watcher that does not keep up falls back to reading the history at its own
//! pace, and is ended only when the history no longer has its next change. Its memory is thus bounded, and it
//! does not slow other watchers.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::task::Waker;

use parking_lot::Mutex;

use super::history::{Change, MAX_QUEUED, MAX_QUEUED_BYTES};
use crate::kv::Revision;

/// The keys whose changes are dispatched to a watcher. The watcher applies label and field selectors itself.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) enum Scope {
    /// Every object of the resource.
    All,
    /// The objects of one namespace, given as `<namespace>/`.
    Namespace(Box<[u8]>),
    /// One object, given as `<namespace>/<name>` or `<name>`.
    Object(Box<[u8]>),
}

impl Scope {
    pub(crate) fn contains(&self, tail: &[u8]) -> bool {
        match self {
            Self::All => true,
            Self::Namespace(prefix) => tail.starts_with(prefix),
            Self::Object(only) => tail == &**only,
        }
    }
}

/// The part of a watcher that it shares with the cache.
#[derive(Default)]
pub(crate) struct Handle {
    pub(crate) queue: Mutex<Queue>,
}

/// The changes that have been dispatched to a watcher and that it has not taken yet.
#[derive(Default)]
pub(crate) struct Queue {
    pub(crate) changes: VecDeque<Arc<Change>>,
    /// The total size of the objects in `changes`.
    pub(crate) bytes: usize,
    pub(crate) mode: Mode,
    /// The watcher's waker. It is kept after use, because the next one is nearly always the same.
    waker: Option<Waker>,
    /// Whether the watcher is waiting and has not been woken yet.
    asleep: bool,
}

impl Queue {
    /// Registers `waker` for the next change, after the watcher has found the queue empty.
    pub(crate) fn fall_asleep(&mut self, waker: &Waker) {
        match &mut self.waker {
            Some(known) => known.clone_from(waker),
            none => *none = Some(waker.clone()),
        }
        self.asleep = true;
    }

    fn wake(&mut self) {
        if std::mem::take(&mut self.asleep)
            && let Some(waker) = &self.waker
        {
            waker.wake_by_ref();
        }
    }
}

/// Where a watcher gets its changes from.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    /// The watcher is new, or its queue has overflowed. It empties the queue, and then reads the changes that it has
    /// missed from the cache's history.
    #[default]
    Behind,
    /// The watcher has caught up, and new changes are added to its queue.
    Live,
    /// The watch has ended, and receives no more changes.
    Ended,
}

impl Handle {
    /// Queues a change for a watcher that has caught up. If the queue is full, the watcher is marked as behind instead,
    /// and later reads the change from the cache's history.
    fn push(&self, change: &Arc<Change>) {
        let mut queue = self.queue.lock();
        if queue.mode == Mode::Live {
            if queue.changes.len() < MAX_QUEUED && queue.bytes < MAX_QUEUED_BYTES {
                queue.bytes += change.bytes();
                queue.changes.push_back(change.clone());
            } else {
                queue.mode = Mode::Behind;
            }
        }
        queue.wake();
    }

    fn end(&self) {
        let mut queue = self.queue.lock();
        queue.mode = Mode::Ended;
        queue.wake();
    }
}

/// All watchers of a cache.
#[derive(Default)]
pub(crate) struct Watchers {
    scopes: HashMap<Scope, HashMap<u64, Arc<Handle>>>,
    next_id: u64,
    /// Every change up to this revision has been dispatched.
    pub(crate) dispatched: Revision,
}

impl Watchers {
    /// Registers a watcher, and returns its ID and its queue. It first catches up from the cache's history of changes.
    pub(crate) fn add(&mut self, scope: Scope) -> (u64, Arc<Handle>) {
        self.next_id += 1;
        let handle = Arc::new(Handle::default());
        self.scopes.entry(scope).or_default().insert(self.next_id, handle.clone());
        (self.next_id, handle)
    }

    pub(crate) fn remove(&mut self, scope: &Scope, id: u64) {
        if let Some(handles) = self.scopes.get_mut(scope) {
            handles.remove(&id);
            if handles.is_empty() {
                self.scopes.remove(scope);
            }
        }
    }

    /// Offers each change to the watchers whose scope contains its object.
    pub(crate) fn dispatch(&mut self, changes: &[Arc<Change>]) {
        for change in changes {
            let namespace = change.tail.iter().position(|byte| *byte == b'/');
            let namespace = namespace.map(|slash| Scope::Namespace(change.tail[..=slash].into()));
            let object = Scope::Object(change.tail.clone());
            for scope in [Some(Scope::All), namespace, Some(object)].into_iter().flatten() {
                for handle in self.scopes.get(&scope).into_iter().flat_map(HashMap::values) {
                    handle.push(change);
                }
            }
            self.dispatched = self.dispatched.max(change.revision);
        }
    }

    /// Ends all watches, because the cache is being rebuilt or closed.
    pub(crate) fn end_all(&mut self) {
        for handle in self.scopes.drain().flat_map(|(_, handles)| handles.into_values()) {
            handle.end();
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.scopes.values().map(HashMap::len).sum()
    }
}
