//! Presents the store of a custom resource in one version, converting objects as they are read and written.
//!
//! Selectors are evaluated on the converted objects, because a conversion may change labels and rename fields.
//! Converted objects are cached, because many readers request the same revision of an object.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use coffer_store::registry::{
    Attributes, Current, DeleteCheck, Event, EventStream, EventType, Findings, Frames, List, ListRequest,
    Preconditions, Predicate, ReadAt, Registry, Stored, Updater, WatchOptions,
};
use coffer_types::codec::json;
use coffer_types::meta::Meta as _;
use coffer_types::{SecretBytes, Status, Value};
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;

use super::Converter;
use crate::wire::CustomWire;

/// The largest number of watch events whose objects are converted to another version of their CRD together.
const EVENT_BATCH: usize = 64;
/// The size limit of the cache of objects that a conversion webhook has converted.
const CACHE_BYTES: usize = 16 * 1024 * 1024;

/// A [`Registry`] that serves the stored objects in one version of their CRD.
pub(crate) struct Converted(Arc<View>);

struct View {
    stored: Arc<dyn Registry>,
    converter: Arc<Converter>,
    wire: Arc<CustomWire>,
    /// The version that is written to the store.
    storage: String,
    /// The prefix `/GROUP/RESOURCE/`, with which upstream names keys in errors.
    root: String,
    cache: Mutex<Cache>,
}

/// The namespace, name and revision of an object.
type CacheKey = (String, String, i64);

/// The most recently converted objects. The oldest are evicted first.
#[derive(Default)]
struct Cache {
    objects: HashMap<CacheKey, Arc<Stored>>,
    order: VecDeque<CacheKey>,
    bytes: usize,
}

impl Cache {
    fn insert(&mut self, key: CacheKey, object: Arc<Stored>) {
        self.bytes += object.bytes.len();
        if let Some(before) = self.objects.insert(key.clone(), object) {
            self.bytes -= before.bytes.len();
        } else {
            self.order.push_back(key);
        }
        while CACHE_BYTES < self.bytes
            && let Some(oldest) = self.order.pop_front()
        {
            if let Some(gone) = self.objects.remove(&oldest) {
                self.bytes -= gone.bytes.len();
            }
        }
    }
}

/// The predicate that matches every object.
struct MatchAll;

impl Predicate for MatchAll {
    fn is_everything(&self) -> bool {
        true
    }

    fn matches(&self, _: &Stored) -> bool {
        true
    }
}

impl Converted {
    /// Wraps the store of a custom resource, so that it serves objects in the version of `wire` and writes them in the
    /// `apiVersion` `storage`. `root` is the key prefix that error messages show.
    pub(crate) fn new(
        stored: Arc<dyn Registry>,
        converter: Arc<Converter>,
        wire: Arc<CustomWire>,
        storage: String,
        root: String,
    ) -> Self {
        Self(Arc::new(View { stored, converter, wire, storage, root, cache: Mutex::default() }))
    }
}

impl View {
    /// Converts stored objects to the served version, through the webhook unless the result is cached.
    async fn convert_all(&self, stored: &[Arc<Stored>]) -> Result<Vec<Arc<Stored>>, Status> {
        let cache_key = |entry: &Stored| (entry.namespace.clone(), entry.name.clone(), entry.revision);
        let mut converted_objects: Vec<Option<Arc<Stored>>> = {
            let cache = self.cache.lock();
            stored.iter().map(|entry| cache.objects.get(&cache_key(entry)).cloned()).collect()
        };

        let uncached: Vec<usize> =
            (0..converted_objects.len()).filter(|index| converted_objects[*index].is_none()).collect();
        let mut objects = Vec::with_capacity(uncached.len());
        for index in &uncached {
            objects.push(self.converter.decode_stored(&stored[*index].bytes)?);
        }
        let objects = self.converter.convert(objects, self.wire.api_version()).await?;

        for (index, object) in uncached.into_iter().zip(objects) {
            let entry = &stored[index];
            let converted = Arc::new(self.stored_as(&object, entry));
            self.cache.lock().insert(cache_key(entry), Arc::clone(&converted));
            converted_objects[index] = Some(converted);
        }
        Ok(converted_objects.into_iter().flatten().collect())
    }

    async fn convert_one(&self, stored: Arc<Stored>) -> Result<Arc<Stored>, Status> {
        let converted_objects = self.convert_all(&[stored]).await?;
        converted_objects.into_iter().next().ok_or_else(|| Status::internal("nothing was converted"))
    }

    /// Wraps a converted object as a [`Stored`] with the name and revision of `stored`.
    fn stored_as(&self, object: &Value, stored: &Stored) -> Stored {
        let mut bytes = Vec::with_capacity(stored.bytes.len());
        json::encode_untyped(object, &mut bytes);
        bytes.push(b'\n');

        let labels = object.labels().iter();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let attributes = Attributes {
            labels: labels.map(|(key, value)| (key.clone(), text(value))).collect(),
            ..Attributes::default()
        };
        Stored {
            namespace: stored.namespace.clone(),
            name: stored.name.clone(),
            revision: stored.revision,
            // The bytes are wiped when their last reader drops them.
            bytes: Bytes::from_owner(SecretBytes::new(bytes)),
            attributes,
            findings: Findings::default(),
        }
    }

