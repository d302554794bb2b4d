//! The writes that no controller could compare, and that a restart with downtime would deliver untried. Pure.
//!
//! Such a write proves no change, and so causes no restart by itself. It counts as one while a workload is about to
//! stop all its pods and get it, so that a rolling workload tries it first.

use std::collections::{BTreeMap, BTreeSet};

use super::survey::Proven;
use crate::Input;
use crate::restart::member::Member;
use crate::restart::reloader::Choice;
use crate::restart::{Controller, progress};

#[derive(Default)]
pub(super) struct Missed {
    /// The latest possible change of each key.
    keys: BTreeMap<Input, BTreeMap<String, i64>>,
    /// The UIDs of the workloads with downtime that would get them.
    exposed: BTreeSet<String>,
}

impl Missed {
    pub(super) fn find(members: &[Member<'_>], objects: &[Proven], start: i64) -> Self {
        let mut missed = Self::default();
        for object @ Proven { input, .. } in objects {
            for (key, time) in object.unseen_writes(start) {
                let users = || members.iter().filter(|it| it.has_use_of(input) && it.asks_for(input, key));
                if users().any(|it| it.works_since(input, key, time)) {
                    continue;
                }
                let is_exposed = |it: &&Member<'_>| {
                    !it.stale.is_empty()
                        && progress::risks_downtime(it)
                        && it.live().any(|pod| it.last_read(pod, input) < time)
                };
                for member in users().filter(is_exposed) {
                    missed.exposed.insert(member.controller.uid.clone());
                    missed.keys.entry(input.clone()).or_default().insert(key.clone(), time);
                }
            }
        }
        missed
    }

    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Those of `input` that count as changes for `member`. None stops the pods of a further workload, or makes
    /// others wait for one that cannot try it now.
    pub(super) fn of(
        &self,
        input: &Input,
        member: &Member<'_>,
        choice: Choice,
    ) -> Option<&BTreeMap<String, i64>> {
        let Controller { has_downtime, obstacle, schedule, uid, .. } = member.controller;
        let can_try = !has_downtime
            && obstacle.is_none()
            && schedule.wave.is_ok()
            && matches!(schedule.closed_until(member.now), Ok(None));
        self.keys.get(input).filter(|_| can_try || choice == Choice::Excluded || self.exposed.contains(uid))
    }
}
