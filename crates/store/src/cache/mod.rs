//! The watch cache of one resource. It holds one copy of every object, sorted by key, and a history of recent
//! changes. Objects are keyed by their *tail*: `<namespace>/<name>`, or `<name>` without a namespace.
//!
//! One task (`fill.rs`) fills the cache, and requests read it. A read takes a lock only to copy a pointer
//! or a part of the history, and no lock is held across an `await`.
//!
//! Upstream, one unreadable object makes the whole resource unavailable. Here it stays in the cache, marked
//! as corrupt. Reads that would include it fail and name it, and all others are served.

mod consistency;
mod fill;
pub(crate) mod history;
pub(crate) mod list;
pub(crate) mod snapshot;
mod statistics;
pub(crate) mod watch;
pub(crate) mod watchers;

pub use self::consistency::CHECK_PERIOD;
pub use self::fill::{FIRST_PAGE, PAGE, PAGE_BYTES};
pub use self::history::{
    HISTORY_WINDOW, MAX_HISTORY, MAX_HISTORY_BYTES, MAX_QUEUED, MAX_QUEUED_BYTES, MAX_UNDONE, MIN_HISTORY,
};
pub use self::watch::{BOOKMARK_BEFORE_END, BOOKMARK_PERIOD};
pub use crate::shared::PROGRESS_PERIOD;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use coffer_types::Status;
use coffer_types::time::Clock;
use parking_lot::{Mutex, RwLock};
use tokio_util::sync::CancellationToken;

use self::history::{Change, History};
use self::snapshot::{Slot, Snapshot};
use self::watchers::Watchers;
use crate::kv::{RangeRequest, Revision};
use crate::registry::Stored;
use crate::registry::error::{not_ready, too_large_resource_version};
use crate::registry::objects::{Objects, Unreadable};
use crate::shared::Shared;

/// How long a read waits for the cache to reach a revision.
pub(crate) const FRESHNESS_WAIT: Duration = Duration::from_secs(3);
/// The `retryAfterSeconds` of a read whose revision the cache did not reach in time.
const TOO_LARGE_RETRY_AFTER: i32 = 1;

/// The watch cache of one resource.
pub(crate) struct Cache {
    pub(crate) objects: Arc<Objects>,
    pub(crate) shared: Arc<Shared>,
    /// Locked only briefly: to copy a pointer, to read a part of the history, or to apply changes.
    pub(crate) state: RwLock<State>,
    /// Locked while changes are dispatched. When both locks are needed, this one is taken before `state`.
    pub(crate) watchers: Mutex<Watchers>,
    /// Notifies waiting reads of the cache's readiness and revision.
    reached: tokio::sync::watch::Sender<Reached>,
    /// How many cached objects cannot be decrypted or decoded.
    unreadable: AtomicUsize,
    stop: CancellationToken,
}

/// The objects and the history of a cache.
pub(crate) struct State {
    /// Whether the cache has been filled and is being kept up to date.
    pub(crate) ready: bool,
    /// The cache's revision before it was last filled. It exceeds `revision` after the store was restored from a
    /// backup, and a watch that resumes at one of the lost revisions is then rejected.
    pub(crate) abandoned: Revision,
    /// How many times the cache has been filled.
    fill_count: u64,
    /// The time on the monotonic clock at which the cache became unready.
    unready_since: Duration,
    /// The reason that the cache last became unready.
    last_error: Option<String>,
    pub(crate) objects: Snapshot,
    /// Every change up to this revision is in `objects`.
    pub(crate) revision: Revision,
    pub(crate) history: History,
}

/// The part of the state that reads can wait for.
#[derive(Debug, Clone, Copy, Default)]
struct Reached {
    ready: bool,
    revision: Revision,
}

impl State {
    /// The 429 for a request that arrives while the cache is not ready.
    pub(crate) fn not_ready(&self, now: Duration) -> Status {
        not_ready(now.saturating_sub(self.unready_since), self.last_error.as_deref())
    }
}

