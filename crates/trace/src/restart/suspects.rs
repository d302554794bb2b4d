//! The values that have not worked in a workload, and that a command for other objects must not deliver. Pure.
//!
//! A failure that kept no workload waiting has no hold. A command finds it in what it has left: a pod that crashes, or
//! a restart without a working pod, which may have been rolled back or scaled down since.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use coffer_model::ObjectRef;

use super::member::{self, Member};
use super::onset::Onsets;
use super::progress::{self, Progress};
use super::record::{self, Attempt, Record};
use super::stage::Stage;
use super::tried::{Times, Tried};
use super::{exposure, plan};
use crate::Input;
use crate::cluster::object::{Object, string};

/// The last restart in the ReplicaSets of each workload.
///
/// A ReplicaSet has a copy of its Deployment's annotations, and `kubectl rollout undo` replaces those with older ones.
#[derive(Default)]
pub(crate) struct Revisions(HashMap<ObjectRef, Attempt>);

impl Revisions {
    pub(crate) fn add(&mut self, replica_set: &Object) {
        let record = Record::parse(string(&replica_set.metadata.annotations[record::ANNOTATION]));
        if let Some(attempt) = record.attempt
            && let Some(owner) = replica_set.controller()
            && self.0.get(&owner).is_none_or(|known| known.started < attempt.started)
        {
            self.0.insert(owner, attempt);
        }
    }

    /// The workload's last restart, if its template and its record are from before that.
    fn undone(&self, member: &Member<'_>) -> Option<&Attempt> {
        let controller = member.controller;
        let known = controller.restarted_at.max(controller.record.attempt.as_ref().map(|it| it.started));
        self.0.get(&controller.object).filter(|it| known < Some(it.started))
    }

    /// Such a restart, if it was for one of the member's changes and has left stale pods.
    pub(super) fn reverted(&self, member: &Member<'_>) -> Option<Attempt> {
        let is_named = |it: &&Attempt| it.inputs.iter().any(|input| member.changes.contains_key(input));
        let is_reverted = |it: &&Attempt| matches!(progress::of(member, it, false), Progress::Reverted);
        self.undone(member).filter(is_named).filter(is_reverted).cloned()
    }
}

/// A workload that may have failed on a value.
#[derive(Clone, Copy)]
pub(super) struct Witness<'m, 'a> {
    member: &'m Member<'a>,
    /// Its last restart, unless that is still under way.
    attempt: Option<&'m Attempt>,
}

impl<'m, 'a> Witness<'m, 'a> {
    pub(super) fn new(member: &'m Member<'a>, revisions: &'m Revisions) -> Self {
        let recorded =
            member.controller.record.attempt.as_ref().filter(|it| !progress::is_untried(member, it));
        Self { member, attempt: revisions.undone(member).or(recorded) }
    }

    pub(super) fn workload(&self) -> &'a ObjectRef {
        &self.member.controller.object
    }

    /// Its restart, if that has delivered `input`.
    pub(super) fn tried(&self, input: &Input) -> Option<Tried> {
        let attempt = self.attempt.filter(|it| it.inputs.contains(input))?;
        Some(Tried { started: attempt.started, version: attempt.versions.get(input).cloned() })
    }

    /// Those that [`Self::doubted`] may find a key of.
    pub(super) fn inputs(&self) -> BTreeSet<Input> {
        let member = self.member;
        let is_trying = member.live().any(|pod| member.reservation(pod).is_some())
            || (0 < member.controller.wanted && member.live().next().is_none());
        member.uses().filter(|_| is_trying).map(|usage| usage.input()).chain(self.suspected()).collect()
    }

    /// Those of them that it may have failed on, even if they cannot be read.
    pub(super) fn suspected(&self) -> BTreeSet<Input> {
        let member = self.member;
        let unproven = |it: &&Attempt| {
            !member.live().any(|pod| it.started <= pod.created && member.reservation(pod).is_none())
        };
        let crashes = plan::crash(member.live(), member.now).is_some();
        let used = member.uses().filter(|_| crashes || progress::is_out(member)).map(|usage| usage.input());
        used.chain(self.attempt.filter(unproven).into_iter().flat_map(|it| it.inputs.clone())).collect()
    }

    /// Those of the last changes of the keys of `input` that it has tried without success, and those that it is
    /// trying without a restart, as in a release of its own.
    pub(super) fn doubted(&self, input: &Input, times: &Times) -> [BTreeMap<String, i64>; 2] {
        let uses = self.member.uses().filter(|usage| usage.is_of(input.kind, &input.name));
        let changes = uses.flat_map(|usage| member::key_changes(usage, &times.presumed));
        let changes = BTreeMap::from_iter(changes.map(|it| (it.keys.clone(), it)));
        let (mut member, mut doubted, mut trying) = (self.member.clone(), BTreeMap::new(), BTreeMap::new());
        for (keys, change) in changes {
            let changed = change.changed;
            member.changes = BTreeMap::from([(input.clone(), change)]);
            let is_abandoned = Some(changed) < self.tried(input).map(|it| it.started)
                && member.proven(input) <= Some(changed);
            let exposure = exposure::of(&member, |_| true, &mut Onsets::default());
            let crashes = plan::crash(member.takers(input), member.now).is_some();
            let found = match exposure {
                _ if is_abandoned => &mut doubted,
                Some((Stage::Rolling(..), it)) if it.doubt.is_none() && !crashes => &mut trying,
                Some(_) => &mut doubted,
                None => continue,
            };
            found.extend(keys.into_iter().filter_map(|key| times.last.get(&key).map(|last| (key, *last))));
        }
        [doubted, trying]
    }
}

/// Whether a restart would give `member` one of the `doubted` keys of `input`.
pub(super) fn would_get(member: &Member<'_>, input: &Input, doubted: &BTreeMap<String, i64>) -> bool {
    doubted
        .iter()
        .any(|(key, changed)| member.asks_for(input, key) && member.live().any(|pod| pod.created < *changed))
}
