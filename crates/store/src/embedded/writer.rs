//! The writer thread, which commits all queued requests as one batch with one sync.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use redb::{Durability, Table, WriteTransaction};
use tokio::sync::mpsc;

use super::free_pages::is_long_plaintext;
use super::index::{Entry, RowKey};
use super::lease::Lease;
use super::read::{Fault, fill, resolve};
use super::reserve::{NO_SPACE, Reserve, may_grow_store};
use super::rows::{
    LEASES, META, META_COMMIT, META_COMPACTED, META_FREED_PLAINTEXT, META_LEASE, META_REVISION, ROWS, encode,
    load, record,
};
use super::watch::Change;
use super::{Command, Reply, Shared};
use crate::kv::{KeyValue, KvError, KvEvent, LeaseId, Op, OpResponse, Revision, Txn, TxnResponse};

/// The maximum number of requests that the writer thread commits together, with one sync.
const BATCH_REQUESTS: usize = 1024;
/// The writer thread adds no more requests to a commit once their keys and values reach this many bytes.
const BATCH_BYTES: usize = 8 << 20;

/// The maximum number of rows that one commit deletes after a compaction has made them obsolete.
const SWEEP_ROWS: usize = 500;

/// How long writes are rejected without trying the disk after it has failed repeatedly.
pub(crate) const DISK_BACKOFF: Duration = Duration::from_secs(1);

type Rows<'txn> = Table<'txn, RowKey, &'static [u8]>;

/// The state that only the writer thread uses.
pub(crate) struct Writer {
    pub(crate) shared: Arc<Shared>,
    /// The store's revision, including what is not committed yet.
    pub(crate) current: Revision,
    /// The number of the last commit.
    pub(crate) commits: i64,
    last_lease: LeaseId,
    /// The keys that are attached to each lease, and are deleted with it.
    pub(crate) attached: HashMap<LeaseId, BTreeSet<Bytes>>,
    /// The rows that a compaction has made obsolete and that have yet to be deleted.
    pub(crate) dead: VecDeque<RowKey>,
    pub(crate) health: Health,
    pub(crate) reserve: Reserve,
    /// A reusable buffer for encoding rows.
    row: Vec<u8>,
}

/// The writer's initial state, as loaded from the data file.
pub(crate) struct Start {
    pub(crate) revision: Revision,
    pub(crate) commits: i64,
    pub(crate) last_lease: LeaseId,
    /// Rows that the last compaction has yet to delete.
    pub(crate) dead: Vec<RowKey>,
}

/// The writer's record of disk failures.
pub(crate) struct Health {
    pub(crate) disk: DiskState,
    /// The number of failed commits since the last successful one. It excludes those on a full disk after which space
    /// was released for a retry.
    pub(crate) failures: u32,
    /// The time on the monotonic clock before which the disk is not tried again.
    pub(crate) retry_at: Duration,
    /// The time on the monotonic clock before which a failed read does not reopen the database again.
    pub(crate) reopen_for_reader_at: Duration,
    /// The message of the last failure.
    pub(crate) reason: String,
}

/// The result of the last attempt to open the database.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum DiskState {
    /// The database is open for writing.
    Writable,
    /// The failed commit was rolled back, but the database could not be reopened for writing.
    ReadOnly,
    /// The rollback failed too. The store is read-only, and the failed write may appear after a restart.
    RollbackFailed,
}

/// The effects of the requests that are committed together, which are needed to acknowledge or to undo them.
#[derive(Default)]
pub(crate) struct Batch {
    pub(crate) replies: Vec<PendingReply>,
    pub(crate) changes: Vec<Change>,
    pub(crate) granted: Vec<LeaseId>,
    pub(crate) revoked: Vec<(LeaseId, Lease)>,
    /// The revision that the batch compacts to, if it contains a compaction.
    compacted: Option<Revision>,
    /// The number of obsolete rows that the batch deletes.
    swept: usize,
}

impl Batch {
    /// Whether there is something to commit.
    fn changed(&self) -> bool {
        !self.changes.is_empty()
            || !self.granted.is_empty()
            || !self.revoked.is_empty()
            || self.compacted.is_some()
            || 0 < self.swept
    }
}