impl Cache {
    /// Creates an empty cache, and spawns the task that fills it.
    pub(crate) fn start(objects: Arc<Objects>, shared: Arc<Shared>) -> Arc<Self> {
        let cache = Arc::new(Self {
            state: RwLock::new(State {
                ready: false,
                fill_count: 0,
                abandoned: 0,
                unready_since: shared.clock.monotonic(),
                last_error: None,
                objects: Snapshot::default(),
                revision: 0,
                history: History::new(),
            }),
            watchers: Mutex::default(),
            reached: tokio::sync::watch::Sender::new(Reached::default()),
            unreadable: AtomicUsize::new(0),
            stop: CancellationToken::new(),
            objects,
            shared,
        });
        tokio::spawn(fill::run(cache.clone()));
        cache
    }

    pub(crate) fn clock(&self) -> &dyn Clock {
        &*self.shared.clock
    }

    /// A request for all keys of the resource.
    fn all_keys(&self) -> RangeRequest {
        let root = Bytes::copy_from_slice(self.objects.keys.root().as_bytes());
        RangeRequest { end: crate::kv::prefix_end(&root), start: root, ..RangeRequest::default() }
    }

    /// Stops filling and ends all watches.
    pub(crate) fn close(&self) {
        self.stop.cancel();
        self.set_unready("apiserver cacher is stopped".to_owned());
    }

    pub(crate) fn ready(&self) -> bool {
        self.state.read().ready
    }

    /// How many cached objects cannot be decrypted or decoded.
    pub(crate) fn unreadable(&self) -> usize {
        self.unreadable.load(Ordering::Relaxed)
    }

    /// Drops the recorded changes that are older than [`HISTORY_WINDOW`], down to [`MIN_HISTORY`].
    pub(crate) fn trim(&self) {
        self.state.write().history.trim(self.clock().monotonic());
    }

    /// How many watches there are.
    pub(crate) fn watch_count(&self) -> usize {
        self.watchers.lock().len()
    }

    /// Returns the cached object `tail` (`<namespace>/<name>` or `<name>`) without waiting, if the cache is ready and
    /// the object exists and is readable.
    pub(crate) fn peek(&self, tail: &[u8]) -> Option<Arc<Stored>> {
        let objects = {
            let state = self.state.read();
            if !state.ready {
                return None;
            }
            state.objects.clone()
        };

        match objects.get(tail)? {
            Slot::Good(stored) => Some(stored.clone()),
            Slot::Corrupt(unreadable) => self.reopen(unreadable),
        }
    }

    /// Waits up to [`FRESHNESS_WAIT`] for the cache to be filled. The error is a 429.
    pub(crate) async fn wait_ready(&self) -> Result<(), Status> {
        if self.ready() {
            return Ok(());
        }
        self.wait_for(|reached| reached.ready).await;
        let state = self.state.read();
        if state.ready { Ok(()) } else { Err(state.not_ready(self.clock().monotonic())) }
    }

    /// Waits up to [`FRESHNESS_WAIT`] for the cache to have every change up to `revision`. The error is a
    /// 504.
    pub(crate) async fn wait_fresh(&self, revision: Revision) -> Result<(), Status> {
        if revision <= self.state.read().revision {
            return Ok(());
        }

        // The cache of an idle resource learns of revisions in other resources only from progress reports.
        let root = Bytes::copy_from_slice(self.objects.keys.root().as_bytes());
        let _progress_request = self.shared.progress.request(root);
        let began = self.clock().monotonic();
        self.wait_for(|reached| revision <= reached.revision).await;
        self.objects.counts.read_waits.observe_time(self.clock().monotonic().saturating_sub(began));

        let current = self.state.read().revision;
        if revision <= current {
            Ok(())
        } else {
            Err(too_large_resource_version(revision, current, TOO_LARGE_RETRY_AFTER))
        }
    }

