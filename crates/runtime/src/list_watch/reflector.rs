//! The requests of one list and watch, and the step that follows each result.

use std::time::Duration;

use coffer_types::time::{Clock, backoff};
use futures::stream::{BoxStream, StreamExt as _};
use kube::core::{ObjectMeta, WatchEvent};
use serde::Deserialize;
use tokio::time::timeout;

use super::position::Position;
use super::{Event, ListWatch, MAX_PAUSE, Update, WATCH_SECONDS, Watchable};
use crate::api::ApiError;
use crate::pages::Pages;

/// How long a streamed list may be silent, in real time. A server or proxy that ignores `sendInitialEvents` never
/// ends the list.
const LIST_SILENCE: Duration = Duration::from_secs(30);
/// How far the end of a watch may differ from its `timeoutSeconds`. One that ends earlier was cut, and one that is
/// silent for longer is dead.
const MARGIN: Duration = Duration::from_secs(5);
/// A watch that ends sooner than this without an event has failed. One that is quiet for this long has sent its
/// backlog.
const SETTLE_TIME: Duration = Duration::from_secs(1);

type Stream<K> = BoxStream<'static, kube::Result<WatchEvent<K>>>;

pub(super) enum State<K> {
    Unlisted,
    Streaming(Stream<K>),
    Paging(Box<Pages>),
    /// The pages are complete, and no watch is open yet.
    Paged,
    /// The watch has ended, and may be resumed from its last resourceVersion without a new list.
    Disconnected,
    Watching(Watch<K>),
}

pub(super) struct Watch<K> {
    events: Stream<K>,
    opened: Duration,
    has_advanced: bool,
    progress: Progress,
}

#[derive(Clone, Copy)]
enum Progress {
    /// The watch may still be delivering missed changes. It is up to date after an event beyond this resourceVersion,
    /// or after a quiet [`SETTLE_TIME`].
    CatchingUp(u64),
    /// The watch is up to date, but the consumer has not been sent [`Update::Current`] yet.
    CaughtUp,
    Current,
}

/// The next state, and the update to send to the consumer, if any.
type Step<K> = (State<K>, Option<Update<K>>);

pub(super) struct Reflector<'a> {
    source: ListWatch,
    clock: &'a dyn Clock,
    position: Position,
    /// When the last list was complete.
    listed: Duration,
    /// The number of failures, which sets the retry delay. A watch that has stayed open for [`MAX_PAUSE`] resets it.
    failures: u32,
    paused_until: Option<Duration>,
    /// The time after which the server ends each watch. Zero leaves that to the server.
    seconds: u32,
}

impl<'a> Reflector<'a> {
    pub(super) fn new(source: ListWatch, clock: &'a dyn Clock) -> Self {
        let position = Position::default();
        let seconds = WATCH_SECONDS * jitter(clock) / 1000;
        Self { seconds, source, clock, position, listed: Duration::ZERO, failures: 0, paused_until: None }
    }

    pub(super) async fn next<K: Watchable>(&mut self, mut state: State<K>) -> (State<K>, Update<K>) {
        if let Some(end) = self.paused_until.take() {
            self.clock.sleep(end.saturating_sub(self.clock.monotonic())).await;
        }
        loop {
            let step = match state {
                State::Unlisted => self.begin_list().await,
                State::Streaming(events) => self.read_stream(events).await,
                State::Paging(pages) => self.read_pages(pages).await,
                State::Paged => self.open(self.after_list()).await,
                State::Disconnected => self.resume().await,
                State::Watching(watch) => self.read_watch(watch).await,
            };
            match step {
                (next, Some(update)) => return (next, update),
                (next, None) => state = next,
            }
        }
    }

    async fn begin_list<K: Watchable>(&mut self) -> Step<K> {
        if !self.source.streams {
            return self.begin_pages();
        }
        self.position = Position::default();
        let error = match self.source.watch(None, self.seconds).await {
            Ok(events) => return (State::Streaming(events), Some(Update::Event(Event::Init))),
            Err(error) => error,
        };
        let is_unreachable = is_transport_error(&error);
        match ApiError::from(error) {
            // Pages would not find a missing CRD either, and cost a busy server more.
            error if is_unreachable || matches!(error.code, 404 | 429) => self.fail(State::Unlisted, error),
            error if error.code == 403 && self.source.needs_watch => self.fail(State::Unlisted, error),
            _ => self.begin_pages(),
        }
    }

    /// Returns whether the watch that follows a list counts as up to date at once. After a failure, it first has to
    /// show that it stays open.
    fn after_list(&self) -> Progress {
        if self.failures == 0 { Progress::CaughtUp } else { Progress::CatchingUp(self.position.number()) }
    }

