//! Opens an embedded store: locks its directory, checks its format, and rebuilds the in-memory state.

use std::fs::File;
use std::io;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use redb::{Builder, Database, DatabaseError, ReadableDatabase, ReadableTable, StorageBackend, StorageError};
use tokio::sync::mpsc;

use super::backend::{Journal, JournaledBackend};
use super::directory::{Directory, check_acknowledged};
use super::disk::{Disk, FileDisk, MemoryDisk};
use super::error::OpenError;
use super::index::KeyIndex;
use super::lease::{self, Lease, Leases};
use super::reserve::{Reserve, release_half};
use super::rows::{
    FORMAT, LEASES, META, META_COMMIT, META_COMPACTED, META_FORMAT, META_LEASE, META_REVISION, ROWS,
    decode_entry,
};
use super::watch::Hub;
use super::writer::{Start, Writer};
use super::{Embedded, EmbeddedOptions, QUEUE_CAPACITY, Shared, State};
use crate::kv::{LeaseId, Revision};

/// The revision of an empty store, as with etcd.
const FIRST_REVISION: Revision = 1;

/// The compaction revision of a store that was never compacted, as with etcd.
const NEVER_COMPACTED: Revision = -1;

/// The state that is read from the data file when it is opened, which excludes the values.
pub(super) struct Loaded {
    pub(super) index: KeyIndex,
    compacted: Revision,
    leases: Vec<(LeaseId, Duration)>,
    pub(super) start: Start,
}

impl Embedded {
    /// Opens the store in `directory`, and creates both if they are missing. Needs a running Tokio runtime.
    pub async fn open(directory: &Path, options: EmbeddedOptions) -> Result<Self, OpenError> {
        let path = directory.to_owned();
        let EmbeddedOptions { cache_bytes, reserve_bytes, .. } = options;
        let opened = tokio::task::spawn_blocking(move || {
            let directory = Directory::open(&path)?;
            let data = directory.data_path();
            let reserve = || directory.reserve_file().map(FileDisk::new);
            // Opening writes to the database, so on a full disk it needs some of the reserve too.
            let (journal, database, loaded) = loop {
                let file = directory.data_file(|file| create(file, cache_bytes, &data).map(drop))?;
                let journal = journal(file, &data)?;
                match open_verified(JournaledBackend(Arc::clone(&journal)), cache_bytes, &data) {
                    Ok((database, loaded)) => break (journal, database, loaded),
                    Err(error @ OpenError::NoSpace { .. }) => {
                        // The attempts end once the reserve is empty.
                        release_half(&reserve()?, reserve_bytes).ok_or(error)?;
                        journal.roll_back().map_err(|source| OpenError::io(&data, source))?;
                    }
                    Err(error) => return Err(error),
                }
            };
            check_acknowledged(&path, loaded.start.revision)?;
            let reserve: Arc<dyn Disk> = Arc::new(reserve()?);
            Ok(((journal, database, loaded), reserve, directory))
        });

        let (opened, reserve, directory) = panic_as_corrupt(opened.await, directory)?;
        Ok(Self::start(opened, Some(reserve), Some(directory), options))
    }

    /// Opens the store on `disk`, or creates one if the disk is empty. Needs a running Tokio runtime.
    pub async fn open_disk(disk: Arc<dyn Disk>, options: EmbeddedOptions) -> Result<Self, OpenError> {
        Self::open_disks(disk, None, options).await
    }

    /// Opens the store on `disk`, or creates one if the disk is empty. Space is set aside on `reserve`, and released
    /// when the disk is full so that deletions still work. Needs a running Tokio runtime.
    pub async fn open_disks(
        disk: Arc<dyn Disk>,
        reserve: Option<Arc<dyn Disk>>,
        options: EmbeddedOptions,
    ) -> Result<Self, OpenError> {
        let path = Path::new("the given disk");
        let cache_bytes = options.cache_bytes;
        let opened = tokio::task::spawn_blocking(move || load_disk(disk, cache_bytes, path));
        Ok(Self::start(panic_as_corrupt(opened.await, path)?, reserve, None, options))
    }

    /// Creates an empty store in memory. Needs a running Tokio runtime.
    pub async fn in_memory(options: EmbeddedOptions) -> Result<Self, OpenError> {
        Self::open_disk(Arc::new(MemoryDisk::default()), options).await
    }