    async fn wait_for(&self, condition: impl FnMut(&Reached) -> bool) {
        let mut reached = self.reached.subscribe();
        tokio::select! {
            _ = reached.wait_for(condition) => {}
            () = self.clock().sleep(FRESHNESS_WAIT) => {}
            () = self.stop.cancelled() => {}
        }
    }

    /// Tries again to read an object that was unreadable when it arrived, because its encryption key may have been
    /// added since. On success, the cache is updated.
    pub(crate) fn reopen(&self, unreadable: &Unreadable) -> Option<Arc<Stored>> {
        let stored = self.objects.open(&unreadable.kv).ok()?.stored;
        let mut state = self.state.write();
        let tail = unreadable.tail();
        if let Some(Slot::Corrupt(present)) = state.objects.get(tail)
            && present.kv.mod_revision == stored.revision
        {
            state.objects.insert(tail, Slot::Good(stored.clone()));
            self.unreadable.fetch_sub(1, Ordering::Relaxed);
        }
        Some(stored)
    }

    /// Replaces the content with the objects of a list at `revision`, which lasted `took`. All watches end,
    /// because the changes since their last event are unknown.
    fn refill(&self, slots: Vec<Slot>, revision: Revision, took: Duration) {
        let unreadable = self.report_unreadable(&slots);
        self.objects.counts.initializations.observe_time(took);
        let objects = Snapshot::from_sorted(slots);

        let mut watchers = self.watchers.lock();
        watchers.end_all();
        watchers.dispatched = revision;

        let mut state = self.state.write();
        state.objects = objects;
        // A store that was restored from a backup may be at a lower revision than before.
        state.abandoned = std::mem::replace(&mut state.revision, revision);
        state.history.reset(revision);
        state.ready = true;
        state.fill_count += 1;
        state.last_error = None;
        self.unreadable.store(unreadable, Ordering::Relaxed);
        // `discard` also notifies under this lock, so waiters see the two events in their order.
        self.reached.send_replace(Reached { ready: true, revision });
    }

    /// Counts the unreadable objects of a list, and logs one warning for all of them.
    fn report_unreadable(&self, slots: &[Slot]) -> usize {
        let mut first = None;
        let mut count = 0;
        for slot in slots {
            if let Slot::Corrupt(found) = slot {
                count += 1;
                first.get_or_insert_with(|| (found.key(), found.error.cause()));
            }
        }

        if let Some((key, error)) = first {
            tracing::warn!(
                group = self.objects.resource.group,
                resource = self.objects.resource.name,
                count,
                key,
                error,
                "stored objects cannot be read; lists that include them fail, and name them"
            );
        }
        count
    }

    /// Counts a failure to fill or update the cache, and makes it unready.
    fn record_failure(&self, reason: String) {
        self.objects.counts.initialization_errors.add(1);
        self.set_unready(reason);
    }

    /// Ends all watches, and makes reads fail with a 429 that gives `reason`.
    fn set_unready(&self, reason: String) {
        let mut watchers = self.watchers.lock();
        // Locked first, so that a client whose watch has ended never finds the old content ready.
        let mut state = self.state.write();
        watchers.end_all();
        if state.ready {
            state.ready = false;
            state.unready_since = self.clock().monotonic();
        }
        state.last_error = Some(reason);
        let revision = state.revision;
        drop(state);
        drop(watchers);
        self.reached.send_replace(Reached { ready: false, revision });
    }

    /// Applies the changes of whole transactions, in order, and dispatches them to the watchers.
    fn apply(&self, incoming: Vec<IncomingChange>) {
        let (changes, revision) = self.store_changes(incoming);
        self.dispatch(&changes, revision);
    }

