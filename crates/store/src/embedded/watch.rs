//! The watches of the embedded store. Each has a bounded buffer, which the writer fills and the watcher
//! drains.
//!
//! The writer never waits for a watch. A watch whose buffer is full falls behind: the writer skips it, and it
//! reads the missed changes from the history until it has caught up. The buffers thus bound the memory,
//! however slow a watcher is.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::read::{Fault, History};
use super::{Shared, read_with_recovery};
use crate::kv::{KvError, KvEvent, Revision, WatchMessage, WatchRequest, WatchStream};

/// A watch's buffer is full when it holds this many revisions. The watch then reads later ones from the database.
const BUFFER_REVISIONS: usize = 1024;
/// A watch's buffer is full, at the latest, at this many bytes of keys and values, although watches share those bytes.
const BUFFER_BYTES: usize = 4 << 20;

/// The changes of one revision.
pub(crate) struct Change {
    pub(crate) revision: Revision,
    pub(crate) events: Vec<KvEvent>,
}

/// The registry of all open watches, through which the writer publishes changes.
#[derive(Default)]
pub(crate) struct Hub {
    /// This lock is also held while a revision becomes visible, so that no watch starts between that and its
    /// publication.
    watchers: Mutex<Watchers>,
    /// Every change up to this revision has been offered to every watch.
    published: AtomicI64,
}

#[derive(Default)]
struct Watchers {
    next_id: u64,
    /// The watchers by ID, which is the order of their registration.
    all: BTreeMap<u64, Arc<Watcher>>,
    closed: bool,
}

/// The key range, options and buffer of one watch.
struct Watcher {
    start: Bytes,
    end: Bytes,
    /// Whether events include the key's previous value.
    previous: bool,
    /// Whether the watch is notified of the store's revision while it has no events.
    progress: bool,
    buffer: Mutex<Buffer>,
    /// Wakes the watch when its buffer has changed.
    wake: Notify,
}

struct Buffer {
    queue: VecDeque<Vec<KvEvent>>,
    bytes: usize,
    /// The first revision that the watch wants.
    from: Revision,
    /// If the watch has fallen behind, the first revision that it must read from the history.
    behind: Option<Revision>,
    progress_due: bool,
    closed: bool,
}

impl Watcher {
    fn matches(&self, key: &[u8]) -> bool {
        match &*self.end {
            [] => self.start == key,
            [0] => *self.start <= *key,
            end => *self.start <= *key && key < end,
        }
    }

    /// The part of a change that this watch wants.
    fn select(&self, events: &[KvEvent]) -> Vec<KvEvent> {
        let wanted = events.iter().filter(|event| self.matches(&event.kv.key)).cloned();
        if self.previous {
            wanted.collect()
        } else {
            wanted.map(|event| KvEvent { previous: None, ..event }).collect()
        }
    }

    /// Buffers the events of one revision that this watch wants. If the buffer is full or a previous value is missing,
    /// the watch is marked to read them from the database instead.
    fn offer(&self, revision: Revision, events: &[KvEvent]) {
        let mut buffer = self.buffer.lock();
        if revision < buffer.from || buffer.behind.is_some() {
            return;
        }
        let wanted = self.select(events);
        if wanted.is_empty() {
            return;
        }

        // The watch may have begun after the writer found that nobody wants the previous values.
        let lacks_previous =
            self.previous && wanted.iter().any(|event| event.previous.is_none() && !event.created());
        let is_full = BUFFER_REVISIONS <= buffer.queue.len() || BUFFER_BYTES <= buffer.bytes;
        if lacks_previous || is_full {
            buffer.behind = Some(revision);
        } else {
            buffer.bytes += wanted.iter().map(event_bytes).sum::<usize>();
            buffer.queue.push_back(wanted);
        }
        drop(buffer);
        self.wake.notify_one();
    }
}

fn event_bytes(event: &KvEvent) -> usize {
    let kv = |kv: &crate::kv::KeyValue| kv.key.len() + kv.value.len();
    kv(&event.kv) + event.previous.as_ref().map_or(0, kv)
}

impl Hub {
    /// Publishes committed changes: calls `make_visible`, which exposes them to reads, and then offers them
    /// to every watch.
    pub(crate) fn publish(&self, changes: &[Change], make_visible: impl FnOnce()) {
        let watchers = self.watchers.lock();
        make_visible();
        for Change { revision, events } in changes {
            for watcher in watchers.all.values() {
                watcher.offer(*revision, events);
            }
        }
        if let Some(last) = changes.last() {
            self.published.store(last.revision, Ordering::Release);
        }
    }

    /// Sets the revision from which the store starts.
    pub(crate) fn start_at(&self, revision: Revision) {
        self.published.store(revision, Ordering::Release);
    }

    /// Makes each watch whose range begins at the key `start` report the store's revision once it has no more events,
    /// if it accepts such progress reports.
    pub(crate) fn request_progress(&self, start: &[u8]) {
        let watchers = self.watchers.lock();
        for watcher in watchers.all.values().filter(|watcher| watcher.progress && watcher.start == start) {
            watcher.buffer.lock().progress_due = true;
            watcher.wake.notify_one();
        }
    }

    /// Ends every watch.
    pub(crate) fn close(&self) {
        let mut watchers = self.watchers.lock();
        watchers.closed = true;
        for watcher in std::mem::take(&mut watchers.all).into_values() {
            watcher.buffer.lock().closed = true;
            watcher.wake.notify_one();
        }
    }

