//! A watch of one resource that reports whether it is current.
//!
//! kube's watcher resumes after a failure without a sign that it has succeeded, so every failure leads to a new
//! list here.

use std::fmt::Debug;
use std::time::Duration;

use coffer_runtime::api::{ApiError, EVENTS, Resource, SECRETS};
use coffer_runtime::informer::{self, Change, Informer, Kept};
use coffer_runtime::queue::core::backoff;
use coffer_types::time::{Clock, Timestamp};
use kube::Client;
use kube::core::{ApiResource, DynamicResourceScope};
use kube::runtime::watcher::{self, Event};
use serde::de::DeserializeOwned;

use super::kinds;
use super::list::Discovery;

const RETRY_BASE: Duration = Duration::from_secs(1);
/// Also the interval at which a missing CRD is looked for.
const RETRY_MAX: Duration = Duration::from_secs(30);
/// A page is decoded as a whole, and one object may have 1 MiB.
const PAGE: u32 = 50;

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

pub(crate) struct Watch<'a> {
    pub(crate) client: &'a Client,
    pub(crate) clock: &'a dyn Clock,
    /// "" for all.
    pub(crate) namespace: &'a str,
    pub(crate) resource: Resource,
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
        let mut config = watcher::Config::default().page_size(PAGE);
        if self.resource == EVENTS {
            config = config.fields("reason=FailedMount");
        }
        let (cache, mut failures) = (Informer::default(), 0);
        loop {
            let started = self.clock.monotonic();
            let result = match self.served().await {
                Ok(Some(resource)) => {
                    let api = informer::dynamic(self.client.clone(), &resource, self.namespace);
                    let events = watcher::watcher(api, config.clone());
                    cache.follow(events, &keep, &changed, || report(Phase::Watching, "")).await
                }
                Ok(None) => {
                    let empty = futures::stream::iter([Event::Init, Event::InitDone].map(Ok));
                    cache.follow(empty, &keep, &changed, || report(Phase::NotInstalled, "")).await
                }
                Err(error) => Err(error),
            };
            match result {
                Ok(()) => {}
                // The position is too old, which is routine.
                Err(error) if error.code == 410 => report(Phase::Listing, ""),
                Err(error) if error.code == 403 => report(Phase::Forbidden, &error.message),
                Err(error) => report(Phase::Failed, &error.message),
            }
            if RETRY_MAX < self.clock.monotonic().saturating_sub(started) {
                failures = 0;
            }
            self.clock.sleep(backoff(RETRY_BASE, RETRY_MAX, failures)).await;
            failures = failures.saturating_add(1);
        }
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
