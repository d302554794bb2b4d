//! The changes of keys that the watches have seen. Pure.
//!
//! A value is reduced to a hash under a key that exists only in this process, and no hash leaves its memory.

use std::collections::{BTreeMap, HashMap};
use std::hash::BuildHasher;
use std::sync::Arc;

use kube::api::{DynamicObject, ObjectMeta};

use crate::cluster::object::{items, members, string};
use crate::{Input, InputKind};

/// Seconds for which a deleted object is compared with its successor.
const MEMORY: i64 = 86_400;
/// Seconds by which the creation of an object is dated back, so that it covers the pods that were created with it.
const ROUNDING: i64 = 2;
/// The values of one key that are remembered.
const MAX_VALUES: usize = 8;

/// One version of a Secret or ConfigMap.
pub(super) struct Fingerprint {
    /// The latest time in its metadata.
    written: Option<i64>,
    /// Whether that is later than its creation.
    is_updated: bool,
    keys: Box<[(Box<str>, u64)]>,
    is_immutable: bool,
}

impl Fingerprint {
    pub(super) fn new(
        DynamicObject { metadata, data, .. }: &DynamicObject,
        hasher: &impl BuildHasher,
    ) -> Self {
        let values = members(&data["data"]).chain(members(&data["binaryData"]));
        let values = values.map(|(key, value)| (key.as_str(), string(value)));
        Self { is_immutable: data["immutable"] == true, ..Self::of(metadata, values, hasher) }
    }

    fn of<'a>(
        metadata: &ObjectMeta,
        values: impl Iterator<Item = (&'a str, &'a str)>,
        hasher: &impl BuildHasher,
    ) -> Self {
        let times = metadata.managed_fields.iter().flatten().filter_map(|it| it.time.as_ref());
        let written = times.chain(&metadata.creation_timestamp).map(|time| time.0.as_second()).max();
        Self {
            written,
            is_updated: metadata.creation_timestamp.as_ref().map(|time| time.0.as_second()) < written,
            keys: values.map(|(key, value)| (key.into(), hasher.hash_one(value))).collect(),
            is_immutable: false,
        }
    }

    /// A time since which pods have had its values. One that has started just before an update has not tried it.
    fn since(&self) -> Option<i64> {
        self.written.map(|time| if self.is_updated { time } else { time - ROUNDING })
    }

    fn by_key(&self) -> BTreeMap<&str, u64> {
        self.keys.iter().map(|(key, hash)| (&**key, *hash)).collect()
    }
}

/// The versions that the CSI driver has mounted in one pod.
pub(super) struct Mount {
    pub(super) class: String,
    uid: Option<String>,
    versions: Arc<Fingerprint>,
}

impl Mount {
    pub(super) fn new(
        DynamicObject { metadata, data, .. }: &DynamicObject,
        hasher: &impl BuildHasher,
    ) -> Self {
        let status = &data["status"];
        let versions = items(&status["objects"]).iter().map(|it| (string(&it["id"]), string(&it["version"])));
        Self {
            class: string(&status["secretProviderClassName"]).to_owned(),
            uid: metadata.uid.clone(),
            versions: Arc::new(Fingerprint::of(metadata, versions, hasher)),
        }
    }
}

/// The time of the last change of each key, in Unix seconds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Seen {
    pub(super) changed: BTreeMap<String, i64>,
    /// The keys of an object without a known predecessor. They are news only to an optional use.
    pub(super) created: BTreeMap<String, i64>,
    /// For the keys that have had their present value before, each period's start and whether it had that value.
    /// The newest comes first.
    pub(super) returned: BTreeMap<String, Vec<(i64, bool)>>,
    /// The start of the earliest version that was replaced. A key that has not changed is at least that old.
    pub(super) first: Option<i64>,
    /// When an immutable version was last replaced.
    pub(super) frozen: Option<i64>,
}

impl Seen {
    pub(super) fn has_changed(&self) -> bool {
        !(self.changed.is_empty() && self.created.is_empty())
    }
}

/// What is known of one object.
#[derive(Default)]
struct Entry {
    seen: Seen,
    /// The hashes of each changed key with their times, newest first. An absent key has none.
    values: BTreeMap<String, Vec<(i64, Option<u64>)>>,
}

impl Entry {
    fn note(&mut self, name: &str, time: i64, [old, new]: [Option<u64>; 2]) {
        let first = || Vec::from_iter(self.seen.first.map(|time| (time, old)));
        let values = self.values.entry(name.to_owned()).or_insert_with(first);
        values.insert(0, (time, new));
        values.truncate(MAX_VALUES);
        let periods = Vec::from_iter(values.iter().map(|(time, hash)| (*time, *hash == new)));
        match periods[1..].iter().any(|(_, is_present)| *is_present) {
            true => self.seen.returned.insert(name.to_owned(), periods),
            false => self.seen.returned.remove(name),
        };
    }
}