/// A command's result, which is held back until its batch is on stable storage.
pub(crate) enum PendingReply {
    /// The result of a transaction. The last field is the transaction itself if it adds no data, so that it may be
    /// retried on a full disk.
    Txn(Reply<TxnResponse>, Result<TxnResponse, KvError>, Option<Txn>),
    Lease(Reply<LeaseId>, Result<LeaseId, KvError>),
    Done(Reply<()>, Result<(), KvError>, Option<Freeing>),
}

/// A command other than a transaction that frees space, and so may be retried on a full disk.
pub(crate) enum Freeing {
    Revoke(LeaseId),
    Expire,
    Compact(Revision),
}

impl PendingReply {
    /// Sends the result to the caller, or `failure` instead if the batch has failed.
    pub(crate) fn send(self, failure: Option<&KvError>) {
        fn send<T>(reply: Reply<T>, result: Result<T, KvError>, failure: Option<&KvError>) {
            // The caller may have stopped waiting.
            let _gone = reply.send(failure.map_or(result, |error| Err(error.clone())));
        }
        match self {
            Self::Txn(reply, result, _) => send(reply, result, failure),
            Self::Lease(reply, result) => send(reply, result, failure),
            Self::Done(reply, result, _) => send(reply, result, failure),
        }
    }

    /// Rebuilds the command if it frees space, so that it can be retried after a commit has failed on a full disk.
    /// Otherwise returns `self`.
    pub(crate) fn into_retry(self) -> Result<Command, Self> {
        match self {
            Self::Txn(reply, _, Some(txn)) => Ok(Command::Txn(txn, reply)),
            Self::Done(reply, _, Some(Freeing::Revoke(lease))) => Ok(Command::Revoke(lease, reply)),
            Self::Done(reply, _, Some(Freeing::Expire)) => Ok(Command::Expire(reply)),
            Self::Done(reply, _, Some(Freeing::Compact(revision))) => Ok(Command::Compact(revision, reply)),
            other => Err(other),
        }
    }

    /// Builds the reply to a command that was not run, or returns `None` for a command that is never part of
    /// a batch.
    pub(crate) fn unexecuted(command: Command) -> Option<Self> {
        match command {
            Command::Txn(txn, reply) => {
                let retry = (!may_grow_store(&txn)).then_some(txn);
                Some(Self::Txn(reply, Err(disk_failure()), retry))
            }
            Command::Grant(_, reply) => Some(Self::Lease(reply, Err(disk_failure()))),
            Command::Revoke(lease, reply) => {
                Some(Self::Done(reply, Err(disk_failure()), Some(Freeing::Revoke(lease))))
            }
            Command::Expire(reply) => Some(Self::Done(reply, Err(disk_failure()), Some(Freeing::Expire))),
            Command::Compact(revision, reply) => {
                Some(Self::Done(reply, Err(disk_failure()), Some(Freeing::Compact(revision))))
            }
            Command::CheckSpace(reply) => Some(Self::Done(reply, Err(disk_failure()), None)),
            Command::Reopen(..) | Command::Defragment(_) | Command::Close => None,
        }
    }
}

impl Writer {
    pub(crate) fn new(shared: Arc<Shared>, reserve: Reserve, start: Start) -> Self {
        let health = Health {
            disk: DiskState::Writable,
            failures: 0,
            retry_at: Duration::ZERO,
            reopen_for_reader_at: Duration::ZERO,
            reason: String::new(),
        };

        let mut writer = Self {
            shared,
            current: start.revision,
            commits: start.commits,
            last_lease: start.last_lease,
            attached: HashMap::new(),
            dead: start.dead.into(),
            health,
            reserve,
            row: Vec::new(),
        };
        writer.rebuild_attached();
        writer
    }

    /// Processes batches until the store is closed.
    pub(crate) fn run(mut self, mut queue: mpsc::Receiver<Command>) {
        loop {
            // While there are obsolete rows to delete, an empty queue starts a batch without commands.
            let is_healthy = self.health.disk == DiskState::Writable && self.health.failures == 0;
            let sweeping = !self.dead.is_empty() && is_healthy;
            let first = match queue.try_recv() {
                Ok(command) => Some(command),
                Err(mpsc::error::TryRecvError::Disconnected) => return,
                Err(mpsc::error::TryRecvError::Empty) if sweeping => None,
                Err(mpsc::error::TryRecvError::Empty) => match queue.blocking_recv() {
                    Some(command) => Some(command),
                    None => return,
                },
            };

            let (commands, closing) = self.collect_batch(first, &mut queue);
            self.process(commands);
            if closing {
                return;
            }

            if self.reserve.take_freed() {
                self.shrink();
            }
        }
    }