    fn begin_pages<K: Watchable>(&mut self) -> Step<K> {
        self.position = Position::default();
        let mut pages = self.source.pages().metadata_only(K::metadata_api());
        pages.has_few_retries = true;
        (State::Paging(Box::new(pages)), Some(Update::Event(Event::Init)))
    }

    async fn read_stream<K: Watchable>(&mut self, mut events: Stream<K>) -> Step<K> {
        match timeout(LIST_SILENCE, events.next()).await.ok().flatten() {
            Some(Ok(WatchEvent::Added(object) | WatchEvent::Modified(object))) => {
                self.position.note_object(object.meta(), true);
                (State::Streaming(events), Some(Update::Event(Event::InitApply(object))))
            }
            Some(Ok(WatchEvent::Bookmark(bookmark))) => {
                if !bookmark.metadata.annotations.contains_key("k8s.io/initial-events-end") {
                    return (State::Streaming(events), None);
                }
                self.position.version.clone_from(&bookmark.metadata.resource_version);
                let watch = Watch {
                    events,
                    opened: self.clock.monotonic(),
                    has_advanced: true,
                    progress: self.after_list(),
                };
                self.end_list(State::Watching(watch), Some(bookmark.metadata.resource_version))
            }
            _ => self.begin_pages(),
        }
    }

    async fn read_pages<K: Watchable>(&mut self, mut pages: Box<Pages>) -> Step<K> {
        match pages.next::<K>().await {
            Ok(Some(object)) => {
                self.position.note_object(object.meta(), true);
                (State::Paging(pages), Some(Update::Event(Event::InitApply(object))))
            }
            Ok(None) => self.end_list(State::Paged, pages.resource_version),
            Err(error) => self.fail(State::Unlisted, error.into()),
        }
    }

    fn end_list<K>(&mut self, next: State<K>, version: Option<String>) -> Step<K> {
        let Some(version) = version.filter(|version| !version.is_empty()) else {
            return self.fail(State::Unlisted, ApiError::unreachable("the list has no resourceVersion"));
        };
        self.position.version = version;
        self.listed = self.clock.monotonic();
        (next, Some(Update::Event(Event::InitDone)))
    }

    /// Reopens a watch from its last resourceVersion, unless a consistent read shows that the server has lost changes,
    /// as after a restore of etcd. A server would accept a watch from a version that it has yet to reach, and then send
    /// nothing.
    async fn resume<K: Watchable>(&mut self) -> Step<K> {
        #[derive(Deserialize)]
        struct Item {
            metadata: ObjectMeta,
        }
        let mut sample = self.source.sample(self.position.newest_key());
        let found = match sample.next_page::<Item>().await {
            Ok(items) => Vec::from_iter(items.into_iter().flatten().map(|item| item.metadata)),
            Err(error) => return self.after_error(error),
        };

        let latest = sample.resource_version.and_then(|version| version.parse().ok());
        if self.position.may_be_lost(latest, &found) {
            let message = "the API server lacks a change that it has sent, as after a restore of etcd";
            return self.expire(ApiError { code: 410, ..ApiError::unreachable(message) });
        }
        self.open(Progress::CatchingUp(latest.unwrap_or_default())).await
    }

    async fn open<K: Watchable>(&mut self, progress: Progress) -> Step<K> {
        match self.source.watch(Some(&self.position.version), self.seconds).await {
            Ok(events) => {
                let opened = self.clock.monotonic();
                (State::Watching(Watch { events, opened, has_advanced: false, progress }), None)
            }
            Err(error) => self.after_error(error),
        }
    }

    /// Waits for the next event of a watch, and records its resourceVersion. A new watch also reports, once, that it
    /// has delivered the changes that were missed.
    ///
    /// Returns the reflector's next state, and the update for its consumer, if any. `position` is where a watch would
    /// resume.
    async fn read_watch<K: Watchable>(&mut self, mut watch: Watch<K>) -> Step<K> {
        let event = match watch.progress {
            // The server ends each watch after `duration`, so a longer silence means that the connection is dead.
            Progress::Current => {
                match timeout(self.duration().saturating_add(MARGIN), watch.events.next()).await {
                    Ok(event) => event,
                    Err(silence) => Some(Err(kube::Error::ReadEvents(silence.into()))),
                }
            }
            // A new watch is up to date if it directly follows a list, has passed the version `goal`, or is quiet.
            // `catch_up` reports that.
            Progress::CaughtUp => return self.catch_up(watch),
            Progress::CatchingUp(goal) if goal < self.position.number() => return self.catch_up(watch),
            Progress::CatchingUp(_) => tokio::select! {
                biased;
                event = watch.events.next() => event,
                () = self.clock.sleep(SETTLE_TIME) => return self.catch_up(watch),
            },
        };

        // Convert the event. `note_object` remembers the newest change, whose later absence reveals a restore of etcd.
        let (version, event) = match event {
            Some(Ok(WatchEvent::Added(object) | WatchEvent::Modified(object))) => {
                self.position.note_object(object.meta(), true);
                (object.meta().resource_version.clone(), Some(Event::Apply(object)))
            }
            Some(Ok(WatchEvent::Deleted(object))) => {
                self.position.note_object(object.meta(), false);
                (object.meta().resource_version.clone(), Some(Event::Delete(object)))
            }
            Some(Ok(WatchEvent::Bookmark(bookmark))) => (Some(bookmark.metadata.resource_version), None),
            Some(Ok(WatchEvent::Error(status))) => {
                return self.end_watch(&watch, Some(kube::Error::Api(status)));
            }
            Some(Err(error)) => return self.end_watch(&watch, Some(error)),
            None => return self.end_watch(&watch, None),
        };

        let Some(version) = version.filter(|version| !version.is_empty()) else {
            return self.fail(State::Unlisted, ApiError::unreachable("an event has no resourceVersion"));
        };
        // A watch that has delivered a change does not count as failed if it ends early.
        watch.has_advanced |= event.is_some() && version != self.position.version;
        self.position.version = version;
        (State::Watching(watch), event.map(Update::Event))
    }