/// With its namespace.
type Key = (String, Input);

#[derive(Default)]
pub(super) struct Ledger {
    seen: BTreeMap<Key, Entry>,
    /// With the time of the deletion.
    deleted: HashMap<Key, (i64, Arc<Fingerprint>)>,
}

impl Ledger {
    pub(super) fn seen(&self, key: &Key) -> Seen {
        self.seen.get(key).map(|it| it.seen.clone()).unwrap_or_default()
    }

    /// Whether the key `name` has a value, and is known to have had another just before `time`.
    pub(super) fn has_replaced(&self, key: &Key, name: &str, time: i64) -> bool {
        let values =
            self.seen.get(key).filter(|_| !self.deleted.contains_key(key)).and_then(|it| it.values.get(name));
        let Some(values @ [(_, Some(present)), ..]) = values.map(Vec::as_slice) else { return false };
        values.iter().find(|(start, _)| *start < time).is_some_and(|(_, then)| *then != Some(*present))
    }

    /// The inputs of a namespace that have changed.
    pub(super) fn inputs<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = &'a Input> {
        let first = (namespace.to_owned(), Input::new(InputKind::Secret, ""));
        let entries = self.seen.range(first..).take_while(move |((own, _), _)| own == namespace);
        entries.filter(|(_, it)| it.seen.has_changed()).map(|((_, input), _)| input)
    }

    /// Returns whether a key has changed.
    pub(super) fn write(
        &mut self,
        key: Key,
        old: Option<Arc<Fingerprint>>,
        new: &Fingerprint,
        now: i64,
    ) -> bool {
        let old = old.or_else(|| Some(self.deleted.remove(&key)?.1));
        // A write that only removes a key moves no time.
        let time = new
            .written
            .filter(|time| old.as_ref().is_none_or(|old| old.written < Some(*time)))
            .unwrap_or(now);
        let (before, after) = (old.as_deref().map(Fingerprint::by_key).unwrap_or_default(), new.by_key());
        let differing =
            before.keys().chain(after.keys()).filter(|name| before.get(*name) != after.get(*name));
        let times: BTreeMap<String, i64> = differing.map(|name| ((*name).to_owned(), time)).collect();
        // The successor's own times no longer show how old its values are.
        if let Some(old) = &old {
            let entry = self.seen.entry(key.clone()).or_default();
            entry.seen.first = entry.seen.first.or(old.since());
            entry.seen.frozen = entry.seen.frozen.max(old.is_immutable.then_some(time));
            for name in times.keys() {
                entry.note(name, time, [&before, &after].map(|it| it.get(name.as_str()).copied()));
            }
        }
        if times.is_empty() {
            return false;
        }
        let Entry { seen, values, .. } = self.seen.entry(key).or_default();
        if old.is_some() { &mut seen.changed } else { &mut seen.created }.extend(times);
        // Some objects keep getting keys with new names.
        seen.changed.retain(|name, time| after.contains_key(name.as_str()) || now < *time + MEMORY);
        seen.returned.retain(|name, _| seen.changed.contains_key(name));
        values.retain(|name, _| seen.changed.contains_key(name));
        true
    }

    /// Returns whether an object of the class has a new version. `recorded` is its last change in any workload's record.
    ///
    /// The driver updates each pod at another time, and a mount that is older than the last change only catches up.
    pub(super) fn rotate(
        &mut self,
        key: Key,
        [old, new]: [&Mount; 2],
        recorded: Option<i64>,
        now: i64,
    ) -> bool {
        let last = self.seen(&key).changed.into_values().chain(recorded).max();
        let catches_up = old.versions.written.is_some_and(|written| Some(written) < last);
        old.uid == new.uid
            && !(catches_up || old.versions.keys.is_empty())
            && self.write(key, Some(old.versions.clone()), &new.versions, now)
    }

    /// Without `last`, the object is forgotten at once.
    pub(super) fn delete(&mut self, key: Key, last: Option<Arc<Fingerprint>>, now: i64) {
        let Some(last) = last else { return drop(self.seen.remove(&key)) };
        for (expired, _) in self.deleted.extract_if(|_, (time, _)| *time + MEMORY <= now) {
            self.seen.remove(&expired);
        }
        self.deleted.insert(key, (now, last));
    }
}

#[cfg(test)]
mod tests {
    use std::hash::{BuildHasherDefault, DefaultHasher};

    use serde_json::{Value, json};

    use super::*;
    use crate::text;

    fn version(written: i64, data: &Value) -> Arc<Fingerprint> {
        let times =
            json!({"creationTimestamp": text::time(1), "managedFields": [{"time": text::time(written)}]});
        let object = json!({"metadata": times, "data": data});
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        Arc::new(Fingerprint::new(&serde_json::from_value(object).unwrap(), &hasher))
    }

