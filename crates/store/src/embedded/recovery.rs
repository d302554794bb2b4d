//! The writer's recovery from disk failures.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use redb::{CompactionMode, Database};

use super::Command;
use super::backend::JournaledBackend;
use super::open::{build, read_meta};
use super::read::Fault;
use super::reserve::NO_SPACE;
use super::rows::META_COMMIT;
use super::writer::{Batch, DISK_BACKOFF, DiskState, PendingReply, Writer};
use crate::kv::{KvError, Revision};

impl Writer {
    /// Checks that a write may be attempted, and reopens a database that is not writable. The error is the
    /// reason for the last failure.
    pub(crate) fn ready(&mut self) -> Result<(), String> {
        if self.is_backing_off() {
            return Err(self.health.reason.clone());
        }
        if self.health.disk != DiskState::Writable && !self.reopen() {
            self.back_off();
            return Err(self.health.reason.clone());
        }
        Ok(())
    }

    fn is_backing_off(&self) -> bool {
        self.shared.clock.monotonic() < self.health.retry_at
    }

    /// Rejects writes for [`DISK_BACKOFF`], without trying the disk.
    fn back_off(&mut self) {
        self.health.retry_at = self.shared.clock.monotonic() + DISK_BACKOFF;
    }

    /// Reopens the database after a read has failed. `generation` counts the reopenings that the reader had seen, and
    /// nothing is done if there has been another since.
    pub(crate) fn reopen_for_reader(&mut self, generation: u64) {
        let now = self.shared.clock.monotonic();
        let is_due = self.health.reopen_for_reader_at <= now && !self.is_backing_off();
        if generation == self.shared.generation.load(Ordering::Acquire) && is_due {
            self.health.reopen_for_reader_at = now + DISK_BACKOFF;
            if !self.reopen() {
                self.back_off();
            }
        }
    }

    /// Rolls back all unsynced writes and reopens the database. Returns whether it is writable. If it is not,
    /// reads continue from the last committed state where that is possible.
    fn reopen(&mut self) -> bool {
        let mut slot = self.shared.database.write();
        // After its first failure, a redb database rejects every operation, so it must be replaced.
        drop(slot.take());

        self.health.disk = DiskState::RollbackFailed;
        let journal = &self.shared.journal.load_full();
        let reopened = journal.roll_back().map_err(Fault::from).and_then(|()| {
            self.health.disk = DiskState::ReadOnly;
            Ok(build(JournaledBackend(Arc::clone(journal)), self.shared.cache_bytes)?)
        });
        if reopened.is_ok() {
            self.health.disk = DiskState::Writable;
        }

        *slot = match reopened {
            Ok(database) => Some(database),
            Err(fault) => {
                tracing::error!(
                    ?fault,
                    "the disk cannot be written; the embedded store is read-only for now"
                );
                self.open_in_memory_overlay()
            }
        };
        self.shared.generation.fetch_add(1, Ordering::AcqRel);
        self.health.disk == DiskState::Writable
    }

    /// Makes the file smaller, so that a full disk has space again. Readers wait meanwhile.
    pub(crate) fn shrink(&mut self) {
        self.reserve.make_room();
        let mut slot = self.shared.database.write();
        let Some(database) = slot.as_mut() else { return };
        let result = database.compact(CompactionMode::Balanced);
        drop(slot);
        match result {
            Ok(_) => self.reserve.note_smaller(),
            Err(error) => {
                tracing::warn!(%error, "the embedded store could not be shrunk");
                self.reopen();
            }
        }
    }

    /// Opens the last committed state without writing to the disk.
    fn open_in_memory_overlay(&self) -> Option<Database> {
        let overlay = self.shared.journal.load().overlay().ok()?;
        build(overlay, self.shared.cache_bytes)
            .inspect_err(|error| tracing::error!(%error, "nor can it be read"))
            .ok()
    }

    /// The number of the last commit on the disk.
    fn commits_on_disk(&self) -> Option<i64> {
        read_meta(self.shared.database.read().as_ref()?, META_COMMIT).ok()
    }

    /// Recovers from a batch whose commit failed, and replies to its callers. Returns the commands to run again, which
    /// are those that free space, if the disk was full and some of the space that is set aside for deletions has been
    /// released.
    pub(crate) fn fail(&mut self, batch: Batch, fault: Fault) -> Vec<Command> {
        let (reason, full) = match fault {
            Fault::Disk(reason) => (reason, false),
            Fault::Full(reason) => (format!("{NO_SPACE}: {reason}"), true),
            Fault::Kv(error) => (error.to_string(), false),
        };
        tracing::error!(reason, requests = batch.replies.len(), "a commit of the embedded store failed");

        // Space is released first, because even reopening the database may need some.
        let released_space = full && self.reserve.release_space(self.shared.clock.monotonic());
        if !released_space {
            self.health.failures += 1;
        }
        self.health.reason.clone_from(&reason);
        // After repeated failures, writes are rejected for a while without trying the disk.
        if 1 < self.health.failures {
            self.back_off();
        }

        // Reopen the database, which rolls back unsynced writes. Its count of commits shows whether this one survived.
        self.reopen();
        let rolled_back = self.health.disk != DiskState::RollbackFailed;
        if rolled_back && self.commits_on_disk() == Some(self.commits + 1) {
            // The commit was synced, and only a later step failed.
            self.acknowledge(batch);
            return Vec::new();
        }

        // Only after a successful rollback is it certain that the writes have had no effect.
        let error = if rolled_back {
            KvError::Refused(reason)
        } else {
            KvError::Unavailable(format!("the disk failed, and the write may show after a restart: {reason}"))
        };
        self.undo_in_memory(&batch);

        // Reply with the error, except to the commands that free space and can now be retried.
        let mut retries = Vec::new();
        for reply in batch.replies {
            match reply.into_retry() {
                Ok(command) if released_space && rolled_back => retries.push(command),
                Ok(command) => {
                    if let Some(reply) = PendingReply::unexecuted(command) {
                        reply.send(Some(&error));
                    }
                }
                Err(reply) => reply.send(Some(&error)),
            }
        }
        retries
    }

    /// Restores the index and the leases to their state before the batch.
    fn undo_in_memory(&mut self, batch: &Batch) {
        {
            let mut state = self.shared.state.write();
            let visible = state.visible;
            for event in batch.changes.iter().flat_map(|change| &change.events) {
                state.index.truncate(&event.kv.key, visible);
            }
            self.current = visible;
        }
        for lease in &batch.granted {
            self.shared.leases.remove(*lease);
        }
        for (id, lease) in &batch.revoked {
            self.shared.leases.insert(*id, *lease);
        }
        self.rebuild_attached();
    }

    /// Rebuilds the map from each lease to its keys, from the index.
    pub(crate) fn rebuild_attached(&mut self) {
        self.attached.clear();
        let state = self.shared.state.read();
        for (key, entry) in state.index.live(Revision::MAX).filter(|(_, entry)| entry.lease != 0) {
            self.attached.entry(entry.lease).or_default().insert(key.clone());
        }
    }
}
