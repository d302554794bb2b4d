//! The part of the record that says which value each key has had since when. Pure. Times are Unix seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Not;

use coffer_inventory::input::Input;
use coffer_inventory::secret::{Period, Secret, Timeline};
use coffer_inventory::verdict::Evidence;
use serde::{Deserialize, Serialize};

use super::{Fingerprint, Key, MEMORY, Record, Time, Value, time};
use crate::content::{Content, Digest, Entry};
use crate::phase::Phase;

/// The number of versions of one key that are kept.
const MAX_VERSIONS: usize = 8;

/// The values that each key of one Secret or ConfigMap has had, as fingerprints. It outlasts a deletion, so that a new
/// object of that name is compared with it.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct History {
    /// The time of the object's last write before it was first seen.
    #[serde(with = "time")]
    since: i64,
    /// The versions of each key, oldest first.
    pub keys: BTreeMap<String, Vec<Version>>,
    /// Whether a pod may still lack a change.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) is_undelivered: bool,
    /// The workloads that were failing before its last change, and have not worked since. Only a rotation adds one.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub broken: BTreeSet<String>,
    /// The object's creation time, if it is immutable.
    #[serde(skip_serializing_if = "Option::is_none")]
    immutable: Option<Time>,
    /// When the object was last created again after it had been immutable. Nodes may still cache the earlier one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) replaced: Option<Time>,
    /// When it was found to be deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted: Option<Time>,
}

/// One value that a key has had, or its absence.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Version {
    /// The latest time at which it can have been written.
    #[serde(with = "time")]
    pub since: i64,
    /// One fingerprint for each of [`Entry::digests`]. It is empty for an unknown value that has been replaced.
    pub fingerprints: Vec<Fingerprint>,
    #[serde(default, skip_serializing_if = "Not::not")]
    pub is_absent: bool,
}

impl Version {
    fn new(secret: &Key, input: &Input, key: &str, entry: Option<&Entry>, since: i64) -> Self {
        let fingerprints = match entry {
            Some(entry) => entry.digests.iter().map(|it| secret.fingerprint(it)).collect(),
            None => vec![secret.fingerprint(&Digest::new(input, key, None))],
        };
        Self { since, fingerprints, is_absent: entry.is_none() }
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.fingerprints.first() == other.fingerprints.first()
    }

    pub fn values(&self, input: &Input, key: &str) -> impl Iterator<Item = Value> {
        self.fingerprints.iter().map(|it| Value {
            input: input.clone(),
            key: key.to_owned(),
            fingerprint: *it,
        })
    }
}

impl History {
    pub fn last_change(&self) -> i64 {
        self.keys.values().flatten().map(|it| it.since).fold(self.since, i64::max)
    }

    /// The keys that the object can have had at `time` or since.
    pub(crate) fn keys_since(&self, time: i64) -> Vec<String> {
        let was_gone =
            |versions: &[Version]| versions.last().is_some_and(|it| it.is_absent && it.since < time);
        self.keys.iter().filter(|(_, versions)| !was_gone(versions)).map(|(key, _)| key.clone()).collect()
    }
}

impl Record {
    /// Adds a version of the Secret or ConfigMap `input` to its history, with an entry for each key whose value has
    /// changed. A change that its metadata does not date, such as a removal, is dated `now`.
    pub fn note(&mut self, input: &Input, content: &Content, now: i64) {
        let is_new_object = !self.inputs.contains_key(input);
        let new_history = || History { since: content.written, ..History::default() };
        let history = self.inputs.entry(input.clone()).or_insert_with(new_history);

        // Visit each key that the object has or had. `entry` is `None` for one that it no longer has.
        let present = content.entries.iter().map(|it| it.key.to_string());
        for key in BTreeSet::from_iter(present.chain(history.keys.keys().cloned())) {
            let entry = content.entry(&key);

            // Start the history of a key that has none. In a new object, it starts with an unknown value if the key is
            // known to have changed. In a known object, it starts with the key's absence. `self.key` keys the
            // fingerprints.
            let versions = history.keys.entry(key.clone()).or_insert_with(|| match is_new_object {
                true => Vec::from_iter(entry.filter(|it| it.has_changed).map(|_| Version::default())),
                false => vec![Version::new(&self.key, input, &key, None, history.since)],
            });

            // Append the present version if it differs from the last. Pods may then lack it, and the note of the
            // workloads that were failing before the previous change no longer applies.
            let last_change = versions.last().map(|it| it.since);
            let stated_time = entry.map(|it| it.changed).filter(|time| last_change < Some(*time));
            let version = Version::new(&self.key, input, &key, entry, stated_time.unwrap_or(now));
            if versions.last().is_none_or(|it| !it.is_same(&version)) {
                history.is_undelivered |= last_change.is_some();
                history.broken.clear();
                versions.push(version);
                // The queue shows where each workload stands. Drop the entries that only a command has added, because
                // it adds them again if it is still running. A halted or failed workload stays, since it awaits this
                // correction.
                if let Some(queue) = self.queues.get_mut(input) {
                    queue.retain(|_, it| !it.is_asked || Phase::Halted <= it.phase);
                }
            }

            // The oldest version that remains becomes an unknown value, which stands for all that are dropped.
            if MAX_VERSIONS < versions.len() {
                versions.remove(0);
                versions[0] = Version::default();
            }
        }

        // Note the replacement of an immutable object, because nodes may still serve the earlier one.
        if history.immutable.is_some_and(|it| it.0 != content.created) {
            history.replaced = Some(Time(content.created));
        }
        history.immutable = content.is_immutable.then_some(Time(content.created));
        history.deleted = None;
    }

