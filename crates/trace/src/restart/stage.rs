//! Where one workload stands, without regard to the others. Pure.
//!
//! | Its last restart | A newer value | Stage |
//! |---|---|---|
//! | none, or complete | | due if a pod is stale, and otherwise idle |
//! | rolling or failed | none | rolling or failed |
//! | rolling or failed | exists | due, as a repair unless it is healthy between two evictions; a probation ends first |
//! | reverted | none | due for eviction if that is allowed, and otherwise stuck |
//! | reverted | exists | due |

use std::fmt;
use std::time::Duration;

use coffer_runtime::api::ApiError;

use super::controller::{ONLY_POD, Obstacle};
use super::member::Member;
use super::progress::{self, Progress};
use super::record::{Attempt, Method};
use super::schedule::Invalid;
use crate::cluster::kinds::STATEFUL_SETS;
use crate::consumers::pod::Pod;
use crate::{Verdict, secret, text};

/// Seconds by which the time of a change may be ahead of the API server's.
const MAX_SKEW: i64 = 60;
/// The seconds of another workload's cooldown that are worth waiting for.
const BRIEF: u64 = 300;

/// What a rollout may do.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Rules {
    /// The start of the command that asks for it. `None` for automatic restarts.
    pub(super) asked_at: Option<i64>,
    /// Whether a command obeys restart windows too.
    pub(super) keeps_windows: bool,
    pub(super) spans_namespaces: bool,
    /// Whether the pods that have a change must work even if no other pod lacks it.
    pub(super) awaits_all: bool,
    pub(super) evict: bool,
    /// The workloads of one change that may roll at once, or 0 for all.
    pub(super) max_parallel: usize,
    /// The minimum time between two restarts of one workload.
    pub(super) cooldown: Duration,
    /// The minimum time between any two restarts.
    pub(super) interval: Duration,
}

#[derive(Clone)]
pub(super) enum Stage<'a> {
    Idle,
    /// A repair replaces an attempt that has not succeeded.
    Due {
        method: Method,
        is_repair: bool,
        deferral: Option<Deferral>,
    },
    /// With a description, and the pod to evict.
    Rolling(String, Option<&'a Pod>),
    Failed(String),
    Stuck(Hindrance, String),
}

impl Stage<'_> {
    /// Leaves its next step to the next round. The workload keeps its place.
    pub(super) fn postpone(&mut self) {
        match self {
            Self::Due { deferral, .. } => *deferral = Some(Deferral::Moment),
            Self::Rolling(_, pod) => *pod = None,
            Self::Idle | Self::Failed(_) | Self::Stuck(..) => {}
        }
    }
}

/// Why a workload cannot be restarted until somebody acts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Hindrance {
    /// Only evictions replace its pods.
    NeedsEviction,
    /// So they do, because its restart was undone.
    Reverted,
    /// An eviction would stop its only pod.
    OnlyPod,
    /// A restart would do harm, or an annotation is invalid.
    Blocked,
    /// It cannot be told whether new pods could start.
    Unknown,
    /// The same, because of a failed request that may succeed in the next round.
    Unanswered,
    /// The API server refused, or the restart had no effect.
    Rejected,
}

impl Hindrance {
    /// That of a check whose request has failed.
    pub(super) fn after(error: &ApiError) -> Self {
        if secret::may_pass(error.code, &error.reason) { Self::Unanswered } else { Self::Unknown }
    }
}

/// Why a restart cannot start yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Deferral {
    /// The change or another restart is too recent.
    Moment,
    /// With the seconds that are left.
    Cooldown(u64),
    /// It would refuse the first eviction.
    Budget,
    /// The workloads of a copy go first.
    Copy,
    /// With the start of the next one.
    Window(i64),
}

impl Deferral {
    /// A window or the end of a pause period can be weeks away, and a budget may never allow an eviction.
    pub(super) fn is_brief(self) -> bool {
        matches!(self, Self::Moment | Self::Cooldown(..=BRIEF) | Self::Copy)
    }
}

