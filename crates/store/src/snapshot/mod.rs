//! Reads an etcd snapshot file, or the `member/snap/db` of a stopped member, without etcd.
//!
//! The file is a bbolt database, which in a snapshot is followed by its SHA-256. The reader first finds the
//! pages that hold records, through the small part of the tree that points to them. It then makes one
//! sequential pass over the file with a few MiB of memory, so records are not sorted by key or revision. It
//! never writes.
//!
//! bbolt does not erase a page that it frees, so the pass also yields the pages without records. A page that is in
//! use has no earlier content, because bbolt writes every page whole, from a zeroed buffer.

mod pages;
mod record;
mod tree;

use std::fs::File;
use std::io;

use sha2::{Digest, Sha256};

pub use record::Record;

use crate::kv::Revision;
use pages::{Elements, HEAD, Meta, Page, PageId};
use tree::{History, Pages};

/// The size of one read from a snapshot file, which is a multiple of every page size.
const CHUNK: usize = 1 << 20;

/// Pages that are at most this many bytes apart are fetched with one read.
const GAP: u64 = 64 << 10;

/// Length of the hash at the end of a snapshot.
const HASH: u64 = 32;

/// The length of a snapshot without its hash is a multiple of this.
const SECTOR: u64 = 512;

/// The name of the bucket (a table in etcd's bbolt database) that holds every revision of every key.
const KEYS: &[u8] = b"key";
/// The name of the bucket (a table in etcd's bbolt database) that holds etcd's own state.
const META: &[u8] = b"meta";
/// The key in [`META`] that holds the revision of the last compaction.
const COMPACTED: &[u8] = b"finishedCompactRev";

/// A source of bytes with random access: a file, or memory in tests.
pub trait ReadAt {
    /// The total number of bytes.
    fn length(&self) -> io::Result<u64>;

    /// Reads exactly `out.len()` bytes.
    fn read_exactly(&self, offset: u64, out: &mut [u8]) -> io::Result<()>;
}

impl ReadAt for File {
    fn length(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read_exactly(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        crate::platform::FileExt::read_exact_at(self, out, offset)
    }
}

impl ReadAt for &[u8] {
    fn length(&self) -> io::Result<u64> {
        Ok(self.len() as u64)
    }

    fn read_exactly(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let part = usize::try_from(offset).ok().and_then(|start| self.get(start..)?.get(..out.len()));
        out.copy_from_slice(part.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }
}

/// Why a file cannot be read as a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The file could not be read.
    #[error("cannot read the file: {0}")]
    Io(#[from] io::Error),
    /// Neither of the two header pages at the start of the file is valid.
    #[error("it is not an etcd snapshot: it has no bbolt header")]
    NotASnapshot,
    /// The file ends before its last page.
    #[error("it is truncated: {expected} bytes of pages are expected, {found} were found")]
    Cut {
        /// The size in bytes that the file's header records.
        expected: u64,
        /// The size of the pages in the file.
        found: u64,
    },
    /// A page has invalid content.
    #[error("page {page} is damaged: {what}")]
    Damaged {
        /// The page's number.
        page: PageId,
        /// What is wrong with it.
        what: &'static str,
    },
    /// The database lacks one of etcd's tables, which bbolt calls buckets.
    #[error("it is not an etcd snapshot: it has no bucket \"{0}\"")]
    NoBucket(&'static str),
    /// The hash at the end of the file does not match its content.
    #[error("its SHA-256 does not fit its content: the file was changed or is damaged")]
    WrongHash,
    /// This many bytes follow the last page, which are too few or too many for a hash.
    #[error(
        "it is damaged: it ends with {0} bytes in place of its SHA-256 of 32, so it was cut or extended, and etcd \
         does not restore it"
    )]
    BrokenEnd(u64),
}

/// An open snapshot.
pub struct Snapshot<R> {
    source: R,
    length: u64,
    meta: Meta,
    history: History,
    compacted: Revision,
}

impl<R: ReadAt> Snapshot<R> {
    /// Reads the head of the file and finds the pages of all records.
    ///
    /// # Errors
    /// When the file cannot be read or is not a snapshot, or a page of the tree is damaged.
    pub fn open(source: R) -> Result<Self, SnapshotError> {
        let length = source.length()?;
        let mut head = vec![0; usize::try_from(length).unwrap_or(HEAD).min(HEAD)];
        source.read_exactly(0, &mut head)?;
        let meta = Meta::choose(&head)?;
        let expected = meta.end.saturating_mul(meta.page_size as u64);
        if content_length(length) < expected {
            return Err(SnapshotError::Cut { expected, found: content_length(length) });
        }

        let mut pages = Pages::new(&source, meta);
        let mut roots = Roots::default();
        pages.elements(meta.root, &mut |element, _| {
            match element.key {
                KEYS if element.bucket => roots.keys = Some(element.value.to_vec()),
                META if element.bucket => roots.meta = Some(element.value.to_vec()),
                _ => {}
            }
            Ok(())
        })?;

        let compacted = match &roots.meta {
            Some(bucket) => compacted(&mut pages, bucket)?,
            None => return Err(SnapshotError::NoBucket("meta")),
        };
        let history = match &roots.keys {
            Some(bucket) => pages.history(bucket)?,
            None => return Err(SnapshotError::NoBucket("key")),
        };
        Ok(Self { source, length, meta, history, compacted })
    }

