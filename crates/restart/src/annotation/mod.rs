//! The annotation `coffer.dev/restart` of a workload. Pure. It has names and times, and no value or fingerprint.
//!
//! It lets a caller without a stored record continue a restart. Earlier releases kept their failures in it too, and
//! those are imported as attempts.

mod upgrade;

use std::collections::{BTreeMap, BTreeSet};

use coffer_inventory::input::Input;
use coffer_inventory::workload::{Controller, RESTART_ANNOTATION};
use serde::{Deserialize, Serialize};

use self::upgrade::Failure;
use crate::member::Member;
use crate::record::{Record, Restart, State, Values, time};

pub(crate) const ANNOTATION: &str = RESTART_ANNOTATION;
/// The most changed keys of one Secret or ConfigMap after which no more are added to a workload's restart annotation.
const MAX_KEYS: usize = 16;

/// The parsed annotation `coffer.dev/restart` of a workload. It lets a restart continue without the namespace's record.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Annotation {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) attempt: Option<Begun>,
    /// The changes that the workload's pods lack, by object.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pending: BTreeMap<Input, Pending>,
    /// Other workloads' failures that made `coffer restart` skip this one. Only earlier releases of Coffer wrote them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    holds: BTreeMap<Input, Failure>,
}

/// A restart that has begun, and has not been seen to succeed.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Begun {
    #[serde(with = "time")]
    pub(crate) started: i64,
    #[serde(flatten)]
    pub(crate) restart: Restart,
}

/// A change of one object that has not reached the workload's pods.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Pending {
    #[serde(with = "time")]
    changed: i64,
    keys: BTreeSet<String>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    earlier: BTreeSet<String>,
    /// Another workload's failure that made the restart controller skip this one. Only earlier releases of Coffer wrote
    /// it.
    #[serde(skip_serializing_if = "Option::is_none")]
    halt: Option<Failure>,
    /// Another workload's restart that was abandoned without a result. Only earlier releases of Coffer wrote it.
    #[serde(skip_serializing_if = "Option::is_none")]
    relapse: Option<Failure>,
}

impl Annotation {
    /// The annotation of a workload. Text that cannot be parsed counts as none.
    pub(crate) fn of(workload: &Controller) -> Self {
        serde_json::from_str(&workload.restart_annotation).unwrap_or_default()
    }

    /// The annotation's JSON, or `None` if it is empty and should be removed.
    pub(crate) fn text(&self) -> Option<String> {
        serde_json::to_string(self).ok().filter(|_| *self != Self::default())
    }

    /// The Secrets and ConfigMaps that the annotation names, with repetitions.
    pub(crate) fn into_inputs(self) -> impl Iterator<Item = Input> {
        let attempted = self.attempt.into_iter().flat_map(|it| it.restart.inputs);
        self.pending.into_keys().chain(self.holds.into_keys()).chain(attempted)
    }

    pub(crate) fn names_inputs(self) -> bool {
        self.into_inputs().next().is_some()
    }

    /// Whether the annotation of `workload` has changes or failures, which are normally in the record.
    pub(crate) fn stands_in_for_record(workload: &Controller) -> bool {
        let annotation = (!workload.restart_annotation.is_empty()).then(|| Self::of(workload));
        annotation.is_some_and(|it| !(it.pending.is_empty() && it.holds.is_empty()))
    }

    /// The restart annotation that the workload `member` should have once the namespace's record is `record`. If that
    /// `is_stored` in its Secret, the annotation need not repeat the changes that it has.
    pub(crate) fn after(member: &Member<'_>, record: &Record, is_stored: bool) -> Self {
        let mut next = Self::of(member.controller);
        let attempt = record.attempts.iter().rfind(|it| it.is_of(&member.name) && it.restart.is_some());
        // An owner that removes the annotation would do so again and again.
        let attempt = attempt.filter(|it| it.state == State::Starting || next.attempt.is_some());
        next.attempt =
            attempt.and_then(|it| Some(Begun { started: it.started, restart: it.restart.clone()? }));

        let is_needed = |input: &Input| match record.inputs.contains_key(input) {
            true => !is_stored && member.lacking().any(|it| it.input == input),
            false => member.has_use_of(input),
        };
        next.pending.retain(|input, _| is_needed(input));
        next.holds.retain(|input, _| is_needed(input));
        next
    }

    /// Adds the changed keys that the workload's pods lack. The restart controller does this if it cannot save its
    /// record, so that the changes are still known after the controller itself restarts.
    pub(crate) fn add_changes(&mut self, member: &Member<'_>) {
        for read in member.reads.iter().filter(|it| it.lacks() && member.stale.contains(it.input)) {
            let pending = self.pending.entry(read.input.clone()).or_default();
            pending.changed = pending.changed.max(read.present.since);
            if pending.keys.len() < MAX_KEYS {
                pending.keys.extend(read.present_values().map(|it| it.key));
            }
        }
    }

    /// Copies the annotation's undelivered changes into `record`, which may have been created after they happened.
    pub(crate) fn import_changes(&self, record: &mut Record) {
        for (input, pending) in &self.pending {
            for key in pending.keys.union(&pending.earlier) {
                record.note_earlier_change(input, key, pending.changed);
            }
        }
    }
}

/// The values that `input` had just before `time`. For a key without such a version, it takes the oldest on record,
/// which may be the same.
pub(crate) fn values_at(record: &Record, input: &Input, time: i64) -> Values {
    let keys = record.inputs.get(input).into_iter().flat_map(|it| &it.keys);
    let versions = keys.filter_map(|(key, all)| {
        let mut known = all.iter().filter(|it| !it.fingerprints.is_empty());
        Some((key, known.clone().rfind(|it| it.since < time).or(known.next())?))
    });
    versions.flat_map(|(key, version)| version.values(input, key)).collect()
}