impl fmt::Display for Deferral {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Moment => formatter.write_str("it starts in a moment"),
            Self::Cooldown(_) => formatter.write_str("its last restart is too recent"),
            Self::Budget => formatter.write_str("its disruption budget allows no eviction"),
            Self::Copy => formatter.write_str("it waits for the workloads of a copy"),
            Self::Window(start) => write!(formatter, "its restart window opens at {}", text::time(*start)),
        }
    }
}

/// The stage, and the attempt that still matters. `recorded` is the last one that Coffer started.
pub(super) fn of<'a>(
    member: &Member<'a>,
    recorded: Option<&Attempt>,
    rules: &Rules,
) -> (Stage<'a>, Option<Attempt>) {
    let fresh = || match member.stale.is_empty() {
        true => (Stage::Idle, None),
        false => (due(member, rules, None, member.blamed.is_some() && member.suspect.is_none()), None),
    };
    let Some(mut attempt) = attempt(member, recorded) else { return fresh() };
    let progress = progress::of(member, &attempt, rules.evict);
    if attempt.method == Method::Eviction && progress::doubt(member, &attempt).is_some() {
        attempt.wanted = attempt.wanted.max(Some(member.controller.wanted));
    } else if member.live().any(|pod| attempt.started <= pod.created && member.reservation(pod).is_none()) {
        attempt.wanted = None;
    }
    let has_lost_successor = progress::has_lost_successor(member, &attempt);
    let newer = member.changes.iter().filter(|(_, it)| attempt.started <= it.changed).map(|(input, _)| input);
    let newer = Vec::from_iter(newer);
    // A new command tries once more what an earlier one could not achieve.
    let has_new_cause = !newer.is_empty() || Some(attempt.started) < rules.asked_at;
    // The pods of a running attempt receive every change. After a failure, the change of another input is no cure,
    // and must not be blamed for the next one.
    if (matches!(progress, Progress::Rolling(..)) || rules.asked_at.is_some()) && !has_lost_successor {
        let incidental = member.incidental.iter().filter(|(_, it)| attempt.started <= it.changed);
        attempt.inputs.extend(newer.iter().copied().chain(incidental.map(|(input, _)| input)).cloned());
    }
    let is_superseded = newer.iter().any(|input| attempt.inputs.contains(input));
    // A command that does not see its pods as stale must not take the attempt for complete. The controller does,
    // because it would otherwise count the workload as trying every later value.
    if has_lost_successor && rules.asked_at.is_some() && member.stale.is_empty() && !is_superseded {
        return (Stage::Idle, Some(attempt));
    }
    let is_healthy = || member.live().all(|pod| pod.health.trouble(member.now, Duration::ZERO).is_none());
    let is_at_rest = member.controller.wanted <= member.live().count()
        && (member.controller.is_updated || attempt.method != Method::Template);
    let stage = match progress {
        // Somebody may have reverted it because of the value, so it is the first to try again.
        Progress::Reverted if has_new_cause && rules.asked_at.is_some() => {
            match due(member, rules, None, false) {
                Stage::Due { method, deferral, .. } => Stage::Due { method, is_repair: true, deferral },
                stuck => stuck,
            }
        }
        Progress::Complete | Progress::Reverted if has_new_cause || member.stale.is_empty() => {
            return fresh();
        }
        Progress::Complete => {
            Stage::Stuck(Hindrance::Rejected, format!("after its restart, it is still {}", member.reason))
        }
        Progress::Reverted if rules.evict => due(member, rules, Some(Method::Eviction), false),
        Progress::Reverted => Stage::Stuck(
            Hindrance::Reverted,
            "its restart was reverted, probably by its owner or a GitOps tool, and is not repeated"
                .to_owned(),
        ),
        // Between two evictions, no pod is about to get the newer value, so it waits for its turn.
        Progress::Rolling(_, Some(_))
            if is_superseded && attempt.method == Method::Eviction && is_healthy() =>
        {
            return fresh();
        }
        // Nor is one during the probation, which has to show whether the earlier value works.
        Progress::Rolling(state, None) if is_at_rest && is_healthy() => Stage::Rolling(state, None),
        Progress::Rolling(..) | Progress::Failed(_) if is_superseded => {
            let waits = member.awaits_copy.is_some()
                && matches!(progress, Progress::Rolling(..))
                && progress::is_starting(member);
            let changed = member.changes.values().map(|it| it.changed).max();
            let is_urgent = matches!(progress, Progress::Failed(_))
                || member
                    .live()
                    .any(|pod| Some(pod.created) <= changed && progress::is_suffering(pod, member.now));
            let closed = closed_until(member, rules).ok().flatten().filter(|_| !is_urgent);
            match due(
                member,
                rules,
                Some(attempt.method).filter(|it| *it == Method::Eviction && rules.evict),
                true,
            ) {
                Stage::Due { method, is_repair, deferral } => {
                    let first = closed.map(Deferral::Window).or(waits.then_some(Deferral::Copy));
                    Stage::Due { method, is_repair, deferral: first.or(deferral) }
                }
                stage => stage,
            }
        }
        Progress::Failed(why) => Stage::Failed(why),
        Progress::Rolling(state, Some(_)) if !rules.evict => {
            Stage::Stuck(Hindrance::NeedsEviction, format!("its evictions are unfinished: {state}"))
        }
        Progress::Rolling(_, Some(_)) if member.controller.keeps_only_pod => {
            Stage::Stuck(Hindrance::OnlyPod, format!("{}; {ONLY_POD}", member.reason))
        }
        Progress::Rolling(state, next) => Stage::Rolling(state, next),
    };
    (stage, Some(attempt))
}