    /// The size of the file in bytes.
    pub fn len(&self) -> u64 {
        self.length
    }

    /// Whether the file is empty; an open snapshot never is.
    pub fn is_empty(&self) -> bool {
        self.length == 0
    }

    /// The revision up to which the history has been compacted, or 0 if it never was.
    pub fn compacted(&self) -> Revision {
        self.compacted
    }

    /// Whether the file ends with a hash, as those of `etcdctl snapshot save` do.
    pub fn has_hash(&self) -> bool {
        has_hash(self.length)
    }

    /// Calls `visit` with every record, in one pass in the file's order. `other_pages` receives the content of all
    /// pages without records, among them the free ones, and `progress` the number of bytes read so far.
    ///
    /// # Errors
    /// When the file cannot be read or a record is damaged. Only [`Self::check_hash`] verifies that the file
    /// is unchanged.
    pub fn records(
        &self,
        visit: &mut dyn FnMut(Record<'_>),
        other_pages: &mut dyn FnMut(&[u8]),
        progress: &mut dyn FnMut(u64),
    ) -> Result<(), SnapshotError> {
        self.visit_inline(visit)?;
        let page_size = self.meta.page_size as u64;
        let mut overflow_buffer = Vec::new();
        // Where the last page with records ends, from the start of the chunk. Its overflow can reach into later chunks.
        let mut records_end = 0;

        self.for_each_chunk(|offset, chunk| {
            for (id, start) in (offset / page_size..).zip((0..chunk.len()).step_by(self.meta.page_size)) {
                if self.history.contains(id) {
                    if records_end < start {
                        other_pages(&chunk[records_end..start]);
                    }
                    records_end =
                        start + self.visit_page(id, &chunk[start..], &mut overflow_buffer, visit)?;
                }
            }
            if records_end < chunk.len() {
                other_pages(&chunk[records_end..]);
            }
            records_end = records_end.saturating_sub(chunk.len());
            progress(offset + chunk.len() as u64);
            Ok(())
        })
    }

    /// Verifies the hash at the end of the file, if there is one. This is a separate pass, so that it can run
    /// on another thread while the records are read.
    ///
    /// # Errors
    /// When the file cannot be read, or was changed since it was written.
    pub fn check_hash(&self) -> Result<(), SnapshotError> {
        match self.length % SECTOR {
            0 => return Ok(()),
            HASH => {}
            other => return Err(SnapshotError::BrokenEnd(other)),
        }

        let mut hasher = Sha256::new();
        self.for_each_chunk(|_, chunk| {
            hasher.update(chunk);
            Ok(())
        })?;

        let mut expected = [0; HASH as usize];
        self.source.read_exactly(content_length(self.length), &mut expected)?;
        if expected == *hasher.finalize() { Ok(()) } else { Err(SnapshotError::WrongHash) }
    }

    /// Reads all pages in order, and calls `visit` with the offset and the bytes of each chunk.
    fn for_each_chunk<V>(&self, mut visit: V) -> Result<(), SnapshotError>
    where
        V: FnMut(u64, &[u8]) -> Result<(), SnapshotError>,
    {
        let content = content_length(self.length);
        let mut chunk = Vec::new();
        let mut offset = 0;
        while offset < content {
            let length = usize::try_from(content - offset).unwrap_or(CHUNK).min(CHUNK);
            chunk.resize(length, 0);
            self.source.read_exactly(offset, &mut chunk)?;
            visit(offset, &chunk)?;
            offset += length as u64;
        }
        Ok(())
    }

    /// Calls `visit` with the records on `pages`, in the file's order. `progress` receives the offset that
    /// has been reached. Pages without records are skipped.
    ///
    /// # Errors
    /// When the file cannot be read or a record is damaged.
    pub fn records_on(
        &self,
        pages: impl IntoIterator<Item = u64>,
        visit: &mut dyn FnMut(Record<'_>),
        progress: &mut dyn FnMut(u64),
    ) -> Result<(), SnapshotError> {
        self.visit_inline(visit)?;
        let page_size = self.meta.page_size as u64;
        let mut pages: Vec<PageId> = pages.into_iter().filter(|page| self.history.contains(*page)).collect();
        pages.sort_unstable();
        pages.dedup();

        let mut chunk = Vec::new();
        let mut overflow_buffer = Vec::new();
        let mut rest = &*pages;
        while let [first, others @ ..] = rest {
            // Pages that are close together are fetched with one read.
            let mut last = *first;
            let joins_span = |page: &&PageId| {
                let is_near = (**page - last) * page_size <= GAP;
                let fits = is_near && (**page - first + 1) * page_size <= CHUNK as u64;
                last = **page;
                fits
            };
            let (span, left) = rest.split_at(1 + others.iter().take_while(joins_span).count());
            let end = span.last().unwrap_or(first) + 1;

            chunk.resize(usize::try_from((end - first) * page_size).unwrap_or(CHUNK), 0);
            self.source.read_exactly(first * page_size, &mut chunk)?;
            for page in span {
                let start = usize::try_from((page - first) * page_size).unwrap_or(chunk.len());
                self.visit_page(*page, &chunk[start..], &mut overflow_buffer, visit)?;
            }
            progress(end * page_size);
            rest = left;
        }
        Ok(())
    }

    /// Visits the records of a history that is so small that it is stored inline, without pages of its own.
    fn visit_inline(&self, visit: &mut dyn FnMut(Record<'_>)) -> Result<(), SnapshotError> {
        match &self.history {
            History::Inline(bytes) => visit_leaf(Page::new(bytes, 0), 0, visit),
            History::Pages(_) => Ok(()),
        }
    }

    /// Visits the records of the page at the start of `bytes`, and returns its length with its overflow pages. A page
    /// that extends beyond `bytes` is read into `overflow_buffer`.
    fn visit_page(
        &self,
        id: PageId,
        bytes: &[u8],
        overflow_buffer: &mut Vec<u8>,
        visit: &mut dyn FnMut(Record<'_>),
    ) -> Result<usize, SnapshotError> {
        let run = tree::run_length(&self.meta, id, bytes)?;
        let page = match bytes.get(..run) {
            Some(page) => page,
            None => {
                overflow_buffer.resize(run, 0);
                self.source.read_exactly(id * self.meta.page_size as u64, overflow_buffer)?;
                overflow_buffer
            }
        };
        visit_leaf(Page::new(page, id), id, visit).map(|()| run)
    }
}

impl<R> std::fmt::Debug for Snapshot<R> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Snapshot").field("length", &self.length).finish_non_exhaustive()
    }
}

fn has_hash(length: u64) -> bool {
    length % SECTOR == HASH
}

/// The length of a file without its hash.
fn content_length(length: u64) -> u64 {
    if has_hash(length) { length - HASH } else { length }
}

/// The headers of etcd's two bbolt buckets: `key` with the records, and `meta` with its own state.
#[derive(Default)]
struct Roots {
    keys: Option<Vec<u8>>,
    meta: Option<Vec<u8>>,
}

fn visit_leaf(page: Page<'_>, id: PageId, visit: &mut dyn FnMut(Record<'_>)) -> Result<(), SnapshotError> {
    let Elements::Leaf(elements) = page.elements()? else {
        return Err(SnapshotError::Damaged { page: id, what: "the tree is not even" });
    };
    for element in elements {
        let element = element?;
        visit(Record::parse(element.key, element.value, id)?);
    }
    Ok(())
}

/// Reads the revision of the last compaction from the bucket `meta`.
fn compacted<R: ReadAt>(pages: &mut Pages<'_, R>, bucket: &[u8]) -> Result<Revision, SnapshotError> {
    let mut compacted = 0;
    pages.bucket(bucket, &mut |element, page| {
        if element.key == COMPACTED {
            let damaged = SnapshotError::Damaged { page, what: "a revision is malformed" };
            compacted = record::revision(element.value).ok_or(damaged)?.0;
        }
        Ok(())
    })?;
    Ok(compacted)
}