    /// Takes commands, starting with `first`, until the queue is empty or the batch is full. Those that
    /// replace the database run at once. Also returns whether the batch ended at [`Command::Close`].
    fn collect_batch(
        &mut self,
        first: Option<Command>,
        queue: &mut mpsc::Receiver<Command>,
    ) -> (Vec<Command>, bool) {
        let mut commands = Vec::new();
        let mut bytes = 0;
        let mut next = first;
        while let Some(command) = next {
            match command {
                Command::Close => return (commands, true),
                Command::Reopen(generation, reply) => {
                    self.reopen_for_reader(generation);
                    let _gone = reply.send(());
                }
                Command::Defragment(reply) => {
                    let _gone = reply.send(self.defragment());
                }
                command => {
                    bytes += written_bytes(&command);
                    commands.push(command);
                }
            }

            let has_room = commands.len() < BATCH_REQUESTS && bytes < BATCH_BYTES;
            next = if has_room { queue.try_recv().ok() } else { None };
        }
        (commands, false)
    }

    /// Commits one batch, and replies to its callers.
    fn process(&mut self, commands: Vec<Command>) {
        let commands = self.admit(commands);
        if commands.is_empty() && self.dead.is_empty() {
            return;
        }

        self.reserve.make_room();
        if let Err(reason) = self.ready() {
            let error = KvError::Refused(reason);
            for reply in commands.into_iter().filter_map(PendingReply::unexecuted) {
                reply.send(Some(&error));
            }
            return;
        }

        let mut batch = Batch::default();
        match self.commit(commands, &mut batch) {
            Ok(()) => self.acknowledge(batch),
            Err(fault) => {
                // On a full disk, the commands that free space are retried. The recursion ends because each retry uses
                // up a part of the space that is set aside for them.
                let retry = self.fail(batch, fault);
                if !retry.is_empty() {
                    self.process(retry);
                }
            }
        }
    }

    /// Returns the commands to run. On a full disk, it rejects those that would make the store larger.
    fn admit(&mut self, commands: Vec<Command>) -> Vec<Command> {
        self.reserve.check_space(self.shared.clock.monotonic());
        let full = self.reserve.full();

        let mut admitted = Vec::with_capacity(commands.len());
        for command in commands {
            match command {
                Command::CheckSpace(reply) => PendingReply::Done(reply, Ok(()), None).send(None),
                Command::Txn(txn, reply) if full && may_grow_store(&txn) => {
                    PendingReply::Txn(reply, Err(KvError::Refused(NO_SPACE.to_owned())), None).send(None);
                }
                Command::Grant(_, reply) if full => {
                    PendingReply::Lease(reply, Err(KvError::Refused(NO_SPACE.to_owned()))).send(None);
                }
                command => admitted.push(command),
            }
        }
        admitted
    }

    /// Runs the commands and commits their changes. Even on failure, `batch` has a reply for each of them.
    fn commit(&mut self, commands: Vec<Command>, batch: &mut Batch) -> Result<(), Fault> {
        let mut commands = commands.into_iter();
        let result = self.try_commit(&mut commands, batch);
        // The commands after a failed one fail with the batch.
        batch.replies.extend(commands.filter_map(PendingReply::unexecuted));
        result
    }

    /// Runs the commands in one database transaction, deletes some obsolete rows, and commits. After a disk fault,
    /// `commands` keeps those that were not started.
    fn try_commit(
        &mut self,
        commands: &mut impl Iterator<Item = Command>,
        batch: &mut Batch,
    ) -> Result<(), Fault> {
        let write = self.begin()?;
        {
            let mut rows = write.open_table(ROWS)?;
            for command in commands {
                self.run_one(&write, &mut rows, command, batch)?;
            }

            let mut frees_plaintext = false;
            for row in self.dead.iter().take(SWEEP_ROWS) {
                if let Some(removed) = rows.remove(row)? {
                    frees_plaintext |= record(*row, removed.value()).is_ok_and(|it| is_long_plaintext(&it));
                }
                batch.swept += 1;
            }

            if batch.changed() {
                let mut meta = write.open_table(META)?;
                meta.insert(META_COMMIT, self.commits + 1)?;
                meta.insert(META_REVISION, self.current)?;
                meta.insert(META_LEASE, self.last_lease)?;
                if let Some(revision) = batch.compacted {
                    meta.insert(META_COMPACTED, revision)?;
                }
                if frees_plaintext {
                    meta.insert(META_FREED_PLAINTEXT, 1)?;
                }
            }
        }

        if batch.changed() {
            write.commit()?
        } else {
            write.abort()?
        }
        Ok(())
    }