/// The recorded attempt, or a later restart by somebody else.
fn attempt(member: &Member<'_>, recorded: Option<&Attempt>) -> Option<Attempt> {
    let controller = member.controller;
    let is_effective = controller.obstacle.is_none_or(|it| it == Obstacle::Degraded);
    let restarted = controller.restarted_at.filter(|time| is_effective && *time <= member.now);
    if let Some(recorded) = recorded.filter(|it| it.started <= member.now + MAX_SKEW) {
        return Some(match restarted.filter(|time| recorded.started < *time) {
            Some(started) => Attempt::new(started, controller.method, recorded.inputs.clone()),
            None => recorded.clone(),
        });
    }
    let started = restarted?;
    let fails =
        |pod: &Pod| pod.health.trouble(member.now, Duration::ZERO).is_some_and(|it| it.0 == Verdict::Stale);
    let is_asked_and_fails = member.last_write.is_some_and(|time| time < started) && member.live().any(fails);
    let matters = |input: &_| {
        is_asked_and_fails
            || member.stale.contains(input)
            || controller.record.pending.get(input).is_some_and(|it| !it.delivered)
    };
    let delivered = member.changes.iter().filter(|(input, it)| it.changed < started && matters(input));
    let inputs = delivered.map(|(input, _)| input.clone()).collect();
    Some(Attempt::new(started, controller.method, inputs)).filter(|it| !it.inputs.is_empty())
}

/// Whether the controller can start a rolling restart of the workload without a long wait or anybody's help.
pub(super) fn can_scout(member: &Member<'_>) -> bool {
    let controller = member.controller;
    !controller.has_downtime
        && controller.obstacle.is_none()
        && controller.schedule.wave.is_ok()
        && matches!(controller.schedule.closed_until(member.now), Ok(None))
        && controller.policy.pause().is_none_or(|it| it.as_secs() <= BRIEF)
        && stuck_release(member).is_none()
}