    #[test]
    fn a_rotation_of_a_class_counts_once_for_all_its_pods() {
        let (mut ledger, key) =
            (Ledger::default(), (String::new(), Input::new(InputKind::ProviderClass, "db")));
        let mut rotate = |old: (i64, &str), new: (i64, &str), recorded| {
            let mount = |(written, it)| Mount {
                class: String::new(),
                uid: None,
                versions: version(written, &json!({"a": it})),
            };
            ledger.rotate(key.clone(), [&mount(old), &mount(new)], recorded, 99);
            ledger.seen(&key).changed.get("a").copied()
        };
        assert_eq!(rotate((1, "1"), (5, "1"), None), None);
        assert_eq!(rotate((1, "0"), (5, "1"), Some(3)), None, "an earlier leader has seen it");
        assert_eq!(rotate((5, "1"), (10, "2"), Some(3)), Some(10));
        assert_eq!(rotate((2, "1"), (20, "2"), None), Some(10), "another pod catches up");
        assert_eq!(rotate((20, "2"), (40, "3"), None), Some(40));
    }

    #[test]
    fn a_value_that_returns_is_as_old_as_the_first_version_that_had_it() {
        let (mut ledger, key) = (Ledger::default(), (String::new(), Input::new(InputKind::Secret, "db")));
        let versions = [(1, "1"), (2, "1"), (3, "2"), (4, "1"), (5, "3")]
            .map(|(time, it)| version(time, &json!({"a": it})));
        let mut write = |at: usize| {
            ledger.write(key.clone(), Some(versions[at - 1].clone()), &versions[at], 50);
            (ledger.inputs("").count(), ledger.seen(&key).returned.remove("a"))
        };
        let returned = Some(vec![(4, true), (3, false), (1 - ROUNDING, true)]);
        assert_eq!([1, 2, 3, 4].map(&mut write), [(0, None), (1, None), (1, returned), (1, None)]);
    }

    #[test]
    fn a_write_before_the_watch_is_not_dated_back() {
        let (mut ledger, key) = (Ledger::default(), (String::new(), Input::new(InputKind::Secret, "db")));
        let updated = version(10, &json!({"a": "bad"}));
        assert!(!ledger.write(key.clone(), Some(updated.clone()), &updated, 50), "a new list");
        assert_eq!(ledger.seen(&key).first, Some(10));
    }

    #[test]
    fn a_value_is_replaced_only_if_it_was_seen_and_differs() {
        let (mut ledger, key) = (Ledger::default(), (String::new(), Input::new(InputKind::Secret, "db")));
        let versions = [
            (10, json!({"a": "bad"})),
            (20, json!({"a": "good"})),
            (30, json!({})),
            (40, json!({"a": "bad"})),
        ]
        .map(|(time, data)| version(time, &data));
        let mut write = |at: usize| {
            ledger.write(key.clone(), Some(versions[at - 1].clone()), &versions[at], 50);
            [5, 15].map(|time| ledger.has_replaced(&key, "a", time))
        };
        assert_eq!([1, 2, 3].map(&mut write), [[false, true], [false; 2], [false; 2]]);
    }

    #[test]
    fn only_a_different_value_is_a_change() {
        let (mut ledger, key) = (Ledger::default(), (String::new(), Input::new(InputKind::Secret, "db")));
        let (first, rotated) = (json!({"a": "1", "b": "1"}), json!({"a": "2", "b": "1"}));
        assert!(!ledger.write(key.clone(), Some(version(1, &first)), &version(2, &first), 50), "a label");
        ledger.delete(key.clone(), Some(version(2, &first)), 50);
        assert!(!ledger.write(key.clone(), None, &version(3, &first), 50), "the same value again");
        ledger.delete(key.clone(), Some(version(3, &first)), 50);
        assert!(ledger.write(key.clone(), None, &version(4, &rotated), 50));
        assert!(ledger.write(key.clone(), Some(version(4, &rotated)), &version(4, &json!({"a": "2"})), 50));
        let changed = BTreeMap::from([("a".to_owned(), 4), ("b".to_owned(), 50)]);
        assert_eq!(ledger.seen(&key), Seen { changed, first: Some(1 - ROUNDING), ..Seen::default() });

        ledger.delete(key.clone(), Some(version(4, &rotated)), 50);
        ledger.delete(("other".to_owned(), key.1.clone()), Some(version(4, &rotated)), 50 + MEMORY);
        assert!(ledger.write(key.clone(), None, &version(9, &json!({"a": "2"})), 50 + MEMORY));
        assert_eq!(ledger.seen(&key), Seen { created: [("a".to_owned(), 9)].into(), ..Seen::default() });
    }
}
