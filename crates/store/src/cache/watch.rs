//! The event stream of one watch: the current objects if they were requested, then every change, with bookmarks in
//! between.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use coffer_types::Status;
use coffer_types::time::Sleep;
use futures::Stream;

use super::Cache;
use super::history::{Change, MAX_QUEUED_BYTES, bookmark, event};
use super::snapshot::{Cursor, Slot, Snapshot};
use super::watchers::{Handle, Mode, Scope};
use crate::kv::Revision;
use crate::registry::error::UnreadableList;
use crate::registry::{Event, EventType, Predicate};

/// How often a watcher gets a bookmark.
pub const BOOKMARK_PERIOD: Duration = Duration::from_secs(60);
/// How long before its request times out a watch gets a last bookmark, so that the client resumes at a recent revision.
pub const BOOKMARK_BEFORE_END: Duration = Duration::from_secs(2);
/// The most changes that a watcher which is behind reads from the history at a time.
const CATCH_UP_BATCH: usize = 512;

/// The parameters of a new watch.
pub(crate) struct Start {
    pub(crate) scope: Scope,
    pub(crate) predicate: Arc<dyn Predicate>,
    /// Whether to send the current objects as ADDED events first.
    pub(crate) initial: bool,
    /// Whether to send a bookmark that marks the end of the initial ADDED events.
    pub(crate) initial_end: bool,
    /// The watch sends only changes after this revision. With `initial`, it starts at the cache's revision instead.
    pub(crate) after: Revision,
    pub(crate) bookmarks: bool,
    pub(crate) timeout: Option<Duration>,
    pub(crate) is_read_on_demand: bool,
}

/// A registered watch on the cache. Dropping it unregisters it.
pub(crate) struct Watch {
    cache: Arc<Cache>,
    id: u64,
    handle: Arc<Handle>,
    scope: Scope,
    predicate: Arc<dyn Predicate>,
    /// Whether `predicate` matches every object, so that it need not be evaluated.
    everything: bool,
    /// The objects that remain to be sent as initial events.
    initial: Option<(Snapshot, Cursor)>,
    /// Whether the bookmark at the end of the initial events has yet to be sent.
    initial_end: bool,
    /// The revision of the initial objects, or else the one after which the watch began.
    start: Revision,
    /// The sequence number of the last change that was processed.
    position: u64,
    /// The revision of the last change that was sent.
    sent: Revision,
    /// The changes that were taken from the queue or the history, and are not processed yet.
    batch: VecDeque<Arc<Change>>,
    /// When the changes in `batch` were taken, in monotonic time, for the metric of the dispatch delay.
    taken: Duration,
    is_read_on_demand: bool,
    bookmarks: Option<Bookmarks>,
    /// Whether the stream is over, because it has sent an error or the cache has ended it.
    ended: bool,
}

/// The timer of a watch's periodic bookmarks.
struct Bookmarks {
    sleep: Sleep,
    /// Whether the timer has fired, and the bookmark has not been sent yet.
    due: bool,
    /// When the last bookmark before the request's timeout is due, in monotonic time.
    last: Option<Duration>,
}

impl Watch {
    /// Registers a watch with the cache. It fails if the cache is not ready, if the history does not cover the
    /// requested revision, or if an initial object is unreadable.
    pub(crate) fn open(cache: &Arc<Cache>, start: Start) -> Result<Self, Status> {
        // Lock order: watchers, then state.
        let mut watchers = cache.watchers.lock();
        let state = cache.state.read();
        if !state.ready {
            return Err(state.not_ready(cache.clock().monotonic()));
        }

        // Choose where the watch starts: with all current objects (`initial`), or in the history of changes after the
        // revision `start.after`. `position` is the sequence number of the last change that the watch will not send.
        let (initial, revision, position) = if start.initial {
            (Some(state.objects.clone()), state.revision, state.history.next_sequence() - 1)
        } else {
            let oldest = state.history.oldest();
            // After a restore from a backup, a client may resume at a revision that the store has lost. It must list
            // again instead of waiting for that revision.
            let is_abandoned = state.revision < start.after && start.after <= state.abandoned;
            if start.after < oldest || is_abandoned {
                return Err(crate::registry::error::watch_too_old(start.after, oldest));
            }
            (None, start.after, state.history.position(start.after))
        };
        drop(state);
        let (id, handle) = watchers.add(start.scope.clone());
        drop(watchers);

        // The initial events begin at the first object of the watched namespace or name.
        let initial = initial.map(|objects| {
            let cursor = match &start.scope {
                Scope::All => objects.seek(b""),
                Scope::Namespace(prefix) | Scope::Object(prefix) => objects.seek(prefix),
            };
            (objects, cursor)
        });
        let mut watch = Self {
            cache: cache.clone(),
            id,
            handle,
            everything: start.predicate.is_everything(),
            scope: start.scope,
            predicate: start.predicate,
            initial,
            initial_end: start.initial_end,
            start: revision,
            position,
            sent: 0,
            batch: VecDeque::new(),
            taken: Duration::ZERO,
            is_read_on_demand: start.is_read_on_demand,
            bookmarks: None,
            ended: false,
        };
        watch.check_readable()?;

        // If the client wants bookmarks, start their timer. The `last` one comes shortly before the watch times out.
        if start.bookmarks {
            let now = cache.clock().monotonic();
            let last = start.timeout.map(|timeout| now + timeout.saturating_sub(BOOKMARK_BEFORE_END));
            watch.bookmarks =
                Some(Bookmarks { sleep: cache.clock().sleep(Duration::ZERO), due: false, last });
            watch.set_bookmark_timer();
        }
        Ok(watch)
    }

