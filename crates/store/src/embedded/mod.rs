//! The embedded engine: etcd's data model in one file, for one process.
//!
//! * One writer thread takes the queued requests, runs them in order, and commits them as one database
//!   transaction with one sync. Then it acknowledges each ([`writer`]).
//! * An index of all keys and their revisions is in memory ([`index`]). Values are read from the database
//!   through its cache, whose size is an option. Memory thus grows with the number of keys and revisions
//!   (about 200 bytes for a key with two), and not with the size of the values.
//! * Readers and watches see a revision only once it is on stable storage.
//! * When a write or sync fails, the commit is rolled back ([`backend`]), its callers get an error, and
//!   reads continue. If the rollback fails too, the store is read-only until the disk works again.
//! * On a full disk, writes are rejected but deletions still work ([`reserve`]).
//!
//! The engine deliberately has no quotas, users or replication.

mod backend;
mod defrag;
mod directory;
mod disk;
mod error;
mod free_pages;
mod index;
mod lease;
mod offline;
mod open;
mod read;
mod recovery;
mod reserve;
mod rows;
mod snapshot;
mod watch;
mod writer;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use arc_swap::ArcSwap;
use async_trait::async_trait;
use bytes::Bytes;
use coffer_types::time::Clock;
use parking_lot::{Mutex, RwLock};
use prost::Message;
use redb::Database;
use tokio::sync::{mpsc, oneshot};

pub use defrag::Defragmented;
pub use directory::{DATA_FILE, Lock};
pub use disk::{Disk, FileDisk, MemoryDisk};
pub use error::OpenError;
pub use offline::StoreFile;
pub use snapshot::{SNAPSHOT_MAGIC, SnapshotFile};

use self::backend::Journal;
use self::index::KeyIndex;
use self::lease::{Leases, MAX_TTL_SECONDS};
use self::read::Fault;
use self::watch::Hub;
use crate::kv::{
    Kv, KvError, LeaseId, Op, RangeRequest, RangeResponse, Revision, Txn, TxnResponse, WatchRequest,
    WatchStream,
};
use crate::limits::{MAX_REQUEST_BYTES, REQUEST_OVERHEAD, check_range, check_txn};

/// The capacity of the writer's queue. Callers wait while it is full.
const QUEUE_CAPACITY: usize = 4096;

/// A read from the embedded store of at most this many keys runs on the caller's task. A larger one runs on a blocking
/// thread.
const READ_INLINE: i64 = 16;

/// The settings of an embedded store.
#[derive(Clone)]
pub struct EmbeddedOptions {
    /// The clock for leases and progress reports.
    pub clock: Arc<dyn Clock>,
    /// How much of the file may be cached in memory.
    pub cache_bytes: usize,
    /// The interval at which an idle watch reports the revision that it has reached, if it has requested such reports.
    /// With zero, it reports only on demand.
    pub progress_interval: Duration,
    /// The size of the file that reserves space for deletions on a full disk.
    pub reserve_bytes: u64,
}

impl EmbeddedOptions {
    /// Returns the defaults: a cache that keeps a small store in memory, and kube-apiserver's progress
    /// interval.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            cache_bytes: 32 << 20,
            progress_interval: Duration::from_secs(5),
            reserve_bytes: 16 << 20,
        }
    }
}

/// The embedded storage engine. Dropping it finishes the queued writes and closes the file.
pub struct Embedded {
    shared: Arc<Shared>,
    /// `None` once the engine is being dropped.
    queue: Option<mpsc::Sender<Command>>,
    writer: Option<JoinHandle<()>>,
    expiry: tokio::task::JoinHandle<()>,
}

impl std::fmt::Debug for Embedded {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Embedded").field("disk", &self.shared.journal).finish_non_exhaustive()
    }
}

/// The embedded store's in-memory index of keys, and the range of revisions that can be read from it.
pub(crate) struct State {
    index: KeyIndex,
    /// The last revision that is on stable storage. The index may hold later ones for the writer.
    visible: Revision,
    /// The oldest revision that can be read.
    compacted: Revision,
}

