//! Ends the back-off of the objects that have failed in a store's outage, as soon as one of them has synced.
//!
//! That happens once for each run of failures, so that a store which serves only some objects causes no storm.

use std::collections::{BTreeSet, HashMap};

use coffer_runtime::api::ObjectKey;
use parking_lot::Mutex;

/// The objects of one kind that have met an outage and have not synced since, by the lane of their stores.
#[derive(Default)]
pub(crate) struct StoreOutages(Mutex<HashMap<u64, Lane>>);

#[derive(Default)]
struct Lane {
    waiting: BTreeSet<ObjectKey>,
    woken: BTreeSet<ObjectKey>,
}

impl StoreOutages {
    /// Notes that the object `key` has failed in an outage of the stores of `lane`.
    pub(crate) fn add(&self, key: &ObjectKey, lane: u64) {
        let mut lanes = self.0.lock();
        let lane = lanes.entry(lane).or_default();
        if !lane.woken.contains(key) {
            lane.waiting.insert(key.clone());
        }
    }

    /// Forgets an object that has synced or is gone.
    pub(crate) fn remove(&self, key: &ObjectKey) {
        self.0.lock().retain(|_, Lane { waiting, woken }| {
            waiting.remove(key);
            woken.remove(key);
            !waiting.is_empty() || !woken.is_empty()
        });
    }

    /// Notes that the object `key` has synced, and returns the others that wait for the stores of `lane`.
    pub(crate) fn end(&self, key: &ObjectKey, lane: u64) -> Vec<ObjectKey> {
        self.remove(key);
        let mut lanes = self.0.lock();
        let Some(Lane { waiting, woken }) = lanes.get_mut(&lane) else { return Vec::new() };
        let keys = Vec::from_iter(waiting.iter().cloned());
        woken.append(waiting);
        keys
    }
}
