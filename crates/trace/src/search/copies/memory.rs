//! The copies that a wait has seen. Their consumers keep a value after the copy has lost it or is gone.
//!
//! It also keeps the times of change that it has seen, which `managedFields` can lose.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use coffer_inventory::consumers::caches::NodeCaches;
use coffer_inventory::input::InputKind;
use coffer_inventory::secret::{Secret, Subject, Timeline};
use coffer_model::ObjectRef;
use coffer_providers::contract::SecretMap;
use coffer_runtime::api::{ObjectKey, SECRETS};
use parking_lot::Mutex;

use super::CopyKind;
use super::follow::Followed;
use super::forced::ForcedDeletions;
use super::predecessors::Predecessors;
use super::readers::Pushes;
use super::values::Needles;

type Name = (InputKind, ObjectKey);

/// The copies of a Secret that earlier traces have found, each with its values from when it last named its origin.
pub(super) type Earlier = BTreeMap<ObjectRef, Option<SecretMap>>;

/// The most versions that are kept of one object. The first ones matter most, because they have the old values.
const MAX_VERSIONS: usize = 16;

/// The present and the earlier values of one object.
pub(crate) struct Versions<'a> {
    pub(crate) present: &'a SecretMap,
    /// The earlier versions, oldest first.
    pub(crate) earlier: Vec<SecretMap>,
}

impl Versions<'_> {
    /// Returns the first key of a copy that had an old value and now has no current value of any `traced` Secret, which
    /// suggests a mistyped replacement.
    pub(crate) fn key_without_successor(&self, traced: &[Needles]) -> Option<&String> {
        let lacking = self.present.iter().find(|(key, now)| {
            let mut earlier = self.earlier.iter().filter_map(|it| it.get(*key));
            earlier.any(|old| traced.iter().any(|it| it.finds_old(old.expose())))
                && !traced.iter().any(|it| it.finds_current(key, now.expose()))
        });
        lacking.map(|(key, _)| key)
    }
}

/// What the earlier traces of one rotation or `--wait` have seen, and the cluster may no longer show.
#[derive(Default)]
pub(crate) struct Memory {
    /// The copies of each traced Secret.
    copies: Mutex<BTreeMap<ObjectKey, Earlier>>,
    /// The last change of each key.
    changes: Mutex<HashMap<Name, BTreeMap<String, i64>>>,
    versions: Mutex<HashMap<Name, Vec<SecretMap>>>,
    pub(crate) node_caches: Arc<NodeCaches>,
    /// The Secrets that have named one of an isolated namespace as their source.
    pub(super) subscribers: Mutex<BTreeSet<ObjectRef>>,
    pub(crate) forced: ForcedDeletions,
    pub(crate) predecessors: Predecessors,
    pub(crate) pushes: Mutex<Pushes>,
}

impl Memory {
    /// Restores in `timeline` the times of change that earlier traces have seen and `managedFields` has lost since, and
    /// records its present ones.
    pub(crate) fn date(&self, key: &ObjectKey, timeline: &mut Timeline) {
        let mut all = self.changes.lock();
        let known = all.entry((timeline.kind, key.clone())).or_default();
        for (name, time) in timeline.forgotten(known.iter().map(|(name, time)| (name, *time))) {
            timeline.note_change(name, time);
        }
        known.extend(timeline.changes().map(|(name, time)| (name.clone(), time)));
    }

