//! Finds the pods that provably hold an older value, among the workloads that ask for restarts. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;
use std::time::Duration;

use super::content::Content;
use super::ledger::Seen;
use super::missed::Missed;
use crate::cluster::Inventory;
use crate::consumers::Evaluator;
use crate::consumers::pod::Run;
use crate::consumers::uses::Use;
use crate::gather::Subject;
use crate::restart::Controller;
use crate::restart::member::{self, Member};
use crate::restart::progress;
use crate::restart::record::{Halt, KeyChange, Record};
use crate::restart::reloader::Choice;
use crate::secret::Secret;
use crate::{Evidence, Input, InputKind, Options, Verdict};

/// An input with the changes that a watch, its history or the operator's record proves.
pub(super) struct Proven {
    pub(super) input: Input,
    subject: Subject,
    seen: Seen,
    /// Whether further changes are still being collected.
    is_early: bool,
    is_halted: bool,
}

impl Proven {
    pub(super) fn new(input: Input, mut subject: Subject, mut seen: Seen, is_early: bool) -> Self {
        if let Some(timeline) = &mut subject.timeline {
            let from_history =
                Vec::from_iter(timeline.proven_changes().map(|(key, time)| (key.clone(), time)));
            seen.changed.iter().for_each(|(key, time)| timeline.note_change(key, *time));
            seen.returned.iter().for_each(|(key, periods)| timeline.note_periods(key, periods));
            for (key, time) in from_history {
                seen.changed.entry(key).and_modify(|known| *known = time.max(*known)).or_insert(time);
            }
            // A re-creation or a write of another key has moved the times of the others.
            let is_kept = |key: &String| !(seen.changed.contains_key(key) || seen.created.contains_key(key));
            for (_, periods) in timeline.periods.iter_mut().filter(|(key, _)| is_kept(key)) {
                if let ([only], Some(first)) = (periods.as_mut_slice(), seen.first) {
                    only.since = only.since.map(|time| time.min(first));
                }
            }
        }
        Self { input, subject, seen, is_early, is_halted: false }
    }

    pub(super) fn has_changed(&self) -> bool {
        self.seen.has_changed()
    }

    /// Whether its history may prove more at another attempt.
    pub(super) fn is_cut_short(&self) -> bool {
        self.subject.is_cut_short
    }

    /// A record may be the only sign that a key was changed or removed.
    pub(super) fn note(&mut self, record: &Record) {
        let (Some(timeline), Some(pending)) = (&mut self.subject.timeline, record.pending.get(&self.input))
        else {
            return;
        };
        self.is_halted |= pending.halt.is_some();
        for key in &pending.change.keys {
            if !(timeline.periods.contains_key(key) && self.seen.changed.contains_key(key)) {
                timeline.note_change(key, pending.change.changed);
            }
        }
    }

    /// The keys that `member` has failed on, and that were written since without a watch that could compare them.
    ///
    /// That proves no change, but it may be the correction. Only the workload that has failed is exposed by a try.
    fn rewritten(&self, member: &Member<'_>, own: &Record, halts: &[&Halt]) -> BTreeMap<String, i64> {
        let name = member.controller.name(false);
        let halted = halts.iter().filter(|it| it.by == name).map(|it| (it.started, it.keys.clone()));
        let failing = own.attempt.as_ref().filter(|it| progress::doubt(member, it).is_some());
        let failing = failing
            .zip(own.pending.get(&self.input))
            .map(|(it, pending)| (it.started, pending.change.all_keys()));
        let tried = Vec::from_iter(halted.chain(failing));
        let written = self.subject.timeline.iter().flat_map(|it| it.changes()).filter(|(key, time)| {
            !self.seen.changed.contains_key(*key)
                && tried.iter().any(|(started, keys)| started <= time && keys.contains(*key))
        });
        written.map(|(key, time)| (key.clone(), time)).collect()
    }

    /// The latest possible change of each key for which nothing proves one. A removal has no time, and can be as late
    /// as the `start` of the watch.
    pub(super) fn unseen_writes(&self, start: i64) -> impl Iterator<Item = (&String, i64)> {
        let all = self.subject.timeline.iter().flat_map(|it| &it.periods);
        all.filter(|(key, _)| !self.seen.changed.contains_key(*key)).filter_map(move |(key, periods)| {
            let removed = (self.lacks(key) && !self.is_halted).then_some(start);
            Some((key, periods.first()?.since.max(removed)?))
        })
    }

    fn lacks(&self, key: &str) -> bool {
        self.input.kind != InputKind::ProviderClass
            && self.object().is_some_and(|it| !it.data.contains_key(key))
    }

