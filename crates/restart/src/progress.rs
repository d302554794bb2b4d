//! How far one restart has come. Pure. The first row that applies decides.
//!
//! | Condition | Progress |
//! |---|---|
//! | a pod that was created for it fails, and is 30 s old | failed |
//! | its pods are ready, but none has been so for the probation | rolling |
//! | the template is back as it was, its rollout is over, the new pods work, and stale ones remain | reverted |
//! | no stale pod remains, and the wanted pods are available and past their probation | complete |
//! | Coffer replaces the pods, and a scale-down has removed the only successor before it worked | failed |
//! | Coffer replaces the pods, and the previous one has a healthy successor | the next pod can be evicted |
//! | evictions are allowed, and a StatefulSet's controller waits for an old pod that does not work | that pod can be evicted |
//! | they are not, and that pod keeps running with an old value, or has it from an init container | failed |
//! | no pod has been created within the workload's deadline | failed |
//! | otherwise | rolling |

use std::time::Duration;

use coffer_inventory::kinds::STATEFUL_SETS;
use coffer_inventory::pod::{Pod, health};
use coffer_inventory::text::span;
use coffer_inventory::verdict::Verdict;
use coffer_inventory::workload::Method;
use coffer_types::terminal::count;

use crate::member::Member;
use crate::record::{Attempt, Restart};
use crate::symptoms::{self, GRACE, SLOW, START_UP};

pub(crate) enum Progress<'a> {
    Complete,
    Reverted,
    Failed(String),
    /// The restart is under way. It has a description, and the pod that can be evicted now, if any.
    Rolling(String, Option<&'a Pod>),
}

/// How far a `restart` of the workload `member` has come since it began at the Unix time `started`: complete, reverted,
/// failed or still rolling. A rolling one names the pod that Coffer can evict now, if any.
///
/// Without a `probation`, the new pods only have to become available. `may_evict` allows the eviction of a pod that
/// holds up a StatefulSet's own rollout. `member.controller` is the workload's spec and status, in which `wanted` is
/// the number of replicas and `is_updated` means that its pods are of the present template.
pub(crate) fn of<'a>(
    member: &Member<'a>,
    started: i64,
    restart: &Restart,
    probation: Option<Duration>,
    may_evict: bool,
) -> Progress<'a> {
    let controller = member.controller;
    let now = member.now;
    let outdated = member.outdated(&restart.inputs);
    let by_template = restart.method == Method::Template;
    // A pod is behind if it has an old value and this restart has not replaced it yet.
    let is_behind = |pod: &Pod| {
        outdated.contains(pod.name.as_str())
            && (pod.created < started || (by_template && pod.restarted_at != controller.restarted_at))
    };
    let behind_count = member.live().filter(|pod| is_behind(pod)).count();
    // `trouble` describes a pod that is not healthy, and `unproven` one that has not stayed ready for the probation.
    let trouble = |pod: &Pod| trouble(pod, probation, now);
    let unproven = |pod: &Pod| symptoms::unproven(pod, probation?, now);

    // A new pod that still fails after a grace period fails the restart. For health, the verdict `Stale` means failed.
    let troubled =
        member.live().filter(|pod| started <= pod.created).filter_map(|pod| Some((pod, trouble(pod)?)));
    let worst = troubled.max_by_key(|(pod, (verdict, _))| (*verdict, -pod.created));
    let symptom = worst.as_ref().map(|(pod, (_, symptom))| format!("pod {}: {symptom}", pod.name));
    if worst.is_some_and(|(pod, (verdict, _))| verdict == Verdict::Stale && pod.created + GRACE <= now) {
        return Progress::Failed(symptom.unwrap_or_default());
    }

    // The restart goes no further until a new pod has passed the probation.
    let new_pods = || member.live().filter(|pod| started <= pod.created);
    // A pod that was being replaced at the start is trying the value too.
    let is_early_replacement =
        |pod: &Pod| restart.method == Method::Eviction && !is_behind(pod) && !pod.health.is_down();
    let mut trying = member.live().filter(|pod| started <= pod.created || is_early_replacement(pod));
    if symptom.is_none()
        && !new_pods().any(|pod| unproven(pod).is_none())
        && let Some(why) = trying.find_map(unproven)
    {
        return Progress::Rolling(why, None);
    }

    // The restart was undone if the workload no longer has its timestamp, as after a rollback.
    let is_undone = restart.method == controller.method && controller.restarted_at < Some(started);
    if is_undone && 0 < behind_count && symptom.is_none() && (controller.is_updated || !by_template) {
        return Progress::Reverted;
    }

    // The restart is complete once no pod is behind, and enough are healthy and available.
    let done_count = member.live().filter(|pod| !is_behind(pod) && trouble(pod).is_none()).count();
    let is_available = symptom.is_none() && controller.wanted <= controller.available;
    if behind_count == 0
        && controller.wanted <= done_count
        && is_available
        && (controller.is_updated || !by_template)
    {
        return Progress::Complete;
    }

    // Pods remain to be replaced. Find out whether Coffer has to evict one.
    let mut state = format!(
        "{} of {} replaced and ready",
        done_count.min(controller.wanted),
        count(controller.wanted, "pod")
    );
    state.extend(symptom.iter().chain(&controller.refusal).map(|symptom| format!("; {symptom}")));
    // A pod is replaced only while no new one is in trouble, and none is absent or terminating. A StatefulSet may
    // lack pods, because it does not create those after one that does not work.
    let may_replace = symptom.is_none()
        && (controller.wanted <= member.pods.len() || controller.resource == STATEFUL_SETS)
        && member.pods.iter().all(|pod| !pod.terminating);
    // An old pod that is down is evicted first. A StatefulSet's controller would otherwise wait for it.
    let broken =
        member.live().filter(|pod| may_replace && is_broken(pod, started)).min_by_key(|pod| ordinal(pod));

    // In a restart by evictions, Coffer picks each pod. It takes a healthy one only while all replicas are available.
    // In any other restart, it evicts only a broken pod for which a StatefulSet's controller is waiting.
    if restart.method == Method::Eviction {
        let is_at_full_strength = is_available && controller.wanted <= member.pods.len();
        // As a StatefulSet's controller does, start at the last pod.
        let healthy = member.live().filter(|pod| may_replace && is_at_full_strength && is_behind(pod));
        let healthy = healthy.max_by_key(|pod| ordinal(pod));
        if healthy.is_some() && has_lost_successor(member, started, restart) {
            let why = "it was scaled down before a new pod had worked; to try the present value, delete another pod";
            return Progress::Failed(why.to_owned());
        }
        if let Some(pod) = broken.or(healthy) {
            return Progress::Rolling(state, Some(pod));
        }
    } else if let Some(pod) =
        broken.filter(|_| controller.resource == STATEFUL_SETS && !controller.is_updated)
    {
        if may_evict {
            return Progress::Rolling(state, Some(pod));
        }
        state += &format!("; unless the old pod {} becomes ready, only an eviction replaces it", pod.name);
        let is_stuck =
            outdated.contains(pod.name.as_str()) && cannot_recover(member, pod, restart, probation);
        if is_stuck && started + SLOW <= now {
            return Progress::Failed(format!("{state}: run coffer restart with --evict"));
        }
    }

    // The restart fails if its controller has given up, or if no pod was created within the deadline.
    if Some(started) <= controller.stalled_at || controller.deadline < idle_time(member, started, restart) {
        return Progress::Failed(format!("no progress within {}: {state}", span(controller.deadline)));
    }
    Progress::Rolling(state, None)
}

