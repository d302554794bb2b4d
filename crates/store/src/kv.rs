//! The [`Kv`] trait: etcd's data model, which both storage engines implement.
//!
//! Keys and values are bytes. Every transaction that changes something gets the next revision, and a key
//! records the revisions of its creation and of its last change. Revisions never decrease, and an
//! acknowledged write is on stable storage.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::stream::BoxStream;

/// A revision of the whole store.
pub type Revision = i64;

/// The ID of a lease, or 0 for none.
pub type LeaseId = i64;

/// A key with its value and metadata.
#[derive(Clone, PartialEq, Eq)]
pub struct KeyValue {
    /// The key.
    pub key: Bytes,
    /// The stored value, which may be ciphertext. It is empty if only keys were requested.
    pub value: Bytes,
    /// Revision of the creation.
    pub create_revision: Revision,
    /// Revision of the last change.
    pub mod_revision: Revision,
    /// 1 at creation, one more with each change.
    pub version: i64,
    /// The lease whose expiry deletes the key, or 0.
    pub lease: LeaseId,
}

impl std::fmt::Debug for KeyValue {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The value may be plaintext (identity), so it is never printed.
        formatter
            .debug_struct("KeyValue")
            .field("key", &self.key)
            .field("mod_revision", &self.mod_revision)
            .finish_non_exhaustive()
    }
}

/// A request to read one key or a range of keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RangeRequest {
    /// First key.
    pub start: Bytes,
    /// First key past the end; empty means just `start`.
    pub end: Bytes,
    /// Read as of this revision; 0 means the latest.
    pub revision: Revision,
    /// The maximum number of keys to return, or 0 for no limit.
    pub limit: i64,
    /// Whether to return only the number of keys.
    pub count_only: bool,
    /// Whether to omit the values.
    pub keys_only: bool,
    /// Whether a member may respond without consulting the quorum, and so with stale data.
    pub serializable: bool,
}

/// The result of a [`RangeRequest`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RangeResponse {
    /// The store's current revision, even if the request read an earlier one.
    pub revision: Revision,
    /// The keys and values, sorted by key.
    pub items: Vec<KeyValue>,
    /// How many keys the range holds, whatever the limit.
    pub count: i64,
    /// Whether the limit left keys out.
    pub more: bool,
}

/// One condition on a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Compare {
    /// The condition that the key was last changed at this revision. With 0, the key must not exist.
    ModRevision(Bytes, Revision),
    /// The condition that the key has this version, which counts its writes. With 0, the key must not exist.
    Version(Bytes, i64),
}

/// One step of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Op {
    /// Writes a key.
    Put {
        /// The key.
        key: Bytes,
        /// The value.
        value: SharedValue,
        /// The lease to attach the key to. With 0, the key is detached from any lease.
        lease: LeaseId,
    },
    /// Deletes one key.
    Delete {
        /// The key.
        key: Bytes,
    },
    /// Deletes all keys of `[start, end)`.
    DeleteRange {
        /// First key.
        start: Bytes,
        /// First key past the end.
        end: Bytes,
    },
    /// Reads a key or a range of keys.
    Range(RangeRequest),
}

/// A value to write. It may be plaintext, so its `Debug` prints only its length.
#[derive(Clone, PartialEq, Eq)]
pub struct SharedValue(pub Bytes);

impl std::fmt::Debug for SharedValue {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} bytes", self.0.len())
    }
}

/// An atomic transaction, which runs `success` if every condition in `compare` holds, and `failure`
/// otherwise.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Txn {
    /// The conditions.
    pub compare: Vec<Compare>,
    /// The steps to run if every condition holds.
    pub success: Vec<Op>,
    /// The steps to run if any condition fails.
    pub failure: Vec<Op>,
}

impl Txn {
    /// Whether both branches only read.
    pub fn changes_nothing(&self) -> bool {
        self.success.iter().chain(&self.failure).all(|op| matches!(op, Op::Range(_)))
    }
}

/// The result of a [`Txn`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TxnResponse {
    /// The store's revision after the transaction, which is the transaction's own if it changed anything.
    pub revision: Revision,
    /// Whether every condition held, so that the `success` branch ran.
    pub succeeded: bool,
    /// One response for each step of the branch that ran.
    pub responses: Vec<OpResponse>,
}

/// The result of one step of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OpResponse {
    /// The key was written.
    Put,
    /// How many keys were deleted.
    Deleted(i64),
    /// The result of a read.
    Range(RangeResponse),
}

/// A request to watch one key or a range of keys.
#[derive(Debug, Clone, Default)]
pub struct WatchRequest {
    /// First key.
    pub start: Bytes,
    /// First key past the end; empty means just `start`.
    pub end: Bytes,
    /// First revision to report; 0 means from now on.
    pub from: Revision,
    /// Whether each event includes the key's previous value.
    pub previous: bool,
    /// Whether the watch reports the store's revision while there are no changes.
    pub progress: bool,
}

/// A message of a watch. The events of one revision always arrive in the same message.
#[derive(Debug, Clone)]
pub enum WatchMessage {
    /// The watch exists: every change after this revision (or from `from`) will be reported.
    Created(Revision),
    /// Changes, in order of revision.
    Events(Vec<KvEvent>),
    /// Everything up to this revision has been reported.
    Progress(Revision),
}