/// Describes a StatefulSet whose controller waits for a pod that no value can repair. Its restart would try nothing.
fn stuck_release(member: &Member<'_>) -> Option<String> {
    let is_releasing = member.controller.resource == STATEFUL_SETS && !member.controller.is_updated;
    member.live().filter(|pod| is_releasing && !pod.health.has_images()).find_map(|pod| {
        let (_, symptom) =
            pod.health.trouble(member.now, Duration::ZERO).filter(|it| it.0 == Verdict::Stale)?;
        Some(format!("its release is stuck, so repair that first; pod {}: {symptom}", pod.name))
    })
}

/// The start of the next window, if a closed one applies.
fn closed_until(member: &Member<'_>, rules: &Rules) -> Result<Option<i64>, Invalid> {
    match rules.asked_at.is_none() || rules.keeps_windows {
        true => member.controller.schedule.closed_until(member.now),
        false => Ok(None),
    }
}

fn due<'a>(member: &Member<'a>, rules: &Rules, method: Option<Method>, is_repair: bool) -> Stage<'a> {
    let (controller, now, is_asked) = (member.controller, member.now, rules.asked_at.is_some());
    if controller.would_lose_only_pod() || (controller.keeps_only_pod && method == Some(Method::Eviction)) {
        let obstacle = controller.obstacle.map(|it| format!("{}; ", it.text())).unwrap_or_default();
        return Stage::Stuck(Hindrance::OnlyPod, format!("{}; {obstacle}{ONLY_POD}", member.reason));
    }
    // The unavailable pod of a repair is the one that a rolling update replaces first.
    let method = match controller.obstacle.filter(|it| !(is_repair && *it == Obstacle::Degraded)) {
        None => method.unwrap_or(controller.method),
        Some(obstacle) if rules.evict && (is_asked || obstacle != Obstacle::Paused) => Method::Eviction,
        Some(obstacle) => {
            return Stage::Stuck(Hindrance::NeedsEviction, format!("{}; {}", member.reason, obstacle.text()));
        }
    };
    if let Some(why) = stuck_release(member).filter(|_| !(is_repair || rules.evict)) {
        return Stage::Stuck(Hindrance::Blocked, why);
    }
    let window = if is_repair { Ok(None) } else { closed_until(member, rules) };
    let window = match controller.schedule.wave.and(window) {
        Ok(window) => window,
        Err(invalid) => return Stage::Stuck(Hindrance::Blocked, invalid.to_string()),
    };
    let changed = member.changes.values().map(|it| it.changed).max();
    if Some(now + MAX_SKEW) < changed {
        return Stage::Stuck(Hindrance::Unknown, "the change is dated in the future".to_owned());
    }
    let last = match method {
        Method::Eviction => member.pods.iter().map(|pod| pod.created).max(),
        Method::Template | Method::RestartAt => controller.restarted_at,
    };
    // Others wait for a workload that fails, and a pause period can last for days.
    let suffers = |input| member.takers(input).any(|pod| progress::is_suffering(pod, now));
    let fails = member.stale.iter().any(suffers) || is_repair && controller.stalled_at.is_some();
    let pause = controller.policy.pause().filter(|it| !fails || *it < rules.cooldown);
    let cooldown = pause.unwrap_or(rules.cooldown).as_secs();
    let is_broken = is_repair && controller.available < controller.wanted;
    let deferrals = [
        window.map(Deferral::Window),
        (member.awaits_copy.is_some() && !is_repair).then_some(Deferral::Copy),
        last.filter(|last| !is_asked && !is_broken && now.abs_diff(*last) < cooldown)
            .map(|last| Deferral::Cooldown(cooldown - now.abs_diff(last))),
        // Times have whole seconds. A second later, a new pod is provably younger than the change.
        ((member.is_early && !(is_asked && is_repair))
            || Some(now) <= changed
            || controller.restarted_at == Some(now))
        .then_some(Deferral::Moment),
    ];
    Stage::Due { method, is_repair, deferral: deferrals.into_iter().flatten().next() }
}
