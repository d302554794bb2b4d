//! The recent changes of a resource, from which a watch can start in the past and a list can be served at an earlier
//! revision.
//!
//! As upstream, it has up to 102,400 changes. Unlike upstream, it also has at most 64 MiB for each resource, and about
//! 4 MiB are queued for each watcher.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use coffer_types::Status;

use super::snapshot::Slot;
use crate::kv::Revision;
use crate::registry::objects::Unreadable;
use crate::registry::{Event, EventType, Frames, Predicate, Stored};

/// The limit on changes in one watcher's queue. A watcher that falls further behind has to read them from the cache's
/// history of recent changes.
pub const MAX_QUEUED: usize = 128;

/// The total size of objects at which one watcher's queue accepts no more changes.
pub const MAX_QUEUED_BYTES: usize = 4 << 20;

/// The limit on the total size of replaced objects in a watch cache's history of recent changes. Upstream limits only
/// the number of changes.
pub const MAX_HISTORY_BYTES: usize = 64 << 20;
/// The smallest capacity of a watch cache's history, in changes. [`MAX_HISTORY_BYTES`] can still make it keep fewer.
pub const MIN_HISTORY: usize = 100;
/// The largest capacity of a watch cache's history, in changes.
pub const MAX_HISTORY: usize = 100 * 1024;
/// How far back a watch cache's history of changes should reach, so that clients can resume a broken watch.
pub const HISTORY_WINDOW: Duration = Duration::from_secs(75);
/// The most changes that are undone to serve a list at an earlier revision. An older list is read from the store.
pub const MAX_UNDONE: usize = 10_000;

/// One change of one object.
///
/// Its watch events are built when the first watcher needs them, and are then shared with the others.
pub(crate) struct Change {
    /// The change's number in this cache. Consecutive changes have consecutive numbers.
    pub(crate) sequence: u64,
    /// When the change reached the cache, in monotonic time.
    pub(crate) recorded: Duration,
    /// The store's revision of the change. All changes of one transaction have the same one.
    pub(crate) revision: Revision,
    /// The end of the object's key: `<namespace>/<name>` or `<name>`.
    pub(crate) tail: Box<[u8]>,
    /// The object before the change, or `None` if it was created.
    pub(crate) previous: Option<Slot>,
    /// The object after the change, or `None` if it was deleted.
    pub(crate) current: Option<Slot>,
    events: OnceLock<Box<Events>>,
}

/// The watch events for one change. All watchers share them, so each is encoded only once.
struct Events {
    /// The event for a watcher without a selector, or the error that ends its watch.
    unfiltered: Result<Arc<Event>, Box<Status>>,
    /// The ADDED event for a watcher whose selector matches the object only after the change.
    entered: OnceLock<Arc<Event>>,
    /// The DELETED event for a watcher whose selector matched the object only before the change.
    left: OnceLock<Arc<Event>>,
}

/// Whether a watcher's selector matches one state of an object.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Selected {
    Yes,
    No,
    /// The object exists, but cannot be read.
    Unknown,
}

impl Change {
    pub(crate) fn new(
        sequence: u64,
        recorded: Duration,
        revision: Revision,
        tail: Box<[u8]>,
        previous: Option<Slot>,
        current: Option<Slot>,
    ) -> Self {
        Self { sequence, recorded, revision, tail, previous, current, events: OnceLock::new() }
    }

    /// The total size of the old and the new object, which this change keeps in memory.
    pub(crate) fn bytes(&self) -> usize {
        self.former_bytes() + self.current.as_ref().map_or(0, Slot::bytes)
    }

    /// The size of the object before the change, which counts towards [`MAX_HISTORY_BYTES`]. The new object does not,
    /// because the cache or a later change accounts for it.
    fn former_bytes(&self) -> usize {
        self.previous.as_ref().map_or(0, Slot::bytes)
    }

    /// Returns a copy of this change without its cached watch events, which frees their memory in an old change.
    fn without_events(&self) -> Self {
        let previous = self.previous.clone();
        let current = self.current.clone();
        Self::new(self.sequence, self.recorded, self.revision, self.tail.clone(), previous, current)
    }

