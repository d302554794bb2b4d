//! Finds the one database in a stream, through any compression and archives around it.
//!
//! The formats are gzip, zstd, xz, bzip2, zip and tar, nested up to four deep.

use std::cell::Cell;
use std::fs::File;
use std::io::{self, BufReader, Read, Seek};
use std::path::Path;

use coffer_store::embedded::SNAPSHOT_MAGIC;

use super::{BackupError, zstd};

/// The limit on nested compression and archives. A zipped snapshot in a compressed tar file has three levels.
const MAX_DEPTH: usize = 4;
/// The memory limit of the xz decoder. The largest dictionary of xz's presets is 64 MiB.
const MAX_XZ_MEMORY_KIB: u32 = 256 << 10;

#[derive(Clone, Copy)]
pub(super) enum Database {
    Etcd,
    Coffer,
    Store,
    Sqlite,
}

#[derive(Clone, Copy)]
pub(super) enum Format {
    Database(Database),
    SqliteLog,
    Gzip,
    Bzip2,
    Xz,
    Zstd,
    Zip,
    Tar,
}

/// The offset and bytes that identify each format.
const SIGNATURES: [(usize, &[u8], Format); 13] = [
    (0, SNAPSHOT_MAGIC, Format::Database(Database::Coffer)),
    (0, b"redb\x1a\x0a", Format::Database(Database::Store)),
    (0, b"SQLite format 3\0", Format::Database(Database::Sqlite)),
    (0, b"\x37\x7f\x06\x82", Format::SqliteLog),
    (0, b"\x37\x7f\x06\x83", Format::SqliteLog),
    (0, b"\x1f\x8b\x08", Format::Gzip),
    (0, b"BZh", Format::Bzip2),
    (0, b"\xfd7zXZ\0", Format::Xz),
    (0, b"\x28\xb5\x2f\xfd", Format::Zstd),
    // A skippable frame, with which pzstd starts.
    (1, b"\x2a\x4d\x18", Format::Zstd),
    (0, b"PK\x03\x04", Format::Zip),
    (16, b"\xed\xda\x0c\xed", Format::Database(Database::Etcd)),
    (257, b"ustar", Format::Tar),
];

impl Format {
    pub(super) fn of(head: &[u8]) -> Option<Self> {
        SIGNATURES
            .into_iter()
            .find_map(|(at, bytes, format)| head.get(at..)?.starts_with(bytes).then_some(format))
    }
}

/// Reads enough to recognise a format.
pub(super) fn head(input: &mut dyn Read) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    input.take(512).read_to_end(&mut head)?;
    Ok(head)
}

/// An unpacked database.
pub(super) struct Member {
    /// The database's path in the archive. It is never used as a path on disk.
    pub(super) name: String,
    pub(super) kind: Database,
    pub(super) file: File,
    /// SQLite's write-ahead log, which has the latest writes.
    pub(super) log: Option<File>,
}

/// Extracts the one database in `input` to a file in `scratch`. At most `limit` bytes are unpacked at each level.
pub(super) fn database(input: &mut dyn Read, scratch: &Path, limit: u64) -> Result<Member, BackupError> {
    let mut search = Search { scratch, limit, found: None, log: None };
    search.unpack(input, "the input", &[const { Cell::new(0) }; MAX_DEPTH + 1])?;
    let found = search.found.ok_or(BackupError::Unrecognised)?;

    let is_its_log =
        |name: &str| name.contains("-wal") && name.replace("-wal", "") == found.name.replace("-wal", "");
    match search.log {
        Some((name, _)) if !is_its_log(&name) => Err(BackupError::Several(found.name, name)),
        log => Ok(Member { log: log.map(|(_, file)| file), ..found }),
    }
}

struct Search<'a> {
    scratch: &'a Path,
    limit: u64,
    found: Option<Member>,
    log: Option<(String, File)>,
}