/// The state that the writer, readers and watches share.
///
/// Locks are taken in the order of these fields. The exception is `directory`, which a defragmentation holds while it
/// replaces `database`. That cannot deadlock, because only the writer thread locks `directory` while the engine runs.
pub(crate) struct Shared {
    /// Write-locked only to close, replace or shrink the database. It is `None` while the database is closed.
    database: RwLock<Option<Database>>,
    /// Increases each time the database is reopened or replaced. If several reads fail together, it is thus reopened
    /// only once.
    generation: AtomicU64,
    /// The open watches.
    hub: Hub,
    /// Only the writer thread changes the state, and it holds the lock briefly.
    state: RwLock<State>,
    leases: Leases,
    /// The data file, with what is needed to roll back a failed commit. A defragmentation replaces it.
    journal: ArcSwap<Journal>,
    cache_bytes: usize,
    clock: Arc<dyn Clock>,
    progress_interval: Duration,
    /// Lets a reader that finds the database broken have it reopened. It is weak so that it does not keep the
    /// writer alive.
    writer_queue: mpsc::WeakSender<Command>,
    /// Whether the disk is full.
    full: Arc<AtomicBool>,
    /// The locked data directory, if there is one. It is released after the database is closed.
    directory: Mutex<Option<directory::Directory>>,
}

type Reply<T> = oneshot::Sender<Result<T, KvError>>;

/// A request to the writer thread, with the channel for its result.
pub(crate) enum Command {
    /// Runs a transaction.
    Txn(Txn, Reply<TxnResponse>),
    /// Creates a lease with this TTL in seconds.
    Grant(u64, Reply<LeaseId>),
    /// Revokes a lease, and deletes its keys.
    Revoke(LeaseId, Reply<()>),
    /// Revokes the leases that have expired.
    Expire(Reply<()>),
    /// Compacts the history before this revision.
    Compact(Revision, Reply<()>),
    /// Checks whether a full disk has space again.
    CheckSpace(Reply<()>),
    /// Reopens the database after a failed read, unless that has happened since the reader saw this
    /// [`Shared::generation`].
    Reopen(u64, oneshot::Sender<()>),
    /// Rewrites the file without the compacted rows.
    Defragment(Reply<Defragmented>),
    /// Stops the writer thread.
    Close,
}

/// Runs `read` on a blocking thread. After a disk fault, has the writer reopen the database and tries once
/// more.
async fn read_with_recovery<T: Send + 'static>(
    shared: &Arc<Shared>,
    read: impl Fn() -> Result<T, Fault> + Clone + Send + 'static,
) -> Result<T, Fault> {
    let run = |read| async {
        tokio::task::spawn_blocking(read)
            .await
            .unwrap_or_else(|failed| Err(Fault::Disk(format!("reading failed: {failed}"))))
    };

    let generation = shared.generation.load(Ordering::Acquire);
    match run(read.clone()).await {
        Err(Fault::Disk(reason) | Fault::Full(reason)) => {
            let Some(queue) = shared.writer_queue.upgrade() else { return Err(Fault::Disk(reason)) };
            let (reply, response) = oneshot::channel();
            if queue.send(Command::Reopen(generation, reply)).await.is_err() {
                return Err(Fault::Disk(reason));
            }
            drop(queue);
            // The second read shows whether reopening worked.
            let _tried = response.await;
            run(read).await
        }
        done => done,
    }
}

impl Fault {
    fn into_kv_error(self) -> KvError {
        match self {
            Self::Kv(error) => error,
            Self::Disk(reason) | Self::Full(reason) => KvError::Unavailable(reason),
        }
    }
}

impl Embedded {
    /// Finishes queued writes and closes the file, even if the engine is still shared. Later calls fail.
    pub async fn close(&self) {
        if let Some(queue) = &self.queue
            && queue.send(Command::Close).await.is_ok()
        {
            queue.closed().await;
        }
        drop(self.shared.database.write().take());
    }

    /// Sends a command to the writer, and waits for its result.
    async fn submit<T>(&self, command: impl FnOnce(Reply<T>) -> Command) -> Result<T, KvError> {
        let closed = || KvError::Unavailable("the store was closed".into());
        let (reply, response) = oneshot::channel();
        let queue = self.queue.as_ref().ok_or_else(closed)?;
        queue.send(command(reply)).await.map_err(|_| closed())?;
        response.await.map_err(|_| closed())?
    }

    /// Runs a read. A small one is first tried on the caller's task, which saves the switch to another
    /// thread.
    async fn read<T: Send + 'static>(
        &self,
        is_small: bool,
        read: impl Fn(&Shared) -> Result<T, Fault> + Clone + Send + 'static,
    ) -> Result<T, KvError> {
        if is_small {
            match read(&self.shared) {
                Err(Fault::Disk(_) | Fault::Full(_)) => {}
                done => return done.map_err(Fault::into_kv_error),
            }
        }
        let shared = Arc::clone(&self.shared);
        read_with_recovery(&self.shared, move || read(&shared)).await.map_err(Fault::into_kv_error)
    }
}