    /// Returns a copy of this change in which the unreadable objects that `reopen` can read now are replaced, as after
    /// a missing key has been added. Returns `None` if there is no such object.
    pub(crate) fn reopened(&self, reopen: impl Fn(&Unreadable) -> Option<Arc<Stored>>) -> Option<Self> {
        let reopened = |slot: &Option<Slot>| match slot {
            Some(Slot::Corrupt(unreadable)) => reopen(unreadable).map(Slot::Good),
            _ => None,
        };
        let previous = reopened(&self.previous);
        let current = reopened(&self.current);
        if previous.is_none() && current.is_none() {
            return None;
        }

        let previous = previous.or_else(|| self.previous.clone());
        let current = current.or_else(|| self.current.clone());
        Some(Self::new(self.sequence, self.recorded, self.revision, self.tail.clone(), previous, current))
    }

    fn events(&self) -> &Events {
        self.events.get_or_init(|| {
            let unfiltered = match (&self.previous, &self.current) {
                (_, Some(Slot::Corrupt(unreadable))) => Err(Box::new(unreadable.error.on_watch())),
                (None, Some(Slot::Good(stored))) => Ok(event(EventType::Added, stored.clone())),
                (Some(previous), Some(Slot::Good(stored))) => {
                    let previous = match previous {
                        Slot::Good(previous) => Some(previous.clone()),
                        Slot::Corrupt(_) => None,
                    };
                    Ok(event_after(EventType::Modified, previous, stored.clone()))
                }
                (Some(Slot::Good(stored)), None) => {
                    Ok(event(EventType::Deleted, stored.at_revision(self.revision)))
                }
                (Some(Slot::Corrupt(unreadable)), None) => {
                    Err(Box::new(unreadable.error.on_watch_of_deletion()))
                }
                (None, None) => Err(Box::new(Status::internal("a deletion of nothing was recorded"))),
            };
            Box::new(Events { unfiltered, entered: OnceLock::new(), left: OnceLock::new() })
        })
    }

    /// Returns the event or error that a watcher with this `predicate` gets, or `None` if the change does not concern
    /// it.
    pub(crate) fn seen_by(&self, predicate: &dyn Predicate) -> Option<Result<Arc<Event>, Status>> {
        if predicate.is_everything() {
            return Some(self.unfiltered());
        }

        let new = selected(self.current.as_ref(), predicate);
        let old = selected(self.previous.as_ref(), predicate);
        match (old, new) {
            (Selected::No, Selected::No) => None,
            (_, Selected::Unknown) | (Selected::Yes, Selected::Yes) => Some(self.unfiltered()),
            // After an unreadable state, the watcher may or may not have the object. ADDED is right in both cases.
            (Selected::No | Selected::Unknown, Selected::Yes) => Some(self.entered()),
            (Selected::Yes, Selected::No) => Some(self.left()),
            // The watcher may have the object, but its last state is unreadable. An error makes it list again.
            (Selected::Unknown, Selected::No) => Some(match &self.previous {
                Some(Slot::Corrupt(unreadable)) if self.current.is_some() => Err(unreadable.error.on_watch()),
                _ => self.unfiltered(),
            }),
        }
    }

    /// Returns the event or error that a watcher without a selector gets.
    pub(crate) fn unfiltered(&self) -> Result<Arc<Event>, Status> {
        self.events().unfiltered.clone().map_err(|status| *status)
    }

    /// Returns the ADDED event for a watcher whose selector matches the object only after this change.
    fn entered(&self) -> Result<Arc<Event>, Status> {
        let events = self.events();
        match (&events.unfiltered, &self.current) {
            (Ok(unfiltered), Some(Slot::Good(stored))) if unfiltered.event_type != EventType::Added => {
                Ok(events.entered.get_or_init(|| event(EventType::Added, stored.clone())).clone())
            }
            _ => self.unfiltered(),
        }
    }

    /// Returns the DELETED event for a watcher whose selector matched the object only before this change.
    fn left(&self) -> Result<Arc<Event>, Status> {
        let events = self.events();
        match (&events.unfiltered, &self.previous) {
            (Ok(unfiltered), Some(Slot::Good(stored))) if unfiltered.event_type != EventType::Deleted => {
                let deleted = || event(EventType::Deleted, stored.at_revision(self.revision));
                Ok(events.left.get_or_init(deleted).clone())
            }
            _ => self.unfiltered(),
        }
    }
}

fn selected(slot: Option<&Slot>, predicate: &dyn Predicate) -> Selected {
    match slot {
        None => Selected::No,
        Some(Slot::Corrupt(_)) => Selected::Unknown,
        Some(Slot::Good(stored)) if predicate.matches(stored) => Selected::Yes,
        Some(Slot::Good(_)) => Selected::No,
    }
}

/// Builds a watch event for `object`, at the object's own revision.
pub(crate) fn event(event_type: EventType, object: Arc<Stored>) -> Arc<Event> {
    event_after(event_type, None, object)
}