    /// The changes whose values are neither those that `halt` has tried, nor others that `member` has been spared. A
    /// removal counts only if the key was absent before.
    fn differing(&self, halt: &Halt, member: &Member<'_>) -> BTreeMap<String, i64> {
        let (mut changed, oldest) = (self.seen.changed.clone(), member.live().map(|pod| pod.created).min());
        changed.retain(|key, _| match self.seen.returned.get(key) {
            Some(periods) => {
                let tried = periods.iter().find(|(start, _)| *start < halt.started);
                let spared = periods.iter().skip(1).filter(|(start, _)| oldest.is_some_and(|it| it < *start));
                !spared.chain(tried).any(|(_, is_present)| *is_present)
            }
            None => {
                self.input.kind == InputKind::ProviderClass
                    || self.object().is_some_and(|it| it.data.contains_key(key))
            }
        });
        changed
    }

    /// `None` if it has no data.
    pub(super) fn content(&self, namespace: &str, hasher: &impl BuildHasher) -> Option<(Input, Content)> {
        Some((self.input.clone(), Content::new(namespace, &self.input, self.object()?, hasher)?))
    }

    pub(super) fn object(&self) -> Option<&Secret> {
        self.subject.secret.as_ref()
    }
}

/// Whether the workload may be restarted for `input`, as far as its template shows. Without `object`, the input's
/// own annotations are assumed to allow it.
pub(super) fn choice(
    controller: &Controller,
    input: &Input,
    object: Option<&Secret>,
    unannotated: bool,
) -> Choice {
    let is_used = || may_use(controller, input);
    match controller.policy.choice(input, object) {
        Choice::Named => Choice::Named,
        Choice::IfUsed if is_used() => Choice::IfUsed,
        Choice::Unstated if unannotated && is_used() => Choice::Unstated,
        _ => Choice::Excluded,
    }
}

/// Whether a round has to examine the workload for `input`. Any user can fail on its value, or need its halt.
pub(super) fn concerns(controller: &Controller, input: &Input) -> bool {
    may_use(controller, input) || choice(controller, input, None, false) != Choice::Excluded
}

fn may_use(controller: &Controller, input: &Input) -> bool {
    controller.uses.as_ref().is_none_or(|all| all.iter().any(|it| it.is_of(input.kind, &input.name)))
}

pub(super) struct Survey<'a> {
    pub(super) members: Vec<Member<'a>>,
    /// The inputs for which a pod is stale, or may turn out to be.
    pub(super) open: BTreeSet<Input>,
}

/// The controller's settings that a survey needs.
#[derive(Clone, Copy)]
pub(super) struct Terms<'o> {
    pub(super) options: &'o Options,
    pub(super) unannotated: bool,
    pub(super) probation: Duration,
    /// Whether one workload tries a value for the others.
    pub(super) is_ordered: bool,
    /// When this leader began to watch.
    pub(super) start: i64,
}

/// `objects` are those that have changed, and the others that a restart with downtime would deliver.
pub(super) fn of<'a>(
    inventory: &'a Inventory,
    objects: &[Proven],
    terms: Terms<'_>,
    record: impl Fn(&Controller) -> Record,
) -> Survey<'a> {
    let proven = pass(inventory, objects, &Missed::default(), terms, &record);
    match Some(Missed::find(&proven.members, objects, terms.start))
        .filter(|it| terms.is_ordered && !it.is_empty())
    {
        Some(missed) => pass(inventory, objects, &missed, terms, &record),
        None => proven,
    }
}