impl Drop for Embedded {
    fn drop(&mut self) {
        self.expiry.abort();

        if let Some(queue) = self.queue.take() {
            // Other tasks may hold a sender briefly, so dropping this one would not stop the writer.
            let mut close = Command::Close;
            while let Err(mpsc::error::TrySendError::Full(again)) = queue.try_send(close) {
                close = again;
                std::thread::yield_now();
            }
        }

        if let Some(writer) = self.writer.take()
            && writer.join().is_err()
        {
            tracing::error!("the writer of the embedded store had panicked");
        }
        self.shared.hub.close();
        drop(self.shared.database.write().take());
        drop(self.shared.directory.lock().take());
    }
}

/// Whether a read touches few keys.
fn is_small_range(request: &RangeRequest) -> bool {
    request.end.is_empty() || (0 < request.limit && request.limit <= READ_INLINE && !request.count_only)
}

/// Whether a transaction only reads single keys, and at most [`READ_INLINE`] of them.
fn is_small_txn(txn: &Txn) -> bool {
    let count = i64::try_from(txn.success.len() + txn.failure.len()).unwrap_or(i64::MAX);
    count <= READ_INLINE
        && txn.success.iter().chain(&txn.failure).all(|op| match op {
            Op::Range(request) => request.end.is_empty(),
            Op::Put { .. } | Op::Delete { .. } | Op::DeleteRange { .. } => false,
        })
}

#[async_trait]
impl Kv for Embedded {
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse, KvError> {
        check_range(&request)?;
        self.read(is_small_range(&request), move |shared| shared.range(&request)).await
    }

    async fn txn(&self, txn: Txn) -> Result<TxnResponse, KvError> {
        check_txn(&txn)?;
        if txn.changes_nothing() {
            return self.read(is_small_txn(&txn), move |shared| shared.read_only(&txn)).await;
        }

        let bytes = crate::etcd::wire::TxnRequest::from(&txn).encoded_len();
        if MAX_REQUEST_BYTES < bytes + REQUEST_OVERHEAD {
            return Err(KvError::TooLarge);
        }
        self.submit(|reply| Command::Txn(txn, reply)).await
    }

    async fn watch(&self, request: WatchRequest) -> Result<WatchStream, KvError> {
        if request.start.is_empty() {
            return Err(KvError::Other("etcdserver: key is not provided".into()));
        }
        Ok(watch::open(&self.shared, request))
    }

    async fn request_progress(&self, start: &Bytes) -> Result<(), KvError> {
        self.shared.hub.request_progress(start);
        Ok(())
    }

    async fn lease_grant(&self, ttl: Duration) -> Result<LeaseId, KvError> {
        if MAX_TTL_SECONDS < ttl.as_secs() {
            return Err(KvError::Other("etcdserver: too large lease TTL".into()));
        }
        self.submit(|reply| Command::Grant(ttl.as_secs().max(1), reply)).await
    }

    async fn lease_revoke(&self, lease: LeaseId) -> Result<(), KvError> {
        self.submit(|reply| Command::Revoke(lease, reply)).await
    }

    async fn lease_keep_alive(&self, lease: LeaseId) -> Result<Duration, KvError> {
        self.shared.leases.renew(lease, self.shared.clock.monotonic())
    }

    async fn compact(&self, revision: Revision) -> Result<(), KvError> {
        self.submit(|reply| Command::Compact(revision, reply)).await
    }

    async fn size(&self) -> Result<u64, KvError> {
        self.shared.journal.load().len().map_err(|error| KvError::Unavailable(error.to_string()))
    }

    fn supports_progress(&self) -> bool {
        true
    }

    fn embedded(&self) -> Option<&Embedded> {
        Some(self)
    }

    async fn alarm(&self) -> Option<String> {
        if !self.shared.full.load(Ordering::Acquire) {
            return None;
        }
        // Space may have been freed. If the check fails, `full` stays set.
        let _checked = self.submit(Command::CheckSpace).await;
        self.shared.full.load(Ordering::Acquire).then(|| format!("ALARM NOSPACE: {}", reserve::NO_SPACE))
    }
}
