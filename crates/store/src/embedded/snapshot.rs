//! Snapshots of the embedded store: every live key and lease at one revision, without history.
//!
//! Numbers are big-endian and 8 bytes long. Values stay encrypted as they were stored.
//!
//! | Part | Content |
//! |---|---|
//! | header | [`SNAPSHOT_MAGIC`], format, revision, last lease ID, number of leases, number of rows |
//! | each lease | ID, seconds |
//! | each row | revision, position in its transaction, length, the row as in [`super::rows`] |
//! | trailer | SHA-256 of everything before it |

use std::fs::File;
use std::io::{self, BufReader, Read, Seek};
use std::path::Path;
use std::sync::Arc;

use bytes::{BufMut as _, Bytes};
use futures::stream::{self, BoxStream};
use redb::{Database, ReadTransaction, ReadableTable, ReadableTableMetadata};
use sha2::{Digest, Sha256};

use super::Embedded;
use super::directory::Directory;
use super::error::OpenError;
use super::index::{KeyIndex, RowKey};
use super::offline::CACHE_BYTES;
use super::open::{create, open_error};
use super::read::Fault;
use super::rows::{LEASES, META, META_COMPACTED, META_LEASE, META_REVISION, ROWS, damaged, record};
use crate::kv::{KvError, LeaseId, Revision};
use crate::snapshot::Record;

/// The first bytes of a snapshot.
pub const SNAPSHOT_MAGIC: &[u8; 16] = b"coffer-snapshot\0";

const FORMAT: i64 = 1;
const CHUNK_BYTES: usize = 1 << 20;
/// The maximum length of a row. It is far above the limit on requests, so a longer row is damaged.
const MAX_ROW_BYTES: usize = 64 << 20;

impl Embedded {
    /// Streams a snapshot that contains every write acknowledged before this call. Writes continue meanwhile.
    ///
    /// No transaction stays open between chunks, so a stalled reader cannot make the file grow. Instead the
    /// stream fails if a compaction removes a row before it is sent.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub async fn snapshot(&self) -> Result<BoxStream<'static, Result<Bytes, KvError>>, KvError> {
        let export = self
            .read(false, |shared| shared.snapshot(|state, begin| Ok(Export::new(&begin()?, &state.index)?)))
            .await?;

        let state = (export, Arc::clone(&self.shared));
        Ok(Box::pin(stream::try_unfold(state, |(mut export, shared)| async move {
            let next = tokio::task::spawn_blocking(move || {
                let chunk = export.next(&shared.snapshot(|_, begin| begin())?)?;
                Ok::<_, Fault>(chunk.map(|chunk| (chunk, (export, shared))))
            });
            next.await
                .map_err(|_| KvError::Other("reading the store stopped".into()))?
                .map_err(Fault::into_kv_error)
        })))
    }
}

/// A snapshot that is being written.
pub(super) struct Export {
    /// The snapshot's encoded header and leases, until they are sent in its first chunk.
    header: Vec<u8>,
    /// The rows still to send, oldest first. They are sent from the end, because keys that change often are
    /// the most likely to lose their row to a compaction.
    rows: Vec<RowKey>,
    /// The running checksum of the snapshot, or `None` once it has been sent at the end.
    hasher: Option<Sha256>,
}

impl Export {
    pub(super) fn new(read: &ReadTransaction, index: &KeyIndex) -> Result<Self, redb::Error> {
        let meta = read.open_table(META)?;
        let leases = read.open_table(LEASES)?;
        let number = |name: &str| -> Result<i64, redb::Error> {
            let found = meta.get(name)?.map(|number| number.value());
            found.ok_or_else(|| redb::Error::Corrupted(format!("the {name} is missing")))
        };

        let revision = number(META_REVISION)?;
        let mut rows: Vec<RowKey> = index.live(revision).map(|(_, entry)| entry.row).collect();
        rows.sort_unstable();

        let mut header = SNAPSHOT_MAGIC.to_vec();
        header.put_i64(FORMAT);
        header.put_i64(revision);
        header.put_i64(number(META_LEASE)?);
        header.put_u64(leases.len()?);
        header.put_u64(rows.len() as u64);
        for lease in leases.iter()? {
            let (id, seconds) = lease?;
            header.put_i64(id.value());
            header.put_u64(seconds.value());
        }
        Ok(Self { header, rows, hasher: Some(Sha256::new()) })
    }

    /// Returns the snapshot's next chunk, or `None` after the last. Rows never change, so `read` may be a later
    /// transaction than in the previous call.
    pub(super) fn next(&mut self, read: &ReadTransaction) -> Result<Option<Bytes>, redb::Error> {
        let Some(mut hasher) = self.hasher.take() else { return Ok(None) };
        let table = read.open_table(ROWS)?;
        let mut chunk = std::mem::take(&mut self.header);
        while chunk.len() < CHUNK_BYTES
            && let Some(key) = self.rows.pop()
        {
            let row = table.get(key)?.ok_or_else(|| damaged(key))?;
            chunk.put_i64(key.0);
            chunk.put_u64(key.1.into());
            chunk.put_u64(row.value().len() as u64);
            chunk.put_slice(row.value());
        }

        hasher.update(&chunk);
        if self.rows.is_empty() {
            chunk.put_slice(&hasher.finalize());
        } else {
            self.hasher = Some(hasher);
        }
        Ok(Some(chunk.into()))
    }
}

/// A snapshot whose checksum has been verified.
#[derive(Debug)]
pub struct SnapshotFile {
    file: File,
    header: Header,
}

#[derive(Debug)]
struct Header {
    revision: Revision,
    last_lease: LeaseId,
    rows: u64,
}

