//! Stores the API objects of one resource in a [`crate::kv::Kv`].
//!
//! This file defines the interface that the API server uses, above all [`Registry`].

pub(crate) mod error;
mod lease;
pub(crate) mod objects;
mod prepared;
mod range;
pub(crate) mod sealing;
mod store;
mod write;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use coffer_types::codec::transcode::Planned;
use coffer_types::{Status, Value};
use futures::stream::BoxStream;

use crate::kv::Revision;

pub use self::error::MAX_UNREADABLE_NAMED;
pub(crate) use self::lease::Reuse;
pub use self::lease::{MAX_OBJECTS_PER_LEASE, REUSE_DURATION};
pub use self::prepared::PreparedJson;
pub use self::range::MAX_PAGE;
pub use self::store::{ResourceConfig, Store};

/// Converts between an object and its stored bytes, as they are before encryption.
///
/// Each resource has one codec: protobuf for built-in kinds, and JSON for custom resources.
pub trait ObjectCodec: Send + Sync + 'static {
    /// Decodes an object, including its `apiVersion` and `kind`. Its `resourceVersion` is not stored, and so is empty.
    fn decode(&self, stored: &[u8]) -> Result<Value, String>;

    /// Encodes an object for storage. The caller has cleared its `resourceVersion` and `selfLink`.
    fn encode(&self, object: &Value) -> Result<Vec<u8>, String>;

    /// Extracts the labels and selectable fields of a stored object, if possible without decoding all of it.
    fn attributes(&self, stored: &[u8]) -> Result<Attributes, String>;
}

/// The facts that are extracted from every stored object up front, mainly for evaluating selectors.
#[derive(Clone, Default)]
pub struct Attributes {
    /// The object's `metadata.labels`.
    pub labels: Vec<(String, String)>,
    /// The values of the fields that a field selector can use, such as `type`. The name and namespace are in
    /// [`Stored`].
    pub fields: Vec<(&'static str, String)>,
    /// Whether the object's stored encoding or version differs from the served one, so that the bytes cannot be sent as
    /// they are.
    pub needs_decoding: bool,
}

/// The label and field selectors of a list or watch.
pub trait Predicate: Send + Sync + 'static {
    /// Whether every object matches.
    fn is_everything(&self) -> bool;

    /// Whether the selectors match `stored`.
    fn matches(&self, stored: &Stored) -> bool;
}

/// One version of a stored object. All readers share one copy of its bytes.
pub struct Stored {
    /// The object's namespace, or "" for a cluster-scoped resource.
    pub namespace: String,
    /// The object's name.
    pub name: String,
    /// The revision of the object's last change or of its deletion, which is served as `metadata.resourceVersion`.
    pub revision: Revision,
    /// The decrypted value, usually a protobuf envelope or JSON. It never contains a `resourceVersion`.
    pub bytes: Bytes,
    /// The labels and fields that selectors use.
    pub attributes: Attributes,
    /// What the server has computed from `bytes` so far.
    pub findings: Findings,
}

/// Caches what the server computes from an object's bytes in order to serve it. Each result is computed once, on first
/// use.
#[derive(Default)]
pub struct Findings {
    sound: OnceLock<bool>,
    plan: OnceLock<Option<Planned>>,
    prepared: OnceLock<Box<PreparedVersion>>,
}

/// The cached JSON of a custom object in one API version. Few objects are read in a second version, so the versions
/// form a linked list.
struct PreparedVersion {
    version: usize,
    json: Option<PreparedJson>,
    next: OnceLock<Box<Self>>,
}

impl Findings {
    /// Whether the whole object can be decoded without an error. `compute` runs only on the first call.
    pub fn sound(&self, compute: impl FnOnce() -> bool) -> bool {
        *self.sound.get_or_init(compute)
    }

    /// Returns the object's size in a protobuf list and how to write it there, or `None` if `compute` cannot determine
    /// that. `compute` runs only on the first call.
    pub fn plan(&self, compute: impl FnOnce() -> Option<Planned>) -> Option<Planned> {
        *self.plan.get_or_init(compute)
    }

    /// Returns a custom object's JSON in the API version that the server numbers `version`, or `None` if it has no such
    /// form. `prepare` runs once per version.
    pub fn prepared(
        &self,
        version: usize,
        prepare: impl Fn() -> Option<PreparedJson>,
    ) -> Option<&PreparedJson> {
        let mut link = &self.prepared;
        loop {
            let found = link.get_or_init(|| {
                Box::new(PreparedVersion { version, json: prepare(), next: OnceLock::new() })
            });
            if found.version == version {
                return found.json.as_ref();
            }
            link = &found.next;
        }
    }
}

