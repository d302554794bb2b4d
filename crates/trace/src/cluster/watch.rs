//! A watch of one resource that reports whether it is current.
//!
//! kube's watcher resumes after a failure without a sign that it has succeeded, so every failure leads to a new
//! list here.

use std::convert::Infallible;
use std::fmt::Debug;
use std::future::ready;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use coffer_runtime::api::{ApiError, EVENTS, ObjectKey, Resource, SECRETS};
use coffer_runtime::informer::{Change, Informer, Kept};
use coffer_runtime::list_watch::ListWatch;
use coffer_runtime::queue::core::backoff;
use coffer_types::time::{Clock, Timestamp};
use futures::StreamExt as _;
use kube::Client;
use kube::core::{ApiResource, DynamicResourceScope};
use kube::runtime::watcher::{self, Event};
use serde::de::DeserializeOwned;

use super::kinds;
use super::list::Discovery;

const RETRY_BASE: Duration = Duration::from_secs(1);
/// Also the interval at which a missing CRD is looked for.
const RETRY_MAX: Duration = Duration::from_secs(30);
/// The time for which the list after an expired watch can run before it counts as a gap.
const GRACE: Duration = Duration::from_secs(5);
/// A page is decoded as a whole, and one object may have 1 MiB.
const PAGE: u32 = 150;

/// How a watch is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Listing,
    Watching,
    NotInstalled,
    Forbidden,
    Failed,
}

impl Phase {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Listing => "listing",
            Self::Watching => "watching",
            Self::NotInstalled => "notInstalled",
            Self::Forbidden => "forbidden",
            Self::Failed => "failed",
        }
    }

    /// Whether every object is known.
    pub(crate) fn is_complete(self) -> bool {
        matches!(self, Self::Watching | Self::NotInstalled)
    }
}

/// The API server's time, if it responds and reports one.
pub(crate) async fn server_time(client: &Client) -> Option<Option<Timestamp>> {
    Discovery::read(client).await.map(|discovery| discovery.now)
}

/// What a watch keeps of an object.
pub(crate) fn kept<K: kube::Resource, T>(object: K, reduce: impl FnOnce(K) -> T) -> Option<Kept<T>> {
    let metadata = object.meta();
    let key = ObjectKey::new(metadata.namespace.clone().unwrap_or_default(), metadata.name.clone()?);
    Some(Kept { key, resource_version: metadata.resource_version.clone()?, object: reduce(object) })
}

pub(crate) struct Watch<'a> {
    pub(crate) client: &'a Client,
    pub(crate) clock: &'a dyn Clock,
    /// "" for all.
    pub(crate) namespace: &'a str,
    pub(crate) resource: Resource,
    /// Whether a caller who may only list gets a new list every 30 s, instead of a failure.
    pub(crate) may_poll: bool,
}

