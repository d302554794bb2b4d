//! What earlier failures mean for a command: whom they block, and who has to go first.

use std::collections::{BTreeMap, BTreeSet};

use coffer_model::ObjectRef;

use super::{Command, Evidence};
use crate::Input;
use crate::restart::holds::{self, Standing};
use crate::restart::member::Member;
use crate::restart::record::{Hold, Time};
use crate::restart::suspects::{self, Witness};
use crate::restart::tried::{Comparisons, Tried};
use crate::restart::twins;

/// What the recorded failures mean in one round.
#[derive(Default)]
pub(super) struct Failures {
    /// The holds that no longer count, by the workload that has them.
    pub(super) void: BTreeSet<(ObjectRef, Input)>,
    /// Those that stay only while their workload is stale.
    pub(super) dormant: BTreeSet<(ObjectRef, Input)>,
    /// The twin keys that no longer count, of the holds that remain.
    pub(super) released: BTreeMap<(ObjectRef, Input), BTreeSet<String>>,
    /// The workloads that go first.
    pub(super) blamed: BTreeSet<(ObjectRef, Input)>,
    /// The workloads that would get a value with which another has not worked, each with both.
    pub(super) blocked: BTreeMap<ObjectRef, (Input, String)>,
}

impl Command<'_> {
    /// Evaluates the holds of earlier commands, and the halts of automatic restarts.
    pub(super) async fn failures(&self, all: &[Evidence], compared: &mut Comparisons) -> Failures {
        let members = all.iter().flat_map(|it| self.members(it));
        let (members, mut failures) = (BTreeMap::from_iter(members), Failures::default());
        for evidence in all {
            let mut recorded = BTreeMap::<_, BTreeMap<_, Vec<_>>>::new();
            for (holder, controller) in &evidence.inventory.controllers {
                for (input, hold, cause) in holds::recorded(controller) {
                    if !self.excludes(&cause) {
                        let own = (controller.record.holds.get(input) == Some(&hold)).then_some(holder);
                        recorded.entry(input).or_default().entry((cause, hold)).or_default().extend(own);
                    }
                }
            }
            for (input, holds) in recorded {
                for ((cause, hold), holders) in holds {
                    let (by, mut is_void, mut is_dormant) = (members.get(&cause), true, false);
                    let mut parts = Vec::from_iter(twins::split(&hold, (&evidence.subjects, input), by));
                    // In another namespace, the same name may have had other values.
                    if !hold.keys.is_empty()
                        && (hold.namespace.is_none() || self.request.namespace.is_empty())
                    {
                        parts.push((
                            Hold { twins: BTreeMap::new(), ..hold.clone() },
                            input,
                            holds::retrier(&hold, input, by),
                        ));
                    } else {
                        is_void = hold.keys.is_empty();
                    }
                    for (part, used, by) in parts {
                        let tried = Some(Tried { started: part.started, version: part.version.clone() });
                        let times = compared.times(self.client, evidence.named(), input, tried).await;
                        // A deletion is no newer value, because the object can come back as it was.
                        let mut times = times.filter(|it| !it.last.is_empty());
                        for &Time(started) in &part.before {
                            let tried = Some(Tried { started, version: None });
                            let then = compared.times(self.client, evidence.named(), input, tried).await;
                            if let Some((times, then)) = times.as_mut().zip(then) {
                                times.presumed.extend(then.presumed.into_iter().filter(|it| it.1 < started));
                            }
                        }
                        let home = all.iter().find(|it| Some(&it.namespace) == cause.namespace.as_ref());
                        let is_selected = by.zip(home).is_some_and(|(by, home)| self.repairs(home, by, used));
                        match holds::standing(&part, used, times.as_ref(), by, is_selected) {
                            Standing::Void => {
                                for holder in &holders {
                                    let place = ((*holder).clone(), input.clone());
                                    failures
                                        .released
                                        .entry(place)
                                        .or_default()
                                        .extend(part.twins.keys().cloned());
                                }
                                continue;
                            }
                            Standing::Dormant => {
                                is_dormant = true;
                                continue;
                            }
                            Standing::Retried => drop(failures.blamed.insert((cause.clone(), used.clone()))),
                            Standing::Blocks(keys) => {
                                let users = evidence.inventory.controllers.keys().filter(|it| {
                                    members[*it].has_use_of(input)
                                        && suspects::would_get(&members[*it], input, &keys)
                                });
                                let name = part.namespace.map(|it| it + ":").unwrap_or_default() + &part.by;
                                failures
                                    .blocked
                                    .extend(users.map(|it| (it.clone(), (input.clone(), name.clone()))));
                            }
                        }
                        is_void = false;
                    }
                    if is_void {
                        let all = if is_dormant { &mut failures.dormant } else { &mut failures.void };
                        all.extend(holders.into_iter().map(|it| (it.clone(), input.clone())));
                    }
                }
            }
        }
        failures
    }

    /// The workloads that a restart would give a value with which another has not worked, each with both.
    pub(super) async fn doubted<'e>(
        &self,
        evidence: &'e Evidence,
        members: &BTreeMap<&'e ObjectRef, Member<'e>>,
        compared: &mut Comparisons,
    ) -> BTreeMap<&'e ObjectRef, (Input, &'e ObjectRef)> {
        let mut witnesses = BTreeMap::<_, Vec<_>>::new();
        for member in members.values().filter(|it| !self.excludes(&it.controller.object)) {
            let witness = Witness::new(member, &evidence.inventory.revisions);
            // A workload without pods cannot try the value again.
            let is_retried = |it: &Input| 0 < member.controller.wanted && self.repairs(evidence, member, it);
            for input in witness.inputs().into_iter().filter(|it| !is_retried(it)) {
                witnesses.entry(input).or_default().push(witness);
            }
        }
        let mut found = BTreeMap::new();
        for (input, witnesses) in witnesses {
            let is_concerned = |it: &&Member<'e>| {
                it.has_use_of(&input)
                    && evidence
                        .subjects
                        .iter()
                        .any(|(named, _)| self.repairs(evidence, it, named) && it.has_use_of(named))
            };
            let users = Vec::from_iter(members.values().filter(is_concerned));
            if users.is_empty() {
                continue;
            }
            for witness in witnesses {
                let times =
                    compared.times(self.client, evidence.named(), &input, witness.tried(&input)).await;
                let doubted = times.as_ref().map(|times| witness.doubted(&input, times));
                let gets = |it: &&&Member<'e>| {
                    doubted.as_ref().is_none_or(|keys| suspects::would_get(it, &input, keys))
                };
                found.extend(
                    users
                        .iter()
                        .filter(gets)
                        .map(|it| (&it.controller.object, (input.clone(), witness.workload()))),
                );
            }
        }
        found
    }
}
