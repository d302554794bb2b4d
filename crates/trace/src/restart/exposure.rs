//! A change that has reached a workload without a restart, as after a drain, a release or the restart of a container. Pure.
//!
//! Until one of the pods that have it works, it counts as a restart that is under way, and it can fail as one does.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::member::Member;
use super::onset::Onsets;
use super::progress::{GRACE, SLOW, START_UP};
use super::record::Attempt;
use super::stage::Stage;
use crate::consumers::pod::Pod;
use crate::{Input, Verdict};

pub(super) struct Exposure {
    /// What those pods amount to. Only its changes are recorded.
    pub(super) attempt: Attempt,
    /// Describes one that crashes. A slow one is no doubt, because drains and autoscalers often remove those.
    pub(super) doubt: Option<String>,
    /// Whether one crashes or has hung on an earlier value, and has yet to read the last.
    pub(super) is_behind: bool,
}

/// Only the inputs that `matter` are considered.
pub(super) fn of<'a>(
    member: &Member<'a>,
    matter: impl Fn(&Input) -> bool,
    onsets: &mut Onsets,
) -> Option<(Stage<'a>, Exposure)> {
    if let Some(imminent) = imminent(member, &matter) {
        return Some(imminent);
    }
    let (mut inputs, mut troubled, mut behind) = (BTreeSet::new(), BTreeMap::new(), BTreeSet::new());
    for (input, change) in member.changes.iter().chain(&member.incidental) {
        if !matter(input) || Some(change.changed) < member.proven(input) {
            continue;
        }
        for pod in member.takers(input).filter(|pod| pod.health.has_images()) {
            let is_old = pod.created < change.changed;
            // The start of a run would move with each crash.
            let reached = if is_old { change.changed + 1 } else { pod.created };
            let (first, read) = (
                member.unproven_since.get(input).copied().unwrap_or(change.changed),
                member.last_read(pod, input),
            );
            if pod.created < first && onsets.was_failing(pod, first, member.now) {
                continue;
            }
            if read < reached {
                if read <= first || pod.health.trouble(member.now, Duration::ZERO).is_none() {
                    continue;
                }
                behind.insert(&pod.name);
            }
            // The removal of a key has no time, so a pod can be stale although it is newer than the last known change.
            if member.outdated.contains(&(pod.name.as_str(), input.clone()))
                && pod.health.trouble(member.now, Duration::ZERO).is_none()
                && !member.is_mixed(input)
            {
                continue;
            }
            if let Some((verdict, symptom)) = member.reservation(pod) {
                inputs.insert(input.clone());
                let known = troubled.entry(&pod.name).or_insert((pod, verdict, symptom, reached));
                known.3 = reached.max(known.3);
            }
        }
    }
    let Some(started) = troubled.values().map(|(.., reached)| *reached).min() else {
        let is_untried = |input: &Input, changed: i64| {
            member.proven(input) <= Some(changed)
                && member.takers(input).any(|pod| is_coming(pod, member.now))
        };
        return upcoming(member, |input, changed| matter(input) && is_untried(input, changed));
    };
    let (pod, verdict, symptom, reached) =
        troubled.into_values().max_by_key(|(pod, verdict, ..)| (*verdict, -pod.created))?;
    // The last value may be the correction, which a crashing container reads only after its back-off.
    let is_behind = behind.contains(&pod.name);
    let is_final = verdict == Verdict::Stale && !is_behind;
    let limit = if is_final { GRACE } else { member.controller.deadline };
    let state = format!("pod {}, which has the change: {symptom}", pod.name);
    let doubt = (verdict == Verdict::Stale).then(|| state.clone());
    // A pod that has worked for long gets the same time for a passing fault. A second crash with the change is none,
    // and a pod that is ready between its crashes would get that time again until its back-off is longer.
    let loops = verdict == Verdict::Stale
        && reached == pod.created
        && pod.health.exits.iter().any(|it| it.is_short() && 0 < it.restarts);
    let since = pod.readiness_changed.filter(|_| !loops).map_or(reached, |it| it.max(reached));
    let has_failed = since + limit <= member.now && pod.health.is_down();
    let stage = if has_failed { Stage::Failed(state) } else { Stage::Rolling(state, None) };
    let attempt = Attempt::new(started, member.controller.method, inputs);
    Some((
        stage,
        Exposure { attempt, doubt, is_behind: is_behind && (verdict == Verdict::Stale || has_failed) },
    ))
}

/// A workload without a started pod is down already, and its next pod gets the changes. Each step on the way has a
/// time limit, so that a workload which cannot start holds no other for long.
fn imminent<'a>(member: &Member<'a>, matter: impl Fn(&Input) -> bool) -> Option<(Stage<'a>, Exposure)> {
    let (controller, now) = (member.controller, member.now);
    if controller.wanted == 0 || !member.live().all(|pod| is_coming(pod, now)) {
        return None;
    }
    let is_next = |changed: i64| match member.pods.iter().rfind(|pod| !pod.finished) {
        _ if member.live().next().is_some() => true,
        Some(leaving) => leaving.created <= changed && !leaving.lingers(now),
        None => controller.is_observed && controller.refusal.is_none() && now < changed + START_UP,
    };
    upcoming(member, |input, changed| matter(input) && is_next(changed))
}

/// Whether the pod has yet to start, and is not late.
fn is_coming(pod: &Pod, now: i64) -> bool {
    let fails = pod.health.trouble(now, Duration::ZERO).is_some_and(|it| it.0 == Verdict::Stale);
    !pod.health.has_images()
        && !fails
        && now < pod.created + if pod.node.is_empty() { SLOW } else { START_UP }
}

/// The changes that a pod `gets` once it starts. They are passed with their times.
fn upcoming<'a>(member: &Member<'a>, gets: impl Fn(&Input, i64) -> bool) -> Option<(Stage<'a>, Exposure)> {
    let changes =
        member.changes.iter().chain(&member.incidental).filter(|(input, it)| gets(input, it.changed));
    let inputs = Some(BTreeSet::from_iter(changes.map(|it| it.0.clone()))).filter(|it| !it.is_empty())?;
    let state = "its next pod gets the change, and has yet to start".to_owned();
    // A start that moved with each round would be later than the run that ends a halt.
    let changed = inputs.iter().filter_map(|it| member.change(it)).map(|it| it.changed + 1).max();
    let created = member.live().filter(|pod| is_coming(pod, member.now)).map(|pod| pod.created).min();
    let started = created.and(created.max(changed)).unwrap_or(member.now);
    let attempt = Attempt::new(started, member.controller.method, inputs);
    Some((Stage::Rolling(state, None), Exposure { attempt, doubt: None, is_behind: false }))
}
