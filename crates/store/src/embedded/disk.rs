//! The [`Disk`] trait, which lets tests replace the file with a disk that fails or loses writes.

use std::fmt::Debug;
use std::fs::File;
use std::io;

use parking_lot::RwLock;

use crate::platform::FileExt;

/// A resizable sequence of bytes on stable storage.
///
/// A write is durable once a later [`Disk::sync`] has succeeded. A crash before that may keep any subset of
/// the unsynced writes.
pub trait Disk: Debug + Send + Sync + 'static {
    /// The length in bytes.
    fn len(&self) -> io::Result<u64>;

    /// Whether nothing was ever written.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Fills `out` with the bytes at `offset`, or fails.
    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()>;

    /// Truncates or extends the disk. New bytes are zero.
    fn set_len(&self, len: u64) -> io::Result<()>;

    /// Truncates or extends the disk to `len`, and allocates the space at once. On failure the length is
    /// unchanged.
    fn allocate(&self, len: u64) -> io::Result<()>;

    /// Writes all of `data`.
    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()>;

    /// Brings everything written so far to stable storage.
    fn sync(&self) -> io::Result<()>;
}

/// A [`Disk`] that is stored in a file.
#[derive(Debug)]
pub struct FileDisk(File);

impl FileDisk {
    /// Wraps a file that is open for reading and writing.
    pub fn new(file: File) -> Self {
        Self(file)
    }
    /// Allocates space by writing pseudo-random bytes, which a file system can neither compress nor
    /// deduplicate.
    fn fill(&self, from: u64, to: u64) -> io::Result<()> {
        let mut noise = 0x9e37_79b9_7f4a_7c15_u64;
        let mut block = [0_u8; 4096];
        let mut at = from;

        while at < to {
            for word in block.as_chunks_mut().0 {
                noise ^= noise << 13;
                noise ^= noise >> 7;
                noise ^= noise << 17;
                *word = noise.to_ne_bytes();
            }
            let len = usize::try_from(to - at).unwrap_or(block.len()).min(block.len());
            self.0.write_all_at(&block[..len], at)?;
            at += len as u64;
        }
        // Only a successful sync proves that there was enough space.
        self.0.sync_data()
    }
}

impl Disk for FileDisk {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.0.read_exact_at(out, offset)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        let before = self.0.metadata()?.len();
        if len <= before {
            return self.0.set_len(len);
        }

        #[cfg(not(target_os = "linux"))]
        let allocated = self.fill(before, len);
        #[cfg(target_os = "linux")]
        let allocated =
            match rustix::fs::fallocate(&self.0, rustix::fs::FallocateFlags::empty(), before, len - before) {
                Err(rustix::io::Errno::OPNOTSUPP) => self.fill(before, len),
                done => done.map_err(io::Error::from),
            };
        if allocated.is_err() {
            self.0.set_len(before)?;
        }
        allocated
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.0.write_all_at(data, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync_data()
    }
}

/// A [`Disk`] in memory, whose content is lost when it is dropped.
#[derive(Default)]
pub struct MemoryDisk(RwLock<Vec<u8>>);

impl Debug for MemoryDisk {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The content may be plaintext (identity), so it is never printed.
        write!(formatter, "MemoryDisk({} bytes)", self.0.read().len())
    }
}

/// Converts an offset to an index, or fails if it does not fit in `usize`.
fn index(offset: u64) -> io::Result<usize> {
    usize::try_from(offset).map_err(|_| io::Error::from(io::ErrorKind::FileTooLarge))
}

impl Disk for MemoryDisk {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.read().len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let from = index(offset)?;
        let bytes = self.0.read();
        let wanted = from.checked_add(out.len()).and_then(|to| bytes.get(from..to));
        out.copy_from_slice(wanted.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.write().resize(index(len)?, 0);
        Ok(())
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.set_len(len)
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let from = index(offset)?;
        let to = from.checked_add(data.len()).ok_or(io::ErrorKind::FileTooLarge)?;
        let mut bytes = self.0.write();
        if bytes.len() < to {
            bytes.resize(to, 0);
        }
        bytes[from..to].copy_from_slice(data);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}