    /// Starts the writer thread and the task that expires leases.
    fn start(
        (journal, database, loaded): Opened,
        reserve: Option<Arc<dyn Disk>>,
        directory: Option<Directory>,
        options: EmbeddedOptions,
    ) -> Self {
        let full = Arc::new(AtomicBool::new(false));
        // The reserve is disk space that is set aside, so that deletions still work on a full disk.
        let reserve = Reserve::new(reserve, options.reserve_bytes, Arc::clone(&full));
        let (queue, requests) = mpsc::channel(QUEUE_CAPACITY);

        // The hub passes committed changes to the open watches.
        let hub = Hub::default();
        hub.start_at(loaded.start.revision);
        // Expiry times are not stored, so each lease gets its full TTL again.
        let leases = Leases::default();
        let now = options.clock.monotonic();
        for (id, ttl) in loaded.leases {
            leases.insert(id, Lease { ttl, end: now + ttl });
        }

        let shared = Arc::new(Shared {
            database: RwLock::new(Some(database)),
            generation: AtomicU64::new(0),
            hub,
            state: RwLock::new(State {
                index: loaded.index,
                visible: loaded.start.revision,
                compacted: loaded.compacted,
            }),
            leases,
            journal: journal.into(),
            cache_bytes: options.cache_bytes,
            clock: options.clock,
            progress_interval: options.progress_interval,
            writer_queue: queue.downgrade(),
            full,
            directory: Mutex::new(directory),
        });

        let writer = Writer::new(Arc::clone(&shared), reserve, loaded.start);
        let writer = std::thread::Builder::new()
            .name("store-writer".into())
            .spawn(move || writer.run(requests))
            .inspect_err(
                |error| tracing::error!(%error, "no thread for the embedded store: it is read-only"),
            );
        let expiry = tokio::spawn(lease::expire(Arc::clone(&shared), queue.downgrade()));
        Self { shared, queue: Some(queue), writer: writer.ok(), expiry }
    }
}

/// Unwraps the result of the task that opened the store, and reports a panic as a corrupt file.
fn panic_as_corrupt<T>(
    result: Result<Result<T, OpenError>, tokio::task::JoinError>,
    path: &Path,
) -> Result<T, OpenError> {
    // A damaged file may make redb panic.
    result.unwrap_or_else(|_| Err(corrupt(path, "it could not be read through")))
}

pub(super) fn corrupt(path: &Path, reason: impl Into<String>) -> OpenError {
    OpenError::Corrupt { path: path.to_owned(), reason: reason.into() }
}

type Opened = (Arc<Journal>, Database, Loaded);

fn load_disk(disk: Arc<dyn Disk>, cache_bytes: usize, path: &Path) -> Result<Opened, OpenError> {
    let journal = Arc::new(Journal::new(disk).map_err(|source| OpenError::io(path, source))?);
    let database = open_database(JournaledBackend(Arc::clone(&journal)), cache_bytes, path)?;
    let loaded = load(&database, path)?;
    Ok((journal, database, loaded))
}

pub(super) fn journal(file: File, path: &Path) -> Result<Arc<Journal>, OpenError> {
    Journal::new(Arc::new(FileDisk::new(file))).map(Arc::new).map_err(|source| OpenError::io(path, source))
}

/// Creates an empty store in an empty file.
pub(super) fn create(
    file: File,
    cache_bytes: usize,
    path: &Path,
) -> Result<(Arc<Journal>, Database), OpenError> {
    let journal = journal(file, path)?;
    Ok((Arc::clone(&journal), open_database(JournaledBackend(journal), cache_bytes, path)?))
}

/// Opens an existing store and verifies the checksum of every page, which ordinary reads do not.
pub(super) fn open_verified(
    backend: impl StorageBackend,
    cache_bytes: usize,
    path: &Path,
) -> Result<(Database, Loaded), OpenError> {
    if backend.len().map_err(|source| OpenError::io(path, source.into()))? == 0 {
        return Err(corrupt(path, "it is empty"));
    }
    let mut database = build(backend, cache_bytes).map_err(|error| open_error(path, error.into()))?;
    if !database.check_integrity().map_err(|error| open_error(path, error.into()))? {
        tracing::warn!(file = %path.display(), "the store's page accounting was repaired");
    }
    let loaded = load(&database, path)?;
    Ok((database, loaded))
}

/// Opens the database on `backend`, and creates its tables if it is empty.
fn open_database(
    backend: impl StorageBackend,
    cache_bytes: usize,
    path: &Path,
) -> Result<Database, OpenError> {
    let database = build(backend, cache_bytes).map_err(|error| open_error(path, error.into()))?;
    create_tables(&database).map_err(|error| open_error(path, error))?;
    Ok(database)
}

