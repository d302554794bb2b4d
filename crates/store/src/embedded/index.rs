//! The in-memory index of each key's revisions, which is rebuilt from the rows when the store opens.
//!
//! An entry takes 40 bytes, and a key its own length and about 100 bytes. Values are read from the database
//! instead, whose cache is bounded.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

use crate::kv::{Compare, LeaseId, Revision};

/// Identifies the database row that stores one change of a key: its revision, and its position within that revision.
pub(crate) type RowKey = (Revision, u32);

/// The state of a key after one change, without its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Entry {
    /// The row that stores the change.
    pub(crate) row: RowKey,
    /// The number of writes since the key was created, starting at 1. It is 0 for a deletion.
    pub(crate) version: i64,
    /// Revision of the creation; 0 for a deletion.
    pub(crate) created: Revision,
    /// Attached lease, or 0.
    pub(crate) lease: LeaseId,
}

impl Entry {
    /// Whether the key was deleted.
    pub(crate) fn deleted(&self) -> bool {
        self.version == 0
    }
}

/// Every key with its history since the last compaction, oldest first.
#[derive(Debug, Default)]
pub(crate) struct KeyIndex {
    keys: BTreeMap<Bytes, Vec<Entry>>,
}

impl KeyIndex {
    /// Adds a revision, which must be newer than all others of this key.
    pub(crate) fn push(&mut self, key: &Bytes, entry: Entry) {
        match self.keys.get_mut(key) {
            Some(history) => history.push(entry),
            None => {
                self.keys.insert(key.clone(), vec![entry]);
            }
        }
    }

    /// Returns the key's state at `revision`, or `None` if it did not exist then.
    pub(crate) fn at(&self, key: &[u8], revision: Revision) -> Option<Entry> {
        live(self.keys.get(key)?, revision)
    }

    /// The keys of `[start, end)` as of a revision, in order. An empty `end` means `start` alone,
    /// and a zero byte means no end.
    pub(crate) fn range<'a>(
        &'a self,
        start: &'a [u8],
        end: &'a [u8],
        revision: Revision,
    ) -> impl Iterator<Item = (&'a Bytes, Entry)> {
        let upper = match end {
            [] => Bound::Included(start),
            [0] => Bound::Unbounded,
            end => Bound::Excluded(end),
        };
        // A range that ends before it starts is empty, but would make `BTreeMap::range` panic.
        let backwards = matches!(upper, Bound::Excluded(end) if end <= start);
        let lower = if backwards { Bound::Excluded(end) } else { Bound::Included(start) };
        let upper = if backwards { Bound::Included(end) } else { upper };

        self.keys
            .range::<[u8], _>((lower, upper))
            .filter_map(move |(key, history)| Some((key, live(history, revision)?)))
    }

    /// Whether a transaction's condition holds as of `revision`.
    pub(crate) fn holds_at(&self, compare: &Compare, revision: Revision) -> bool {
        match compare {
            Compare::ModRevision(key, wanted) => {
                self.at(key, revision).map_or(0, |entry| entry.row.0) == *wanted
            }
            Compare::Version(key, wanted) => {
                self.at(key, revision).map_or(0, |entry| entry.version) == *wanted
            }
        }
    }

    /// Every key that exists as of a revision.
    pub(crate) fn live(&self, revision: Revision) -> impl Iterator<Item = (&Bytes, Entry)> {
        self.keys.iter().filter_map(move |(key, history)| Some((key, live(history, revision)?)))
    }

    /// Removes the key's entries that are newer than `after`, to undo a failed commit.
    pub(crate) fn truncate(&mut self, key: &[u8], after: Revision) {
        if let Some(history) = self.keys.get_mut(key) {
            history.truncate(history.partition_point(|entry| entry.row.0 <= after));
            if history.is_empty() {
                self.keys.remove(key);
            }
        }
    }

    /// Removes the entries that no read at `revision` or later can see, and returns their rows, sorted.
    ///
    /// It keeps the newest entry at or before `revision` of each key that existed then. It also keeps a
    /// deletion at exactly `revision`, because a watch may still start there.
    pub(crate) fn compact(&mut self, revision: Revision) -> Vec<RowKey> {
        let mut dead = Vec::new();
        self.keys.retain(|_, history| {
            let newer = history.partition_point(|entry| entry.row.0 <= revision);
            let Some(newest) = newer.checked_sub(1) else { return true };
            let was_deleted_earlier = history[newest].deleted() && history[newest].row.0 < revision;
            let first_kept = if was_deleted_earlier { newer } else { newest };
            dead.extend(history.drain(..first_kept).map(|entry| entry.row));
            history.shrink_to_fit();
            !history.is_empty()
        });
        dead.sort_unstable();
        dead
    }
}

/// The last entry at or before a revision, unless it is a deletion.
fn live(history: &[Entry], revision: Revision) -> Option<Entry> {
    let newer = history.partition_point(|entry| entry.row.0 <= revision);
    let entry = history[newer.checked_sub(1)?];
    (!entry.deleted()).then_some(entry)
}
