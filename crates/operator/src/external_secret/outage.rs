//! Ends the back-off of the ExternalSecrets that have failed in a store's outage, as soon as one of them has synced.
//!
//! That happens once for each run of failures, so that a store which serves only some objects causes no storm.

use std::collections::{BTreeSet, HashMap};

use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::ObjectKey;
use coffer_runtime::queue::Urgency;
use parking_lot::Mutex;

use super::controller::Controller;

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

    fn wake(&self, lane: u64) -> Vec<ObjectKey> {
        let mut lanes = self.0.lock();
        let Some(Lane { waiting, woken }) = lanes.get_mut(&lane) else { return Vec::new() };
        let keys = Vec::from_iter(waiting.iter().cloned());
        woken.append(waiting);
        keys
    }
}

impl Controller {
    /// Queues the ExternalSecrets that wait for the stores from which `object` has just synced.
    pub(super) fn end_outage(&self, object: &ExternalSecret) {
        self.outages.remove(&object.key);
        for key in self.outages.wake(object.lane()) {
            if let Some(waiting) = self.shared.caches.external_secrets.get(&key) {
                self.queue.add(key, waiting.lane(), Urgency::Periodic);
            }
        }
    }
}