    /// Fails, naming the objects, if any initial object in the watch's scope is unreadable. None is ever left out
    /// silently.
    fn check_readable(&mut self) -> Result<(), Status> {
        let Some((objects, cursor)) = &mut self.initial else { return Ok(()) };
        if self.cache.unreadable() == 0 {
            return Ok(());
        }

        let mut unreadable = UnreadableList::default();
        let mut ahead = *cursor;
        while let Some(slot) = objects.next(&mut ahead) {
            if let Slot::Corrupt(found) = slot
                && self.scope.contains(found.tail())
                && self.cache.reopen(found).is_none()
                && unreadable.push(found.key(), found.error.clone())
            {
                break;
            }
        }
        unreadable.finish(&self.cache.objects.resource)
    }

    /// Returns the next initial event, including the bookmark that ends them, or `None` once all have been sent.
    fn next_initial(&mut self) -> Option<Arc<Event>> {
        if let Some((objects, cursor)) = &mut self.initial {
            while let Some(slot) = objects.next(cursor) {
                let stored = match slot {
                    Slot::Good(stored) => stored.clone(),
                    // `check_readable` has verified that the unreadable objects in scope can be read by now.
                    Slot::Corrupt(found) => match self.cache.reopen(found) {
                        Some(stored) => stored,
                        None => continue,
                    },
                };
                match &self.scope {
                    Scope::All => {}
                    scope if scope.contains(&slot.tail()) => {}
                    // The objects of a scope are adjacent in the snapshot, so no later one is in it.
                    _ => break,
                }
                if self.everything || self.predicate.matches(&stored) {
                    self.cache.objects.counts.initial_events.add(1);
                    return Some(event(EventType::Added, stored));
                }
            }
            self.initial = None;
        }

        if std::mem::take(&mut self.initial_end) {
            return Some(bookmark(self.start, true));
        }
        None
    }

    /// Advances past `change`, and returns its event or error unless it is a duplicate or does not concern this watch.
    fn process(&mut self, change: &Change) -> Option<Result<Arc<Event>, Status>> {
        if change.sequence <= self.position {
            return None;
        }
        self.position = change.sequence;
        // A watch may begin at a revision that this server has not reached yet.
        if change.revision <= self.start || !self.scope.contains(&change.tail) {
            return None;
        }

        let reopened = change.reopened(|unreadable| self.cache.reopen(unreadable));
        let change = reopened.as_ref().unwrap_or(change);
        if self.everything { Some(change.unfiltered()) } else { change.seen_by(&*self.predicate) }
    }

    /// Fills the batch from the watcher's queue, or from the history if the watcher is behind. If there is no change,
    /// it registers `waker` for the next one.
    fn refill(&mut self, waker: &Waker) -> Refill {
        {
            let mut queue = self.handle.queue.lock();
            if !queue.changes.is_empty() {
                std::mem::swap(&mut queue.changes, &mut self.batch);
                queue.bytes = 0;
                return Refill::Progress;
            }
            match queue.mode {
                Mode::Live => {
                    queue.fall_asleep(waker);
                    return Refill::Idle;
                }
                Mode::Ended => return Refill::Ended,
                Mode::Behind => {}
            }
        }
        self.catch_up()
    }

