//! A watch of one resource that reports whether it is current.

use std::time::Duration;

use coffer_runtime::api::{ApiError, EVENTS, ObjectKey, PODS, Resource, SECRETS};
use coffer_runtime::informer::{Change, Informer, Kept};
use coffer_runtime::list_watch::{Config, Event, ListWatch, Update, Watchable};
use coffer_runtime::outage::Outages;
use coffer_types::time::{Clock, Timestamp};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use kube::Client;

use crate::kinds;
use crate::list::Discovery;

/// The interval at which a missing CRD is checked again.
const POLL: Duration = Duration::from_secs(30);
/// The time for which a watch can be interrupted before that counts as a gap.
const GRACE: Duration = Duration::from_secs(5);
/// The number of objects in a page of a list. It is small, because the server encodes a page as a whole and one
/// object may have 1 MiB.
const PAGE: u32 = 150;

/// How a watch is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    Listing,
    Watching,
    NotInstalled,
    Forbidden,
    Failed,
}

impl Phase {
    pub fn name(self) -> &'static str {
        match self {
            Self::Listing => "listing",
            Self::Watching => "watching",
            Self::NotInstalled => "notInstalled",
            Self::Forbidden => "forbidden",
            Self::Failed => "failed",
        }
    }

    /// Whether every object is known.
    pub fn is_complete(self) -> bool {
        matches!(self, Self::Watching | Self::NotInstalled)
    }
}

/// Reads the API server's time. The outer `None` means that the request has failed, and the inner one that the
/// response has no date.
pub async fn server_time(client: &Client) -> Option<Option<Timestamp>> {
    Discovery::read(client).await.map(|discovery| discovery.now)
}

/// Builds a cache entry from `object` with `reduce`. Returns `None` if it lacks a name or a resource version.
pub fn kept<K: kube::Resource, T>(object: K, reduce: impl FnOnce(K) -> T) -> Option<Kept<T>> {
    let metadata = object.meta();
    let key = ObjectKey::new(metadata.namespace.clone().unwrap_or_default(), metadata.name.clone()?);
    Some(Kept { key, resource_version: metadata.resource_version.clone()?, object: reduce(object) })
}

/// The settings of a watch of one resource.
pub struct Watch<'a> {
    pub client: &'a Client,
    pub clock: &'a dyn Clock,
    pub outages: &'a Outages,
    /// The namespace to watch, or "" for all.
    pub namespace: &'a str,
    pub resource: Resource,
}