    /// Restores and records the times of change of each of the `subjects` that exists, with [`Self::date`].
    pub(crate) fn date_all<'a>(&self, subjects: impl IntoIterator<Item = &'a mut Subject>) {
        for Subject { key, timeline, .. } in subjects {
            timeline.iter_mut().for_each(|it| self.date(key, it));
        }
    }

    /// Returns the versions of `subject` from its history and, if a person `revokes` a value, from earlier traces of
    /// the same wait. `None` if it does not exist.
    pub(crate) fn versions<'a>(&self, subject: &'a Subject, revokes: bool) -> Option<Versions<'a>> {
        let Secret { data: present, predecessors, .. } = subject.secret.as_ref()?;
        let mut all = self.versions.lock();
        let mut unkept = Vec::new();
        let known =
            if revokes { all.entry((subject.kind, subject.key.clone())).or_default() } else { &mut unkept };

        for data in subject.earlier.iter().map(|it| &it.data).chain(predecessors).rev().chain([present]) {
            if known.len() < MAX_VERSIONS && !known.contains(data) {
                known.push(data.clone());
            }
        }
        Some(Versions { present, earlier: known.iter().filter(|it| *it != present).cloned().collect() })
    }

    /// Returns the time of the first push that a search has seen after `source` changed at `changed`. `latest`, the
    /// time in the PushSecret's status, moves at every interval.
    pub(super) fn first_push(
        &self,
        source: &ObjectKey,
        changed: i64,
        pusher: &ObjectRef,
        latest: i64,
    ) -> i64 {
        *self.pushes.lock().entry((source.clone(), changed, pusher.clone(), String::new())).or_insert(latest)
    }

    pub(super) fn recall(&self, secret: &ObjectKey) -> Earlier {
        self.copies.lock().get(secret).cloned().unwrap_or_default()
    }

    /// Records the `copies` of `secret` for later traces of the same wait. Current Secrets are kept too, because their
    /// pods or their own sources can be behind.
    pub(super) fn remember(&self, secret: &ObjectKey, copies: &[Followed]) {
        let mut all = self.copies.lock();
        let earlier = all.entry(secret.clone()).or_default();
        for Followed { copy, subject } in copies {
            if copy.object.kind == SECRETS.kind || copy.kind == CopyKind::OldValue {
                let values = earlier.entry(copy.object.clone()).or_default();
                if let Some(subject) = subject.as_ref().filter(|_| copy.kind.is_declared()) {
                    *values = subject.secret.as_ref().map(|it| it.data.clone());
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use coffer_inventory::text::time;
    use serde_json::json;

    use super::*;
    use crate::fixtures::absent_secret;
    use crate::{ReferenceTable, Value, ValueSearch};

    #[test]
    fn a_key_that_had_the_old_value_needs_a_current_one() {
        let data = |value: &str| SecretMap::from([("a".to_owned(), value.to_owned().into())]);
        for (new, before, now, lacks) in [
            ("second/02", "db://app:first-001@db", "db://app:second%2F02@db", false),
            ("second/02", "db://app:first-001@db", "db://app:@db", true),
            ("second/02", "first-001", "second/0", true),
            ("second/02", "unrelated", "edited", false),
            ("short", "db://app:first-001@db", "db://app:short@db", false),
        ] {
            let search = ValueSearch::new(Value::from_file(b"first-001").unwrap());
            let traced = ["of-another-secret", new].map(|value| {
                let secret = Some(Secret::of(Default::default(), data(value)));
                let subject = Subject { key: ObjectKey::new("ns", value), secret, ..absent_secret() };
                search.needles(&subject, &ReferenceTable::built_in())
            });
            let copy = Versions { present: &data(now), earlier: vec![data(before)] };
            assert_eq!(copy.key_without_successor(&traced).is_some(), lacks, "{now}");
        }
    }

    #[test]
    fn only_the_history_moves_a_change_back() {
        let memory = Memory::default();
        let attempt = |written: Option<i64>, is_complete| {
            let entry = json!({"time": written.map(time), "fieldsV1": {"f:data": {"f:a": {}}}});
            let secret = json!({"metadata": {"managedFields": [entry]}, "data": {"a": "b2xk"}});
            let secret: Secret = serde_json::from_value(secret).unwrap();
            let mut timeline = Timeline::new(&secret, &[]);
            timeline.is_complete = is_complete;
            memory.date(&secret.key(), &mut timeline);
            timeline.last_change()
        };
        assert_eq!(attempt(Some(200), false), Some(200));
        assert_eq!(attempt(None, false), None, "it may have changed again");
        assert_eq!(attempt(Some(50), false), Some(200));
        assert_eq!(attempt(Some(50), true), Some(50));
    }
}
