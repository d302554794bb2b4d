//! What the data file keeps of removed rows until it is defragmented.
//!
//! redb neither erases nor lists its free pages, so an audit searches the whole file. It recognises a Secret by its
//! beginning or its end. A Secret that is longer than a page can lose both and keep its middle, so the store records
//! that it has removed one.

use std::io;

use coffer_crypto::ENCRYPTED_PREFIX;
use coffer_types::codec::identity::identity;
use redb::{ReadTransaction, ReadableTable};

use super::Embedded;
use super::backend::Journal;
use super::rows::{META, META_FREED_PLAINTEXT};
use crate::kv::KvError;
use crate::snapshot::Record;

/// The size of redb's smallest page.
const PAGE_BYTES: usize = 4096;
/// The size of one read of the data file.
const CHUNK_BYTES: usize = 1 << 20;

impl Embedded {
    /// Passes all bytes of the data file to `visit`, in order. It blocks, while the store continues to write.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn file_content(&self, visit: &mut dyn FnMut(&[u8])) -> io::Result<()> {
        file_content(&self.shared.journal.load_full(), visit)
    }

    /// Whether a compaction has removed an unencrypted Secret of several pages since the last defragmentation.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub async fn has_freed_plaintext(&self) -> Result<bool, KvError> {
        self.read(true, |shared| shared.snapshot(|_, begin| Ok(has_freed_plaintext(&begin()?)?))).await
    }
}

pub(super) fn file_content(file: &Journal, visit: &mut dyn FnMut(&[u8])) -> io::Result<()> {
    let mut chunk = Vec::new();
    let mut offset = 0;
    while let left @ 1.. = file.len()?.saturating_sub(offset) {
        chunk.resize(usize::try_from(left).unwrap_or(CHUNK_BYTES).min(CHUNK_BYTES), 0);
        let end = offset + chunk.len() as u64;
        match file.read(offset, &mut chunk) {
            Ok(()) => {
                visit(&chunk);
                offset = end;
            }
            // The running store has shortened its file, so the rest is read again.
            Err(_) if file.len()? < end => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

pub(super) fn has_freed_plaintext(read: &ReadTransaction) -> Result<bool, redb::Error> {
    Ok(read.open_table(META)?.get(META_FREED_PLAINTEXT)?.is_some())
}

/// Whether a row holds an unencrypted Secret that is longer than a page.
pub(super) fn is_long_plaintext(row: &Record<'_>) -> bool {
    PAGE_BYTES < row.value.len()
        && !row.value.starts_with(ENCRYPTED_PREFIX)
        && String::from_utf8_lossy(row.key).contains("/secrets/")
        && identity(row.value).is_ok_and(|object| object.kind == "Secret" && object.api_version == "v1")
}