impl Search<'_> {
    /// Searches one stream. `levels` has the count of bytes read at this level, followed by those of deeper levels.
    fn unpack(&mut self, input: &mut dyn Read, name: &str, levels: &[Cell<u64>]) -> Result<(), BackupError> {
        let Some((count, below)) = levels.split_first() else {
            return Err(io::Error::other(format!("archives are nested more than {MAX_DEPTH} deep")).into());
        };
        let mut input = Limited { input, count, limit: self.limit };
        let head = head(&mut input)?;
        let Some(format) = Format::of(&head) else { return Ok(()) };

        let mut input = BufReader::with_capacity(256 << 10, head.chain(input));
        match format {
            Format::Database(kind) => {
                if let Some(first) = self.found.take() {
                    return Err(BackupError::Several(first.name, name.to_owned()));
                }
                self.found =
                    Some(Member { name: name.to_owned(), kind, file: self.spool(&mut input)?, log: None });
            }
            Format::SqliteLog => {
                let file = self.spool(&mut input)?;
                if let Some((first, _)) = self.log.replace((name.to_owned(), file)) {
                    return Err(BackupError::Several(first, name.to_owned()));
                }
            }
            Format::Gzip => self.unpack(&mut flate2::bufread::MultiGzDecoder::new(input), name, below)?,
            Format::Bzip2 => self.unpack(&mut bzip2::bufread::MultiBzDecoder::new(input), name, below)?,
            Format::Xz => {
                self.unpack(
                    &mut lzma_rust2::XzReader::new_mem_limit(input, true, MAX_XZ_MEMORY_KIB),
                    name,
                    below,
                )?;
            }
            Format::Zstd => self.unpack(&mut zstd::Decoder::new(&mut input), name, below)?,
            Format::Zip => self.zip(&mut input, below)?,
            Format::Tar => self.tar(&mut input, below)?,
        }
        Ok(())
    }

    fn zip(&mut self, input: &mut dyn Read, levels: &[Cell<u64>]) -> Result<(), BackupError> {
        let mut archive = zip::ZipArchive::new(self.spool(input)?).map_err(io::Error::other)?;
        for index in 0..archive.len() {
            let mut entry = archive.by_index(index).map_err(io::Error::other)?;
            let name = entry.name().map_err(io::Error::other)?.into_owned();
            self.unpack(&mut entry, &name, levels)?;
        }
        Ok(())
    }

    fn tar(&mut self, input: &mut dyn Read, levels: &[Cell<u64>]) -> Result<(), BackupError> {
        // The library's errors quote the bytes where a header should be, which can be stored data.
        let damaged = |error: io::Error| match error.kind() {
            io::ErrorKind::FileTooLarge => error,
            _ => io::Error::other("the tar archive is truncated or damaged"),
        };
        let mut archive = tar::Archive::new(input);
        for entry in archive.entries().map_err(damaged)? {
            let mut entry = entry.map_err(damaged)?;
            let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
            self.unpack(&mut entry, &name, levels)?;
        }
        // A decompressor verifies its checksum only at the end.
        io::copy(archive.into_inner(), &mut io::sink())?;
        Ok(())
    }

    /// Copies a stream into an unnamed file in the scratch directory, and rewinds that file.
    fn spool(&self, input: &mut dyn Read) -> io::Result<File> {
        let in_scratch =
            |error| io::Error::other(format!("cannot unpack into {}: {error}", self.scratch.display()));
        let mut file = tempfile::tempfile_in(self.scratch).map_err(in_scratch)?;
        io::copy(input, &mut file).map_err(|error| match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => in_scratch(error),
            _ => error,
        })?;
        file.rewind()?;
        Ok(file)
    }
}

/// A reader that fails at a limit. With `Read::take`, the limit would look like the end of the data.
struct Limited<'a> {
    input: &'a mut dyn Read,
    count: &'a Cell<u64>,
    limit: u64,
}

impl Read for Limited<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.input.read(buffer)?;
        self.count.set(self.count.get() + read as u64);
        if self.limit < self.count.get() {
            let message = format!("it unpacks to more than {} bytes; unpack it to a file first", self.limit);
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
        }
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_and_depth_are_limited() {
        let scratch = tempfile::tempdir().expect("a directory");
        let error = |depth, limit| {
            let mut bytes = SNAPSHOT_MAGIC.to_vec();
            bytes.resize(10_000, 0);
            for _ in 0..depth {
                let mut packed = Vec::new();
                let mut encoder = flate2::read::GzEncoder::new(&bytes[..], flate2::Compression::fast());
                encoder.read_to_end(&mut packed).expect("compressed");
                bytes = packed;
            }
            database(&mut &bytes[..], scratch.path(), limit).err().map(|error| error.to_string())
        };
        assert_eq!(error(MAX_DEPTH, 10_000), None);
        assert!(error(1, 9_999).is_some_and(|error| error.contains("more than 9999 bytes")));
        assert!(error(MAX_DEPTH + 1, 10_000).is_some_and(|error| error.contains("nested")));
    }
}