    async fn to_storage(&self, object: Value) -> Result<Value, Status> {
        single(self.converter.convert(vec![object], &self.storage).await?)
    }

    /// Converts watch events and filters them by `predicate`. An object that starts to match becomes an addition, and
    /// one that stops matching becomes a deletion.
    async fn events(
        &self,
        events: Vec<Arc<Event>>,
        predicate: &dyn Predicate,
    ) -> Result<Vec<Arc<Event>>, Status> {
        // Convert all objects in one go. With a selector, each event's previous state is converted too, and follows its
        // object in the list.
        let has_selector = !predicate.is_everything();
        let objects: Vec<Arc<Stored>> = events
            .iter()
            .flat_map(|event| {
                let previous = event.previous.as_ref().filter(|_| has_selector);
                event.object.iter().chain(previous).cloned()
            })
            .collect();
        let mut converted_objects = self.convert_all(&objects).await?.into_iter();

        // Hand the converted objects back to their events, in the same order. An event without an object, such as a
        // bookmark, passes unchanged.
        let mut selected = Vec::with_capacity(events.len());
        for event in events {
            if event.object.is_none() {
                selected.push(event);
                continue;
            }
            let object = converted_objects.next();
            let previous =
                if has_selector && event.previous.is_some() { converted_objects.next() } else { None };
            let Some(object) = object else { continue };

            // Choose what the watcher gets, by whether the object matched the selector before and after the change.
            let matches = |object: &Stored| !has_selector || predicate.matches(object);
            let (matched_before, matches_now) = match event.event_type {
                EventType::Deleted => (matches(&object), false),
                _ => (has_selector && previous.as_deref().is_some_and(matches), matches(&object)),
            };
            let delivered = match (event.event_type, matched_before, matches_now) {
                (EventType::Deleted, true, _) => Some((EventType::Deleted, object)),
                (EventType::Modified, true, false) => previous.map(|previous| {
                    let left = previous.at_revision(event.revision);
                    (EventType::Deleted, left)
                }),
                (EventType::Modified, false, true) if has_selector => Some((EventType::Added, object)),
                (event_type, _, true) => Some((event_type, object)),
                _ => None,
            };

            if let Some((event_type, object)) = delivered {
                selected.push(Arc::new(Event {
                    event_type,
                    object: Some(object),
                    previous: None,
                    revision: event.revision,
                    initial_events_end: false,
                    frames: Frames::default(),
                }));
            }
        }
        Ok(selected)
    }
}

fn single(objects: Vec<Value>) -> Result<Value, Status> {
    objects.into_iter().next().ok_or_else(|| Status::internal("nothing was converted"))
}

/// Upstream's message for an object that cannot be decoded, which it also uses for a failed conversion.
fn undecodable(revision: i64, why: &Status) -> String {
    format!("object not decodable revision={revision}: {}", why.message)
}

/// The check that allows every deletion.
struct AlwaysDelete;

#[async_trait]
impl DeleteCheck for AlwaysDelete {
    async fn check(&mut self, _: &Value) -> Result<(), Status> {
        Ok(())
    }
}

/// Adapts an updater that works in the served version of a custom resource to objects in the storage version.
struct ConvertingUpdater<'u> {
    view: &'u View,
    updater: &'u mut dyn Updater,
}

#[async_trait]
impl Updater for ConvertingUpdater<'_> {
    async fn update(&mut self, current: Current) -> Result<Value, Status> {
        let object = match current.object {
            None => None,
            Some(object) => {
                let api_version = self.view.wire.api_version();
                let converted = self.view.converter.convert(vec![object], api_version).await;
                let converted = converted.map_err(|why| Status::plain(undecodable(current.revision, &why)));
                Some(single(converted?)?)
            }
        };
        let object = self.updater.update(Current { object, revision: current.revision }).await?;
        self.view.to_storage(object).await
    }
}

#[async_trait]
impl Registry for Converted {
    async fn create(
        &self,
        namespace: &str,
        name: &str,
        object: &Value,
        ttl_seconds: u64,
    ) -> Result<Arc<Stored>, Status> {
        let object = self.0.to_storage(object.clone()).await?;
        let stored = self.0.stored.create(namespace, name, &object, ttl_seconds).await?;
        self.0.convert_one(stored).await
    }

    async fn get(&self, namespace: &str, name: &str, at: ReadAt) -> Result<Arc<Stored>, Status> {
        let stored = self.0.stored.get(namespace, name, at).await?;
        let revision = stored.revision;
        self.0.convert_one(stored).await.map_err(|why| {
            let key = if namespace.is_empty() { name.to_owned() } else { format!("{namespace}/{name}") };
            Status::internal(format!(
                "StorageError: corrupt object, Code: 7, Key: {}{key}, ResourceVersion: 0, AdditionalErrorMsg: {}",
                self.0.root,
                undecodable(revision, &why)
            ))
        })
    }

