//! A sorted set of objects with cheap snapshots, so that readers need no lock while it changes.
//!
//! Objects are stored in leaves of at most [`LEAF_CAPACITY`] entries, and the list of leaves is shared.
//! Taking a snapshot copies one pointer. A change copies the list and one leaf if a snapshot still shares
//! them, and otherwise nothing.

use std::cmp::Ordering;
use std::sync::Arc;

use crate::key::compare_tail;
use crate::kv::Revision;
use crate::registry::Stored;
use crate::registry::objects::Unreadable;

/// The maximum number of objects in a leaf, which is one chunk of the cache's sorted objects. With 10,000 objects there
/// are about 150 leaves.
const LEAF_CAPACITY: usize = 128;

/// One object of the cache.
#[derive(Clone)]
pub(crate) enum Slot {
    /// An object that was decrypted and decoded.
    Good(Arc<Stored>),
    /// An object that could not be decrypted or decoded.
    Corrupt(Arc<Unreadable>),
}

impl Slot {
    /// Compares this object's `<namespace>/<name>`, or `<name>` if it has no namespace, with `tail`, without
    /// allocating.
    pub(crate) fn compare(&self, tail: &[u8]) -> Ordering {
        match self {
            Self::Good(stored) => compare_tail(&stored.namespace, &stored.name, tail),
            Self::Corrupt(unreadable) => unreadable.tail().cmp(tail),
        }
    }

    /// The end of the object's key, by which the cache sorts: `<namespace>/<name>` or `<name>`.
    pub(crate) fn tail(&self) -> Vec<u8> {
        match self {
            Self::Good(stored) => crate::key::tail_of(&stored.namespace, &stored.name),
            Self::Corrupt(unreadable) => unreadable.tail().to_vec(),
        }
    }

    /// The object's size in bytes. For an unreadable object, it is the size of the stored value.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Good(stored) => stored.bytes.len(),
            Self::Corrupt(unreadable) => unreadable.kv.value.len(),
        }
    }

    /// Revision of the last change.
    pub(crate) fn revision(&self) -> Revision {
        match self {
            Self::Good(stored) => stored.revision,
            Self::Corrupt(unreadable) => unreadable.kv.mod_revision,
        }
    }
}

/// The objects of a watch cache at one moment, sorted by key. A clone is cheap, and later changes do not affect it.
#[derive(Clone, Default)]
pub(crate) struct Snapshot {
    leaves: Arc<Vec<Leaf>>,
}

/// A non-empty chunk of a snapshot's sorted objects. A change copies only its own chunk.
#[derive(Clone)]
struct Leaf {
    /// A copy of the first object's `<namespace>/<name>`, so that a search among the leaves touches no object.
    first: Arc<[u8]>,
    slots: Arc<Vec<Slot>>,
}

impl Leaf {
    /// Creates a leaf from sorted objects. It panics if there are none.
    fn new(slots: Vec<Slot>) -> Self {
        Self { first: slots[0].tail().into(), slots: Arc::new(slots) }
    }
}

impl Snapshot {
    /// Builds a snapshot from objects that are sorted by key.
    pub(crate) fn from_sorted(slots: Vec<Slot>) -> Self {
        // Three quarters full, so that the first insertions do not split every leaf.
        let leaves = slots.chunks(LEAF_CAPACITY / 4 * 3).map(|leaf| Leaf::new(leaf.to_vec())).collect();
        Self { leaves: Arc::new(leaves) }
    }

    /// Returns the object whose key ends in `tail`, which is `<namespace>/<name>` or `<name>`.
    pub(crate) fn get(&self, tail: &[u8]) -> Option<&Slot> {
        let slots = &*self.leaves.get(self.leaf_of(tail))?.slots;
        let index = slots.binary_search_by(|slot| slot.compare(tail)).ok()?;
        Some(&slots[index])
    }

