//! Keeps what a random template rendered until the interval is over, so that a retry or a label on the source does
//! not rotate it.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

use coffer_model::hash;
use coffer_providers::budget;
use coffer_providers::contract::{SecretMap, SourceSecret};
use coffer_runtime::api::ObjectKey;
use coffer_types::time::Timestamp;
use parking_lot::Mutex;

/// The most bytes that are kept for one namespace, and in total.
const NAMESPACE_LIMIT: usize = 1 << 20;
const TOTAL_LIMIT: usize = 16 << 20;

/// The rendered data of one source.
struct Draw {
    time: Timestamp,
    data: SecretMap,
    size: usize,
}

/// The draws of each PushSecret, by the fingerprint of what they were rendered from.
#[derive(Default)]
pub(super) struct Draws(Mutex<HashMap<ObjectKey, HashMap<u64, Draw>>>);

/// Identifies a source before it is rendered. `owner` identifies the PushSecret, its version and its template.
pub(super) fn input(owner: &impl Hash, source: &SourceSecret) -> u64 {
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
        let mut all = self.0.lock();
        let mut earlier = all.remove(key).unwrap_or_default();
        earlier.retain(|_, draw| now.duration_since(draw.time).unsigned_abs() < interval);
        let used = |namespace: Option<&str>| -> usize {
            let within = all.iter().filter(|(key, _)| namespace.is_none_or(|it| it == key.namespace));
            within.flat_map(|(_, draws)| draws.values()).map(|draw| draw.size).sum()
        };
        let mut room = NAMESPACE_LIMIT
            .saturating_sub(used(Some(&key.namespace)))
            .min(TOTAL_LIMIT.saturating_sub(used(None)));
        let mut kept = HashMap::new();
        for (input, source) in rendered {
            let new = || Draw { time: now, data: source.data.clone(), size: budget::size(&source.data) };
            let draw = earlier.remove(&input).unwrap_or_else(new);
            source.data.clone_from(&draw.data);
            if let Some(left) = room.checked_sub(draw.size) {
                room = left;
                kept.insert(input, draw);
            }
        }
        let oldest = kept.values().map(|draw| draw.time).min();
        all.insert(key.clone(), kept);
        oldest
    }

    pub(super) fn forget(&self, key: &ObjectKey) {
        self.0.lock().remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_namespace_does_not_use_up_the_room_of_another() {
        let draws = Draws::default();
        let is_kept = |namespace: &str, name: usize| {
            let data = SecretMap::from([("k".to_owned(), "x".repeat(600_000).into())]);
            let mut source = SourceSecret { data, ..SourceSecret::default() };
            let (key, time) = (ObjectKey::new(namespace, name.to_string()), Timestamp::UNIX_EPOCH);
            draws.repeat(&key, [(0, &mut source)].into_iter(), (time, Duration::from_secs(1))).is_some()
        };
        assert_eq!(
            [is_kept("a", 0), is_kept("a", 1), is_kept("a", 0), is_kept("b", 0)],
            [true, false, true, true]
        );
        assert_eq!((0..100).filter(|index| is_kept(&index.to_string(), 0)).count(), 25);
    }
}