fn event_after(event_type: EventType, previous: Option<Arc<Stored>>, object: Arc<Stored>) -> Arc<Event> {
    Arc::new(Event {
        event_type,
        revision: object.revision,
        object: Some(object),
        previous,
        initial_events_end: false,
        frames: Frames::default(),
    })
}

/// Builds a bookmark event at `revision`. With `initial_events_end`, it marks the end of the initial events.
pub(crate) fn bookmark(revision: Revision, initial_events_end: bool) -> Arc<Event> {
    Arc::new(Event {
        event_type: EventType::Bookmark,
        object: None,
        previous: None,
        revision,
        initial_events_end,
        frames: Frames::default(),
    })
}

/// The recent changes of one resource, oldest first. Its capacity adapts so that it covers [`HISTORY_WINDOW`].
pub(crate) struct History {
    changes: VecDeque<Arc<Change>>,
    /// The current limit on `changes`, between [`MIN_HISTORY`] and [`MAX_HISTORY`].
    capacity: usize,
    /// The total size of the replaced objects in `changes`.
    bytes: usize,
    /// The revision of the list that the cache was filled from.
    listed: Revision,
    /// The revision of the last change that was evicted since the cache was filled.
    evicted: Option<Revision>,
    next_sequence: u64,
    /// How often the capacity has grown.
    increases: u64,
    /// How often the capacity has shrunk.
    decreases: u64,
}

impl History {
    pub(crate) fn new() -> Self {
        Self {
            changes: VecDeque::new(),
            capacity: MIN_HISTORY,
            bytes: 0,
            listed: 0,
            evicted: None,
            next_sequence: 1,
            increases: 0,
            decreases: 0,
        }
    }

    /// Drops all changes, after the cache has been refilled from a list at the revision `listed`.
    pub(crate) fn reset(&mut self, listed: Revision) {
        self.changes.clear();
        self.bytes = 0;
        self.listed = listed;
        self.evicted = None;
    }

    /// The sequence number that the next change must have.
    pub(crate) fn next_sequence(&self) -> u64 {
        self.next_sequence
    }

    /// Appends a change whose sequence is [`History::next_sequence`], and evicts old ones to stay within the limits.
    pub(crate) fn push(&mut self, change: Arc<Change>) {
        self.resize(change.recorded);
        self.bytes += change.former_bytes();
        while self.capacity <= self.changes.len()
            || (MAX_HISTORY_BYTES < self.bytes && !self.changes.is_empty())
        {
            self.evict_oldest();
        }

        self.next_sequence = change.sequence + 1;
        self.changes.push_back(change);

        // No watcher's queue reaches further back than this, so the older change's events are freed. A watcher that
        // reads the history builds them again.
        if let Some(behind) = self.changes.len().checked_sub(MAX_QUEUED + 1)
            && self.changes[behind].events.get().is_some()
        {
            self.changes[behind] = Arc::new(self.changes[behind].without_events());
        }
    }

    /// Evicts the changes that are older than [`HISTORY_WINDOW`], down to [`MIN_HISTORY`]. After a burst, there may be
    /// no next change that would push them out.
    pub(crate) fn trim(&mut self, now: Duration) {
        while MIN_HISTORY < self.changes.len() && self.changes[0].recorded + HISTORY_WINDOW <= now {
            self.evict_oldest();
        }
    }

    fn evict_oldest(&mut self) {
        if let Some(oldest) = self.changes.pop_front() {
            self.bytes -= oldest.former_bytes();
            self.evicted = Some(oldest.revision);
        }
    }

    /// Adapts the capacity of a full history. It doubles if even the oldest change is within [`HISTORY_WINDOW`], and
    /// halves if the newest quarter alone covers that window.
    fn resize(&mut self, now: Duration) {
        if self.changes.len() < self.capacity {
            return;
        }

        let is_fresh = |index: usize| {
            self.changes.get(index).is_some_and(|change| now < change.recorded + HISTORY_WINDOW)
        };
        let before = self.capacity;
        if is_fresh(0) {
            self.capacity = (self.capacity * 2).min(MAX_HISTORY);
            self.increases += u64::from(before < self.capacity);
        } else if !is_fresh(self.changes.len() - self.capacity / 4) {
            self.capacity = (self.capacity / 2).max(MIN_HISTORY);
            self.decreases += u64::from(self.capacity < before);
        }
    }