    fn begin(&self) -> Result<WriteTransaction, Fault> {
        let slot = self.shared.database.read();
        let database = slot.as_ref().ok_or_else(|| Fault::Disk("the data file is closed".into()))?;
        let mut write = database.begin_write()?;
        write
            .set_durability(Durability::Immediate)
            .map_err(|error| Fault::Disk(format!("no durable transaction: {error}")))?;
        Ok(write)
    }

    /// Runs one command, and adds its reply to the batch. A rejected command is no error here; only a disk fault is.
    fn run_one(
        &mut self,
        write: &WriteTransaction,
        rows: &mut Rows<'_>,
        command: Command,
        batch: &mut Batch,
    ) -> Result<(), Fault> {
        // The reply is added to the batch even after a disk fault, so that the caller receives an error.
        macro_rules! push_reply {
            ($kind:ident, $reply:expr, $result:expr $(, $retry:expr)?) => {
                match $result {
                    Ok(value) => batch.replies.push(PendingReply::$kind($reply, Ok(value) $(, $retry)?)),
                    Err(Fault::Kv(error)) => batch.replies.push(PendingReply::$kind($reply, Err(error) $(, $retry)?)),
                    Err(fault) => {
                        batch.replies.push(PendingReply::$kind($reply, Err(disk_failure()) $(, $retry)?));
                        return Err(fault);
                    }
                }
            };
        }

        // A command that frees space keeps a copy of itself with its reply, for a retry if the commit finds the disk
        // full.
        match command {
            Command::Txn(txn, reply) => {
                let retry = (!may_grow_store(&txn)).then(|| txn.clone());
                push_reply!(Txn, reply, self.txn(rows, txn, batch), retry);
            }
            Command::Grant(seconds, reply) => push_reply!(Lease, reply, self.grant(write, seconds, batch)),
            Command::Revoke(lease, reply) => {
                let retry = Some(Freeing::Revoke(lease));
                push_reply!(Done, reply, self.revoke(write, rows, &[lease], batch), retry);
            }
            Command::Expire(reply) => {
                let ended = self.shared.leases.ended(self.shared.clock.monotonic());
                push_reply!(Done, reply, self.expire(write, rows, &ended, batch), Some(Freeing::Expire));
            }
            Command::Compact(revision, reply) => {
                push_reply!(Done, reply, self.compact(revision, batch), Some(Freeing::Compact(revision)));
            }
            // `collect_batch` and `admit` have already handled these.
            Command::Reopen(..) | Command::Defragment(_) | Command::CheckSpace(_) | Command::Close => {}
        }
        Ok(())
    }

    /// Runs a transaction as one revision.
    fn txn(&mut self, rows: &mut Rows<'_>, txn: Txn, batch: &mut Batch) -> Result<TxnResponse, Fault> {
        let (succeeded, steps) = {
            let state = self.shared.state.read();
            let succeeded = txn.compare.iter().all(|compare| state.index.holds_at(compare, Revision::MAX));
            let steps = if succeeded { txn.success } else { txn.failure };
            // The steps are validated first, so that a rejected transaction changes nothing.
            for step in &steps {
                match step {
                    Op::Put { lease, .. } if *lease != 0 && !self.shared.leases.contains(*lease) => {
                        return Err(KvError::LeaseNotFound.into());
                    }
                    Op::Range(request) => {
                        state.readable(request.revision, self.current)?;
                    }
                    Op::Put { .. } | Op::Delete { .. } | Op::DeleteRange { .. } => {}
                }
            }
            (succeeded, steps)
        };

        let mut change = self.next_change();
        let mut responses = Vec::with_capacity(steps.len());
        let result = steps
            .into_iter()
            .try_for_each(|step| self.step(rows, step, &mut change).map(|response| responses.push(response)));

        // A partial change is recorded too, because undoing the batch must remove it from the index.
        self.record(change, batch);
        result?;
        Ok(TxnResponse { revision: self.current, succeeded, responses })
    }