impl Stored {
    /// Returns the value of a field selector's `field`, or `None` if the object has no such selectable field.
    pub fn field(&self, field: &str) -> Option<&str> {
        match field {
            "metadata.name" => Some(&self.name),
            "metadata.namespace" => Some(&self.namespace),
            _ => {
                let found = self.attributes.fields.iter().find(|(name, _)| *name == field);
                found.map(|(_, text)| text.as_str())
            }
        }
    }

    /// Returns a copy of the object with another revision. The copy shares the bytes.
    pub fn at_revision(&self, revision: Revision) -> Arc<Self> {
        Arc::new(Self {
            namespace: self.namespace.clone(),
            name: self.name.clone(),
            revision,
            bytes: self.bytes.clone(),
            attributes: self.attributes.clone(),
            findings: Findings::default(),
        })
    }
}

impl std::fmt::Debug for Stored {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Stored")
            .field("namespace", &self.namespace)
            .field("name", &self.name)
            .field("revision", &self.revision)
            .finish_non_exhaustive()
    }
}

/// The type of a watch event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventType {
    /// The object was created, or has started to match the watch's selectors.
    Added,
    /// The object was changed.
    Modified,
    /// The object was deleted, or has stopped matching the watch's selectors.
    Deleted,
    /// No object has changed, but every change up to the event's revision has been sent.
    Bookmark,
}

/// One change as a watcher sees it.
#[derive(Debug)]
pub struct Event {
    /// Whether the object was added, modified or deleted, or this is a bookmark.
    pub event_type: EventType,
    /// The object: after the change, or its last state for [`EventType::Deleted`], with the change's
    /// revision. `None` for a bookmark.
    pub object: Option<Arc<Stored>>,
    /// The object before the change. It is set only for [`EventType::Modified`], and only if that state is known.
    pub previous: Option<Arc<Stored>>,
    /// The change's revision.
    pub revision: Revision,
    /// Whether this is the bookmark that marks the end of the initial events.
    pub initial_events_end: bool,
    /// The event in each wire format, encoded by the first watcher that needs it.
    pub frames: Frames,
}

/// The encodings of one event, which all watchers share, indexed by the server's number for each wire format.
///
/// The array is allocated on first use, because most events in the history are never encoded.
#[derive(Default)]
pub struct Frames(OnceLock<Box<[OnceLock<Bytes>; Frames::FORMATS]>>);

impl Frames {
    /// The limit on the number of formats in which one watch event can be encoded for clients.
    pub const FORMATS: usize = 8;

    /// Returns the event's encoding in `format`. `encode` runs only on the first call for that format.
    ///
    /// # Panics
    /// When `format` is not below [`Frames::FORMATS`].
    pub fn get_or_encode(&self, format: usize, encode: impl FnOnce() -> Bytes) -> Bytes {
        self.0.get_or_init(Box::default)[format].get_or_init(encode).clone()
    }
}

impl std::fmt::Debug for Frames {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Frames")
    }
}

/// The revision at which a read is served, from its validated `resourceVersion` and `resourceVersionMatch`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadAt {
    /// The most recent state, for a request without `resourceVersion`.
    Latest,
    /// Whatever state the cache has, for `resourceVersion=0`.
    Any,
    /// This revision or newer.
    NotOlderThan(Revision),
    /// Exactly this revision.
    Exact(Revision),
}

/// The parameters of [`Registry::list`].
pub struct ListRequest {
    /// The namespace to list, or "" for all namespaces and for a cluster-scoped resource.
    pub namespace: String,
    /// The only name to return, from a `metadata.name=` field selector.
    pub name: Option<String>,
    /// The revision at which to list.
    pub at: ReadAt,
    /// The most items to return, or 0 for no limit.
    pub limit: usize,
    /// The `continue` token from the previous page, or "" for the first page.
    pub continue_token: String,
    /// The selectors that an object must match to be listed.
    pub predicate: Arc<dyn Predicate>,
}

/// A page of a list.
#[derive(Debug)]
pub struct List {
    /// The matching objects, in key order.
    pub items: Vec<Arc<Stored>>,
    /// The revision at which the list was read, which is served as its `metadata.resourceVersion`.
    pub revision: Revision,
    /// The token for the next page, or "" if this is the last one.
    pub continue_token: String,
    /// The number of objects after this page. It is `None` on the last page, and for a list with selectors.
    pub remaining: Option<i64>,
}