impl Watch<'_> {
    /// Never ends. `report` receives each phase with its error, or "".
    pub(crate) async fn run<K, T>(
        self,
        keep: impl Fn(K) -> Option<Kept<T>>,
        changed: impl Fn(Change<'_, T>),
        report: impl Fn(Phase, &str),
    ) where
        K: kube::Resource<DynamicType = ApiResource, Scope = DynamicResourceScope>,
        K: Clone + Debug + DeserializeOwned + Send + 'static,
    {
        self.run_with_origin(keep, move |change: Change<'_, T>, _| changed(change), report).await;
    }

    /// Like [`Self::run`]. `changed` also learns whether the change is an event, and not the result of a list.
    pub(crate) async fn run_with_origin<K, T>(
        self,
        keep: impl Fn(K) -> Option<Kept<T>>,
        changed: impl Fn(Change<'_, T>, bool),
        report: impl Fn(Phase, &str),
    ) where
        K: kube::Resource<DynamicType = ApiResource, Scope = DynamicResourceScope>,
        K: Clone + Debug + DeserializeOwned + Send + 'static,
    {
        let mut config = watcher::Config::default().page_size(PAGE);
        if self.resource == EVENTS {
            config = config.fields("reason=FailedMount");
        }
        let (cache, attempts) = (Informer::default(), Attempts::new(self.clock, report));
        let changed = |change: Change<'_, T>| changed(change, attempts.has_listed.load(Ordering::Relaxed));
        let attempt = || async {
            let source = |resource: &Resource| {
                ListWatch::new(self.client.clone(), resource, self.namespace, config.clone())
            };
            let listed = || attempts.listed(Phase::Watching);
            // A complete stream shows what `served` would ask.
            cache.follow(source(&self.resource).only_streamed(), &keep, &changed, listed).await?;

            let events = |resource: &Resource| source(resource).paged();
            let served = self.served().await;
            if self.may_poll && served.as_ref().is_err_and(|error| error.code == 403) {
                let mut is_done = false;
                let list = events(&self.resource).take_while(move |event| {
                    ready(!std::mem::replace(&mut is_done, matches!(event, Ok(Event::InitDone))))
                });
                return cache.follow(list, &keep, &changed, listed).await;
            }
            match served? {
                Some(resource) => cache.follow(events(&resource), &keep, &changed, listed).await,
                None => {
                    let empty = futures::stream::iter([Event::Init, Event::InitDone].map(Ok));
                    cache.follow(empty, &keep, &changed, || attempts.listed(Phase::NotInstalled)).await
                }
            }
        };
        attempts.repeat(attempt).await;
    }

    /// The version that can be watched, or `None` if the cluster lacks the resource. The request is a watch that
    /// matches nothing: with the permission to list alone, each attempt would seem to succeed for a moment.
    async fn served(&self) -> Result<Option<Resource>, ApiError> {
        let is_optional = ![SECRETS, kinds::PODS].contains(&self.resource);
        for resource in [self.resource].into_iter().chain(kinds::older(&self.resource)) {
            let query = "?watch=true&resourceVersion=0&timeoutSeconds=1&fieldSelector=metadata.name%3D-";
            let request = http::Request::get(resource.path(self.namespace, "", "") + query).body(Vec::new());
            let opened = self.client.request_stream(request.map_err(kube::Error::HttpError)?).await;
            match opened.map(drop).map_err(ApiError::from) {
                Ok(()) => return Ok(Some(resource)),
                Err(error) if error.is_not_found() && is_optional => {}
                Err(error) if error.code == 403 && self.lacks_group().await => break,
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    async fn lacks_group(&self) -> bool {
        Discovery::read(self.client).await.is_some_and(|discovery| discovery.lacks(self.resource.group))
    }
}

/// Decides when a watch starts again, and which phase it reports meanwhile.
struct Attempts<'a, R> {
    clock: &'a dyn Clock,
    report: R,
    /// Whether the present attempt has completed its list.
    has_listed: AtomicBool,
}

impl<'a, R: Fn(Phase, &str)> Attempts<'a, R> {
    fn new(clock: &'a dyn Clock, report: R) -> Self {
        Self { clock, report, has_listed: AtomicBool::new(false) }
    }

    /// An attempt calls this when its list is complete.
    fn listed(&self, phase: Phase) {
        self.has_listed.store(true, Ordering::Relaxed);
        (self.report)(phase, "");
    }

    /// Never ends. An attempt returns `Ok` if the kind is absent, or the role may only list it.
    async fn repeat<F: Future<Output = Result<(), ApiError>>>(&self, attempt: impl Fn() -> F) {
        let (mut failures, mut has_expired) = (0, false);
        loop {
            let started = self.clock.monotonic();
            self.has_listed.store(false, Ordering::Relaxed);
            let result = tokio::select! {
                biased;
                result = attempt() => result,
                never = self.report_slow_list(), if has_expired => match never {},
            };
            let has_lasted = RETRY_MAX < self.clock.monotonic().saturating_sub(started);
            if has_lasted {
                failures = 0;
            }
            // A position that is too old is routine for events, whose watch gets no bookmarks.
            has_expired = has_lasted && result.as_ref().is_err_and(|error| error.code == 410);
            let pause = if result.is_ok() { RETRY_MAX } else { backoff(RETRY_BASE, RETRY_MAX, failures) };
            match result {
                Ok(()) => {}
                Err(_) if has_expired => continue,
                Err(error) if error.code == 410 => (self.report)(Phase::Listing, ""),
                Err(error) if error.code == 403 => (self.report)(Phase::Forbidden, &error.message),
                Err(error) => (self.report)(Phase::Failed, &error.message),
            }
            self.clock.sleep(pause).await;
            failures = failures.saturating_add(1);
        }
    }

    async fn report_slow_list(&self) -> Infallible {
        self.clock.sleep(GRACE).await;
        if !self.has_listed.load(Ordering::Relaxed) {
            (self.report)(Phase::Listing, "");
        }
        std::future::pending().await
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::Arc;
    use std::task::Poll;

    use coffer_types::time::Sleep;
    use futures::FutureExt as _;
    use parking_lot::Mutex;

    use super::*;

    /// Wakes nobody, so its sleepers have to be polled.
    #[derive(Clone, Default)]
    struct Hand(Arc<Mutex<Duration>>);

    impl Clock for Hand {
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

    /// The reports as `SECOND PHASE`. Each attempt has the seconds of its list, those of its watch unless the list
    /// fails, and the code that ends it.
    fn reports(script: &[(u64, Option<u64>, u16)]) -> String {
        let (clock, reports, script) = (Hand::default(), Mutex::new(Vec::new()), Mutex::new(script.iter()));
        let attempts = Attempts::new(&clock, |phase: Phase, _: &str| {
            reports.lock().push(format!("{} {}", clock.monotonic().as_secs(), phase.name()));
        });
        let mut running = pin!(attempts.repeat(|| async {
            let (listing, watching, code) = script.lock().next().copied().unwrap_or((0, Some(1000), 0));
            clock.sleep(Duration::from_secs(listing)).await;
            if let Some(watching) = watching {
                attempts.listed(Phase::Watching);
                clock.sleep(Duration::from_secs(watching)).await;
            }
            if code == 200 { Ok(()) } else { Err(ApiError { code, ..ApiError::unreachable("") }) }
        }));
        for second in 0..400 {
            *clock.0.lock() = Duration::from_secs(second);
            assert!(running.as_mut().now_or_never().is_none());
        }
        reports.lock().join(", ")
    }

    #[test]
    fn a_list_without_a_watch_is_repeated_every_30_seconds() {
        assert_eq!(reports(&[(0, Some(0), 200); 2]), "0 watching, 30 watching, 60 watching");
    }

    #[test]
    fn an_expired_watch_is_a_gap_only_if_its_new_list_is_slow_or_fails() {
        for (next, expected) in [
            ((4, Some(1000), 0), "304 watching"),
            ((6, Some(1000), 0), "305 listing, 306 watching"),
            ((1, None, 500), "301 failed, 302 watching"),
            ((1, None, 410), "301 listing, 302 watching"),
            ((0, Some(0), 410), "300 watching, 300 listing, 301 watching"),
        ] {
            assert_eq!(reports(&[(0, Some(300), 410), next]), format!("0 watching, {expected}"));
        }
    }
}
