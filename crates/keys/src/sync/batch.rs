//! Packs changes into transactions that etcd accepts.

use std::collections::HashSet;

use bytes::Bytes;
use coffer_store::kv::{KeyValue, Op, Revision, SharedValue};

/// Well below etcd's default request limit. A larger value gets a transaction of its own.
const MAX_BYTES: usize = 1 << 20;

/// A write to the target.
#[derive(Clone)]
pub(super) struct Change {
    pub(super) key: Bytes,
    /// `None` deletes the key.
    pub(super) value: Option<Bytes>,
    /// The source's revision of the change.
    pub(super) revision: Revision,
}

impl Change {
    pub(super) fn put(item: KeyValue) -> Self {
        Self { key: item.key, value: Some(item.value), revision: item.mod_revision }
    }

    pub(super) fn delete(item: KeyValue) -> Self {
        Self { value: None, ..Self::put(item) }
    }

    /// A copy that does not keep a whole page in memory.
    pub(super) fn detached(&self) -> Self {
        let (key, value) =
            (Bytes::copy_from_slice(&self.key), self.value.as_deref().map(Bytes::copy_from_slice));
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

/// How many of the first changes fit into one transaction; at least one unless there are none.
///
/// A deletion is never merged with a later write of its key, because watchers must see both.
pub(super) fn fitting(changes: &[Change], most: usize) -> usize {
    let (mut bytes, mut deleted) = (0, HashSet::new());
    for (index, change) in changes.iter().enumerate() {
        bytes += change.size();
        if index > 0 && (index >= most || bytes > MAX_BYTES || deleted.contains(&*change.key)) {
            return index;
        }
        if change.value.is_none() {
            deleted.insert(&*change.key);
        }
    }
    changes.len()
}

/// Moves a cut back to the start of the revision that it would split. `None` if that leaves nothing.
pub(super) fn at_revision(changes: &[Change], cut: usize) -> Option<usize> {
    let next = changes.get(cut).map_or(Revision::MAX, |change| change.revision);
    Some(changes.partition_point(|change| change.revision < next)).filter(|whole| *whole > 0)
}

/// The operations of one transaction. etcd allows one write per key, so the last one wins.
pub(super) fn operations(changes: &[Change]) -> Vec<Op> {
    let mut seen = HashSet::with_capacity(changes.len());
    let mut ops: Vec<Op> =
        changes.iter().rev().filter(|change| seen.insert(&*change.key)).map(Change::op).collect();
    ops.reverse();
    ops
}