    /// Updates the objects and the history. Returns the changes and the cache's new revision.
    fn store_changes(&self, incoming: Vec<IncomingChange>) -> (Vec<Arc<Change>>, Revision) {
        let recorded = self.clock().monotonic();
        self.objects.counts.received.add(incoming.len());
        let mut changes = Vec::with_capacity(incoming.len());
        let mut state = self.state.write();

        for IncomingChange { tail, revision, slot } in incoming {
            state.revision = state.revision.max(revision);
            let previous = match &slot {
                Some(slot) => state.objects.insert(&tail, slot.clone()),
                None => state.objects.remove(&tail),
            };
            self.count_unreadable(previous.as_ref(), slot.as_ref());
            if let Some(Slot::Corrupt(found)) = &slot {
                tracing::warn!(
                    key = found.key(),
                    error = found.error.cause(),
                    "a stored object cannot be read"
                );
            }

            if previous.is_none() && slot.is_none() {
                // This is the deletion of an object that the cache never had.
                continue;
            }
            let sequence = state.history.next_sequence();
            let change = Arc::new(Change::new(sequence, recorded, revision, tail, previous, slot));
            state.history.push(change.clone());
            changes.push(change);
        }
        (changes, state.revision)
    }

    /// Queues the changes for the watchers, and wakes waiting reads. A watch that has already read a change
    /// from the history skips it by its sequence number.
    fn dispatch(&self, changes: &[Arc<Change>], revision: Revision) {
        let mut watchers = self.watchers.lock();
        watchers.dispatch(changes);
        self.objects.counts.dispatched.add(changes.len());
        watchers.dispatched = watchers.dispatched.max(revision);
        drop(watchers);
        self.reached.send_modify(|reached| reached.revision = revision);
    }

    /// Advances the cache to `revision`, after the store has reported that there are no more changes up to
    /// it.
    fn progress(&self, revision: Revision) {
        self.objects.counts.progress_reports.add(1);
        let mut state = self.state.write();
        state.revision = state.revision.max(revision);
        let revision = state.revision;
        drop(state);
        self.dispatch(&[], revision);
    }