/// The verdict on a pod that is not healthy, and its symptom. If the restart has a `probation`, a pod without a
/// readiness probe is unknown for its first seconds.
fn trouble(pod: &Pod, probation: Option<Duration>, now: i64) -> Option<(Verdict, String)> {
    pod.health.trouble(now, probation.map_or(Duration::ZERO, |_| health::PROBATION))
}

/// Whether an old `pod` that does not work will never read the new values, because it hangs, or because it keeps the
/// old ones across its crashes.
fn cannot_recover(member: &Member<'_>, pod: &Pod, restart: &Restart, probation: Option<Duration>) -> bool {
    let verdict = trouble(pod, probation, member.now).map(|(verdict, _)| verdict);
    let hangs = verdict == Some(Verdict::Unknown)
        && pod.steady_since().is_some_and(|since| since + GRACE <= member.now);
    let crashes = verdict == Some(Verdict::Stale);

    // A container that crashes gets the new value at its next start, but an init container does not run again.
    let stale_reads =
        || member.lacking().filter(|read| read.pod.name == pod.name && restart.inputs.contains(read.input));
    let keeps_old_value = stale_reads().next().is_some() && stale_reads().all(|read| read.is_kept);
    hangs || crashes && keeps_old_value
}

/// Whether the restart of `attempt` has been idle for a while, with no pod that is trying its values or is about
/// to.
pub(crate) fn is_stalled(member: &Member<'_>, attempt: &Attempt, probation: Duration) -> bool {
    let Some(restart) = &attempt.restart else { return false };
    let now = member.now;
    let is_trying = |pod: &Pod| match pod.health.has_images() {
        true => symptoms::unproven(pod, probation, now).is_some(),
        false => symptoms::is_coming(pod, now),
    };
    let is_leaving = |pod: &&Pod| pod.terminating && pod.silence.is_none() && !pod.lingers(now);
    let is_obstacle =
        |pod: &&Pod| pod.silence.is_some() || pod.lingers(now) || symptoms::failed_pull(pod, now).is_some();
    let has_cause = member.controller.refusal.is_some() || member.pods.iter().any(is_obstacle);

    let is_moving = member.trying(attempt).into_iter().any(is_trying) || member.pods.iter().any(is_leaving);
    let limit = if has_cause { GRACE } else { START_UP };
    !is_moving && limit <= idle_time(member, attempt.started, restart)
}

/// Whether a scale-down may have removed the pod that was trying the value. It may have been failing.
pub(crate) fn has_lost_successor(member: &Member<'_>, started: i64, restart: &Restart) -> bool {
    Some(member.controller.wanted) < restart.wanted && member.live().all(|pod| pod.created < started)
}

/// Whether a StatefulSet's controller may be waiting for an old pod, so that the restart has not really begun.
pub(crate) fn is_obstructed(member: &Member<'_>, started: i64) -> bool {
    member.controller.resource == STATEFUL_SETS && member.live().any(|pod| is_broken(pod, started))
}

fn is_broken(pod: &Pod, started: i64) -> bool {
    pod.created < started && pod.health.is_down()
}

/// The seconds since a restart last made progress: its start, its last eviction or the creation of a pod.
fn idle_time(member: &Member<'_>, started: i64, restart: &Restart) -> i64 {
    let resumed = started + i64::from(restart.resumed.unwrap_or_default());
    member.now - member.pods.iter().map(|pod| pod.created).fold(resumed, i64::max)
}

/// A key that sorts a StatefulSet's pods by the number at the end of their names.
fn ordinal(pod: &Pod) -> (usize, &str) {
    (pod.name.len(), &pod.name)
}