fn pass<'a>(
    inventory: &'a Inventory,
    changes: &[Proven],
    missed: &Missed,
    Terms { options, unannotated, probation, .. }: Terms<'_>,
    record: &dyn Fn(&Controller) -> Record,
) -> Survey<'a> {
    let (mut members, mut open) =
        (Vec::from_iter(Member::all(inventory, probation).into_values()), BTreeSet::new());
    let records = Vec::from_iter(members.iter().map(|it| record(it.controller)));
    // Workloads are annotated for Reloader because they do not read their files again.
    let read_once = Options { files_read_once: true, ..options.clone() };
    for proven @ Proven { input, subject, seen, is_early, .. } in changes {
        let halts = records.iter().filter_map(|it| it.pending.get(input)?.halt.as_ref());
        let mut halts = Vec::from_iter(halts.filter(|it| !it.provisional));
        halts.dedup();
        let [plain, annotated] = [options, &read_once].map(|options| {
            Evaluator::of(input.kind, inventory, options, &subject.key, subject.timeline.as_ref())
        });
        for (member, record) in members.iter_mut().zip(&records) {
            let halt = record.pending.get(input).and_then(|it| it.halt.as_ref());
            if halt.is_some_and(|it| it.is_outdated(&proven.differing(it, member))) {
                member.cured.insert(input.clone());
            }
            member.frozen.extend(seen.frozen.map(|time| (input.clone(), time)));
            let choice = choice(member.controller, input, subject.secret.as_ref(), unannotated);
            let implicit =
                |container: &str| (choice == Choice::Named).then(|| Use::implicit(input, container));
            let whole = implicit("");
            member.named.extend(whole.iter().map(Use::input));
            let uses =
                Vec::from_iter(member.uses().filter(|it| it.is_of(input.kind, &input.name)).chain(&whole));
            let (none, rewritten) = (BTreeMap::new(), proven.rewritten(member, record, &halts));
            let mut all = Vec::from_iter(uses.iter().flat_map(|usage| {
                let created = if usage.required().is_none() { &seen.created } else { &none };
                [&seen.changed, created, &rewritten]
                    .into_iter()
                    .flat_map(|times| member::key_changes(usage, times))
            }));
            let recorded = record.pending.get(input).map(|it| &it.change);
            let unseen = missed.of(input).unwrap_or(&none);
            let presumed = Vec::from_iter(uses.iter().flat_map(|usage| member::key_changes(usage, unseen)));
            // An earlier change that all its pods have is no reason to restart it for an unseen one.
            let is_unproven = all
                .iter()
                .chain(recorded)
                .all(|change| !presumed.is_empty() && member.live().all(|pod| change.changed < pod.created));
            all.extend(presumed);
            member.presumed.extend(is_unproven.then(|| input.clone()));
            let Some(last) = KeyChange::latest(all.iter().chain(recorded).cloned()) else { continue };
            let lacked = all.iter().filter(|it| member.live().any(|pod| pod.created <= it.changed));
            let last = last.with_earlier(lacked.chain(recorded).flat_map(KeyChange::all_keys));
            let is_latent = matches!(choice, Choice::Excluded | Choice::Unstated)
                && (unannotated || member.controller.policy.is_stated())
                && member.live().any(|pod| pod.created <= last.changed);
            member.latent.extend(is_latent.then(|| input.clone()));
            if choice == Choice::Excluded || (is_unproven && !missed.restarts(member)) {
                open.extend(halt.map(|_| input.clone()));
                member.incidental.insert(input.clone(), last);
                continue;
            }
            let evaluator = if choice == Choice::Unstated { &plain } else { &annotated };
            for pod in Vec::from_iter(member.live().filter(|pod| pod.created <= last.changed)) {
                let running = pod.containers.iter().filter(|(_, run)| matches!(run, Run::Running(_)));
                let unstated = Vec::from_iter(running.filter_map(|(container, _)| implicit(container)));
                for usage in pod.uses_of(input.kind, &input.name).into_iter().chain(&unstated) {
                    let mut holder = evaluator.infer(pod, usage);
                    holder.consumer.message += &format!(" ({} {})", input.kind.resource().kind, input.name);
                    member.add(&holder);
                    // A container that was starting during the change may turn out to be stale.
                    if holder.consumer.verdict == Verdict::Unknown
                        && holder.consumer.evidence == Evidence::SyncPeriod
                    {
                        open.insert(input.clone());
                    }
                }
            }
            for (key, time) in unseen.iter().filter(|(key, _)| proven.lacks(key)) {
                if member.asks_for(input, key) {
                    member.presume_removal(input, key, *time);
                }
            }
            member.latent.retain(|it| !member.stale.contains(it));
            if member.stale.contains(input) || record.inputs().any(|it| it == input) {
                member.is_early |= is_early;
                open.insert(input.clone());
            }
            member.changes.insert(input.clone(), last);
        }
        note_unproven(&mut members, input, &seen.changed);
    }
    for member in &mut members {
        member.incidental.retain(|input, _| open.contains(input));
        member.latent.retain(|input| open.contains(input));
    }
    Survey { members, open }
}

/// A later change of another key must not hide a failure on an earlier one that a restart would deliver too.
fn note_unproven(members: &mut [Member<'_>], input: &Input, changed: &BTreeMap<String, i64>) {
    let lacks = |it: &Member<'_>, key: &str, time: i64| {
        it.stale.contains(input) && it.asks_for(input, key) && it.live().any(|pod| pod.created <= time)
    };
    let mut unproven = changed.clone();
    unproven.retain(|key, time| {
        members.iter().any(|it| lacks(it, key, *time))
            && !members.iter().any(|it| it.works_since(input, key, *time))
    });
    for member in members {
        let Some(last) = member.change(input).cloned() else { continue };
        let earlier =
            unproven.iter().filter(|(key, time)| **time < last.changed && member.asks_for(input, key));
        let (keys, times): (Vec<String>, Vec<i64>) = earlier.map(|(key, time)| (key.clone(), *time)).unzip();
        let Some(first) = times.into_iter().min() else { continue };
        member.unproven_since.insert(input.clone(), first);
        let keys = last.all_keys().into_iter().chain(keys);
        if let Some(own) = member.changes.get_mut(input).or(member.incidental.get_mut(input)) {
            *own = last.with_earlier(keys);
        }
    }
}
