//! The writes that no controller could compare, and that a restart with downtime would deliver untried. Pure.
//!
//! Such a write proves no change, and so causes no restart by itself. It counts as one while a workload is about to
//! stop all its pods and get it, so that a rolling workload tries it first.

use std::collections::{BTreeMap, BTreeSet};

use super::survey::Proven;
use crate::Input;
use crate::restart::member::Member;
use crate::restart::{progress, stage};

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

    pub(super) fn of(&self, input: &Input) -> Option<&BTreeMap<String, i64>> {
        self.keys.get(input)
    }

    /// Whether `member` is restarted for them. They stop the pods of no further workload, and nobody waits for one
    /// that cannot try them now. Its pods can still fail on them.
    pub(super) fn restarts(&self, member: &Member<'_>) -> bool {
        self.exposed.contains(&member.controller.uid) || stage::can_scout(member)
    }
}