/// Converts an error of redb that occurred while opening `path`. I/O errors count as corruption only if they
/// prove it.
pub(super) fn open_error(path: &Path, error: redb::Error) -> OpenError {
    match error {
        redb::Error::Io(source) if source.kind() == io::ErrorKind::InvalidData => {
            corrupt(path, "it is not a database of this program")
        }
        // The file was truncated.
        redb::Error::Io(source) if source.kind() == io::ErrorKind::UnexpectedEof => {
            corrupt(path, source.to_string())
        }
        redb::Error::Io(source) => OpenError::io(path, source),
        error @ redb::Error::PreviousIo => OpenError::io(path, io::Error::other(error.to_string())),
        redb::Error::UpgradeRequired(found) => OpenError::NewerFormat {
            path: path.to_owned(),
            found: found.into(),
            known: FORMAT.unsigned_abs(),
        },
        error => corrupt(path, error.to_string()),
    }
}

/// Opens the redb database on `backend`. A panic, which a damaged file can cause, becomes an error.
pub(crate) fn build(backend: impl StorageBackend, cache_bytes: usize) -> Result<Database, DatabaseError> {
    let open = || {
        let mut builder = Builder::new();
        builder.set_cache_size(cache_bytes);
        builder.create_with_backend(backend)
    };
    std::panic::catch_unwind(AssertUnwindSafe(open)).unwrap_or_else(|_| {
        Err(DatabaseError::Storage(StorageError::Corrupted("it could not be read through".into())))
    })
}

/// Creates the tables and the metadata, unless the database already has them.
fn create_tables(database: &Database) -> Result<(), redb::Error> {
    {
        let read = database.begin_read()?;
        match read.open_table(META) {
            Ok(_) => return Ok(()),
            Err(redb::TableError::TableDoesNotExist(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }

    let write = database.begin_write()?;
    write.open_table(ROWS)?;
    write.open_table(LEASES)?;
    {
        let mut meta = write.open_table(META)?;
        meta.insert(META_FORMAT, FORMAT)?;
        meta.insert(META_COMMIT, 0)?;
        meta.insert(META_REVISION, FIRST_REVISION)?;
        meta.insert(META_COMPACTED, NEVER_COMPACTED)?;
        meta.insert(META_LEASE, 0)?;
    }
    write.commit()?;
    Ok(())
}

/// Checks the format version, and then loads everything but the values.
fn load(database: &Database, path: &Path) -> Result<Loaded, OpenError> {
    let format = read_meta(database, META_FORMAT).map_err(|error| open_error(path, error))?;
    if FORMAT < format {
        return Err(OpenError::NewerFormat {
            path: path.to_owned(),
            found: format.unsigned_abs(),
            known: FORMAT.unsigned_abs(),
        });
    }
    load_all(database).map_err(|error| open_error(path, error))
}

/// Reads the entry `name` of the metadata table.
pub(crate) fn read_meta(database: &Database, name: &str) -> Result<i64, redb::Error> {
    let meta = database.begin_read()?.open_table(META)?;
    let found = meta.get(name)?.map(|number| number.value());
    found.ok_or_else(|| redb::Error::Corrupted(format!("the number {name:?} is missing")))
}

fn load_all(database: &Database) -> Result<Loaded, redb::Error> {
    let revision = read_meta(database, META_REVISION)?;
    let compacted = read_meta(database, META_COMPACTED)?;

    let mut index = KeyIndex::default();
    let read = database.begin_read()?;
    for row in read.open_table(ROWS)?.iter()? {
        let (row, bytes) = row?;
        let row = row.value();
        if revision < row.0 {
            return Err(redb::Error::Corrupted(format!(
                "revision {} comes after the last one, {revision}",
                row.0
            )));
        }
        let (key, entry) = decode_entry(row, bytes.value())?;
        index.push(&key, entry);
    }

    // These rows were compacted before the store was closed, and the writer has yet to delete them.
    let dead = index.compact(compacted);
    let mut leases = Vec::new();
    for lease in read.open_table(LEASES)?.iter()? {
        let (id, ttl) = lease?;
        leases.push((id.value(), Duration::from_secs(ttl.value())));
    }
    let commits = read_meta(database, META_COMMIT)?;
    let last_lease = read_meta(database, META_LEASE)?;
    Ok(Loaded { index, compacted, leases, start: Start { revision, commits, last_lease, dead } })
}
