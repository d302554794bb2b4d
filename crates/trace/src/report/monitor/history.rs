//! The values that the monitor has seen a Secret have. Pure. Times are Unix seconds.
//!
//! `managedFields` dates every write of a manager, also that of a label. Only a comparison shows which keys have changed.

use std::collections::BTreeMap;

use coffer_inventory::secret::{Period, Timeline};
use coffer_inventory::verdict::Evidence;

use super::watched::{Fingerprint, Watched};

/// The most values that are kept of one key. A return to a value that is older than these counts as a change.
const MAX_VERSIONS: usize = 8;

/// The versions of each key, newest first. It stays empty until the Secret changes, which most never do.
#[derive(Default)]
pub(super) struct History(BTreeMap<String, Vec<Version>>);

struct Version {
    /// `None` while the key or the Secret is absent.
    value: Option<Fingerprint>,
    since: Option<i64>,
}

impl History {
    /// Records the keys whose values differ between `old` and `new`, for a write or deletion of the Secret that has
    /// arrived at `now`.
    pub(super) fn note(&mut self, old: Option<&Watched>, new: Option<&Watched>, now: i64) {
        let time = |secret: &Watched, key: &str| secret.outline.timeline.periods.get(key)?.first()?.since;

        // The first change that is seen starts the history with the values before it.
        if self.0.is_empty() {
            let Some(old) = old else { return };
            let first = |(key, value): (&String, _)| {
                (key.clone(), vec![Version { value: Some(value), since: time(old, key) }])
            };
            self.0.extend(old.values().map(first));
        }

        let present = BTreeMap::from_iter(new.into_iter().flat_map(Watched::values));
        for key in present.keys() {
            self.0.entry((*key).clone()).or_insert_with(|| vec![Version { value: None, since: Some(0) }]);
        }

        let written = old.and_then(|it| it.outline.written);
        for (key, versions) in &mut self.0 {
            let value = present.get(key).copied();
            if value != versions[0].value {
                // A removal leaves no time, and server-side apply can leave an old one.
                let stated =
                    new.and_then(|it| time(it, key)).filter(|it| written.max(versions[0].since) <= Some(*it));
                versions.truncate(MAX_VERSIONS - 1);
                versions.insert(0, Version { value, since: Some(stated.unwrap_or(now)) });
            }
        }
    }

    /// Replaces the periods in `timeline`, which come from metadata, with the changes that the monitor has observed.
    pub(super) fn date(&self, timeline: &mut Timeline) {
        for (key, versions) in &self.0 {
            let period = |it: &Version| Period {
                since: it.since,
                current: it.value == versions[0].value,
                evidence: Evidence::History,
            };
            timeline.periods.insert(key.clone(), versions.iter().map(period).collect());
        }
    }

    /// Drops the keys that were removed before `time`.
    pub(super) fn forget_removals(&mut self, time: i64) {
        self.0.retain(|_, versions| versions[0].value.is_some() || Some(time) <= versions[0].since);
    }
}
