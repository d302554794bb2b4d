//! The copies that a wait has seen. Their consumers keep a value after the copy has lost it or is gone. Pure.
//!
//! It also keeps the times of change that it has seen, which `managedFields` can lose.

use std::collections::{BTreeMap, HashMap};

use coffer_model::ObjectRef;
use coffer_providers::contract::SecretMap;
use coffer_runtime::api::{ObjectKey, SECRETS};
use parking_lot::Mutex;

use super::CopyKind;
use super::follow::Followed;
use super::ledger::{Ledger, Name};
use super::past::Past;
use super::readers::Pushes;
use crate::gather::Subject;
use crate::losses::{Filled, Loss};
use crate::secret::Timeline;

/// Each object, with its values at the last time that it was a declared copy.
pub(super) type Earlier = BTreeMap<ObjectRef, Option<SecretMap>>;

#[derive(Default)]
pub(crate) struct Memory {
    /// By traced Secret.
    copies: Mutex<BTreeMap<ObjectKey, Earlier>>,
    /// The last change of each key.
    changes: Mutex<HashMap<Name, BTreeMap<String, i64>>>,
    filled: Mutex<HashMap<Name, Filled>>,
    pub(crate) ledger: Mutex<Ledger>,
    pub(crate) past: Past,
    pub(crate) pushes: Mutex<Pushes>,
}

impl Memory {
    /// Restores the times of change that earlier attempts have seen, and remembers the present ones.
    pub(crate) fn date(&self, key: &ObjectKey, timeline: &mut Timeline) {
        let mut all = self.changes.lock();
        let known = all.entry((timeline.kind, key.clone())).or_default();
        for (name, time) in timeline.forgotten(known.iter().map(|(name, time)| (name, *time))) {
            timeline.note_change(name, time);
        }
        known.extend(timeline.changes().map(|(name, time)| (name.clone(), time)));
    }

    /// [`Self::date`] for those that exist.
    pub(crate) fn date_all<'a>(&self, subjects: impl IntoIterator<Item = &'a mut Subject>) {
        for Subject { key, timeline, .. } in subjects {
            timeline.iter_mut().for_each(|it| self.date(key, it));
        }
    }

    /// [`Filled::losses`], with the versions that earlier attempts have seen if a person `revokes` a value.
    pub(crate) fn losses(&self, subject: &Subject, revokes: bool) -> BTreeMap<String, Loss> {
        match revokes {
            true => self
                .filled
                .lock()
                .entry((subject.kind, subject.key.clone()))
                .or_default()
                .losses(subject, true),
            false => Filled::default().losses(subject, false),
        }
    }

    pub(super) fn recall(&self, secret: &ObjectKey) -> Earlier {
        self.copies.lock().get(secret).cloned().unwrap_or_default()
    }

    /// Also keeps the Secrets that are current, because their pods or their own sources can be behind.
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
    use serde_json::json;

    use super::*;
    use crate::secret::Secret;
    use crate::text::time;

    #[test]
    fn only_the_history_moves_a_change_back() {
        let memory = Memory::default();
        let attempt = |written: Option<i64>, is_complete| {
            let entry = json!({"time": written.map(time), "fieldsV1": {"f:data": {"f:a": {}}}});
            let secret = json!({"metadata": {"managedFields": [entry]}, "data": {"a": "b2xk"}});
            let secret: Secret = serde_json::from_value(secret).unwrap();
            let mut timeline = Timeline { is_complete, ..Timeline::new(&secret, &[]) };
            memory.date(&secret.key(), &mut timeline);
            timeline.last_change()
        };
        assert_eq!(attempt(Some(200), false), Some(200));
        assert_eq!(attempt(None, false), None, "it may have changed again");
        assert_eq!(attempt(Some(50), false), Some(200));
        assert_eq!(attempt(Some(50), true), Some(50));
    }
}
