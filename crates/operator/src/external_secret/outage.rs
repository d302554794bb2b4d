//! Ends the back-off of the ExternalSecrets that have failed in a store's outage, as soon as one of them has synced.
//!
//! That happens once for each run of failures, so that a store which serves only some objects causes no storm.

use std::collections::{BTreeSet, HashMap};

use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::ObjectKey;
use parking_lot::Mutex;

/// The ExternalSecrets that have met an outage and have not synced since, by the lane of their stores.
#[derive(Default)]
pub(super) struct Outages(Mutex<HashMap<u64, Lane>>);

#[derive(Default)]
struct Lane {
    waiting: BTreeSet<ObjectKey>,
    woken: BTreeSet<ObjectKey>,
}

impl Outages {
    /// Notes that a refresh of `object` has failed in an outage.
    pub(super) fn add(&self, object: &ExternalSecret) {
        let mut lanes = self.0.lock();
        let lane = lanes.entry(object.lane()).or_default();
        if !lane.woken.contains(&object.key) {
            lane.waiting.insert(object.key.clone());
        }
    }

    /// Forgets an ExternalSecret that has synced or is gone.
    pub(super) fn remove(&self, key: &ObjectKey) {
        self.0.lock().retain(|_, Lane { waiting, woken }| {
            waiting.remove(key);
            woken.remove(key);
            !waiting.is_empty() || !woken.is_empty()
        });
    }

    /// Notes that `object` has synced, and returns the ExternalSecrets that wait for its stores.
    pub(super) fn end(&self, object: &ExternalSecret) -> Vec<ObjectKey> {
        self.remove(&object.key);
        let mut lanes = self.0.lock();
        let Some(Lane { waiting, woken }) = lanes.get_mut(&object.lane()) else { return Vec::new() };
        let keys = Vec::from_iter(waiting.iter().cloned());
        woken.append(waiting);
        keys
    }
}