    /// Starts an empty change at the next revision.
    fn next_change(&self) -> Change {
        Change { revision: self.current + 1, events: Vec::new() }
    }

    /// Adds a change to the batch and advances the revision, unless the change is empty.
    fn record(&mut self, change: Change, batch: &mut Batch) {
        if !change.events.is_empty() {
            self.current = change.revision;
            batch.changes.push(change);
        }
    }

    /// Runs one operation of a transaction, and adds its events to `change`.
    fn step(&mut self, rows: &mut Rows<'_>, step: Op, change: &mut Change) -> Result<OpResponse, Fault> {
        match step {
            Op::Put { key, value, lease } => {
                self.put(rows, key, value.0, lease, change)?;
                Ok(OpResponse::Put)
            }
            Op::Delete { key } => Ok(OpResponse::Deleted(i64::from(self.delete(rows, &key, change)?))),
            Op::DeleteRange { start, end } => {
                let keys: Vec<Bytes> = {
                    let state = self.shared.state.read();
                    state.index.range(&start, &end, Revision::MAX).map(|(key, _)| key.clone()).collect()
                };
                let mut deleted = 0;
                for key in keys {
                    deleted += i64::from(self.delete(rows, &key, change)?);
                }
                Ok(OpResponse::Deleted(deleted))
            }
            Op::Range(request) => {
                let found = {
                    let state = self.shared.state.read();
                    // A read without a revision sees the earlier steps of its transaction.
                    let at = if request.revision <= 0 { Revision::MAX } else { request.revision };
                    resolve(&state.index, &request, at)
                };
                let revision = if change.events.is_empty() { self.current } else { change.revision };
                Ok(OpResponse::Range(fill(found, request.keys_only, revision, Some(&*rows))?))
            }
        }
    }

    fn put(
        &mut self,
        rows: &mut Rows<'_>,
        key: Bytes,
        value: Bytes,
        lease: LeaseId,
        change: &mut Change,
    ) -> Result<(), Fault> {
        let before = self.shared.state.read().index.at(&key, Revision::MAX);
        let previous = self.previous(rows, before)?;

        let entry = Entry {
            row: next_row(change),
            version: before.map_or(1, |entry| entry.version + 1),
            created: before.map_or(change.revision, |entry| entry.created),
            lease,
        };
        let kv = KeyValue {
            key,
            value,
            create_revision: entry.created,
            mod_revision: change.revision,
            version: entry.version,
            lease,
        };
        self.store(rows, entry, before, KvEvent { kv, previous, deleted: false }, change)
    }

    /// Deletes a key, and returns whether it existed.
    fn delete(&mut self, rows: &mut Rows<'_>, key: &Bytes, change: &mut Change) -> Result<bool, Fault> {
        let Some(before) = self.shared.state.read().index.at(key, Revision::MAX) else { return Ok(false) };
        let previous = self.previous(rows, Some(before))?;
        let entry = Entry { row: next_row(change), version: 0, created: 0, lease: 0 };
        let kv = KeyValue {
            key: key.clone(),
            value: Bytes::new(),
            create_revision: 0,
            mod_revision: change.revision,
            version: 0,
            lease: 0,
        };
        self.store(rows, entry, Some(before), KvEvent { kv, previous, deleted: true }, change)?;
        Ok(true)
    }

    /// Reads the value that a change replaces, if any watch needs it.
    fn previous(&self, rows: &Rows<'_>, before: Option<Entry>) -> Result<Option<KeyValue>, Fault> {
        match before {
            Some(entry) if self.shared.hub.wants_previous() => Ok(Some(load(rows, entry.row)?)),
            _ => Ok(None),
        }
    }

    /// Writes the row of one event, and updates the index and the keys of the leases.
    fn store(
        &mut self,
        rows: &mut Rows<'_>,
        entry: Entry,
        before: Option<Entry>,
        event: KvEvent,
        change: &mut Change,
    ) -> Result<(), Fault> {
        encode(&mut self.row, &entry, &event.kv.key, &event.kv.value);
        rows.insert(entry.row, &*self.row)?;

        let key = &event.kv.key;
        self.shared.state.write().index.push(key, entry);

        if let Some(old) = before.map(|entry| entry.lease).filter(|old| *old != 0 && *old != entry.lease)
            && let Some(keys) = self.attached.get_mut(&old)
        {
            keys.remove(key);
            if keys.is_empty() {
                self.attached.remove(&old);
            }
        }
        if entry.lease != 0 {
            self.attached.entry(entry.lease).or_default().insert(key.clone());
        }

        change.events.push(event);
        Ok(())
    }

