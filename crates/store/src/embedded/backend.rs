//! The storage backends under redb, which make it possible to roll back a failed commit.
//!
//! redb copies on write: a commit writes its pages to free space, and takes effect through a new *head* at
//! the start of the file. Until then the old state is intact. So when a write or sync fails, restoring the
//! last good head and syncing it undoes the commit for certain, whichever of the other bytes reached the
//! disk.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;
use redb::{BackendError, StorageBackend};

use super::disk::Disk;

/// The size of the redb file's first page. It contains the header through which a commit takes effect.
const HEAD: usize = 4096;

/// A disk, with a copy of the database's first page (its head) as it was last synced. Writing that copy back undoes a
/// failed commit.
#[derive(Debug)]
pub(crate) struct Journal {
    disk: Arc<dyn Disk>,
    head: Mutex<Head>,
}

struct Head {
    /// The database's first page at the last successful sync.
    synced: Vec<u8>,
    /// The database's first page after the last attempted write.
    written: Vec<u8>,
}

impl std::fmt::Debug for Head {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Head")
    }
}

impl Journal {
    /// Wraps `disk`, and records the database's first page as the one that a rollback restores.
    pub(crate) fn new(disk: Arc<dyn Disk>) -> io::Result<Self> {
        let mut synced = vec![0; HEAD.min(usize::try_from(disk.len()?).unwrap_or(HEAD))];
        disk.read(0, &mut synced)?;
        Ok(Self { disk, head: Mutex::new(Head { written: synced.clone(), synced }) })
    }

    pub(crate) fn len(&self) -> io::Result<u64> {
        self.disk.len()
    }

    pub(crate) fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.disk.read(offset, out)
    }

    /// Restores the database's first page as it was last synced, so that no write since that sync can take effect.
    pub(crate) fn roll_back(&self) -> io::Result<()> {
        let mut head = self.head.lock();
        if head.written != head.synced {
            self.disk.write(0, &head.synced)?;
        }
        self.disk.sync()?;
        head.written = head.synced.clone();
        Ok(())
    }

    /// Returns a backend with the state of the last successful sync, which keeps its own writes in memory. It
    /// lets reads continue while the disk cannot be written.
    pub(crate) fn overlay(&self) -> io::Result<Overlay> {
        let overlay = Overlay {
            disk: Arc::clone(&self.disk),
            changes: Mutex::new(Changes {
                len: self.disk.len()?,
                disk_len: self.disk.len()?,
                pages: BTreeMap::new(),
            }),
        };
        overlay.changes.lock().write(&*self.disk, 0, &self.head.lock().synced)?;
        Ok(overlay)
    }
}

/// The redb backend for normal operation. It passes every call to the disk, and records writes to the first page in the
/// [`Journal`], so that a failed commit can be rolled back.
#[derive(Debug)]
pub(crate) struct JournaledBackend(pub(crate) Arc<Journal>);

impl StorageBackend for JournaledBackend {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.disk.len()?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.0.disk.read(offset, out)?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.0.disk.set_len(len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.0.disk.sync()?;
        let mut head = self.0.head.lock();
        head.synced = head.written.clone();
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        if let Ok(from) = usize::try_from(offset)
            && from < HEAD
        {
            // The head is recorded first, because a write that fails may still have reached the disk.
            let mut head = self.0.head.lock();
            let to = HEAD.min(from + data.len());
            if head.written.len() < to {
                head.written.resize(to, 0);
            }
            head.written[from..to].copy_from_slice(&data[..to - from]);
        }
        Ok(self.0.disk.write(offset, data)?)
    }
}

/// A redb backend that reads from the disk but keeps its writes in memory, for a file that must not or cannot be
/// written.
#[derive(Debug)]
pub(crate) struct Overlay {
    disk: Arc<dyn Disk>,
    changes: Mutex<Changes>,
}

/// The length and the written pages of an [`Overlay`].
struct Changes {
    len: u64,
    /// The length up to which unwritten pages are read from the disk. Beyond it they are zero.
    disk_len: u64,
    pages: BTreeMap<u64, Vec<u8>>,
}

impl std::fmt::Debug for Changes {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} changed pages", self.pages.len())
    }
}

/// The size of an [`Overlay`]'s pages. It must equal [`HEAD`], which serves as the same size where a `usize` is
/// needed.
const PAGE: u64 = 4096;

/// The part of a read or write that falls within one page.
struct Chunk {
    page: u64,
    /// The bytes within the page.
    in_page: Range<usize>,
    /// The same bytes within the caller's buffer.
    in_buffer: Range<usize>,
}

impl Changes {
    /// Returns the current content of a page: the written copy, or else what the disk holds.
    fn page(&self, disk: &dyn Disk, page: u64) -> io::Result<Vec<u8>> {
        if let Some(bytes) = self.pages.get(&page) {
            return Ok(bytes.clone());
        }

        let mut bytes = vec![0; HEAD];
        let on_disk = self.disk_len.saturating_sub(page * PAGE).min(PAGE);
        // At most a page, so it fits.
        let on_disk = usize::try_from(on_disk).unwrap_or(HEAD);
        disk.read(page * PAGE, &mut bytes[..on_disk])?;
        Ok(bytes)
    }

    /// Splits the `len` bytes at `offset` into one chunk for each page.
    fn chunks(offset: u64, len: usize) -> impl Iterator<Item = Chunk> {
        let mut done = 0;
        std::iter::from_fn(move || {
            if done == len {
                return None;
            }

            let at = offset + done as u64;
            let within = usize::try_from(at % PAGE).unwrap_or(0);
            let size = (HEAD - within).min(len - done);
            let chunk =
                Chunk { page: at / PAGE, in_page: within..within + size, in_buffer: done..done + size };
            done += size;
            Some(chunk)
        })
    }

    fn write(&mut self, disk: &dyn Disk, offset: u64, data: &[u8]) -> io::Result<()> {
        for Chunk { page, in_page, in_buffer } in Self::chunks(offset, data.len()) {
            let mut bytes = self.page(disk, page)?;
            bytes[in_page].copy_from_slice(&data[in_buffer]);
            self.pages.insert(page, bytes);
        }
        self.len = self.len.max(offset + data.len() as u64);
        Ok(())
    }
}

impl StorageBackend for Overlay {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.changes.lock().len)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let changes = self.changes.lock();
        if changes.len < offset.saturating_add(out.len() as u64) {
            return Err(BackendError::Io(io::ErrorKind::UnexpectedEof.into()));
        }
        for Chunk { page, in_page, in_buffer } in Changes::chunks(offset, out.len()) {
            let bytes = changes.page(&*self.disk, page)?;
            out[in_buffer].copy_from_slice(&bytes[in_page]);
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let mut changes = self.changes.lock();
        if len < changes.len {
            changes.disk_len = changes.disk_len.min(len);
            changes.pages.split_off(&len.div_ceil(PAGE));
            let within = usize::try_from(len % PAGE).unwrap_or(0);
            if within != 0
                && let Some(last) = changes.pages.get_mut(&(len / PAGE))
            {
                last[within..].fill(0);
            }
        }
        changes.len = len;
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.changes.lock().write(&*self.disk, offset, data)?)
    }
}
