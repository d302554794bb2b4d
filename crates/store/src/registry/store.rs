//! The [`Registry`] of one resource. It decides whether the watch cache or the key-value store serves each read.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use coffer_types::{Status, Value};
use futures::StreamExt as _;
use futures::stream;

use super::error::{Resource, from_kv, is_too_large_resource_version};
use super::lease::{Leases, Reuse};
use super::objects::Objects;
use super::range::{self, RangeList};
use super::sealing::InUse;
use super::{
    DeleteCheck, EventStream, List, ListRequest, ObjectCodec, Preconditions, ReadAt, Registry, Stored,
    Updater, WatchOptions,
};
use crate::cache::Cache;
use crate::cache::list::{Page, Part, View};
use crate::cache::snapshot::Slot;
use crate::cache::watch::{Start, Watch};
use crate::cache::watchers::Scope;
use crate::continue_token::{ContinueToken, LATEST};
use crate::key::{KeyError, KeyRange, KeySpace, ObjectKey, Origin};
use crate::kv::{KvError, Revision};
use crate::shared::Shared;
use crate::statistics::{Consistency, Listed, Operation, Statistics};

/// Describes the resource for which a [`Store`] is opened.
pub struct ResourceConfig {
    /// The API group, or "" for the core group.
    pub group: String,
    /// The resource's plural name, such as `secrets`.
    pub resource: String,
    /// Who defines the resource, which decides whether its group is part of its keys.
    pub origin: Origin,
    /// Whether the objects live in namespaces.
    pub namespaced: bool,
    /// Encodes and decodes the objects.
    pub codec: Arc<dyn ObjectCodec>,
    /// The seconds after which each written object expires, as Events do, or 0 for never.
    pub ttl_seconds: u64,
}

/// The objects of one resource in the key-value store, with their watch cache.
pub struct Store {
    pub(super) objects: Arc<Objects>,
    pub(super) shared: Arc<Shared>,
    pub(super) cache: Arc<Cache>,
    pub(super) leases: Leases,
    pub(super) ttl_seconds: u64,
}

/// The revision at which a list is served, once its `continue` token has been taken into account.
enum ListAt {
    /// The most recent state.
    Latest,
    /// This revision or a newer one. With 0, any revision will do.
    NotOlderThan(Revision),
    /// Exactly this revision.
    Exact(Revision),
}

impl Store {
    pub(crate) fn open(
        config: ResourceConfig,
        etcd_prefix: &str,
        in_use: Arc<InUse>,
        shared: Arc<Shared>,
        reuse: Arc<Reuse>,
    ) -> Result<Arc<Self>, KeyError> {
        let keys =
            KeySpace::new(etcd_prefix, &config.group, &config.resource, config.origin, config.namespaced)?;
        let resource = Resource { group: config.group, name: config.resource };
        let objects = Arc::new(Objects::new(resource, keys, config.codec, in_use));
        Ok(Arc::new(Self {
            leases: Leases::new(shared.kv.clone(), shared.clock.clone(), reuse),
            cache: Cache::start(objects.clone(), shared.clone()),
            objects,
            shared,
            ttl_seconds: config.ttl_seconds,
        }))
    }

    /// Switches to the current encryption configuration now, which releases the keys of a replaced one.
    pub(crate) fn refresh_transformer(&self) {
        self.objects.refresh_transformer();
    }

    /// Stops the cache and ends all watches.
    pub fn close(&self) {
        self.cache.close();
    }

    /// Drops old changes from the watch cache's history, and compares the cache with the store. A cache that differs is
    /// refilled.
    pub async fn check_cache(&self) -> Consistency {
        self.cache.trim();
        self.cache.check().await
    }

    /// The layout of this resource's keys in the store.
    pub fn keys(&self) -> &KeySpace {
        &self.objects.keys
    }

    /// How many stored objects cannot be decrypted or decoded.
    pub fn unreadable(&self) -> usize {
        self.cache.unreadable()
    }

    /// Returns the cache's current size and its counters.
    pub fn statistics(&self) -> Statistics {
        self.cache.statistics()
    }

    /// How many watches are open.
    pub fn watch_count(&self) -> usize {
        self.cache.watch_count()
    }

    pub(super) fn key(&self, namespace: &str, name: &str) -> Result<ObjectKey, Status> {
        Ok(self.objects.keys.object(namespace, name)?)
    }