    /// Whether any watch needs the previous values of changed keys.
    pub(crate) fn wants_previous(&self) -> bool {
        self.watchers.lock().all.values().any(|watcher| watcher.previous)
    }
}

/// Starts a watch.
pub(crate) fn open(shared: &Arc<Shared>, request: WatchRequest) -> WatchStream {
    let mut watchers = shared.hub.watchers.lock();
    let published = shared.hub.published.load(Ordering::Acquire);
    let from = if request.from <= 0 { published + 1 } else { request.from };
    let watcher = Arc::new(Watcher {
        start: request.start,
        end: request.end,
        previous: request.previous,
        progress: request.progress,
        buffer: Mutex::new(Buffer {
            queue: VecDeque::new(),
            bytes: 0,
            from,
            behind: (from <= published).then_some(from),
            progress_due: false,
            closed: watchers.closed,
        }),
        wake: Notify::new(),
    });

    let id = watchers.next_id;
    watchers.next_id += 1;
    watchers.all.insert(id, Arc::clone(&watcher));
    drop(watchers);

    let cursor = Cursor { shared: Arc::clone(shared), watcher, id, stage: Stage::Created(published) };
    let messages = futures::stream::unfold(cursor, |mut cursor| async move {
        let message = cursor.next().await?;
        Some((message, cursor))
    });
    Box::pin(messages.fuse())
}

enum Stage {
    /// The watch has yet to send [`WatchMessage::Created`] with this revision.
    Created(Revision),
    Running,
    /// The watch has ended with an error, and sends nothing more.
    Ended,
}

/// The receiving end of a watch. Dropping it unregisters the watch.
struct Cursor {
    shared: Arc<Shared>,
    watcher: Arc<Watcher>,
    id: u64,
    stage: Stage,
}

impl Drop for Cursor {
    fn drop(&mut self) {
        self.shared.hub.watchers.lock().all.remove(&self.id);
    }
}

/// The next action of a running watch.
enum Step {
    Yield(WatchMessage),
    CatchUp(Revision),
    Wait,
    Closed,
}

impl Cursor {
    /// Waits for the watch's next message: its creation, events, or a report of the store's revision while it is idle.
    /// An error is the last item.
    async fn next(&mut self) -> Option<Result<WatchMessage, KvError>> {
        match self.stage {
            Stage::Created(revision) => {
                self.stage = Stage::Running;
                return Some(Ok(WatchMessage::Created(revision)));
            }
            Stage::Running => {}
            Stage::Ended => return None,
        }

        let mut idle_since = None;
        loop {
            let interval = self.shared.progress_interval;
            match self.step() {
                Step::Yield(message) => return Some(Ok(message)),
                Step::Closed => {
                    self.stage = Stage::Ended;
                    return Some(Err(KvError::Unavailable("the store was closed".into())));
                }
                // The watch has fallen behind, and reads the missed changes from the database.
                Step::CatchUp(from) => match self.catch_up(from).await {
                    Ok(events) if events.is_empty() => {}
                    Ok(events) => return Some(Ok(WatchMessage::Events(events))),
                    Err(error) => {
                        self.stage = Stage::Ended;
                        return Some(Err(error));
                    }
                },
                // An idle watch reports the store's revision at each interval.
                Step::Wait if self.watcher.progress && interval != Duration::ZERO => {
                    let now = self.shared.clock.monotonic();
                    let due = *idle_since.get_or_insert(now) + interval;
                    if due <= now {
                        self.watcher.buffer.lock().progress_due = true;
                        idle_since = None;
                        continue;
                    }
                    tokio::select! {
                        () = self.watcher.wake.notified() => {}
                        () = self.shared.clock.sleep(due - now) => {}
                    }
                }
                Step::Wait => self.watcher.wake.notified().await,
            }
        }
    }

    /// Takes the buffered events, or else determines why there are none.
    fn step(&self) -> Step {
        // This is read before the buffer, so that a progress report never overtakes an event.
        let published = self.shared.hub.published.load(Ordering::Acquire);
        let mut buffer = self.watcher.buffer.lock();
        if !buffer.queue.is_empty() {
            buffer.bytes = 0;
            return Step::Yield(WatchMessage::Events(buffer.queue.drain(..).flatten().collect()));
        }
        if buffer.closed {
            return Step::Closed;
        }
        if let Some(from) = buffer.behind {
            return Step::CatchUp(from);
        }
        if std::mem::take(&mut buffer.progress_due) {
            return Step::Yield(WatchMessage::Progress(published));
        }
        Step::Wait
    }

    /// Reads one chunk of the changes from revision `from` that this watch has missed. After the last chunk, the watch
    /// receives changes from the writer again.
    async fn catch_up(&self, from: Revision) -> Result<Vec<KvEvent>, KvError> {
        let shared = Arc::clone(&self.shared);
        let watcher = Arc::clone(&self.watcher);
        let chunk = read_with_recovery(&self.shared, move || {
            shared.history(from, watcher.previous, |key| watcher.matches(key))
        });
        let History { events, next } = match chunk.await {
            Ok(chunk) => chunk,
            Err(Fault::Kv(error)) => return Err(error),
            Err(Fault::Disk(reason) | Fault::Full(reason)) => return Err(KvError::Unavailable(reason)),
        };

        let _publishing = self.shared.hub.watchers.lock();
        let caught_up = self.shared.hub.published.load(Ordering::Acquire) < next;
        self.watcher.buffer.lock().behind = (!caught_up).then_some(next);
        Ok(events)
    }
}