    /// Returns the lowest revision after which the history has every change.
    pub(crate) fn oldest(&self) -> Revision {
        match (self.evicted, self.changes.front()) {
            // A change of the same transaction was evicted, so that revision is incomplete.
            (Some(evicted), Some(oldest)) if evicted == oldest.revision => oldest.revision,
            (Some(_), Some(oldest)) => oldest.revision - 1,
            (Some(evicted), None) => evicted,
            (None, _) => self.listed,
        }
    }

    /// Returns the sequence number of the last change at or before `revision`, after which a watch from that revision
    /// starts.
    pub(crate) fn position(&self, revision: Revision) -> u64 {
        let index = self.changes.partition_point(|change| change.revision <= revision);
        self.changes.get(index).map_or(self.next_sequence, |change| change.sequence) - 1
    }

    /// Returns up to `limit` changes after the sequence number `position`, or `None` if the first of them has been
    /// evicted.
    pub(crate) fn after(&self, position: u64, limit: usize) -> Option<impl Iterator<Item = &Arc<Change>>> {
        let first = self.next_sequence - self.changes.len() as u64;
        let skip = (position + 1).checked_sub(first)?;
        let skip = usize::try_from(skip).unwrap_or(usize::MAX).min(self.changes.len());
        Some(self.changes.range(skip..).take(limit))
    }

    /// For each object that has changed since `revision`, returns its state at that revision, which is `None` if it did
    /// not exist.
    ///
    /// Returns `None` if the history does not reach back that far, or if more than [`MAX_UNDONE`] changes have happened
    /// since.
    pub(crate) fn undo(&self, revision: Revision) -> Option<BTreeMap<Box<[u8]>, Option<Slot>>> {
        if revision < self.oldest() {
            return None;
        }
        let index = self.changes.partition_point(|change| change.revision <= revision);
        if MAX_UNDONE < self.changes.len() - index {
            return None;
        }

        let mut before = BTreeMap::new();
        for change in self.changes.range(index..) {
            before.entry(change.tail.clone()).or_insert_with(|| change.previous.clone());
        }
        Some(before)
    }