    /// Awaits a request to the key-value store, and records it in the statistics as `operation`.
    pub(super) async fn request<T>(
        &self,
        operation: Operation,
        response: impl Future<Output = Result<T, KvError>>,
    ) -> Result<T, KvError> {
        self.objects.counts.request(&*self.shared.clock, operation, response).await
    }

    /// Returns the store's current revision. Concurrent calls share one round trip.
    ///
    /// If the cache is ahead of that revision, the store was restored from a backup, and the cache is refilled first.
    async fn current_revision(&self) -> Result<Revision, Status> {
        let before = self.cache.position();
        let response = self.shared.round_trips.current();
        let current = self.request(Operation::CurrentRevision, response).await.map_err(from_kv)?;
        if current < before.revision {
            self.cache.discard(before);
            self.cache.wait_ready().await?;
        }
        Ok(current)
    }

    /// Reads the most recent state of an object.
    ///
    /// It requests only the revision of the key's last change, in a round trip that concurrent reads share, and returns
    /// the cached object if that has the same revision.
    async fn get_latest(&self, key: &ObjectKey, name: &str) -> Result<Arc<Stored>, Status> {
        let response = self.shared.round_trips.last_change(key.bytes());
        match self.request(Operation::Get, response).await {
            Ok(0) => return Err(self.objects.resource.not_found(name)),
            Ok(changed) => {
                if let Some(known) = self.cache.peek(key.tail())
                    && known.revision == changed
                {
                    return Ok(known);
                }
            }
            // A store that does not support this request may still serve a plain read of the key.
            Err(KvError::Other(_)) => {}
            Err(error) => return Err(from_kv(error)),
        }

        // The cache is behind or cannot read the object, so the value comes from the store.
        range::get(&self.shared, &self.objects, key, name, 0, self.cache.peek(key.tail())).await
    }

    /// Reads an object from the cache, once that has reached the revision `least`.
    async fn get_cached(&self, key: &ObjectKey, name: &str, least: Revision) -> Result<Arc<Stored>, Status> {
        self.cache.wait_fresh(least).await?;
        let view = self.cache.view()?;
        match view.get(key.tail()) {
            None => Err(self.objects.resource.not_found(name)),
            Some(Slot::Good(stored)) => Ok(stored.clone()),
            Some(Slot::Corrupt(unreadable)) => self
                .cache
                .reopen(unreadable)
                .ok_or_else(|| unreadable.error.on_get(&self.objects.keys.relative(key))),
        }
    }

    /// Reads one page of a list from the store.
    async fn list_range(
        &self,
        request: &ListRequest,
        range: &KeyRange,
        token: Option<&ContinueToken>,
        at: &ListAt,
    ) -> Result<List, Status> {
        let (revision, not_older_than) = match at {
            ListAt::Latest => (0, 0),
            ListAt::NotOlderThan(least) => (0, *least),
            ListAt::Exact(revision) => (*revision, 0),
        };
        range::list(
            &self.shared,
            &self.objects,
            RangeList {
                range,
                start: token.map_or(&[], |token| &token.start),
                revision,
                not_older_than,
                limit: request.limit,
                is_continued: token.is_some(),
                predicate: &*request.predicate,
            },
        )
        .await
    }

    /// Serves a list of a single name by reading its key from the store, and records the cost of that in the
    /// statistics.
    async fn list_one(&self, request: &ListRequest, name: &str, at: &ListAt) -> Result<List, Status> {
        let began = self.shared.clock.monotonic();
        let mut listed = Listed::default();
        let list = self.read_one(request, name, at, &mut listed).await;
        listed.returned = list.as_ref().map_or(0, |list| list.items.len());
        let counts = &self.objects.counts;
        counts.store_lists.add(listed);
        counts.store_list_seconds.observe_time(self.shared.clock.monotonic().saturating_sub(began));
        list
    }