    /// Inserts or replaces an object, and returns the one that it replaces.
    pub(crate) fn insert(&mut self, tail: &[u8], slot: Slot) -> Option<Slot> {
        let leaf_index = self.leaf_of(tail);
        let leaves = Arc::make_mut(&mut self.leaves);
        let Some(leaf) = leaves.get_mut(leaf_index) else {
            leaves.push(Leaf::new(vec![slot]));
            return None;
        };

        let slots = Arc::make_mut(&mut leaf.slots);
        match slots.binary_search_by(|present| present.compare(tail)) {
            Ok(index) => Some(std::mem::replace(&mut slots[index], slot)),
            Err(index) => {
                slots.insert(index, slot);
                if index == 0 {
                    leaf.first = tail.into();
                }
                if LEAF_CAPACITY < slots.len() {
                    let right = slots.split_off(LEAF_CAPACITY / 2);
                    leaves.insert(leaf_index + 1, Leaf::new(right));
                }
                None
            }
        }
    }

    /// Removes and returns the object whose key ends in `tail`, which is `<namespace>/<name>` or `<name>`.
    pub(crate) fn remove(&mut self, tail: &[u8]) -> Option<Slot> {
        let leaf_index = self.leaf_of(tail);
        let index = self.leaves.get(leaf_index)?.slots.binary_search_by(|slot| slot.compare(tail)).ok()?;

        let leaves = Arc::make_mut(&mut self.leaves);
        let leaf = &mut leaves[leaf_index];
        let slots = Arc::make_mut(&mut leaf.slots);
        let removed = slots.remove(index);

        match slots.first() {
            None => {
                leaves.remove(leaf_index);
            }
            Some(first) if index == 0 => leaf.first = first.tail().into(),
            Some(_) => {}
        }
        Some(removed)
    }

    /// How many objects there are.
    pub(crate) fn len(&self) -> usize {
        self.leaves.iter().map(|leaf| leaf.slots.len()).sum()
    }

    /// Counts the objects whose `<namespace>/<name>` starts with `prefix`, beginning at `start`.
    pub(crate) fn count(&self, start: &[u8], prefix: &[u8]) -> usize {
        let from = self.seek(start);
        let to = self.end_of(prefix);
        if to <= from {
            return 0;
        }
        let within: usize = self.leaves[from.leaf..to.leaf].iter().map(|leaf| leaf.slots.len()).sum();
        within + to.index - from.index
    }

    /// Iterates over the objects whose `<namespace>/<name>` starts with `prefix`, beginning at `start`. It compares
    /// cursors instead of keys, because reading each object would usually miss the CPU's cache.
    pub(crate) fn below(&self, start: &[u8], prefix: &[u8]) -> impl Iterator<Item = &Slot> {
        let mut cursor = self.seek(start);
        let end = self.end_of(prefix);
        std::iter::from_fn(move || if cursor < end { self.next(&mut cursor) } else { None })
    }

    /// Returns the position after the last object whose `<namespace>/<name>` starts with `prefix`, which is empty or
    /// `<namespace>/`.
    fn end_of(&self, prefix: &[u8]) -> Cursor {
        match prefix {
            [] => Cursor { leaf: self.leaves.len(), index: 0 },
            _ => self.seek(&crate::kv::prefix_end(prefix)),
        }
    }

    /// Returns the position of the first object whose `<namespace>/<name>` does not sort before `start`.
    pub(crate) fn seek(&self, start: &[u8]) -> Cursor {
        let leaf = self.leaf_of(start);
        let index = self
            .leaves
            .get(leaf)
            .map_or(0, |leaf| leaf.slots.partition_point(|slot| slot.compare(start) == Ordering::Less));
        let cursor = Cursor { leaf, index };
        self.normalize(cursor)
    }

    /// Returns the object at `cursor`, and advances the cursor.
    pub(crate) fn next(&self, cursor: &mut Cursor) -> Option<&Slot> {
        let slot = self.leaves.get(cursor.leaf)?.slots.get(cursor.index)?;
        *cursor = self.normalize(Cursor { leaf: cursor.leaf, index: cursor.index + 1 });
        Some(slot)
    }

    /// Returns the index of the chunk of objects that holds the key `tail`, or in which it would be inserted.
    fn leaf_of(&self, tail: &[u8]) -> usize {
        self.leaves.partition_point(|leaf| *leaf.first <= *tail).saturating_sub(1)
    }