    fn count_unreadable(&self, previous: Option<&Slot>, current: Option<&Slot>) {
        if matches!(previous, Some(Slot::Corrupt(_))) {
            self.unreadable.fetch_sub(1, Ordering::Relaxed);
        }
        if matches!(current, Some(Slot::Corrupt(_))) {
            self.unreadable.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// A decrypted change from the store. Its `slot` is `None` for a deletion.
struct IncomingChange {
    tail: Box<[u8]>,
    revision: Revision,
    slot: Option<Slot>,
}

#[cfg(test)]
mod tests {
    use coffer_crypto::transformer::{Plain, TransformError, Transformer};
    use coffer_types::{SecretBytes, Value};

    use super::history::Change;
    use super::watch::{Start, Watch};
    use super::watchers::Scope;
    use super::*;
    use crate::embedded::{Embedded, EmbeddedOptions};
    use crate::key::{KeySpace, Origin};
    use crate::registry::error::Resource;
    use crate::registry::sealing::InUse;
    use crate::registry::{Attributes, EventType, ObjectCodec, Predicate, Stored};

    /// A transformer that does not encrypt, a codec that ignores the content, and a predicate that matches
    /// everything.
    struct Passthrough;

    impl Transformer for Passthrough {
        fn from_storage(&self, stored: &[u8], _: &[u8]) -> Result<Plain, TransformError> {
            Ok(Plain { bytes: SecretBytes::new(stored.to_vec()), stale: false })
        }

        fn to_storage(&self, plain: &[u8], _: &[u8]) -> Result<Vec<u8>, TransformError> {
            Ok(plain.to_vec())
        }

        fn writes_under(&self) -> String {
            String::new()
        }
    }

    impl ObjectCodec for Passthrough {
        fn decode(&self, _: &[u8]) -> Result<Value, String> {
            Ok(Value::object())
        }

        fn encode(&self, _: &Value) -> Result<Vec<u8>, String> {
            Ok(Vec::new())
        }

        fn attributes(&self, _: &[u8]) -> Result<Attributes, String> {
            Ok(Attributes::default())
        }
    }

    impl Predicate for Passthrough {
        fn is_everything(&self) -> bool {
            true
        }

        fn matches(&self, _: &Stored) -> bool {
            true
        }
    }

    async fn cache() -> Arc<Cache> {
        let clock = Arc::new(coffer_runtime::clock::SystemClock::default());
        let kv = Arc::new(Embedded::in_memory(EmbeddedOptions::new(clock.clone())).await.expect("opens"));
        let keys = KeySpace::new("/registry", "", "pods", Origin::BuiltIn, true).expect("a key space");
        let resource = Resource { group: String::new(), name: "pods".to_owned() };
        let in_use = InUse::new(Box::new(|_, _| Arc::new(Passthrough)));
        let objects = Objects::new(resource, keys, Arc::new(Passthrough), in_use);
        let shared = Shared::new(kv, clock, Bytes::from_static(b"/registry/health"));
        let cache = Cache::start(Arc::new(objects), Arc::new(shared));
        cache.wait_ready().await.expect("filled");
        cache
    }

    fn incoming(cache: &Cache, revision: Revision) -> Vec<IncomingChange> {
        let plain = SecretBytes::default();
        let stored = cache.objects.stored(b"/registry/pods/ns/a", plain, revision).expect("readable");
        vec![IncomingChange { tail: b"ns/a".as_slice().into(), revision, slot: Some(Slot::Good(stored)) }]
    }

    fn poll_event(watch: &mut Watch) -> Option<(EventType, Revision)> {
        let event = futures::FutureExt::now_or_never(futures::StreamExt::next(watch))??;
        event.ok().map(|event| (event.event_type, event.revision))
    }

    /// A watch may read a change from the history before that change is dispatched. It must still see it only
    /// once.
    #[tokio::test]
    async fn a_change_is_seen_once_whichever_way_it_comes() {
        let cache = cache().await;
        let start = |after| Start {
            scope: Scope::All,
            predicate: Arc::new(Passthrough),
            initial: false,
            initial_end: false,
            after,
            bookmarks: false,
            timeout: None,
            is_read_on_demand: false,
        };

        let mut early = Watch::open(&cache, start(1)).expect("a watch");
        assert_eq!(poll_event(&mut early), None);

        let (changes, revision): (Vec<Arc<Change>>, _) = cache.store_changes(incoming(&cache, 5));
        let mut late = Watch::open(&cache, start(1)).expect("a watch");
        assert_eq!(poll_event(&mut late), Some((EventType::Added, 5)));
        assert_eq!(poll_event(&mut late), None);
        assert_eq!(poll_event(&mut early), None);

        cache.dispatch(&changes, revision);
        assert_eq!(poll_event(&mut late), None);
        assert_eq!(poll_event(&mut early), Some((EventType::Added, 5)));

        cache.apply(incoming(&cache, 6));
        for watch in [&mut early, &mut late] {
            assert_eq!(poll_event(watch), Some((EventType::Modified, 6)));
            assert_eq!(poll_event(watch), None);
        }
    }

    #[tokio::test]
    async fn a_bookmark_is_never_behind_a_change_that_was_sent() {
        let cache = cache().await;
        cache.store_changes(incoming(&cache, 5));
        let start = Start {
            scope: Scope::All,
            predicate: Arc::new(Passthrough),
            initial: false,
            initial_end: false,
            after: 1,
            bookmarks: true,
            timeout: Some(BOOKMARK_BEFORE_END + std::time::Duration::from_millis(50)),
            is_read_on_demand: false,
        };

        let mut watch = Watch::open(&cache, start).expect("a watch");
        assert_eq!(poll_event(&mut watch), Some((EventType::Added, 5)));
        let next = futures::StreamExt::next(&mut watch).await.expect("an event").expect("no error");
        assert_eq!((next.event_type, next.revision), (EventType::Bookmark, 5));
    }
}
