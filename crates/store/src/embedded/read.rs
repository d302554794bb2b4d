//! Reads keys and history at any committed revision that has not been compacted.

use std::io::ErrorKind;
use std::sync::Arc;

use bytes::Bytes;
use redb::{Database, ReadTransaction, ReadableDatabase, ReadableTable};

use super::index::{Entry, KeyIndex};
use super::rows::{ROWS, decode, load};
use super::{Shared, State};
use crate::kv::{
    KeyValue, KvError, KvEvent, Op, OpResponse, RangeRequest, RangeResponse, Revision, Txn, TxnResponse,
};

/// A watch that has fallen behind reads past changes in chunks. A chunk ends at the first new revision after this many
/// rows.
const CHUNK_ROWS: usize = 1000;
/// A chunk of past changes that a watch reads ends at the first new revision after this many bytes, at the latest.
const CHUNK_BYTES: usize = 4 << 20;

/// The reason that an operation of the engine failed, which determines whether the database must be reopened.
#[derive(Debug, Clone)]
pub(crate) enum Fault {
    /// The request was rejected, and the database is intact.
    Kv(KvError),
    /// The disk or the database failed.
    Disk(String),
    /// The disk is full.
    Full(String),
}

impl Fault {
    fn of_disk(error: redb::Error) -> Self {
        match error {
            redb::Error::Io(source) => source.into(),
            error => Self::Disk(error.to_string()),
        }
    }
}

impl From<std::io::Error> for Fault {
    fn from(error: std::io::Error) -> Self {
        match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Self::Full(error.to_string()),
            _ => Self::Disk(error.to_string()),
        }
    }
}

impl From<KvError> for Fault {
    fn from(error: KvError) -> Self {
        Self::Kv(error)
    }
}

macro_rules! disk_faults {
    ($($error:ty),*) => {$(
        impl From<$error> for Fault {
            fn from(error: $error) -> Self {
                Self::of_disk(error.into())
            }
        }
    )*};
}

disk_faults!(
    redb::Error,
    redb::StorageError,
    redb::TableError,
    redb::TransactionError,
    redb::CommitError,
    redb::DatabaseError
);

/// A chunk of the history, which a watch reads to catch up.
pub(crate) struct History {
    /// The events in order of revision. A revision is never split between chunks.
    pub(crate) events: Vec<KvEvent>,
    /// The first revision that was not read.
    pub(crate) next: Revision,
}

impl State {
    /// Returns the revision at which to read, which is `current` unless `wanted` is positive. Fails if it is
    /// in the future or has been compacted.
    pub(crate) fn readable(&self, wanted: Revision, current: Revision) -> Result<Revision, KvError> {
        if current < wanted {
            return Err(KvError::FutureRevision);
        }
        let revision = if wanted <= 0 { current } else { wanted };
        if revision < self.compacted {
            return Err(KvError::Compacted(self.compacted));
        }
        Ok(revision)
    }
}

/// The keys that a range request selects, before their values are read.
pub(crate) struct Resolved {
    /// The keys within the limit.
    pub(crate) keys: Vec<(Bytes, Entry)>,
    /// The number of keys in the range, regardless of the limit.
    pub(crate) count: i64,
    /// Whether the limit left keys out.
    pub(crate) more: bool,
}

/// Finds the keys of a range as of `revision`.
pub(crate) fn resolve(index: &KeyIndex, request: &RangeRequest, revision: Revision) -> Resolved {
    if request.end.is_empty() {
        let found = index.at(&request.start, revision);
        let keys = match found {
            Some(entry) if !request.count_only => vec![(request.start.clone(), entry)],
            _ => Vec::new(),
        };
        return Resolved { keys, count: i64::from(found.is_some()), more: false };
    }

    let limit = match usize::try_from(request.limit) {
        _ if request.count_only => 0,
        Ok(0) | Err(_) => usize::MAX,
        Ok(limit) => limit,
    };

    let mut keys = Vec::new();
    let mut count = 0_usize;
    for (key, entry) in index.range(&request.start, &request.end, revision) {
        if count < limit {
            keys.push((key.clone(), entry));
        }
        count += 1;
    }
    Resolved {
        more: !request.count_only && limit < count,
        count: i64::try_from(count).unwrap_or(i64::MAX),
        keys,
    }
}

/// Builds the response to a range request, reading the values of the `found` keys unless `keys_only` is set.
pub(crate) fn fill(
    found: Resolved,
    keys_only: bool,
    revision: Revision,
    rows: Option<&impl ReadableTable<super::index::RowKey, &'static [u8]>>,
) -> Result<RangeResponse, redb::StorageError> {
    let mut items = Vec::with_capacity(found.keys.len());
    for (key, entry) in found.keys {
        items.push(match rows {
            Some(rows) if !keys_only => load(rows, entry.row)?,
            _ => KeyValue {
                key,
                value: Bytes::new(),
                create_revision: entry.created,
                mod_revision: entry.row.0,
                version: entry.version,
                lease: entry.lease,
            },
        });
    }
    Ok(RangeResponse { revision, items, count: found.count, more: found.more })
}