    /// Moves a cursor that is past the end of its leaf to the start of the next leaf.
    fn normalize(&self, cursor: Cursor) -> Cursor {
        match self.leaves.get(cursor.leaf) {
            Some(leaf) if leaf.slots.len() <= cursor.index => Cursor { leaf: cursor.leaf + 1, index: 0 },
            _ => cursor,
        }
    }
}

/// A position in a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Cursor {
    leaf: usize,
    index: usize,
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;
    use crate::registry::{Attributes, Findings};

    fn slot(tail: &str, revision: Revision) -> Slot {
        let (namespace, name) = tail.split_once('/').unwrap_or(("", tail));
        Slot::Good(Arc::new(Stored {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            revision,
            bytes: Bytes::new(),
            attributes: Attributes::default(),
            findings: Findings::default(),
        }))
    }

    fn contents(snapshot: &Snapshot, start: &str, prefix: &str) -> Vec<(String, Revision)> {
        let mut all = Vec::new();
        for slot in snapshot.below(start.as_bytes(), prefix.as_bytes()) {
            all.push((String::from_utf8(slot.tail()).expect("text"), slot.revision()));
        }
        all
    }

    proptest! {
        #[test]
        fn behaves_as_a_sorted_map_and_old_snapshots_do_not_change(
            seed in 0_usize..400,
            steps in prop::collection::vec((0_u16..700, any::<bool>()), 0..600),
            start in 0_u16..700,
        ) {
            let name = |number: u16| format!("{}/{number:03}", ["a", "a-b", "b"][usize::from(number) % 3]);
            let mut model: BTreeMap<String, Revision> =
                (0..seed).map(|number| (name(u16::try_from(number).expect("small")), 0)).collect();
            let mut snapshot =
                Snapshot::from_sorted(model.iter().map(|(tail, revision)| slot(tail, *revision)).collect());
            let mut old: Vec<(Snapshot, BTreeMap<String, Revision>)> = Vec::new();

            for (index, (number, insert)) in steps.into_iter().enumerate() {
                let tail = name(number);
                let revision = Revision::try_from(index).expect("small");
                if insert {
                    let before = snapshot.insert(tail.as_bytes(), slot(&tail, revision));
                    prop_assert_eq!(before.map(|slot| slot.revision()), model.insert(tail, revision));
                } else {
                    let before = snapshot.remove(tail.as_bytes());
                    prop_assert_eq!(before.map(|slot| slot.revision()), model.remove(&tail));
                }
                if index % 97 == 0 {
                    old.push((snapshot.clone(), model.clone()));
                }
            }

            old.push((snapshot, model));
            for (snapshot, model) in old {
                prop_assert_eq!(snapshot.len(), model.len());
                for prefix in ["", "a/", "a-b/", "b/"] {
                    let start = name(start);
                    let expected: Vec<_> = model
                        .range(start.clone()..)
                        .filter(|(tail, _)| tail.starts_with(prefix) && start.as_str() <= tail.as_str())
                        .map(|(tail, revision)| (tail.clone(), *revision))
                        .collect();
                    // A list always starts within its own prefix.
                    if start.starts_with(prefix) {
                        prop_assert_eq!(contents(&snapshot, &start, prefix), expected.clone());
                        prop_assert_eq!(snapshot.count(start.as_bytes(), prefix.as_bytes()), expected.len());
                    }
                    let all: Vec<_> = model
                        .iter()
                        .filter(|(tail, _)| tail.starts_with(prefix))
                        .map(|(tail, revision)| (tail.clone(), *revision))
                        .collect();
                    prop_assert_eq!(contents(&snapshot, prefix, prefix), all.clone());
                    prop_assert_eq!(snapshot.count(prefix.as_bytes(), prefix.as_bytes()), all.len());
                }
                for (tail, revision) in &model {
                    prop_assert_eq!(snapshot.get(tail.as_bytes()).map(Slot::revision), Some(*revision));
                }
            }
        }
    }
}
