//! Packs changes into transactions that etcd accepts.
//!
//! One revision of the target has up to 125 changes, and a client whose watch breaks within it can miss the rest.

use std::collections::HashSet;

use bytes::Bytes;
use coffer_store::kv::{KeyValue, Op, Revision, SharedValue};

/// The size limit of one transaction, well below etcd's default request limit. A larger value is sent alone.
const MAX_BYTES: usize = 1 << 20;

/// A put or a deletion that the replicator applies to the Standby's etcd.
#[derive(Clone)]
pub(super) struct Change {
    pub(super) key: Bytes,
    /// The new value, or `None` to delete the key.
    pub(super) value: Option<Bytes>,
    /// The revision at which the change happened in the source.
    pub(super) revision: Revision,
}

impl Change {
    pub(super) fn put(item: KeyValue) -> Self {
        Self { key: item.key, value: Some(item.value), revision: item.mod_revision }
    }

    pub(super) fn delete(item: KeyValue) -> Self {
        Self { value: None, ..Self::put(item) }
    }

    /// Copies the change into buffers of its own. A clone would keep the whole response that it came from in memory.
    pub(super) fn detached(&self) -> Self {
        let key = Bytes::copy_from_slice(&self.key);
        let value = self.value.as_deref().map(Bytes::copy_from_slice);
        Self { key, value, revision: self.revision }
    }

    pub(super) fn size(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }

    fn op(&self) -> Op {
        let key = self.key.clone();
        match self.value.clone() {
            Some(value) => Op::Put { key, value: SharedValue(value), lease: 0 },
            None => Op::Delete { key },
        }
    }
}

/// Returns how many of the leading changes fit into one transaction. The first change always fits.
///
/// A deletion is never merged with a later write of its key, because watchers must see both.
pub(super) fn count_fitting(changes: &[Change], max_operations: usize) -> usize {
    let mut bytes = 0;
    let mut deleted = HashSet::new();
    for (index, change) in changes.iter().enumerate() {
        bytes += change.size();
        let is_full = index >= max_operations || bytes > MAX_BYTES;
        if index > 0 && (is_full || deleted.contains(&*change.key)) {
            return index;
        }
        if change.value.is_none() {
            deleted.insert(&*change.key);
        }
    }
    changes.len()
}

/// Moves the index `cut` back to the first change of its revision, so that a batch ends with a whole revision.
///
/// Returns `None` if no change precedes that revision.
pub(super) fn revision_boundary(changes: &[Change], cut: usize) -> Option<usize> {
    let next = changes.get(cut).map_or(Revision::MAX, |change| change.revision);
    Some(changes.partition_point(|change| change.revision < next)).filter(|whole| *whole > 0)
}

/// Converts changes to the operations of one transaction. etcd allows one write per key, so the last one wins.
pub(super) fn operations(changes: &[Change]) -> Vec<Op> {
    let mut seen = HashSet::with_capacity(changes.len());
    let mut ops: Vec<Op> =
        changes.iter().rev().filter(|change| seen.insert(&*change.key)).map(Change::op).collect();
    ops.reverse();
    ops
}