    /// Reads the key of `name` from the store as a list of at most one object, and counts it in `listed`.
    async fn read_one(
        &self,
        request: &ListRequest,
        name: &str,
        at: &ListAt,
        listed: &mut Listed,
    ) -> Result<List, Status> {
        let key = self.key(&request.namespace, name)?;
        // Read the key at the requested revision, where 0 means the latest. `revision` is the one that the list
        // reports.
        let (found, revision) = match at {
            ListAt::Exact(exact) => {
                let (kv, current) =
                    match range::read_key(&self.shared, &self.objects, key.bytes(), *exact).await {
                        Ok(found) => found,
                        Err(error) => return Err(range::revision_error(&self.shared, error, *exact).await),
                    };
                (kv, if *exact == 0 { current } else { *exact })
            }
            ListAt::Latest | ListAt::NotOlderThan(_) => {
                let least = match at {
                    ListAt::NotOlderThan(least) => *least,
                    _ => 0,
                };
                let found = range::read_key(&self.shared, &self.objects, key.bytes(), 0).await;
                let (kv, current) = found.map_err(from_kv)?;
                if current < least {
                    return Err(super::error::too_large_resource_version(least, current, 0));
                }
                (kv, current)
            }
        };

        // Decrypt and decode the object, and keep it if the selectors match. An unreadable one fails the list.
        let mut items = Vec::new();
        if let Some(kv) = found {
            let mut unreadable = super::error::UnreadableList::default();
            listed.fetched += 1;
            let opened = self.objects.open(&kv);
            listed.evaluated += usize::from(opened.is_ok());
            match opened {
                Ok(opened) if request.predicate.matches(&opened.stored) => {
                    items.push(opened.stored);
                }
                Ok(_) => {}
                Err(error) => {
                    unreadable.push(key.to_string(), error);
                }
            }
            unreadable.finish(&self.objects.resource)?;
        }
        Ok(List { items, revision, continue_token: String::new(), remaining: None })
    }

    /// Serves one page of a list from a view of the cache. `range` and `token` select the page.
    fn list_view(
        &self,
        request: &ListRequest,
        range: &KeyRange,
        token: Option<&ContinueToken>,
        view: &View,
    ) -> Result<List, Status> {
        let prefix = range.tail();
        let start = [prefix, token.map_or(&[][..], |token| &token.start)].concat();
        // With `resourceVersion=0`, the limit is ignored, because the whole list is already in memory.
        let limit = if token.is_none() && request.at == ReadAt::Any { 0 } else { request.limit };
        let part = Part { prefix, start: &start, limit, predicate: &*request.predicate };
        let Page { items, rest } = self.cache.page(view, &part)?;

        let mut list =
            List { items, revision: view.revision, continue_token: String::new(), remaining: None };
        if let Some((last, remaining)) = rest {
            list.continue_token = ContinueToken::after(&last[prefix.len()..], view.revision)
                .encode()
                .ok_or_else(|| Status::plain("unable to encode next field: the key is not UTF-8"))?;
            list.remaining =
                request.predicate.is_everything().then(|| i64::try_from(remaining).unwrap_or(i64::MAX));
        }
        Ok(list)
    }

    /// Serves a list of a single name from a view of the cache.
    fn list_one_of_view(&self, request: &ListRequest, name: &str, view: &View) -> Result<List, Status> {
        let key = self.key(&request.namespace, name)?;
        let mut items = Vec::new();
        let stored = match view.get(key.tail()) {
            None => None,
            Some(Slot::Good(stored)) => Some(stored.clone()),
            Some(Slot::Corrupt(found)) => match self.cache.reopen(found) {
                Some(stored) => Some(stored),
                None => {
                    let mut unreadable = super::error::UnreadableList::default();
                    unreadable.push(found.key(), found.error.clone());
                    unreadable.finish(&self.objects.resource)?;
                    None
                }
            },
        };

        let fetched = usize::from(stored.is_some());
        if let Some(stored) = stored
            && request.predicate.matches(&stored)
        {
            items.push(stored);
        }
        self.objects.counts.cache_lists.add(Listed { fetched, evaluated: 0, returned: items.len() });
        Ok(List { items, revision: view.revision, continue_token: String::new(), remaining: None })
    }

