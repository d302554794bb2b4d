//! Keeps a restart from delivering a value that another restart is trying or has failed with, although that object
//! causes no restarts, as a ConfigMap does by default. Such a value has no lane. Pure.

use std::collections::{BTreeMap, BTreeSet};

use crate::restart::member::{self, Member};
use crate::restart::record::{Attempt, Record};
use crate::restart::{progress, suspects};
use crate::{Input, InputKind};

fn uses(member: &Member<'_>, input: &Input) -> bool {
    member.uses().any(|it| it.is_of(input.kind, &input.name))
}

fn is_due(member: &Member<'_>, record: &Record) -> bool {
    !member.stale.is_empty() && record.attempt.is_none()
}

/// The inputs that a restart has delivered without being for them, if it is in trouble or a workload that is due uses them.
pub(super) fn inputs(members: &[Member<'_>], records: &[Record]) -> BTreeSet<Input> {
    let all = || members.iter().zip(records);
    let mut inputs = BTreeSet::new();
    for (member, attempt) in all().filter_map(|(member, record)| Some((member, record.attempt.as_ref()?))) {
        let is_troubled = progress::doubt(member, attempt).is_some();
        inputs.extend(member.uses().map(|it| it.input()).filter(|input| {
            InputKind::ALL.contains(&input.kind)
                && !attempt.inputs.contains(input)
                && (is_troubled || all().any(|(it, record)| is_due(it, record) && uses(it, input)))
        }));
    }
    inputs
}

/// The times of each input's keys as a round of this leader first read them while they mattered.
pub(super) type Sightings = BTreeMap<Input, BTreeMap<String, i64>>;

/// Holds back the workloads that would get an unproven key of `input`. `times` are the keys' latest possible changes.
/// A write of any key moves them all, so a key that a restart had delivered at its `first` sighting stays unproven.
pub(super) fn hold(
    members: &mut [Member<'_>],
    records: &[Record],
    input: &Input,
    [first, times]: [&BTreeMap<String, i64>; 2],
) {
    for (index, record) in records.iter().enumerate() {
        let Some(attempt) = record.attempt.as_ref().filter(|it| !it.inputs.contains(input)) else { continue };
        let trier = &members[index];
        let unproven = [first, times]
            .into_iter()
            .flat_map(|it| unproven(members, trier, attempt, (input, it)))
            .collect();
        let is_trying = progress::is_untried(trier, attempt);
        let name = trier.controller.name(false);
        for (member, record) in members.iter_mut().zip(records) {
            if is_due(member, record) && uses(member, input) && suspects::would_get(member, input, &unproven)
            {
                member.is_early |= is_trying;
                member.suspect =
                    member.suspect.take().or((!is_trying).then(|| (input.clone(), name.clone())));
            }
        }
    }
}

/// The changes that `attempt` has delivered to `trier`, and with which no pod works.
fn unproven(
    members: &[Member<'_>],
    trier: &Member<'_>,
    attempt: &Attempt,
    (input, times): (&Input, &BTreeMap<String, i64>),
) -> BTreeMap<String, i64> {
    let taken = trier.uses().filter(|it| it.is_of(input.kind, &input.name));
    let changes = taken.flat_map(|usage| member::key_changes(usage, times));
    let keys = changes.flat_map(|it| it.keys.into_iter().map(move |key| (key, it.changed)));
    let works = |key: &str, changed: i64| {
        let mut takers = members.iter().filter(|it| uses(it, input) && it.asks_for(input, key));
        takers.any(|it| it.live().any(|pod| changed < pod.created && it.reservation(pod).is_none()))
    };
    keys.filter(|(key, changed)| *changed <= attempt.started && !works(key, *changed)).collect()
}
