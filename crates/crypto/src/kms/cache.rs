//! A cache of bounded size that evicts the entry that was inserted or renewed longest ago.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

/// A SHA-256 hash of the encrypted key that is looked up.
pub(super) type Key = [u8; 32];

/// A cache of at most `bound` entries.
#[derive(Debug)]
pub(super) struct Bounded<V> {
    entries: HashMap<Key, Entry<V>>,
    /// The keys by sequence number, from the oldest entry to the newest.
    order: BTreeMap<u64, Key>,
    next_sequence: u64,
    bound: usize,
}

#[derive(Debug)]
struct Entry<V> {
    value: V,
    sequence: u64,
    inserted_at: Duration,
}

impl<V: Clone> Bounded<V> {
    pub(super) fn new(bound: usize) -> Self {
        Self { entries: HashMap::new(), order: BTreeMap::new(), next_sequence: 0, bound }
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Looks up a value without changing the order of eviction.
    pub(super) fn get(&self, key: &Key) -> Option<V> {
        self.entries.get(key).map(|entry| entry.value.clone())
    }

    /// Returns when the entry was last set. Renewing an entry does not change this time.
    pub(super) fn inserted_at(&self, key: &Key) -> Option<Duration> {
        self.entries.get(key).map(|entry| entry.inserted_at)
    }

    /// Looks up a value and makes its entry the last to be evicted.
    pub(super) fn get_and_renew(&mut self, key: &Key) -> Option<V> {
        let entry = self.entries.get_mut(key)?;
        self.order.remove(&entry.sequence);
        entry.sequence = self.next_sequence;
        self.order.insert(self.next_sequence, *key);
        self.next_sequence += 1;
        Some(entry.value.clone())
    }

    /// Inserts or replaces an entry as the newest, and evicts the oldest entries beyond the bound.
    pub(super) fn set(&mut self, key: Key, value: V, now: Duration) {
        let entry = Entry { value, sequence: self.next_sequence, inserted_at: now };
        if let Some(replaced) = self.entries.insert(key, entry) {
            self.order.remove(&replaced.sequence);
        }
        self.order.insert(self.next_sequence, key);
        self.next_sequence += 1;
        while self.bound < self.entries.len() && self.drop_oldest(|_| true) {}
    }

    /// Evicts entries that were set at least `limit` ago. This assumes that no entry is ever renewed.
    pub(super) fn drop_older_than(&mut self, limit: Duration, now: Duration) {
        while self.drop_oldest(|inserted_at| inserted_at + limit <= now) {}
    }

    /// Evicts the oldest entry if its insertion time meets `condition`, and returns whether it did.
    fn drop_oldest(&mut self, condition: impl Fn(Duration) -> bool) -> bool {
        let Some((sequence, key)) = self.order.first_key_value().map(|(sequence, key)| (*sequence, *key))
        else {
            return false;
        };
        if !self.entries.get(&key).is_some_and(|entry| condition(entry.inserted_at)) {
            return false;
        }
        self.order.remove(&sequence);
        self.entries.remove(&key);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn key(number: u8) -> Key {
        [number; 32]
    }

    fn held(cache: &Bounded<u8>) -> Vec<u8> {
        (0..=9).filter(|number| cache.get(&key(*number)).is_some()).collect()
    }

    #[test]
    fn the_bound_holds_and_the_oldest_goes() {
        let mut cache = Bounded::new(3);
        for number in 0..5 {
            cache.set(key(number), number, SECOND);
        }
        assert_eq!(held(&cache), [2, 3, 4]);
        assert_eq!(cache.get_and_renew(&key(2)), Some(2));
        cache.set(key(5), 5, SECOND);
        assert_eq!(held(&cache), [2, 4, 5]);
        cache.set(key(4), 4, SECOND);
        cache.set(key(6), 6, SECOND);
        assert_eq!((held(&cache), cache.len(), cache.order.len()), (vec![4, 5, 6], 3, 3));
    }

    #[test]
    fn old_entries_go_at_their_time() {
        let mut cache = Bounded::new(10);
        for number in 0..5_u8 {
            cache.set(key(number), number, SECOND * u32::from(number));
        }
        cache.set(key(0), 0, SECOND * 4);
        cache.drop_older_than(SECOND * 3, SECOND * 5);
        assert_eq!(held(&cache), [0, 3, 4]);
        assert_eq!(cache.inserted_at(&key(0)), Some(SECOND * 4));
    }
}