    /// Returns the current capacity in changes, how often it has grown, and how often it has shrunk.
    pub(crate) fn capacity(&self) -> (usize, u64, u64) {
        (self.capacity, self.increases, self.decreases)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::registry::{Attributes, Findings};

    struct Labelled(&'static str);

    impl Predicate for Labelled {
        fn is_everything(&self) -> bool {
            false
        }

        fn matches(&self, stored: &Stored) -> bool {
            stored.attributes.labels.iter().any(|(_, value)| value == self.0)
        }
    }

    fn slot(label: &str, revision: Revision) -> Option<Slot> {
        sized(label, revision, Bytes::new())
    }

    fn sized(label: &str, revision: Revision, bytes: Bytes) -> Option<Slot> {
        let labels = vec![("app".to_owned(), label.to_owned())];
        Some(Slot::Good(Arc::new(Stored {
            namespace: "ns".to_owned(),
            name: "a".to_owned(),
            revision,
            bytes,
            attributes: Attributes { labels, ..Attributes::default() },
            findings: Findings::default(),
        })))
    }

    fn change(sequence: u64, seconds: u64, revision: Revision) -> Arc<Change> {
        let recorded = Duration::from_secs(seconds);
        Arc::new(Change::new(
            sequence,
            recorded,
            revision,
            b"ns/a".as_slice().into(),
            slot("x", 1),
            slot("x", revision),
        ))
    }

    // This follows the selection table of upstream's TestParseEvent.
    #[test]
    fn a_selector_sees_objects_enter_and_leave() {
        use EventType::{Added, Deleted, Modified};
        for (previous, current, expected) in [
            (None, slot("web", 9), Some((Added, 9))),
            (None, slot("db", 9), None),
            (slot("web", 5), slot("web", 9), Some((Modified, 9))),
            (slot("db", 5), slot("web", 9), Some((Added, 9))),
            (slot("web", 5), slot("db", 9), Some((Deleted, 9))),
            (slot("db", 5), slot("db", 9), None),
            (slot("web", 5), None, Some((Deleted, 9))),
            (slot("db", 5), None, None),
        ] {
            let existed = previous.is_some();
            let change = Change::new(1, Duration::ZERO, 9, b"ns/a".as_slice().into(), previous, current);
            let seen = change.seen_by(&Labelled("web")).map(|event| {
                let event = event.expect("readable");
                let object = event.object.clone().expect("an object");
                assert_eq!(object.revision, event.revision);
                // A watcher gets only what it has selected, the last state included.
                assert_eq!(object.attributes.labels[0].1, "web");
                (event.event_type, event.revision)
            });
            assert_eq!(seen, expected, "previous: {existed}");
        }
    }

    #[test]
    fn events_are_freed_before_their_change_is_evicted() {
        let mut history = History::new();
        history.reset(1);
        let last = MAX_QUEUED as u64 + 2;
        for sequence in 1..=last {
            let change = change(sequence, 1, Revision::try_from(sequence).expect("small"));
            change.unfiltered().expect("readable").frames.get_or_encode(0, || Bytes::from_static(b"frame"));
            history.push(change);
        }
        let seen: Vec<bool> = history.changes.iter().map(|change| change.events.get().is_some()).collect();
        assert_eq!(seen.iter().filter(|seen| **seen).count(), MAX_QUEUED);
        assert_eq!(seen[..3], [false, false, true]);
        let again = history.after(0, 1).and_then(|mut changes| changes.next()).expect("known");
        assert_eq!(
            (again.sequence, again.unfiltered().expect("readable").event_type),
            (1, EventType::Modified)
        );
    }

    // This follows upstream's TestDynamicCache and TestCapacityUpperBound.
    #[test]
    fn the_history_grows_while_it_is_too_short_and_shrinks_again() {
        let mut history = History::new();
        history.reset(10);
        assert_eq!(history.oldest(), 10);
        let mut sequence = 0;
        let mut push = |history: &mut History, seconds: u64| {
            sequence += 1;
            let revision = 10 + Revision::try_from(sequence).expect("small");
            history.push(change(sequence, seconds, revision));
        };

        (0..100).for_each(|_| push(&mut history, 1));
        assert_eq!((history.capacity(), history.oldest()), ((100, 0, 0), 10));
        push(&mut history, 1);
        assert_eq!((history.capacity(), history.oldest()), ((200, 1, 0), 10));
        (0..200).for_each(|_| push(&mut history, 2));
        assert_eq!(history.capacity(), (400, 2, 0));

        // After this pause, the whole history is older than the window.
        (0..99).for_each(|_| push(&mut history, 3));
        push(&mut history, 200);
        assert_eq!(history.capacity(), (200, 2, 1));
        assert_eq!(history.oldest(), 10 + 401 - 200);
        assert_eq!(history.after(100, 10).map(Iterator::count), None);
        assert_eq!(history.after(201, 1000).map(Iterator::count), Some(200));
        assert_eq!(history.position(10 + 300), 300);
        assert_eq!(history.position(9999), 401);
    }

    #[test]
    fn a_revision_that_lost_a_change_is_not_served() {
        let mut history = History::new();
        history.reset(1);
        for sequence in 1..=101 {
            // The first two changes belong to one transaction.
            let revision = Revision::try_from(sequence.max(2)).expect("small");
            history.push(change(sequence, 100 * sequence, revision));
        }
        assert_eq!(history.oldest(), 2);
        assert!(history.undo(1).is_none());
        assert!(history.undo(2).is_some());
    }

    #[test]
    fn large_objects_are_bounded_by_their_bytes() {
        use super::super::watchers::{Mode, Scope, Watchers};

        let large = sized("x", 1, vec![0; 1 << 20].into());
        let mut history = History::new();
        let mut watchers = Watchers::default();
        let (_, stalled) = watchers.add(Scope::All);
        stalled.queue.lock().mode = Mode::Live;

        for revision in 1..=200_i64 {
            let sequence = revision.unsigned_abs();
            let tail = b"ns/a".as_slice().into();
            let change =
                Arc::new(Change::new(sequence, Duration::ZERO, revision, tail, large.clone(), large.clone()));
            history.push(change.clone());
            watchers.dispatch(&[change]);
        }

        assert_eq!((history.bytes, history.oldest()), (MAX_HISTORY_BYTES, 200 - 64));
        let queue = stalled.queue.lock();
        assert_eq!((queue.bytes, queue.changes.len(), queue.mode), (MAX_QUEUED_BYTES, 2, Mode::Behind));
    }

    #[test]
    fn a_burst_is_evicted_without_another_change() {
        let mut history = History::new();
        (1..=1000_i64).for_each(|revision| history.push(change(revision.unsigned_abs(), 1, revision)));
        history.trim(HISTORY_WINDOW);
        assert_eq!(history.oldest(), 0);
        history.trim(HISTORY_WINDOW + Duration::from_secs(1));
        assert_eq!(history.oldest(), 900);
    }
}