    /// Decides from `resourceVersion` and `sendInitialEvents` where a watch starts, and whether it begins with the
    /// current objects. For requested initial events, it waits until the cache is recent enough.
    async fn start_of_watch(&self, options: &WatchOptions) -> Result<Start, Status> {
        let initial = options.send_initial_events;
        let from = options.from.unwrap_or(0);
        if initial == Some(true) && options.bookmarks && !self.shared.kv.supports_progress() {
            return Err(Status::internal(
                "a watch stream was requested by the client but the required storage feature \
                 RequestWatchProgress is disabled",
            ));
        }

        // An unset `resourceVersion` means the most recent one. If `sendInitialEvents` is unset too, any revision will
        // do.
        let least = match (options.from, initial) {
            (None, Some(_)) => self.current_revision().await?,
            _ => from,
        };
        if initial == Some(true) {
            self.cache.wait_fresh(least).await?;
        }
        let after = match (from, initial) {
            (0, Some(false)) if least == 0 => self.cache.view()?.revision,
            _ => least,
        };

        Ok(Start {
            scope: self.scope(&options.namespace, options.name.as_deref())?,
            predicate: options.predicate.clone(),
            initial: initial == Some(true) || (from == 0 && initial.is_none()),
            initial_end: initial == Some(true) && options.bookmarks,
            after,
            bookmarks: options.bookmarks,
            timeout: options.timeout,
            is_read_on_demand: options.is_read_on_demand,
        })
    }

    /// Returns the narrowest set of keys that covers a watch of `namespace` and `name`.
    fn scope(&self, namespace: &str, name: Option<&str>) -> Result<Scope, Status> {
        let keys = &self.objects.keys;
        Ok(match name {
            Some(name) if !(namespace.is_empty() && keys.namespaced()) => {
                Scope::Object(keys.object(namespace, name)?.tail().into())
            }
            // One name across all namespaces is not a key range, so the predicate filters it.
            _ => {
                let range = keys.range(namespace)?;
                if range.tail().is_empty() { Scope::All } else { Scope::Namespace(range.tail().into()) }
            }
        })
    }

    /// Returns the lease for an object that is written now, or 0 if the object never expires. A `ttl_seconds` of 0
    /// stands for the resource's TTL.
    pub(super) async fn lease_for(&self, ttl_seconds: u64) -> Result<crate::kv::LeaseId, Status> {
        let seconds = if ttl_seconds == 0 { self.ttl_seconds } else { ttl_seconds };
        if seconds == 0 {
            return Ok(0);
        }
        self.leases.lease(Duration::from_secs(seconds)).await.map_err(from_kv)
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        self.cache.close();
    }
}

#[async_trait]
impl Registry for Store {
    async fn create(
        &self,
        namespace: &str,
        name: &str,
        object: &Value,
        ttl_seconds: u64,
    ) -> Result<Arc<Stored>, Status> {
        self.create_object(namespace, name, object, ttl_seconds).await
    }

    async fn get(&self, namespace: &str, name: &str, at: ReadAt) -> Result<Arc<Stored>, Status> {
        let key = self.key(namespace, name)?;
        let least = match at {
            ReadAt::Latest => None,
            ReadAt::Any => Some(0),
            ReadAt::NotOlderThan(revision) | ReadAt::Exact(revision) => Some(revision),
        };
        if self.cache.ready() {
            return match least {
                Some(least) => self.get_cached(&key, name, least).await,
                None => self.get_latest(&key, name).await,
            };
        }
        range::get(&self.shared, &self.objects, &key, name, least.unwrap_or(0), None).await
    }

    /// Serves one page of a list from the watch cache if that can provide the requested revision, and otherwise from
    /// the store.
    async fn list(&self, request: ListRequest) -> Result<List, Status> {
        let range = self.objects.keys.range(&request.namespace)?;

        // A name identifies a single key, unless the list spans all namespaces.
        let spans_namespaces = self.objects.keys.namespaced() && request.namespace.is_empty();
        let single_name = request.name.as_deref().filter(|_| !spans_namespaces);
        let token = match request.continue_token.as_str() {
            "" => None,
            _ if single_name.is_some() => None,
            token => Some(
                ContinueToken::decode(token)
                    .map_err(|error| Status::bad_request(format!("invalid continue token: {error}")))?,
            ),
        };
        let token = token.as_ref();
        if token.is_some() && !matches!(request.at, ReadAt::Latest | ReadAt::Any) {
            return Err(Status::bad_request(
                "specifying resource version is not allowed when using continue",
            ));
        }

        // A token fixes the revision of its list, unless it was issued to continue after a compaction.
        let at = match (token, request.at) {
            (Some(token), _) if token.revision <= LATEST => ListAt::Latest,
            (Some(token), _) => ListAt::Exact(token.revision),
            (None, ReadAt::Latest) => ListAt::Latest,
            (None, ReadAt::Any) => ListAt::NotOlderThan(0),
            (None, ReadAt::NotOlderThan(revision)) => ListAt::NotOlderThan(revision),
            (None, ReadAt::Exact(revision)) => ListAt::Exact(revision),
        };

        match at {
            ListAt::Exact(revision) => {
                if let Some(name) = single_name {
                    return self.list_one(&request, name, &at).await;
                }
                // The cache serves an earlier revision if its history of changes reaches back that far.
                match self.cache.view_at(revision) {
                    Some(view) => self.list_view(&request, &range, token, &view),
                    None => self.list_range(&request, &range, token, &at).await,
                }
            }
            ListAt::Latest | ListAt::NotOlderThan(_) => {
                self.list_fresh(&request, &range, token, &at, single_name).await
            }
        }
    }

