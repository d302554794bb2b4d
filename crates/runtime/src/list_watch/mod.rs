//! Lists a resource and then watches it, with the rules of client-go's reflector.
//!
//! | What happens | What follows |
//! |---|---|
//! | The server cannot send the list as a stream | pages |
//! | A watch ends or is cut | a watch from the same position, at once |
//! | The server is unreachable, or responds with 429 | the same after a pause |
//! | The position has expired, or etcd was restored | a new list |
//! | Any other error, or an empty watch | a new list after a pause |

mod position;
mod reflector;
#[cfg(test)]
mod tests;

use std::fmt::Debug;
use std::time::Duration;

use coffer_types::time::Clock;
use futures::stream::{self, BoxStream, StreamExt as _};
use http::header::ACCEPT;
use kube::core::{ApiResource, DynamicResourceScope, WatchEvent};
use serde::de::DeserializeOwned;

use self::reflector::{Reflector, State};
use crate::api::{ApiError, ObjectKey, Resource, percent_encode};
use crate::client::FewRetries;
use crate::outage::Outages;
use crate::pages::Pages;

/// The longest wait before a failed list or watch is retried. The wait doubles up to this.
const MAX_PAUSE: Duration = Duration::from_secs(30);
/// The server ends each watch within this time, before the five minutes after which many proxies cut it.
const WATCH_SECONDS: u32 = 290;
const METADATA: &str = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1";

/// The objects that a list and watch selects, and the size of its pages.
#[derive(Debug, Clone)]
pub struct Config {
    field_selector: Option<String>,
    label_selector: Option<String>,
    page_size: u32,
}

impl Default for Config {
    /// All objects, in pages of client-go's size.
    fn default() -> Self {
        Self { field_selector: None, label_selector: None, page_size: 500 }
    }
}

impl Config {
    /// Selects objects by their fields.
    pub fn fields(self, selector: &str) -> Self {
        Self { field_selector: Some(selector.to_owned()), ..self }
    }

    /// Selects objects by their labels.
    pub fn labels(self, selector: &str) -> Self {
        Self { label_selector: Some(selector.to_owned()), ..self }
    }

    /// Sets the most objects in one page of a list.
    pub fn page_size(self, page_size: u32) -> Self {
        Self { page_size, ..self }
    }
}

/// A step of a list, or a change that a watch has seen.
#[derive(Debug, Clone)]
pub enum Event<K> {
    /// A list begins.
    Init,
    /// An object of that list.
    InitApply(K),
    /// The list is complete, so every object that it lacks is gone.
    InitDone,
    /// An object was created or changed.
    Apply(K),
    /// An object was deleted.
    Delete(K),
}

/// What a list and watch reports to its consumer: an object, or a change in the health of the watch.
#[derive(Debug)]
pub enum Update<K> {
    /// A listed or changed object. Each list begins with [`Event::Init`], and is complete only after
    /// [`Event::InitDone`].
    Event(Event<K>),
    /// A watch is open and has delivered the changes that were missed, so the consumer is up to date.
    Current,
    /// The watch has ended early, and the next attempt follows at once.
    Interrupted,
    /// A list or watch has failed, and is retried after a delay.
    Failed(ApiError),
}

impl<K> Update<K> {
    /// Converts the object in this update, if it has one.
    pub fn map<T>(self, convert: impl FnOnce(K) -> T) -> Update<T> {
        match self {
            Self::Event(Event::Init) => Update::Event(Event::Init),
            Self::Event(Event::InitApply(object)) => Update::Event(Event::InitApply(convert(object))),
            Self::Event(Event::InitDone) => Update::Event(Event::InitDone),
            Self::Event(Event::Apply(object)) => Update::Event(Event::Apply(convert(object))),
            Self::Event(Event::Delete(object)) => Update::Event(Event::Delete(convert(object))),
            Self::Current => Update::Current,
            Self::Interrupted => Update::Interrupted,
            Self::Failed(error) => Update::Failed(error),
        }
    }
}

/// A type into which the objects of a watch are decoded.
pub trait Watchable: kube::Resource + Clone + DeserializeOwned + Send + 'static {}

impl<K: kube::Resource + Clone + DeserializeOwned + Send + 'static> Watchable for K {}

/// A type that can stand for the objects of any resource.
pub trait Listed:
    kube::Resource<DynamicType = ApiResource, Scope = DynamicResourceScope>
    + Clone
    + Debug
    + DeserializeOwned
    + Send
    + 'static
{
}

impl<K> Listed for K where
    K: kube::Resource<DynamicType = ApiResource, Scope = DynamicResourceScope>
        + Clone
        + Debug
        + DeserializeOwned
        + Send
        + 'static
{
}

/// The resource, namespace and selectors to list and watch, with the options for doing so.
#[derive(Clone)]
pub struct ListWatch {
    client: kube::Client,
    resource: Resource,
    namespace: String,
    config: Config,
    streams: bool,
    needs_watch: bool,
    first_pause: Duration,
    outages: Option<(Outages, String)>,
}

