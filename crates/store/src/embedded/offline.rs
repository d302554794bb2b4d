//! Reads the data file of a stopped store, or a copy of it, without writing to it.

use std::fs::File;
use std::io::{self, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;

use redb::{Database, ReadableDatabase, ReadableTable};

use super::backend::Journal;
use super::directory::{DATA_FILE, Lock, check_acknowledged};
use super::error::OpenError;
use super::free_pages;
use super::open::{Loaded, corrupt, journal, open_verified};
use super::rows::{ROWS, record};
use super::snapshot::Export;
use crate::kv::Revision;
use crate::snapshot::Record;

/// The size of the database's page cache when a file is processed in a single pass, as in a restore.
pub(super) const CACHE_BYTES: usize = 16 << 20;

/// The verified data file of an embedded store that is not running, opened for reading. Any crash recovery happens in
/// memory.
pub struct StoreFile {
    database: Database,
    loaded: Loaded,
    file: Arc<Journal>,
    _lock: Option<Lock>,
}

impl StoreFile {
    /// Opens the store in `directory`. No server can start there until this is dropped.
    ///
    /// # Errors
    /// [`OpenError::Locked`] while a server uses the store, or another error if it is unreadable or damaged.
    pub fn open(directory: &Path) -> Result<Self, OpenError> {
        let lock = Lock::share(directory)?;
        let path = directory.join(DATA_FILE);
        let file = File::open(&path).map_err(|source| OpenError::Io { path: path.clone(), source })?;
        let store = Self::from_file(file, &path)?;
        check_acknowledged(directory, store.revision())?;
        Ok(Self { _lock: lock, ..store })
    }

    /// Opens a copy of a data file; `path` names it in errors.
    ///
    /// # Errors
    /// When the file is unreadable or damaged.
    pub fn from_file(file: File, path: &Path) -> Result<Self, OpenError> {
        let file = journal(file, path)?;
        let overlay = file.overlay().map_err(|source| OpenError::io(path, source))?;
        let (database, loaded) = catch_unwind(AssertUnwindSafe(|| open_verified(overlay, CACHE_BYTES, path)))
            .unwrap_or_else(|_| Err(corrupt(path, "its structure is damaged")))?;
        Ok(Self { database, loaded, file, _lock: None })
    }

    /// The revision of the last write.
    pub fn revision(&self) -> Revision {
        self.loaded.start.revision
    }

    /// Visits every record, old revisions and deletions included.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn records(&self, visit: &mut dyn FnMut(Record<'_>)) -> io::Result<()> {
        let mut read = || -> Result<(), redb::Error> {
            for row in self.database.begin_read()?.open_table(ROWS)?.iter()? {
                let (key, bytes) = row?;
                visit(record(key.value(), bytes.value())?);
            }
            Ok(())
        };
        read().map_err(io::Error::other)
    }

    /// Passes all bytes of the file to `visit`, in order.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn file_content(&self, visit: &mut dyn FnMut(&[u8])) -> io::Result<()> {
        free_pages::file_content(&self.file, visit)
    }

    /// Whether a compaction has removed an unencrypted Secret of several pages since the last defragmentation.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn has_freed_plaintext(&self) -> io::Result<bool> {
        let read = self.database.begin_read().map_err(io::Error::other)?;
        free_pages::has_freed_plaintext(&read).map_err(io::Error::other)
    }

    /// Writes a snapshot that [`super::SnapshotFile`] reads.
    ///
    /// # Errors
    /// When reading or writing fails.
    pub fn write_snapshot(&self, out: &mut dyn Write) -> io::Result<()> {
        let read = self.database.begin_read().map_err(io::Error::other)?;
        let mut export = Export::new(&read, &self.loaded.index).map_err(io::Error::other)?;
        while let Some(chunk) = export.next(&read).map_err(io::Error::other)? {
            out.write_all(&chunk)?;
        }
        Ok(())
    }
}
