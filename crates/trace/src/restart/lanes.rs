//! Puts workloads into the machine's lanes, and the machine's halts into their records. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::machine::{Lane, Seat};
use super::member::Member;
use super::record::{self, Attempt, Halt, Pending, Record};
use super::stage::{Hindrance, Rules, Stage};
use crate::Input;

/// One seat for each member. `assessed` has their results of [`stage::of`](super::stage::of).
pub(super) fn seats<'s>(
    rules: &Rules,
    members: &'s [Member<'_>],
    assessed: &'s [(Stage<'_>, Option<Attempt>)],
) -> Vec<Seat<'s>> {
    let attempts = assessed.iter().filter_map(|(_, attempt)| attempt.as_ref());
    let open: BTreeSet<&Input> =
        members.iter().flat_map(|it| &it.stale).chain(attempts.flat_map(|it| &it.inputs)).collect();
    let seat = |(member, (stage, attempt)): (&'s Member<'_>, &'s (Stage<'_>, Option<Attempt>))| {
        let controller = member.controller;
        let mut seat = Seat {
            name: controller.object.to_string(),
            stage: stage.clone(),
            wave: controller.schedule.wave.unwrap_or_default(),
            restarted: attempt.as_ref().map(|it| it.started).or(controller.restarted_at),
            wants: BTreeSet::from([Lane::Command]),
            carries: BTreeSet::from([Lane::Command]),
            changed: member.changes.iter().map(|(input, it)| (Lane::Input(input), it.changed)).collect(),
            halts: BTreeMap::new(),
        };
        let pending = controller.record.pending.iter();
        let mut halts = pending.filter_map(|(input, it)| Some((input, &it.change, it.halt.as_ref()?)));
        if rules.asked_at.is_some() {
            // A command resumes only the changes that it names.
            if let Some((input, _, halt)) = halts.find(|(input, ..)| !member.changes.contains_key(input))
                && matches!(stage, Stage::Due { is_repair: false, .. })
            {
                let why =
                    format!("a restart would also deliver {input}, which is halted since {} failed", halt.by);
                seat.stage = Stage::Stuck(Hindrance::Blocked, why);
            }
            return seat;
        }
        let used =
            member.uses().filter(|_| attempt.is_none()).filter_map(|it| open.get(&it.input()).copied());
        seat.wants = member.stale.iter().chain(used).map(Lane::Input).collect();
        seat.carries = attempt.iter().flat_map(|it| &it.inputs).map(Lane::Input).collect();
        let valid =
            halts.filter(|(input, change, _)| member.changes.get(input).is_none_or(|it| it == *change));
        seat.halts = valid.map(|(input, _, halt)| (Lane::Input(input), halt)).collect();
        seat
    };
    members.iter().zip(assessed).map(seat).collect()
}

/// What the workload should have recorded. Without `halts`, the record is that of a new attempt.
pub(super) fn record(
    rules: &Rules,
    member: &Member<'_>,
    attempt: Option<&Attempt>,
    halts: Option<&BTreeMap<Lane<'_>, Halt>>,
) -> Record {
    let is_open =
        |input: &Input| member.stale.contains(input) || attempt.is_some_and(|it| it.inputs.contains(input));
    let mut pending = member.controller.record.pending.clone();
    if rules.asked_at.is_some() {
        // A command needs no proof of a change, and leaves that of the operator. Unless it fails, it resumes what it names.
        let resumes =
            |input: &Input| member.changes.contains_key(input) && halts.is_none_or(BTreeMap::is_empty);
        pending.iter_mut().filter(|(input, _)| resumes(input)).for_each(|(_, it)| it.halt = None);
    } else {
        let entry = |(input, change): (&Input, &record::KeyChange)| {
            let halt = halts.and_then(|halts| halts.get(&Lane::Input(input))).cloned();
            (input.clone(), Pending { change: change.clone(), halt })
        };
        pending = member.changes.iter().filter(|(input, _)| is_open(input)).map(entry).collect();
    }
    Record { attempt: attempt.cloned(), pending }
}