impl Watch<'_> {
    /// Watches the resource for ever. `keep` reduces each object for the cache, and `changed` receives each change
    /// of the cache. `report` receives each phase, and [`Phase::Watching`] again after each list.
    pub async fn run<K: Watchable, T>(
        self,
        keep: impl Fn(K) -> Option<Kept<T>>,
        changed: impl Fn(Change<'_, T>),
        report: impl Fn(Phase) + Sync,
    ) {
        self.run_with_origin(keep, move |change: Change<'_, T>, _| changed(change), report).await;
    }

    /// Watches the resource for ever, with the callbacks of [`Self::run`]. The second argument of `changed` is true if
    /// the change comes from a watch event, and false if a list has revealed it.
    pub async fn run_with_origin<K: Watchable, T>(
        self,
        keep: impl Fn(K) -> Option<Kept<T>>,
        changed: impl Fn(Change<'_, T>, bool),
        report: impl Fn(Phase) + Sync,
    ) {
        let cache = Informer::default();
        let apply = |event: Event<K>| {
            let is_event = matches!(event, Event::Apply(_) | Event::Delete(_));
            if matches!(event, Event::Init) {
                cache.forget_versions();
            }
            cache.update(Update::Event(event), &keep, &|change| changed(change, is_event));
        };
        let mut progress =
            Progress { clock: self.clock, report: &report, grace_ends: None, is_reported: false };
        loop {
            for version in [self.resource].into_iter().chain(kinds::older(&self.resource)) {
                self.follow(&version, &apply, &mut progress).await;
            }

            // The cluster serves no version of the resource, so the cache is emptied.
            apply(Event::Init);
            apply(Event::InitDone);
            self.outages.succeeded(self.resource.plural);
            progress.enter(Phase::NotInstalled);
            self.clock.sleep(POLL).await;
        }
    }

    /// Lists and watches one API `version` of the resource, passes each event to `apply`, and tells `progress` whether
    /// the watch works. It returns only if the cluster does not serve that version.
    async fn follow<K: Watchable>(
        &self,
        version: &Resource,
        apply: &impl Fn(Event<K>),
        progress: &mut Progress<'_>,
    ) {
        // Of all Kubernetes events, only failed mounts are needed.
        let mut config = Config::default().page_size(PAGE);
        if self.resource == EVENTS {
            config = config.fields("reason=FailedMount");
        }
        let source = ListWatch::new(self.client.clone(), version, self.namespace, config);
        let mut updates = source.needs_watch().updates(self.clock);

        while let Some(update) = progress.next(&mut updates).await {
            match update {
                Update::Event(event) => apply(event),
                // `outages` tracks the resources whose requests keep failing.
                Update::Current => self.outages.succeeded(version.plural),
                Update::Failed(error) => {
                    // Stop if the version is not served, and otherwise report the failure. A 410 only calls for a new
                    // list.
                    if self.is_absent(&error).await {
                        return;
                    }
                    self.outages.failed(version.plural, &error);
                    progress.enter(match error.code {
                        403 => Phase::Forbidden,
                        410 => Phase::Listing,
                        _ => Phase::Failed,
                    });
                }
                _ => {}
            }
        }
    }

    /// Whether `error` means that the cluster does not have the resource.
    async fn is_absent(&self, error: &ApiError) -> bool {
        match error.code {
            404 => ![SECRETS, PODS].contains(&self.resource),
            403 => Discovery::read(self.client).await.is_some_and(|it| it.lacks(self.resource.group)),
            _ => false,
        }
    }
}

/// Reports the state of a watch, and hides interruptions that are shorter than [`GRACE`].
struct Progress<'a> {
    clock: &'a dyn Clock,
    report: &'a (dyn Fn(Phase) + Sync),
    /// The monotonic time at which the present interruption starts to count as a gap.
    grace_ends: Option<Duration>,
    /// Whether the last report was [`Phase::Watching`], and no list has begun since.
    is_reported: bool,
}

impl Progress<'_> {
    fn enter(&mut self, phase: Phase) {
        self.grace_ends = None;
        self.is_reported = phase == Phase::Watching;
        (self.report)(phase);
    }

    /// Waits for the next update, and reports the phase that it or the end of the grace period implies.
    async fn next<K>(&mut self, updates: &mut BoxStream<'_, Update<K>>) -> Option<Update<K>> {
        let update = loop {
            let Some(end) = self.grace_ends else { break updates.next().await? };
            tokio::select! {
                biased;
                () = self.clock.sleep(end.saturating_sub(self.clock.monotonic())) => self.enter(Phase::Listing),
                update = updates.next() => break update?,
            }
        };
        match update {
            Update::Event(Event::Init) => self.is_reported = false,
            Update::Current if self.is_reported => self.grace_ends = None,
            Update::Current => self.enter(Phase::Watching),
            Update::Interrupted if self.is_reported => {
                self.grace_ends.get_or_insert(self.clock.monotonic() + GRACE);
            }
            _ => {}
        }
        Some(update)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::task::Poll;

    use coffer_types::time::Sleep;
    use futures::FutureExt as _;
    use parking_lot::Mutex;

    use super::*;

    /// A clock that the test sets. It wakes no task, so its sleepers have to be polled.
    #[derive(Clone, Default)]
    struct ManualClock(Arc<Mutex<Duration>>);

    impl Clock for ManualClock {
        fn now(&self) -> Timestamp {
            Timestamp::UNIX_EPOCH
        }

        fn monotonic(&self) -> Duration {
            *self.0.lock()
        }

        fn sleep(&self, duration: Duration) -> Sleep {
            let (clock, end) = (self.clone(), self.monotonic() + duration);
            let poll = move || if clock.monotonic() < end { Poll::Pending } else { Poll::Ready(()) };
            Box::pin(std::future::poll_fn(move |_| poll()))
        }
    }

    #[test]
    fn an_interruption_is_a_gap_only_if_it_outlasts_the_grace() {
        for (seconds, lists, expected) in
            [(4, false, "watching"), (4, true, "watching watching"), (5, false, "watching listing watching")]
        {
            let clock = ManualClock::default();
            let reports = Mutex::new(Vec::new());
            let report = |phase: Phase| reports.lock().push(phase.name());
            let mut progress =
                Progress { clock: &clock, report: &report, grace_ends: None, is_reported: false };
            let mut send = |update: Update<()>| {
                progress.next(&mut futures::stream::iter([update]).boxed()).now_or_never().unwrap();
            };

            send(Update::Current);
            send(Update::Interrupted);
            if lists {
                send(Update::Event(Event::Init));
            }
            *clock.0.lock() = Duration::from_secs(seconds);
            send(Update::Current);
            assert_eq!(reports.lock().join(" "), expected);
        }
    }
}