    /// Lists the objects in the served version, converting each page that is read from the store.
    async fn list(&self, request: ListRequest) -> Result<List, Status> {
        let predicate = request.predicate;
        let has_selector = !predicate.is_everything();

        // The selector applies only after conversion, so read unfiltered pages until `limit` objects match.
        let mut whole: Option<List> = None;
        let mut token = request.continue_token;
        loop {
            // `whole` is the result so far, and `missing` the number of objects that it lacks. Zero means no limit.
            let missing = match (&whole, request.limit) {
                (_, 0) => 0,
                (None, limit) => limit,
                (Some(whole), limit) => limit - whole.items.len(),
            };
            // Read the next page from the store. Later pages get their revision from the continue token.
            let mut page = self
                .0
                .stored
                .list(ListRequest {
                    namespace: request.namespace.clone(),
                    name: request.name.clone(),
                    at: if whole.is_none() { request.at } else { ReadAt::Latest },
                    limit: missing,
                    continue_token: std::mem::take(&mut token),
                    predicate: Arc::new(MatchAll),
                })
                .await?;

            // Convert and filter the page. After filtering, the store's count of remaining items would be wrong.
            page.items = self.0.convert_all(&page.items).await?;
            if has_selector {
                page.items.retain(|item| predicate.matches(item));
                page.remaining = None;
            }

            // Add the page to the result.
            token.clone_from(&page.continue_token);
            match &mut whole {
                None => whole = Some(page),
                Some(whole) => {
                    whole.items.append(&mut page.items);
                    whole.continue_token = page.continue_token;
                }
            }

            let full = whole.as_ref().is_some_and(|whole| whole.items.len() == request.limit);
            if token.is_empty() || full {
                break;
            }
        }
        whole.ok_or_else(|| Status::internal("a list without a page"))
    }

    async fn update(
        &self,
        namespace: &str,
        name: &str,
        preconditions: &Preconditions,
        create_missing: bool,
        updater: &mut dyn Updater,
    ) -> Result<Arc<Stored>, Status> {
        let mut converting = ConvertingUpdater { view: &self.0, updater };
        let stored =
            self.0.stored.update(namespace, name, preconditions, create_missing, &mut converting).await?;
        self.0.convert_one(stored).await
    }

    async fn delete(
        &self,
        namespace: &str,
        name: &str,
        preconditions: &Preconditions,
        check: &mut dyn DeleteCheck,
    ) -> Result<Arc<Stored>, Status> {
        // The check gets the object in the version in which it is stored.
        let stored = self.0.stored.delete(namespace, name, preconditions, check).await?;
        self.0.convert_one(stored).await
    }

    async fn delete_unreadable(&self, namespace: &str, name: &str, dry_run: bool) -> Result<(), Status> {
        // An object that is stored intact but cannot be converted counts as unreadable too.
        if let Ok(stored) = self.0.stored.get(namespace, name, ReadAt::Latest).await
            && self.0.convert_one(stored).await.is_err()
        {
            if !dry_run {
                self.0.stored.delete(namespace, name, &Preconditions::default(), &mut AlwaysDelete).await?;
            }
            return Ok(());
        }
        self.0.stored.delete_unreadable(namespace, name, dry_run).await
    }

    async fn watch(&self, options: WatchOptions) -> Result<EventStream, Status> {
        let predicate = Arc::clone(&options.predicate);
        let events = self.0.stored.watch(WatchOptions { predicate: Arc::new(MatchAll), ..options }).await?;

        // Convert the events that are ready together in one batch. The first error ends the stream.
        let state = (Arc::clone(&self.0), events.ready_chunks(EVENT_BATCH), predicate, false);
        let chunks = stream::unfold(state, |(view, mut events, predicate, ended)| async move {
            if ended {
                return None;
            }

            let mut batch = Vec::new();
            let mut failure = None;
            for event in events.next().await? {
                match event {
                    Ok(event) => batch.push(event),
                    Err(status) => {
                        failure = Some(status);
                        break;
                    }
                }
            }

            let (delivered, failure) = match view.events(batch, &*predicate).await {
                Ok(delivered) => (delivered, failure),
                Err(status) => (Vec::new(), Some(status)),
            };
            let ended = failure.is_some();
            let delivered = delivered.into_iter().map(Ok).chain(failure.map(Err));
            Some((stream::iter(delivered.collect::<Vec<_>>()), (view, events, predicate, ended)))
        });
        Ok(chunks.flatten().boxed())
    }

    fn decode(&self, stored: &Stored) -> Result<Value, Status> {
        let mut object = crate::wire::decode_custom(&stored.bytes).map_err(|error| Status::plain(error.0))?;
        object.set_meta_str("resourceVersion", &stored.revision.to_string());
        Ok(object)
    }

    async fn catch_up(&self) -> Result<(), Status> {
        self.0.stored.catch_up().await
    }

    fn ready(&self) -> bool {
        self.0.stored.ready()
    }
}
