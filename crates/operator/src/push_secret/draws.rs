//! Keeps what a random template rendered until the interval is over, so that a retry or a label on the source does
//! not rotate it.

use std::collections::HashMap;
use std::time::Duration;

use coffer_model::hash;
use coffer_providers::budget;
use coffer_providers::contract::{SecretMap, SourceSecret};
use coffer_runtime::api::ObjectKey;
use coffer_types::time::Timestamp;
use parking_lot::Mutex;

/// The most bytes that are kept for one PushSecret.
const MAX_SIZE: usize = 256 * 1024;

/// The rendered data of one source.
struct Draw {
    time: Timestamp,
    data: SecretMap,
}

/// The draws of each PushSecret, by the fingerprint of what they were rendered from.
#[derive(Default)]
pub(super) struct Draws(Mutex<HashMap<ObjectKey, HashMap<u64, Draw>>>);

/// Identifies a source before it is rendered for the PushSecret whose UID and version are `owner`.
pub(super) fn input(owner: (&str, &str), source: &SourceSecret) -> u64 {
    hash::fingerprint(&(owner, &source.name), &source.data)
}

impl Draws {
    /// Gives each of `rendered` the data that its input had within `interval`. Returns the time of the oldest.
    pub(super) fn repeat<'a>(
        &self,
        key: &ObjectKey,
        rendered: impl Iterator<Item = (u64, &'a mut SourceSecret)>,
        (now, interval): (Timestamp, Duration),
    ) -> Option<Timestamp> {
        let mut earlier = self.0.lock().remove(key).unwrap_or_default();
        earlier.retain(|_, draw| now.duration_since(draw.time).unsigned_abs() < interval);
        let (mut kept, mut size) = (HashMap::new(), 0);
        for (input, source) in rendered {
            let draw =
                earlier.remove(&input).unwrap_or_else(|| Draw { time: now, data: source.data.clone() });
            source.data.clone_from(&draw.data);
            size += budget::size(&draw.data);
            if size <= MAX_SIZE {
                kept.insert(input, draw);
            }
        }
        let oldest = kept.values().map(|draw| draw.time).min();
        self.0.lock().insert(key.clone(), kept);
        oldest
    }

    pub(super) fn forget(&self, key: &ObjectKey) {
        self.0.lock().remove(key);
    }
}