    /// Fills the batch from the cache's history of changes, for a watcher that is new or has fallen behind. On reaching
    /// the end of the history, the watcher switches to its queue of live changes.
    fn catch_up(&mut self) -> Refill {
        // No change is dispatched while the watchers are locked, so none is lost between the end of the history and
        // the queue. A change that arrives through both is recognised by its sequence number.
        let watchers = self.cache.watchers.lock();
        let state = self.cache.state.read();
        let Some(changes) = state.history.after(self.position, CATCH_UP_BATCH) else {
            self.cache.objects.counts.terminated_watchers.add(usize::from(!self.is_read_on_demand));
            return Refill::Ended;
        };

        let mut bytes = 0;
        let mut last = self.position;
        for change in changes {
            if MAX_QUEUED_BYTES <= bytes {
                break;
            }
            last = change.sequence;
            if self.scope.contains(&change.tail) {
                bytes += change.bytes();
                self.batch.push_back(change.clone());
            }
        }
        if self.batch.is_empty() {
            self.position = last;
        }

        if last + 1 == state.history.next_sequence() {
            let mut queue = self.handle.queue.lock();
            if queue.mode == Mode::Ended {
                return Refill::Ended;
            }
            queue.mode = Mode::Live;
        }
        drop(state);
        drop(watchers);
        // The batch may be empty. The next refill then continues in the history, or finds the queue empty.
        Refill::Progress
    }

    /// Returns a bookmark once one is due and every earlier change has been sent. `Ready(None)` means that there is no
    /// bookmark now, and the caller should poll again.
    fn poll_bookmark(&mut self, context: &mut Context<'_>) -> Poll<Option<Arc<Event>>> {
        let Some(bookmarks) = &mut self.bookmarks else { return Poll::Pending };
        if !bookmarks.due {
            bookmarks.due = bookmarks.sleep.as_mut().poll(context).is_ready();
        }
        if !bookmarks.due {
            return Poll::Pending;
        }

        let revision = {
            let watchers = self.cache.watchers.lock();
            let queue = self.handle.queue.lock();
            if queue.mode != Mode::Live || !queue.changes.is_empty() {
                // Some changes up to `dispatched` have not been sent, so the bookmark stays due.
                return Poll::Ready(None);
            }
            // A transaction enters the history before it is dispatched, so the watch may already have sent it.
            watchers.dispatched.max(self.sent)
        };

        self.set_bookmark_timer();
        // A bookmark must not take the client back before the revision at which it started.
        Poll::Ready((self.start <= revision).then(|| bookmark(revision, false)))
    }

    /// Schedules the next bookmark after one period, or earlier if the request is about to end.
    fn set_bookmark_timer(&mut self) {
        let now = self.cache.clock().monotonic();
        if let Some(bookmarks) = &mut self.bookmarks {
            let mut wait = BOOKMARK_PERIOD;
            match bookmarks.last {
                Some(last) if now < last => wait = wait.min(last - now),
                _ => bookmarks.last = None,
            }
            bookmarks.due = false;
            bookmarks.sleep = self.cache.clock().sleep(wait);
        }
    }
}

impl Stream for Watch {
    type Item = Result<Arc<Event>, Status>;

    /// Returns the next initial event, change or bookmark, in this order of priority. An error is the last item.
    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let watch = &mut *self;
        loop {
            if watch.ended {
                return Poll::Ready(None);
            }
            if let Some(found) = watch.next_initial() {
                return Poll::Ready(Some(Ok(found)));
            }

            while let Some(change) = watch.batch.pop_front() {
                if let Some(seen) = watch.process(&change) {
                    if !watch.is_read_on_demand {
                        let took = watch.taken.saturating_sub(change.recorded);
                        watch.cache.objects.counts.dispatch.observe_time(took);
                    }
                    watch.sent = change.revision;
                    watch.ended = seen.is_err();
                    return Poll::Ready(Some(seen));
                }
            }

            match watch.refill(context.waker()) {
                Refill::Progress => watch.taken = watch.cache.clock().monotonic(),
                Refill::Ended => watch.ended = true,
                Refill::Idle => match watch.poll_bookmark(context) {
                    Poll::Pending => return Poll::Pending,
                    Poll::Ready(Some(found)) => return Poll::Ready(Some(Ok(found))),
                    Poll::Ready(None) => {}
                },
            }
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.cache.watchers.lock().remove(&self.scope, self.id);
    }
}

/// The result of an attempt to fetch more changes for a watch.
enum Refill {
    /// The batch has new changes, or the watch has advanced in the history.
    Progress,
    /// The watch is up to date, and is woken by the next change.
    Idle,
    /// The cache has ended the watch, or the history no longer has the changes that it needs.
    Ended,
}