    async fn update(
        &self,
        namespace: &str,
        name: &str,
        preconditions: &Preconditions,
        create_missing: bool,
        updater: &mut dyn Updater,
    ) -> Result<Arc<Stored>, Status> {
        self.update_object(namespace, name, preconditions, create_missing, updater).await
    }

    async fn delete(
        &self,
        namespace: &str,
        name: &str,
        preconditions: &Preconditions,
        check: &mut dyn DeleteCheck,
    ) -> Result<Arc<Stored>, Status> {
        self.delete_object(namespace, name, preconditions, check).await
    }

    async fn delete_unreadable(&self, namespace: &str, name: &str, dry_run: bool) -> Result<(), Status> {
        self.delete_unreadable_object(namespace, name, dry_run).await
    }

    async fn watch(&self, options: WatchOptions) -> Result<EventStream, Status> {
        self.cache.wait_ready().await?;
        let watch = match self.start_of_watch(&options).await {
            Ok(start) => Watch::open(&self.cache, start),
            Err(error) => Err(error),
        };
        match watch {
            Ok(watch) => Ok(watch.boxed()),
            // From here on, an error is sent as an event, as if the watch had failed later.
            Err(error) => Ok(stream::once(async move { Err(error) }).boxed()),
        }
    }

    async fn catch_up(&self) -> Result<(), Status> {
        self.cache.catch_up(self.current_revision().await?).await
    }

    fn decode(&self, stored: &Stored) -> Result<Value, Status> {
        self.objects.decode(stored).map_err(|error| error.on_write())
    }

    fn ready(&self) -> bool {
        self.cache.ready()
    }
}

impl Store {
    /// Serves a list of the most recent state, or of one that is recent enough, from the cache if possible.
    async fn list_fresh(
        &self,
        request: &ListRequest,
        range: &KeyRange,
        token: Option<&ContinueToken>,
        at: &ListAt,
        single_name: Option<&str>,
    ) -> Result<List, Status> {
        let is_consistent = matches!(at, ListAt::Latest);
        let is_bounded = request.limit != 0 && request.predicate.is_everything();
        // Unless the store reports the progress of watches, the cache cannot prove that it is current. A list with a
        // limit and no selectors is cheap enough for the store that it need not wait for the cache to be filled.
        let bypasses_cache =
            (is_consistent && !self.shared.kv.supports_progress()) || (is_bounded && !self.cache.ready());

        // Wait until the cache has reached the required revision, and serve the list from it. `consistent_read` counts
        // a list of the most recent state for the metrics: whether it succeeded, and whether it fell back to the store.
        let mut is_cache_behind = false;
        if !bypasses_cache {
            self.cache.wait_ready().await?;
            let least = match at {
                ListAt::NotOlderThan(least) => *least,
                ListAt::Latest | ListAt::Exact(_) => self.current_revision().await?,
            };
            match self.cache.wait_fresh(least).await {
                Ok(()) => {
                    let list = self.cache.view().and_then(|view| match single_name {
                        Some(name) => self.list_one_of_view(request, name, &view),
                        None => self.list_view(request, range, token, &view),
                    });
                    if is_consistent {
                        self.objects.counts.consistent_read(list.is_ok(), false);
                    }
                    return list;
                }
                // The cache has not caught up in time, so the store serves the list.
                Err(error) if is_consistent && is_too_large_resource_version(&error) => {
                    is_cache_behind = true
                }
                Err(error) => {
                    if is_consistent {
                        self.objects.counts.consistent_read(false, false);
                    }
                    return Err(error);
                }
            }
        }

        let list = match single_name {
            Some(name) => self.list_one(request, name, at).await,
            None => self.list_range(request, range, token, at).await,
        };
        if is_cache_behind {
            self.objects.counts.consistent_read(list.is_ok(), true);
        }
        list
    }
}