/// One entry of a snapshot file: a lease with its TTL in seconds, or a key's row, both encoded and decoded.
enum Item<'a> {
    Lease(LeaseId, u64),
    Row(RowKey, &'a [u8], Record<'a>),
}

impl SnapshotFile {
    /// Reads the whole file to verify it.
    ///
    /// # Errors
    /// When the file is not a snapshot, is truncated or damaged, or has a newer format.
    pub fn open(file: File) -> io::Result<Self> {
        let header = scan::<io::Error>(&file, &mut |_| Ok(()))?;
        Ok(Self { file, header })
    }

    /// The store's revision when the snapshot was taken.
    pub fn revision(&self) -> Revision {
        self.header.revision
    }

    /// The number of keys.
    pub fn keys(&self) -> u64 {
        self.header.rows
    }

    /// Visits every key, in no particular order.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn records(&self, visit: &mut dyn FnMut(Record<'_>)) -> io::Result<()> {
        let scanned = scan(&self.file, &mut |item| {
            if let Item::Row(_, _, record) = item {
                visit(record);
            }
            Ok(())
        });
        scanned.map(drop)
    }

    /// Creates a store in `directory` and returns its revision, which is `bump` above the snapshot's. All
    /// earlier revisions count as compacted, so clients that saw lost writes list again.
    ///
    /// # Errors
    /// When the directory is in use, already contains a store, or cannot be written.
    pub fn restore(&self, directory: &Path, bump: u32) -> Result<Revision, OpenError> {
        let directory = Directory::open(directory)?;
        let path = directory.data_path();
        if path.try_exists().map_err(|source| OpenError::io(&path, source))? {
            return Err(OpenError::Exists { path });
        }

        let revision = self.revision().saturating_add(bump.into());
        directory.replace_data(|file| {
            let (_, database) = create(file, CACHE_BYTES, &path)?;
            self.import(&database, revision).map_err(|error| open_error(&path, error))?;
            directory.clear_acknowledged().map_err(|source| OpenError::io(&path, source))
        })?;

        directory.sync()?;
        directory.record_acknowledged(revision);
        Ok(revision)
    }

    fn import(&self, database: &Database, revision: Revision) -> Result<(), redb::Error> {
        let write = database.begin_write()?;
        {
            let mut rows = write.open_table(ROWS)?;
            let mut leases = write.open_table(LEASES)?;
            scan::<redb::Error>(&self.file, &mut |item| match item {
                Item::Lease(id, seconds) => Ok(leases.insert(id, seconds).map(drop)?),
                Item::Row(key, bytes, _) => Ok(rows.insert(key, bytes).map(drop)?),
            })?;
            let mut meta = write.open_table(META)?;
            meta.insert(META_REVISION, revision)?;
            meta.insert(META_COMPACTED, revision)?;
            meta.insert(META_LEASE, self.header.last_lease)?;
        }
        Ok(write.commit()?)
    }
}

/// Reads a snapshot from its start, and calls `visit` for each lease and row. The checksum is verified last,
/// so the visited items are valid only if this succeeds.
fn scan<E: From<io::Error>>(
    mut file: &File,
    visit: &mut dyn FnMut(Item<'_>) -> Result<(), E>,
) -> Result<Header, E> {
    file.rewind()?;
    let mut input = Input { reader: BufReader::with_capacity(CHUNK_BYTES, file), hasher: Sha256::new() };
    if input.array()? != *SNAPSHOT_MAGIC {
        return Err(io::Error::other("it is not a Coffer snapshot").into());
    }

    let format: i64 = input.number()?;
    if format != FORMAT {
        let message = format!("it has snapshot format {format}, and this version reads format {FORMAT}");
        return Err(io::Error::other(message).into());
    }

    // The rest of the header has the revision, the last lease ID, and the numbers of leases and rows that follow.
    let revision = input.number()?;
    let last_lease = input.number()?;
    let leases: u64 = input.number()?;
    let rows: u64 = input.number()?;
    for _ in 0..leases {
        visit(Item::Lease(input.number()?, input.number()?))?;
    }

    // A row is one change of a key. It is stored under its revision, which cannot be later than the snapshot's.
    let mut row = Vec::new();
    for _ in 0..rows {
        let key: RowKey = (input.number()?, input.number()?);
        let length: usize = input.number()?;
        if MAX_ROW_BYTES < length || revision < key.0 {
            return Err(malformed().into());
        }
        row.resize(length, 0);
        input.fill(&mut row)?;
        visit(Item::Row(key, &row, record(key, &row).map_err(|_| malformed())?))?;
    }

    // The SHA-256 of all that was read must follow, and end the file.
    let computed = input.hasher.clone().finalize();
    if input.array::<32>()? != *computed || input.reader.read(&mut [0])? != 0 {
        return Err(io::Error::other("the snapshot is damaged: its checksum does not match").into());
    }
    Ok(Header { revision, last_lease, rows })
}

fn malformed() -> io::Error {
    io::Error::other("the snapshot is damaged: a record is malformed")
}

/// A reader that hashes what it reads.
struct Input<'f> {
    reader: BufReader<&'f File>,
    hasher: Sha256,
}

impl Input<'_> {
    fn fill(&mut self, out: &mut [u8]) -> io::Result<()> {
        self.reader.read_exact(out).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => io::Error::other("the snapshot is truncated"),
            _ => error,
        })?;
        self.hasher.update(out);
        Ok(())
    }

    fn array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.fill(&mut bytes)?;
        Ok(bytes)
    }

    fn number<T: TryFrom<u64>>(&mut self) -> io::Result<T> {
        T::try_from(u64::from_be_bytes(self.array()?)).map_err(|_| malformed())
    }
}