impl ListWatch {
    /// Selects `resource` in `namespace`, or in all namespaces if that is empty. `config` has the selectors and the
    /// size of a page.
    pub fn new(client: kube::Client, resource: &Resource, namespace: &str, config: Config) -> Self {
        Self {
            client,
            resource: *resource,
            namespace: namespace.to_owned(),
            config,
            streams: true,
            needs_watch: false,
            first_pause: Duration::from_secs(1),
            outages: None,
        }
    }

    /// Lists only in pages. For a short list, a stream is not worth the request that an older server rejects.
    #[must_use]
    pub fn without_streaming(self) -> Self {
        Self { streams: false, ..self }
    }

    /// Makes it a failure if the server denies the watch that streams the initial list. By default, a caller
    /// that may list but not watch polls instead, with a new list after each retry delay.
    #[must_use]
    pub fn needs_watch(self) -> Self {
        Self { needs_watch: true, ..self }
    }

    /// Sets the delay before the first retry of a failed list or watch. It defaults to a second, and doubles with each
    /// failure.
    #[must_use]
    pub fn first_pause(self, first_pause: Duration) -> Self {
        Self { first_pause, ..self }
    }

    /// Records failures and recoveries in `outages` under the name `subject`, for logs and metrics. A kind that is not
    /// installed does not count as a failure.
    #[must_use]
    pub fn reported(self, outages: &Outages, subject: &str) -> Self {
        Self { outages: Some((outages.clone(), subject.to_owned())), ..self }
    }

    /// Lists and then watches. The stream never ends, and pauses by itself after a failure.
    pub fn updates<K: Watchable>(self, clock: &dyn Clock) -> BoxStream<'_, Update<K>> {
        let start = (Box::new(Reflector::new(self, clock)), State::Unlisted);
        let updates = stream::unfold(start, move |(mut reflector, state)| async move {
            let (state, update) = reflector.next(state).await;
            Some((update, (reflector, state)))
        });
        updates.boxed()
    }

    /// Returns the list in pages, without a watch.
    pub fn pages(&self) -> Pages {
        let limit = self.config.page_size.to_string();
        let query = [
            ("fieldSelector", self.config.field_selector.as_deref()),
            ("labelSelector", self.config.label_selector.as_deref()),
            ("limit", Some(&*limit)),
        ];
        Pages::new(&self.client, self.path(&self.namespace, &query))
    }

    /// Returns a small list that shows the server's state before a watch is resumed: the metadata of the object `key`,
    /// or else of any one object. It keeps the field selector, on which a node's permission depends.
    fn sample(&self, key: Option<&ObjectKey>) -> Pages {
        let escape = |name: &str| name.replace('\\', r"\\").replace(',', r"\,").replace('=', r"\=");
        let mut terms = Vec::from_iter(self.config.field_selector.clone());
        terms.extend(key.map(|key| format!("metadata.name={}", escape(&key.name))));
        terms.dedup();
        let fields = (!terms.is_empty()).then(|| terms.join(","));

        let namespace = key.map_or(&self.namespace, |key| &key.namespace);
        let query = [("fieldSelector", fields.as_deref()), ("limit", key.is_none().then_some("1"))];
        let mut pages = Pages::new(&self.client, self.path(namespace, &query)).metadata_only(true);
        pages.has_few_retries = true;
        pages
    }

    /// Opens a watch from `version`. Without one, the watch begins with a streamed list that is as current as a
    /// paged one.
    async fn watch<K: Watchable>(
        &self,
        version: Option<&str>,
        seconds: u32,
    ) -> kube::Result<BoxStream<'static, kube::Result<WatchEvent<K>>>> {
        let seconds = seconds.to_string();
        let query = [
            ("watch", Some("true")),
            ("timeoutSeconds", Some(&*seconds)),
            ("fieldSelector", self.config.field_selector.as_deref()),
            ("labelSelector", self.config.label_selector.as_deref()),
            ("allowWatchBookmarks", Some("true")),
            ("sendInitialEvents", version.is_none().then_some("true")),
            ("resourceVersionMatch", version.is_none().then_some("NotOlderThan")),
            ("resourceVersion", version),
        ];
        let mut request = http::Request::get(self.path(&self.namespace, &query)).extension(FewRetries);
        if K::metadata_api() {
            request = request.header(ACCEPT, METADATA);
        }
        let request = request.body(Vec::new()).map_err(kube::Error::HttpError)?;
        Ok(self.client.request_events(request).await?.boxed())
    }

    fn path(&self, namespace: &str, query: &[(&str, Option<&str>)]) -> String {
        let mut path = self.resource.path(namespace, "", "");
        for (name, value) in query {
            let Some(value) = value else { continue };
            path.push(if path.contains('?') { '&' } else { '?' });
            path.extend([*name, "="]);
            percent_encode(value, &mut path);
        }
        path
    }
}