    /// Notes that `input` does not exist. A deletion is no change, because a restart cannot deliver it. An object
    /// that `is_optional` gets an empty history, so that its creation will be a change.
    pub(crate) fn note_absence(&mut self, input: &Input, is_optional: bool, now: i64) {
        if is_optional {
            self.inputs.entry(input.clone()).or_default();
        } else if let Some(history) = self.inputs.get_mut(input) {
            history.deleted.get_or_insert(Time(now));
        }
    }

    /// Notes that a key had another value until `time`, which may be before the object was first seen.
    pub(crate) fn note_earlier_change(&mut self, input: &Input, key: &str, time: i64) {
        let Some(history) = self.inputs.get_mut(input) else { return };
        let removal = || vec![Version::new(&self.key, input, key, None, time)];
        let versions = history.keys.entry(key.to_owned()).or_insert_with(removal);
        if versions.len() == 1 {
            versions.insert(0, Version::default());
            history.is_undelivered = true;
        }
    }

    /// Forgets the objects that are not in use, and the objects and keys that have long been gone.
    pub(crate) fn prune(&mut self, is_used: impl Fn(&Input) -> bool, now: i64) {
        let unfinished = BTreeSet::from_iter(self.unfinished().cloned());
        self.inputs.retain(|input, history| {
            if unfinished.contains(input) {
                return true;
            }
            history
                .keys
                .retain(|_, all| all.last().is_some_and(|it| !it.is_absent || now < it.since + MEMORY));
            is_used(input) && history.deleted.is_none_or(|it| now < it.0 + MEMORY)
        });
    }

    /// The workloads that were failing before `object` got its present values.
    pub fn broken_before(&self, object: &Secret) -> BTreeSet<String> {
        let input = Input::new(object.kind, object.key().name);
        let history = self.inputs.get(&input).filter(|_| self.agrees(&input, &Content::new(object)));
        history.map(|it| it.broken.clone()).unwrap_or_default()
    }

    pub fn was_broken(&self, input: &Input, workload: &str) -> bool {
        self.inputs.get(input).is_some_and(|it| it.broken.contains(workload))
    }

    /// Whether the last version on record has exactly these values.
    pub fn agrees(&self, input: &Input, content: &Content) -> bool {
        self.inputs.get(input).is_some_and(|history| {
            content.entries.iter().all(|it| history.keys.contains_key(&*it.key))
                && self.confirmed(input, content).count() == history.keys.len()
        })
    }

    /// The keys whose value in `content` is the last one on record, with their versions.
    fn confirmed(&self, input: &Input, content: &Content) -> impl Iterator<Item = (&String, &Vec<Version>)> {
        self.inputs.get(input).into_iter().flat_map(|it| &it.keys).filter(|(key, versions)| {
            let present = Version::new(&self.key, input, key, content.entry(key), 0);
            versions.last().is_some_and(|it| it.is_same(&present))
        })
    }

    /// Improves the change times in a trace's `timeline` with those on record. It does so for each key of `object`
    /// whose present value is on record and which the record dates better.
    pub fn date(&self, object: &Secret, timeline: &mut Timeline) {
        self.date_content(&Input::new(object.kind, object.key().name), &Content::new(object), timeline);
    }

    /// Improves the change times in a trace's `timeline` with those on record, as [`Self::date`] does, for a caller
    /// that keeps only the digests of the object's values.
    pub fn date_content(&self, input: &Input, content: &Content, timeline: &mut Timeline) {
        for (key, versions) in self.confirmed(input, content) {
            let known = Vec::from_iter(versions.iter().rev().take_while(|it| !it.fingerprints.is_empty()));
            let periods = timeline.periods.entry(key.clone()).or_default();
            let period = |it: &&Version| Period {
                since: Some(it.since),
                current: it.is_same(known[0]),
                evidence: Evidence::History,
            };

            let is_better = match (periods.as_slice(), known.as_slice()) {
                // The API server's history has a change that no round has seen.
                ([last, _, ..], [own, ..]) if Some(own.since) < last.since => false,
                // The operator's record has such a change too: the value has gone and returned.
                ([last], [own, ..])
                    if last.evidence == Evidence::OperatorRecord && Some(own.since) < last.since =>
                {
                    false
                }
                ([last, ..], [only]) => Some(only.since) < last.since,
                (_, [last, earlier, ..]) => earlier.since < last.since,
                _ => true,
            };
            if is_better {
                *periods = known.iter().map(period).collect();
            }
        }
    }
}