    fn grant(&mut self, write: &WriteTransaction, seconds: u64, batch: &mut Batch) -> Result<LeaseId, Fault> {
        self.last_lease += 1;
        let id = self.last_lease;
        write.open_table(LEASES)?.insert(id, seconds)?;
        let ttl = Duration::from_secs(seconds);
        batch.granted.push(id);
        self.shared.leases.insert(id, Lease { ttl, end: self.shared.clock.monotonic() + ttl });
        Ok(id)
    }

    /// Revokes leases and deletes their keys. Each lease that has keys uses one revision.
    fn revoke(
        &mut self,
        write: &WriteTransaction,
        rows: &mut Rows<'_>,
        leases: &[LeaseId],
        batch: &mut Batch,
    ) -> Result<(), Fault> {
        for id in leases {
            let lease = self.shared.leases.remove(*id).ok_or(KvError::LeaseNotFound)?;
            batch.revoked.push((*id, lease));
            write.open_table(LEASES)?.remove(id)?;

            let mut change = self.next_change();
            let keys = self.attached.get(id).cloned().unwrap_or_default();
            let result = keys.iter().try_for_each(|key| self.delete(rows, key, &mut change).map(drop));
            self.record(change, batch);
            result?;
        }
        Ok(())
    }

    fn expire(
        &mut self,
        write: &WriteTransaction,
        rows: &mut Rows<'_>,
        ended: &[LeaseId],
        batch: &mut Batch,
    ) -> Result<(), Fault> {
        for lease in ended {
            match self.revoke(write, rows, &[*lease], batch) {
                // A lease that has been revoked in the meantime needs no more work.
                Ok(()) | Err(Fault::Kv(_)) => {}
                Err(fault) => return Err(fault),
            }
        }
        Ok(())
    }

    /// Records in the batch that it compacts to `revision`. The index is compacted only when the batch is
    /// acknowledged.
    fn compact(&self, revision: Revision, batch: &mut Batch) -> Result<(), Fault> {
        let compacted = batch.compacted.unwrap_or_else(|| self.shared.state.read().compacted);
        if revision <= compacted {
            return Err(KvError::Compacted(compacted).into());
        }
        if self.current < revision {
            return Err(KvError::FutureRevision.into());
        }
        batch.compacted = Some(revision);
        Ok(())
    }

    /// Completes a batch that is on stable storage: makes it visible to reads and watches, and only then
    /// replies.
    pub(crate) fn acknowledge(&mut self, batch: Batch) {
        self.health.failures = 0;
        self.commits += i64::from(batch.changed());
        self.dead.drain(..batch.swept);
        if 0 < batch.swept && self.dead.is_empty() {
            self.reserve.note_freed();
        }

        if let Some(directory) = &*self.shared.directory.lock() {
            directory.record_acknowledged(self.current);
        }
        self.shared.hub.publish(&batch.changes, || self.shared.state.write().visible = self.current);

        if let Some(revision) = batch.compacted {
            let mut state = self.shared.state.write();
            state.compacted = revision;
            self.dead.extend(state.index.compact(revision));
        }

        for reply in batch.replies {
            reply.send(None);
        }
    }
}

fn next_row(change: &Change) -> RowKey {
    // A revision has far fewer than 2^32 events.
    (change.revision, u32::try_from(change.events.len()).unwrap_or(u32::MAX))
}

fn disk_failure() -> KvError {
    KvError::Unavailable("the disk failed".into())
}

/// The total size of the keys and values that a command may write.
fn written_bytes(command: &Command) -> usize {
    let Command::Txn(txn, _) = command else { return 0 };
    let bytes = |op: &Op| match op {
        Op::Put { key, value, .. } => key.len() + value.0.len(),
        _ => 0,
    };
    txn.success.iter().map(bytes).sum::<usize>() + txn.failure.iter().map(bytes).sum::<usize>()
}