    fn duration(&self) -> Duration {
        if self.seconds == 0 { Duration::MAX } else { Duration::from_secs(self.seconds.into()) }
    }

    fn catch_up<K>(&self, watch: Watch<K>) -> Step<K> {
        if let Some((outages, subject)) = &self.source.outages {
            outages.succeeded(subject);
        }
        (State::Watching(Watch { progress: Progress::Current, ..watch }), Some(Update::Current))
    }

    /// Chooses the step after a watch has ended, with `error` or normally.
    fn end_watch<K>(&mut self, watch: &Watch<K>, error: Option<kube::Error>) -> Step<K> {
        let age = self.clock.monotonic().saturating_sub(watch.opened);
        if MAX_PAUSE <= age {
            self.failures = 0;
        }

        let has_worked = watch.has_advanced || SETTLE_TIME <= age;
        match error {
            None if !has_worked => {
                let error = ApiError::unreachable("the watch has ended at once, without an event");
                self.fail(State::Unlisted, error)
            }
            None if self.duration() <= age + MARGIN => (State::Disconnected, None),
            Some(error) if !(has_worked && is_transport_error(&error)) => self.after_error(error),
            _ => (State::Disconnected, Some(Update::Interrupted)),
        }
    }

    fn after_error<K>(&mut self, error: kube::Error) -> Step<K> {
        let may_resume = is_transport_error(&error);
        match ApiError::from(error) {
            error if may_resume || error.code == 429 => self.fail(State::Disconnected, error),
            error if error.code == 410 => self.expire(error),
            error => self.fail(State::Unlisted, error),
        }
    }

    /// Lists again because the watch cannot resume from its resourceVersion. That is normal, but soon after a list it
    /// counts as a failure, which delays the next one.
    fn expire<K>(&mut self, error: ApiError) -> Step<K> {
        if self.clock.monotonic() < self.listed + MAX_PAUSE {
            return self.fail(State::Unlisted, error);
        }
        tracing::debug!(resource = self.source.resource.plural, %error, "listing again");
        (State::Unlisted, Some(Update::Interrupted))
    }

    fn fail<K>(&mut self, next: State<K>, error: ApiError) -> Step<K> {
        let pause = backoff(self.source.first_pause, MAX_PAUSE, self.failures) * jitter(self.clock) / 1000;
        self.paused_until = Some(self.clock.monotonic() + pause);
        self.failures = self.failures.saturating_add(1);

        match &self.source.outages {
            Some((outages, subject)) if error.is_not_found() => outages.succeeded(subject),
            Some((outages, subject)) => outages.failed(subject, &error),
            None => {}
        }
        (next, Some(Update::Failed(error)))
    }
}

impl Drop for Reflector<'_> {
    fn drop(&mut self) {
        if let Some((outages, subject)) = &self.source.outages {
            outages.forget(subject);
        }
    }
}

/// A factor in thousandths that shortens a time by up to a quarter, so that many watches do not act in step.
fn jitter(clock: &dyn Clock) -> u32 {
    1000 - clock.now().subsec_microsecond().unsigned_abs() % 250
}

/// Whether the request failed on the way to the API server, so that the watch's position may still be valid.
fn is_transport_error(error: &kube::Error) -> bool {
    match error {
        kube::Error::HyperError(_) | kube::Error::Service(_) | kube::Error::ReadEvents(_) => true,
        // This is kube's reason for a body that is no Status, such as the page of a gateway without a backend.
        kube::Error::Api(status) => {
            matches!(status.code, 502..=504) && status.reason == "Failed to parse error data"
        }
        _ => false,
    }
}
