//! Finds the current record of each key in a snapshot, which is the one with the highest revision.

use std::collections::HashMap;

use coffer_store::kv::Revision;

use super::report::GroupId;
use super::verdict::Verdict;

/// The newest record of one key that the scan has seen so far.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Newest {
    /// The record's revision, and its position in the transaction.
    pub(super) at: (Revision, i64),
    /// The row of the report that counts the value, by resource, provider and key; `None` if the record is a deletion.
    pub(super) group: Option<GroupId>,
    /// Whether the value is plaintext that should have been encrypted.
    pub(super) is_exposed: bool,
    /// The page of the file that contains the record.
    pub(super) page: u64,
    /// The size of the value. It is set only by an audit without keys, which classifies values in its first pass.
    pub(super) bytes: u32,
    /// What an audit without keys has found wrong with the value; `None` for a good value.
    pub(super) verdict: Option<Box<Verdict>>,
}

/// The newest record of every key. Its memory grows with the number of keys in the snapshot.
#[derive(Debug, Default)]
pub(super) struct Index(HashMap<Box<[u8]>, Newest>);

impl Index {
    /// Adds a record. If the key already has one, the newer is kept and the older is returned.
    pub(super) fn note(&mut self, key: &[u8], record: Newest) -> Option<Newest> {
        match self.0.get_mut(key) {
            None => {
                self.0.insert(key.into(), record);
                None
            }
            Some(newest) if newest.at < record.at => Some(std::mem::replace(newest, record)),
            Some(_) => Some(record),
        }
    }

    /// Returns the report's row for the record at `at`, if that record is the key's newest and is not a deletion.
    pub(super) fn live(&self, key: &[u8], at: (Revision, i64)) -> Option<GroupId> {
        self.0.get(key).filter(|newest| newest.at == at)?.group
    }

    /// Returns the pages that contain live values. A page can appear more than once.
    pub(super) fn pages(&self) -> impl Iterator<Item = u64> {
        self.0.values().filter(|newest| newest.group.is_some()).map(|newest| newest.page)
    }

    /// Returns every key with its newest record, in no particular order.
    pub(super) fn into_newest(self) -> impl Iterator<Item = (Box<[u8]>, Newest)> {
        self.0.into_iter()
    }

    /// Returns all keys, including deleted ones, in no particular order.
    pub(super) fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.0.keys().map(|key| &**key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A snapshot's records can be in any order.
    #[test]
    fn the_newest_record_counts() {
        let records = [((2, 0), Some(7)), ((2, 1), Some(8)), ((5, 0), None)];
        for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
            let mut index = Index::default();
            let mut old: Vec<_> = order
                .iter()
                .filter_map(|which| {
                    let (at, group) = records[*which];
                    let record = Newest { at, group, is_exposed: false, page: 0, bytes: 0, verdict: None };
                    index.note(b"key", record)?.group
                })
                .collect();
            old.sort_unstable();
            assert_eq!(old, [7, 8], "{order:?}");
            assert_eq!(index.live(b"key", (5, 0)), None);
        }
    }
}
