//! Reserves disk space, so that objects can still be deleted when the disk is full.
//!
//! The database copies on write, so a deletion or a compaction needs new pages before it frees any. On a full
//! disk neither would work, and no space could ever be freed. A second file therefore reserves some. When the
//! disk is full, writes are rejected, as under etcd's alarm `NOSPACE`, and that file shrinks step by step to
//! make room for deletions.
//!
//! Writes are accepted again once the file has regained its full size and some more space is free. That space
//! may come from other programs, or from the database, which is shrunk after a compaction on a full disk.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::disk::Disk;
use crate::compactor::COMPACT_KEY;
use crate::kv::{Op, Txn};

/// etcd's message for an exhausted quota.
pub(crate) const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";

/// The disk space that is set aside for deletions is allocated in this many chunks when space is scarce.
const CHUNKS: u64 = 16;

/// How much space, in chunks of the reserve file's size, must be free beyond that file before a disk that was full
/// accepts writes again. [`CHUNKS`] of them make up the file.
const HEADROOM_CHUNKS: u64 = 4;

/// The interval between checks for free space on a full disk.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A file that sets disk space aside, so that deletions still work on a full disk, and the record of whether it is
/// full.
pub(crate) struct Reserve {
    /// The file that sets space aside. Without one, deletions fail on a full disk too.
    disk: Option<Arc<dyn Disk>>,
    size: u64,
    /// How many bytes the file keeps while a deletion commits on a full disk. Each failure lowers this.
    kept: u64,
    /// Whether the disk is full. The health check reads this flag too.
    full: Arc<AtomicBool>,
    /// The earliest time on the monotonic clock for the next check for free space.
    next_check: Duration,
    /// Whether compacted rows were deleted while the disk was full, so that shrinking the database would free
    /// space.
    freed: bool,
}

impl Reserve {
    /// Sets aside `size` bytes on `disk`, or as many as are free, for deletions on a full disk.
    pub(crate) fn new(disk: Option<Arc<dyn Disk>>, size: u64, full: Arc<AtomicBool>) -> Self {
        let reserve = Self { disk, size, kept: size, full, next_check: Duration::ZERO, freed: false };
        if let Err(error) = reserve.allocate(reserve.size) {
            tracing::warn!(
                %error, bytes = reserve.size,
                "cannot reserve space for deletions: free space on the store's disk"
            );
            let _ = reserve.allocate_available();
        }
        reserve
    }

    pub(crate) fn full(&self) -> bool {
        self.full.load(Ordering::Acquire)
    }

    /// Marks the disk as full, and releases a part of the space that is set aside, so that deletions can commit.
    /// Returns whether it released any.
    pub(crate) fn release_space(&mut self, now: Duration) -> bool {
        if !self.full.swap(true, Ordering::AcqRel) {
            tracing::error!(
                "the disk of the store is full: writes are rejected; reads and deletes still work"
            );
        }
        self.next_check = now + CHECK_INTERVAL;

        let Some(disk) = &self.disk else { return false };
        let Some(kept) = release_half(&**disk, self.size) else { return false };
        self.kept = kept;
        true
    }

    /// On a full disk, releases the space that [`Self::check_space`] has taken back since the last failure. Otherwise
    /// the next commit would fail again, and reopening a large database takes long.
    pub(crate) fn make_room(&self) {
        if let Some(disk) = self.disk.as_ref().filter(|_| self.full())
            && disk.len().is_ok_and(|held| self.kept < held)
        {
            // If this fails, so does the commit, which reports it.
            let _ = disk.set_len(self.kept);
        }
    }

    /// Records that the last compacted rows have been deleted. On a full disk, the database file is then shrunk.
    pub(crate) fn note_freed(&mut self) {
        self.freed = self.full();
    }

    /// Whether the database file should be shrunk, because rows were deleted while the disk was full. The call clears
    /// the flag.
    pub(crate) fn take_freed(&mut self) -> bool {
        std::mem::take(&mut self.freed)
    }

    /// Records that the database has shrunk, so that the next check for free space is not delayed.
    pub(crate) fn note_smaller(&mut self) {
        self.next_check = Duration::ZERO;
    }

    /// On a full disk, accepts writes again if all the space that is set aside for deletions, and some more, can be
    /// allocated.
    pub(crate) fn check_space(&mut self, now: Duration) {
        if !self.full() || now < self.next_check {
            return;
        }
        self.next_check = now + CHECK_INTERVAL;

        let regained = self
            .allocate(self.size + HEADROOM_CHUNKS * self.chunk_size())
            .and_then(|()| self.allocate(self.size));
        if regained.is_err() {
            // The reserve takes the free space before another program does.
            let _ = self.allocate_available();
        } else {
            self.kept = self.size;
            self.full.store(false, Ordering::Release);
            tracing::info!("the disk of the store has space again: writes are let in");
        }
    }

    fn chunk_size(&self) -> u64 {
        self.size.div_ceil(CHUNKS).max(1)
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        self.disk.as_ref().map_or(Ok(()), |disk| disk.allocate(bytes))
    }

    fn allocate_available(&self) -> io::Result<()> {
        let Some(disk) = &self.disk else { return Ok(()) };
        let mut held = disk.len()?;
        while held < self.size {
            held = (held + self.chunk_size()).min(self.size);
            disk.allocate(held)?;
        }
        Ok(())
    }
}

/// Releases half of what is left in a reserve file of the full size `size`, so that later deletions get space too.
/// Returns the bytes that it keeps, or `None` if it has released nothing.
pub(crate) fn release_half(disk: &dyn Disk, size: u64) -> Option<u64> {
    let held = disk.len().unwrap_or(0);
    let kept = if held <= 2 * size.div_ceil(CHUNKS) { 0 } else { held / 2 };
    (0 < held && disk.set_len(kept).is_ok()).then_some(kept)
}

/// Whether a transaction writes a value, and so must be rejected on a full disk. The compactor's key is
/// exempt, because no history could be compacted without it.
pub(crate) fn may_grow_store(txn: &Txn) -> bool {
    let put = |op: &Op| matches!(op, Op::Put { key, .. } if key != COMPACT_KEY);
    txn.success.iter().chain(&txn.failure).any(put)
}