impl Shared {
    /// Calls `read` with the state and a function that begins a database transaction. The index cannot change
    /// during the call, so that transaction has every committed row that the index names.
    pub(crate) fn snapshot<T>(
        &self,
        read: impl FnOnce(&State, &dyn Fn() -> Result<ReadTransaction, Fault>) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        let slot = self.database.read();
        let database: &Database =
            slot.as_ref().ok_or_else(|| Fault::Disk("the data file cannot be read".into()))?;
        let state = self.state.read();
        read(&state, &|| Ok(database.begin_read()?))
    }

    pub(crate) fn range(&self, request: &RangeRequest) -> Result<RangeResponse, Fault> {
        let (found, visible, snapshot) = self.snapshot(|state, begin| {
            let revision = state.readable(request.revision, state.visible)?;
            let found = resolve(&state.index, request, revision);
            let needs_values = !request.keys_only && !found.keys.is_empty();
            Ok((found, state.visible, if needs_values { Some(begin()?) } else { None }))
        })?;
        let rows = snapshot.map(|snapshot| snapshot.open_table(ROWS)).transpose()?;
        Ok(fill(found, request.keys_only, visible, rows.as_ref())?)
    }

    /// Runs a transaction in which both branches only read.
    pub(crate) fn read_only(&self, txn: &Txn) -> Result<TxnResponse, Fault> {
        let (succeeded, found, visible, snapshot) = self.snapshot(|state, begin| {
            let succeeded = txn.compare.iter().all(|compare| state.index.holds_at(compare, state.visible));
            let mut found = Vec::new();
            for op in if succeeded { &txn.success } else { &txn.failure } {
                if let Op::Range(request) = op {
                    let revision = state.readable(request.revision, state.visible)?;
                    found.push((resolve(&state.index, request, revision), request.keys_only));
                }
            }
            Ok((succeeded, found, state.visible, begin()?))
        })?;

        let rows = snapshot.open_table(ROWS)?;
        let responses = found
            .into_iter()
            .map(|(found, keys_only)| Ok(OpResponse::Range(fill(found, keys_only, visible, Some(&rows))?)))
            .collect::<Result<_, redb::StorageError>>()?;
        Ok(TxnResponse { revision: visible, succeeded, responses })
    }

    /// Reads one chunk of the changes from revision `from`, for a watch that is catching up on the keys that `wanted`
    /// accepts. With `previous`, each event includes the key's previous value.
    pub(crate) fn history(
        self: &Arc<Self>,
        from: Revision,
        previous: bool,
        wanted: impl Fn(&[u8]) -> bool,
    ) -> Result<History, Fault> {
        // `visible` is the last revision that is on stable storage.
        let (visible, snapshot) = self.snapshot(|state, begin| {
            if from < state.compacted {
                return Err(KvError::Compacted(state.compacted).into());
            }
            Ok((state.visible, begin()?))
        })?;

        // Collect the wanted changes. The table has one row for each change, ordered by revision. `next` is the
        // revision at which the following chunk starts.
        let rows = snapshot.open_table(ROWS)?;
        let mut history = History { events: Vec::new(), next: visible + 1 };
        let mut bytes = 0;
        let mut keys = Vec::new();
        let mut last = from;
        for (rows_read, row) in rows.range((from, 0)..(visible + 1, 0))?.enumerate() {
            let (row, value) = row?;
            let row = row.value();
            let (revision, _) = row;
            let is_chunk_full = CHUNK_ROWS <= rows_read || CHUNK_BYTES <= bytes;
            // A chunk ends only between two revisions, so that it never has a part of a transaction.
            if revision != last && is_chunk_full {
                history.next = revision;
                break;
            }

            last = revision;
            let row = decode(row, value.value())?;
            if !wanted(&row.kv.key) {
                continue;
            }

            bytes += row.kv.key.len() + row.kv.value.len();
            keys.push(row.kv.key.clone());
            history.events.push(KvEvent { kv: row.kv, previous: None, deleted: row.deleted });
        }

        // Ask the index for each key's row just before its change, and load those rows after releasing the lock.
        if previous {
            let state = self.state.read();
            if from < state.compacted {
                // A compaction since the first check has removed the previous values from the index.
                return Err(KvError::Compacted(state.compacted).into());
            }
            let found: Vec<_> = keys
                .iter()
                .zip(&history.events)
                .map(|(key, event)| state.index.at(key, event.kv.mod_revision - 1))
                .collect();
            drop(state);

            for (event, entry) in history.events.iter_mut().zip(found) {
                if let Some(entry) = entry {
                    event.previous = Some(load(&rows, entry.row)?);
                }
            }
        }
        Ok(history)
    }
}