/// The parameters of [`Registry::watch`].
pub struct WatchOptions {
    /// The namespace to watch, or "" for all namespaces.
    pub namespace: String,
    /// The name of the only object to watch, if the watch is limited to one.
    pub name: Option<String>,
    /// The revision after which changes are sent. With `None` or 0, the watch starts from the current state.
    pub from: Option<Revision>,
    /// The request's `sendInitialEvents` after defaulting: whether the current objects are sent first.
    pub send_initial_events: Option<bool>,
    /// The request's `allowWatchBookmarks`: whether the client accepts bookmark events.
    pub bookmarks: bool,
    /// How long the request will last, if that is known, so that a last bookmark can be sent just before its end. The
    /// stream does not end by itself at that time; the caller drops it.
    pub timeout: Option<Duration>,
    /// Whether the caller lets events wait until it needs them. The metrics of slow watchers then omit this one.
    pub is_read_on_demand: bool,
    /// The selectors that an object must match to be reported.
    pub predicate: Arc<dyn Predicate>,
}

/// The events of a watch. An error is its last item, which the client gets as an ERROR event.
pub type EventStream = BoxStream<'static, Result<Arc<Event>, Status>>;

/// The UID and resourceVersion that the stored object must have for a write to proceed.
#[derive(Debug, Clone, Default)]
pub struct Preconditions {
    /// The required `metadata.uid`, or `None` for any.
    pub uid: Option<String>,
    /// The required `metadata.resourceVersion`, or `None` for any.
    pub resource_version: Option<String>,
}

/// The stored state of an object, which an [`Updater`] gets as its input.
pub struct Current {
    /// The decoded object with its `resourceVersion`, or `None` when it does not exist and
    /// the caller allows that.
    pub object: Option<Value>,
    /// The object's revision, or 0 if it does not exist.
    pub revision: Revision,
}

/// Computes the new state of an object from its current one. After each conflict, it is called again with the newer
/// state.
#[async_trait]
pub trait Updater: Send {
    /// Returns the object to store, or the error with which the update fails.
    async fn update(&mut self, current: Current) -> Result<Value, Status>;
}

/// A check that runs just before an object is deleted, and again after each conflict.
#[async_trait]
pub trait DeleteCheck: Send {
    /// Returns an error to prevent the deletion of `object`.
    async fn check(&mut self, object: &Value) -> Result<(), Status>;
}

/// Reads, writes and watches the objects of one resource. Its errors are complete API errors with upstream's messages.
#[async_trait]
pub trait Registry: Send + Sync + 'static {
    /// Stores a new object. Its `resourceVersion` must be unset, or the call fails with a 500 as upstream.
    ///
    /// The object expires after `ttl_seconds`. With 0, the resource's own TTL applies, if it has one.
    async fn create(
        &self,
        namespace: &str,
        name: &str,
        object: &Value,
        ttl_seconds: u64,
    ) -> Result<Arc<Stored>, Status>;

    /// Reads one object at the requested revision.
    async fn get(&self, namespace: &str, name: &str, at: ReadAt) -> Result<Arc<Stored>, Status>;

    /// Reads one page of the objects that match `request`.
    async fn list(&self, request: ListRequest) -> Result<List, Status>;

    /// Applies `updater` to an object, and retries after each conflict. An unchanged object is written only if a write
    /// would now encrypt it differently, as after a key rotation.
    ///
    /// If the object does not exist, the result is a 404. With `create_missing`, `updater` gets `None` instead, and its
    /// result is created.
    async fn update(
        &self,
        namespace: &str,
        name: &str,
        preconditions: &Preconditions,
        create_missing: bool,
        updater: &mut dyn Updater,
    ) -> Result<Arc<Stored>, Status>;

    /// Deletes an object, and returns its last state with the revision of the deletion.
    async fn delete(
        &self,
        namespace: &str,
        name: &str,
        preconditions: &Preconditions,
        check: &mut dyn DeleteCheck,
    ) -> Result<Arc<Stored>, Status>;

    /// Deletes an object that cannot be read, for `ignoreStoreReadErrorWithClusterBreakingPotential`. It ignores
    /// preconditions, checks and finalizers. With `dry_run`, nothing is deleted.
    ///
    /// It fails with a 409 if the object is readable after all, and with a 404 if it does not exist.
    async fn delete_unreadable(&self, namespace: &str, name: &str, dry_run: bool) -> Result<(), Status>;

    /// Starts a watch. It fails only with a 429 while the cache is not filled. Any other error is returned as the
    /// stream's only item.
    async fn watch(&self, options: WatchOptions) -> Result<EventStream, Status>;

    /// Waits until every change that the store has acknowledged before this call is queued for the open watches.
    ///
    /// It fails if the store cannot be reached, or the watch cache stays behind it.
    async fn catch_up(&self) -> Result<(), Status>;

    /// Decodes a stored object and sets its `resourceVersion`.
    fn decode(&self, stored: &Stored) -> Result<Value, Status>;

    /// Whether the watch cache has been filled.
    fn ready(&self) -> bool;
}