/// One change of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KvEvent {
    /// The key after the change. For a deletion, only the key and the revision of the deletion are set.
    pub kv: KeyValue,
    /// The key before the change, if the watch requested it and the key existed.
    pub previous: Option<KeyValue>,
    /// Whether the key was deleted.
    pub deleted: bool,
}

impl KvEvent {
    /// Whether the key was created by this change.
    pub fn created(&self) -> bool {
        !self.deleted && self.kv.version == 1
    }
}

/// A watch. It ends with an error, or when it is dropped.
pub type WatchStream = BoxStream<'static, Result<WatchMessage, KvError>>;

/// The reason that a request to the store failed. After [`KvError::Unavailable`] and [`KvError::Timeout`] a
/// write may have taken effect; after any other error it has not.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KvError {
    /// The revision has been compacted; the oldest that can be read is given (0 if unknown).
    #[error("etcdserver: mvcc: required revision has been compacted")]
    Compacted(Revision),
    /// The revision has not happened yet.
    #[error("etcdserver: mvcc: required revision is a future revision")]
    FutureRevision,
    /// No such lease.
    #[error("etcdserver: requested lease not found")]
    LeaseNotFound,
    /// The request is too large.
    #[error("etcdserver: request is too large")]
    TooLarge,
    /// No space is left, or a write or sync failed: nothing was written.
    #[error("the store rejected the write: {0}")]
    Refused(String),
    /// No server could be reached, or the store cannot serve requests at present.
    #[error("etcd cluster is unavailable or misconfigured: {0}")]
    Unavailable(String),
    /// The server did not respond in time.
    #[error("etcdserver: request timed out")]
    Timeout,
    /// Any other error, with the engine's message.
    #[error("{0}")]
    Other(String),
}

/// A key-value store with etcd's semantics. The whole server shares one through an `Arc`.
#[async_trait]
pub trait Kv: Send + Sync + 'static {
    /// Reads a range.
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse, KvError>;

    /// Runs a transaction. Its writes are durable when this returns successfully.
    async fn txn(&self, txn: Txn) -> Result<TxnResponse, KvError>;

    /// Watches a range.
    async fn watch(&self, request: WatchRequest) -> Result<WatchStream, KvError>;

    /// Requests an immediate report of the revision reached by each of this client's watches that starts at the key
    /// `start` and has [`WatchRequest::progress`] set. It does nothing unless the engine [supports
    /// that](Self::supports_progress).
    async fn request_progress(&self, start: &Bytes) -> Result<(), KvError>;

    /// Creates a lease that expires after `ttl`, in whole seconds, unless it is renewed.
    async fn lease_grant(&self, ttl: Duration) -> Result<LeaseId, KvError>;

    /// Ends a lease and deletes its keys.
    async fn lease_revoke(&self, lease: LeaseId) -> Result<(), KvError>;

    /// Renews a lease, and returns its new remaining lifetime.
    async fn lease_keep_alive(&self, lease: LeaseId) -> Result<Duration, KvError>;

    /// Discards the history before `revision`.
    async fn compact(&self, revision: Revision) -> Result<(), KvError>;

    /// Bytes that the store takes on disk.
    async fn size(&self) -> Result<u64, KvError>;

    /// The size in bytes of the free pages in the database of the etcd member that responds. `None` if the engine does
    /// not report it, or the request fails.
    async fn free_bytes(&self) -> Option<u64> {
        None
    }

    /// Whether a watch reliably reports, on request, the revision that it has reached. A cache needs that to prove that
    /// it is current. In etcd it works from 3.4.31 in 3.4, and from 3.5.13.
    fn supports_progress(&self) -> bool;

    /// Returns etcd's message for the alarm that currently blocks writes, if there is one. Only the embedded
    /// engine reports alarms.
    async fn alarm(&self) -> Option<String> {
        None
    }

    /// The embedded engine, if this is one. Only it supports snapshots and defragmentation.
    fn embedded(&self) -> Option<&crate::embedded::Embedded> {
        None
    }
}

/// Awaits a call to an engine, and turns a panic into an error. A background task thus survives the panic,
/// and can reply to those who wait for it.
pub(crate) async fn catch_panic<T>(call: impl Future<Output = Result<T, KvError>>) -> Result<T, KvError> {
    AssertUnwindSafe(call).catch_unwind().await.unwrap_or_else(|_| {
        tracing::error!("the engine of the store has panicked");
        Err(KvError::Unavailable("the engine has panicked".to_owned()))
    })
}

/// The first key past all keys that begin with `prefix`.
pub fn prefix_end(prefix: &[u8]) -> Bytes {
    let mut end = prefix.to_vec();
    while let Some(last) = end.last_mut() {
        if *last < u8::MAX {
            *last += 1;
            return Bytes::from(end);
        }
        end.pop();
    }
    // No such key exists. In a range's end, etcd reads a zero byte as no limit.
    Bytes::from_static(&[0])
}

/// The first key after `key`.
pub(crate) fn key_after(key: &[u8]) -> Bytes {
    let mut next = Vec::with_capacity(key.len() + 1);
    next.extend_from_slice(key);
    next.push(0);
    Bytes::from(next)
}
