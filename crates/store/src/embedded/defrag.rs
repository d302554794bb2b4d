//! Defragmentation: copies the rows that are still needed into a new file.
//!
//! Compacting in place is not enough, because free pages and the unused ends of pages keep old values.

use std::collections::HashSet;
use std::sync::atomic::Ordering;

use redb::{CompactionMode, Database, ReadTransaction, ReadableTable};
use serde::{Deserialize, Serialize};

use super::index::RowKey;
use super::open::{create, open_error};
use super::read::Fault;
use super::rows::{LEASES, META, META_FREED_PLAINTEXT, ROWS};
use super::writer::Writer;
use super::{Command, Embedded};
use crate::kv::{Kv, KvError, Revision};

/// The result of a defragmentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Defragmented {
    /// The file contains no value that was replaced or deleted up to this revision.
    pub revision: Revision,
    /// Size of the old file.
    pub bytes_before: u64,
    /// Size of the new file.
    pub bytes_after: u64,
}

impl Embedded {
    /// Discards all history and rewrites the file. Writes wait meanwhile; reads continue.
    ///
    /// # Errors
    /// When the store has no directory, or the new file cannot be written. The old file then stays in use.
    pub async fn defragment(&self) -> Result<Defragmented, KvError> {
        let revision = self.shared.state.read().visible;
        match self.compact(revision).await {
            Ok(()) | Err(KvError::Compacted(_)) => self.submit(Command::Defragment).await,
            Err(error) => Err(error),
        }
    }
}

impl Writer {
    pub(super) fn defragment(&mut self) -> Result<Defragmented, KvError> {
        self.ready().map_err(KvError::Refused)?;
        let shared = &self.shared;
        let failed = |error: &dyn std::fmt::Display| KvError::Other(error.to_string());
        let size = || shared.journal.load().len().map_err(|error| failed(&error));

        let bytes_before = size()?;
        let (revision, old) =
            shared.snapshot(|state, begin| Ok((state.compacted, begin()?))).map_err(Fault::into_kv_error)?;

        // Only this thread takes the lock while the engine runs.
        let directory = shared.directory.lock();
        let directory = directory.as_ref().ok_or_else(|| failed(&"the store has no data directory"))?;
        let path = directory.data_path();
        let replaced = directory.replace_data(|file| {
            let (journal, mut database) = create(file, shared.cache_bytes, &path)?;
            let dead = self.dead.iter().copied().collect();
            copy(old, &mut database, &dead).map_err(|error| open_error(&path, error))?;
            Ok((journal, database))
        });
        let (journal, database) = replaced.map_err(|error| failed(&error))?;

        let previous = shared.database.write().replace(database);
        shared.journal.store(journal);
        // A read that fails because the old file closes is repeated on the new one.
        shared.generation.fetch_add(1, Ordering::AcqRel);
        drop(previous);

        self.dead.clear();
        self.reserve.note_smaller();
        directory.sync().map_err(|error| failed(&error))?;
        Ok(Defragmented { revision, bytes_before, bytes_after: size()? })
    }
}

/// Copies every table into the `new` database, except for the `dead` rows, which a compaction has made
/// obsolete.
fn copy(old: ReadTransaction, new: &mut Database, dead: &HashSet<RowKey>) -> Result<(), redb::Error> {
    let write = new.begin_write()?;
    {
        let mut rows = write.open_table(ROWS)?;
        for row in old.open_table(ROWS)?.iter()? {
            let (key, bytes) = row?;
            if !dead.contains(&key.value()) {
                rows.insert(key.value(), bytes.value())?;
            }
        }

        let mut leases = write.open_table(LEASES)?;
        for lease in old.open_table(LEASES)?.iter()? {
            let (id, seconds) = lease?;
            leases.insert(id.value(), seconds.value())?;
        }

        let mut meta = write.open_table(META)?;
        for entry in old.open_table(META)?.iter()? {
            let (name, number) = entry?;
            if name.value() != META_FREED_PLAINTEXT {
                meta.insert(name.value(), number.value())?;
            }
        }
    }

    write.commit()?;
    // redb grows a file in large steps, so the new one has unused space to release.
    new.compact(CompactionMode::Balanced)?;
    Ok(())
}
