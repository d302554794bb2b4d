//! What one workload needs, without regard to the others (invariant 1).
//!
//! | Its last restart | Status |
//! |---|---|
//! | none, and a pod is trying a value that it got otherwise | rolling or failed |
//! | none | due if a pod is stale, and otherwise idle |
//! | rolling without trouble | rolling, so that no probation is interrupted, except by a cut-over or an urgent rotation |
//! | in trouble, failed or stalled | due if there is a newer value, and otherwise as it is |
//! | reverted | due for a newer value, a new command or evictions, and otherwise stuck |

use std::collections::BTreeSet;

use coffer_inventory::input::Input;
use coffer_inventory::kinds::STATEFUL_SETS;
use coffer_inventory::workload::{Method, ONLY_POD, Obstacle};

use super::{Facts, attempts};
use crate::advice;
use crate::decision::{Decision, Hindrance, Rank, Status, Wait};
use crate::member::Member;
use crate::progress::{self, Progress};
use crate::reads::Read;
use crate::record::{Attempt, State, Values};
use crate::symptoms::{self, START_UP, seconds};

/// Seconds by which the time of a change may be ahead of the API server's.
const MAX_SKEW: i64 = 60;

/// The facts from which one workload's own need for a restart is decided.
struct Need<'a> {
    facts: &'a Facts<'a>,
    member: &'a Member<'a>,
    /// The workload's own attempts, which are its trials of new values that have not succeeded yet.
    own: Vec<&'a Attempt>,
    /// The objects for which it needs a restart.
    causes: BTreeSet<Input>,
    reason: String,
    /// Whether a pod is in trouble with a value that has been replaced since.
    is_urgent: bool,
}

/// One decision for each workload, without regard to the order of restarts. A workload that is due gets
/// [`Status::Start`], or the time that it waits for.
pub(super) fn of_all(facts: &Facts<'_>, attempts: &[Attempt]) -> Vec<Decision> {
    let mut needs = Vec::from_iter(facts.snapshot.members.iter().map(|it| Need::new(facts, it, attempts)));

    // Let rolling workloads try the values that one with downtime is about to get.
    let at_risk = needs.iter().filter(|it| !it.causes.is_empty() && it.member.risks_downtime());
    let mut untried = &at_risk.flat_map(|it| it.member.lacked()).collect::<Values>() - &facts.tried;
    untried.retain(|it| !facts.is_all_at_once(&it.input) && facts.policy.asked_at.is_none());
    for need in &mut needs {
        need.volunteer(&untried);
    }

    needs.iter().map(Need::decision).collect()
}

impl<'a> Need<'a> {
    fn new(facts: &'a Facts<'a>, member: &'a Member<'a>, attempts: &'a [Attempt]) -> Self {
        let own = Vec::from_iter(attempts.iter().filter(|it| it.is_of(&member.name)));
        let causes = member.stale.clone();
        let reason = member.reason.clone();
        let mut need = Self { facts, member, own: own.clone(), causes, reason, is_urgent: false };

        // A pod in trouble is restarted for a correction, because a crashing container would read that only after
        // its back-off, and a hung one never.
        for attempt in own.into_iter().filter(|it| !it.is_ignored && answers_for(member, it)) {
            let Some((pod, _)) = member.trouble(attempt) else { continue };
            let is_correction = |it: &&Read<'_>| {
                attempt.concerns(it.input) && (it.is_kept || attempt.started <= it.present.since)
            };
            for read in member.lacking().filter(|it| it.pod.name == pod.name).filter(is_correction) {
                need.add_cause(read);
                need.is_urgent = true;
            }
        }
        need
    }

    fn add_cause(&mut self, read: &Read<'_>) {
        if self.causes.is_empty() {
            self.reason = read.describe();
        }
        self.causes.insert(read.input.clone());
    }

    /// Adds a reason to restart this workload, if it can roll without downtime and so test the `untried` values before
    /// a workload that would stop all its pods gets them. It applies to writes from before the record, which otherwise
    /// cause no restart.
    fn volunteer(&mut self, untried: &Values) {
        let member = self.member;
        let controller = member.controller;
        if controller.has_downtime
            || controller.obstacle.is_some()
            || controller.schedule.closed_until(member.now) != Ok(None)
        {
            return;
        }

        for read in
            member.lacking().filter(|it| !it.lacks() && it.is_received && member.triggers.contains(it.input))
        {
            if read.lacked().any(|it| untried.contains(&it)) {
                self.add_cause(read);
            }
        }
    }

    fn is_cut_over(&self) -> bool {
        self.facts.is_cut_over(&self.causes)
    }

    /// Whether an urgent rotation has replaced what `attempt` is trying, so that its result is not worth waiting for.
    fn is_superseded(&self, attempt: &Attempt) -> bool {
        self.facts.policy.is_urgent_rotation() && self.has_newer_value(attempt)
    }

    fn has_present_value(&self, attempt: &Attempt) -> bool {
        attempt.values.iter().any(|it| self.facts.record.is_present(it))
    }

    /// Decides what the workload needs, regardless of the others, and gathers the facts by which restarts are ordered.
    ///
    /// `self.own` has the workload's attempts, and `self.causes` the Secrets and ConfigMaps for which it needs a
    /// restart.
    fn decision(&self) -> Decision {
        let Self { facts, member, .. } = *self;
        // Work out the status, and the attempt that it is about. `is_due` means that a new restart is to begin.
        let restarting = self.own.iter().copied().rfind(|it| it.restart.is_some());
        let (status, attempt) = match restarting {
            Some(attempt) => (self.during_restart(attempt), Some(attempt)),
            None => self.without_restart(),
        };
        let is_due = matches!(status, Status::Start(_) | Status::Waiting(_));

        // Unless a new restart is due, the decision is also about the objects of the attempt in progress.
        let mut inputs = self.causes.clone();
        match attempt.filter(|_| !is_due) {
            Some(Attempt { restart: Some(restart), .. }) => inputs.extend(restart.inputs.iter().cloned()),
            other => inputs.extend(other.into_iter().flat_map(Attempt::inputs).cloned()),
        }

        // A repair is a restart, due or running, of a workload whose earlier attempt has failed or is in trouble.
        let has_failure = self.own.iter().any(|it| it.halts() && self.has_present_value(it));
        let is_failing = attempt.is_some_and(|it| it.trouble.is_some() && !it.is_ignored);
        let is_repair = match is_due {
            true => self.is_urgent || has_failure || is_failing,
            false => has_failure && restarting.is_some_and(Attempt::is_running),
        };

        // A restart is risky if it stops all pods for values with which no pod has worked yet.
        let untried = &member.lacked() - &facts.tried;
        let is_risky = member.risks_downtime() && !untried.is_empty();

        let has_work = self.has_work(&status, restarting, is_due);
        let is_troubled = advice::crash(member.live(), facts.now).is_some()
            || member.live().any(|pod| pod.health.is_down() && pod.created + START_UP <= facts.now);

        Decision {
            workload: member.controller.object.clone(),
            inputs,
            reason: self.reason.clone(),
            // Whether this command or controller is responsible for the restart.
            is_selected: !self.causes.is_empty() || attempt.is_some_and(|it| answers_for(member, it)),
            has_failed: attempt.is_some_and(Attempt::halts)
                && matches!(status, Status::Failed(_) | Status::Stuck(Hindrance::Reverted, _)),
            is_repair,
            is_cut_over: self.is_cut_over(),
            has_work,
            // The lowest rank restarts first.
            rank: Rank {
                can_wait: !is_repair || (is_risky && !self.is_urgent),
                wave: member.controller.schedule.wave.unwrap_or_default(),
                is_risky,
                is_troubled,
                restarted: member.controller.restarted_at,
            },
            // Other namespaces recognize the untried values by these.
            digests: untried.iter().filter_map(|it| facts.digests.get(it).copied()).collect(),
            // A canary restarts without downtime, so it can try the values for a workload that cannot.
            is_canary: !member.controller.has_downtime
                && !self.causes.is_empty()
                && (is_due || attempt.is_none_or(|it| !it.is_ignored)),
            untried,
            status,
        }
    }

    /// Whether Coffer has to evict stale pods, restart the workload again, or remove a pod that obstructs its rollout.
    /// `restarting` is the attempt whose restart has not ended, and `is_due` means that a new restart is to begin.
    fn has_work(&self, status: &Status, restarting: Option<&Attempt>, is_due: bool) -> bool {
        let evicts = match (status, restarting.and_then(|it| it.restart.as_ref())) {
            (Status::Start(method), _) => *method == Method::Eviction,
            (_, Some(it)) => it.method == Method::Eviction,
            _ => true,
        };
        let started = restarting.filter(|_| !is_due).map_or(self.facts.now, |it| it.started);
        let has_newer = !is_due && restarting.is_some_and(|it| self.has_newer_value(it));
        (evicts && !self.causes.is_empty()) || has_newer || progress::is_obstructed(self.member, started)
    }

    /// The status of a workload with no restart under way, and the attempt that the status is about, if any.
    fn without_restart(&self) -> (Status, Option<&'a Attempt>) {
        let Self { facts, member, .. } = *self;

        // A pod may be trying a value that it got otherwise, or may have failed with it.
        let is_open = |it: &&Attempt| (it.is_running() && !self.is_superseded(it)) || it.halts();
        let open = self.own.iter().copied().rev().filter(is_open);
        for attempt in open.filter(|it| !(self.is_urgent || self.is_cut_over()) && self.has_present_value(it))
        {
            let unproven = |pod| symptoms::unproven(pod, facts.policy.probation, facts.now);
            if let Some(state) = member.trying(attempt).into_iter().find_map(unproven) {
                return (
                    self.unless_failed(attempt, format!("it has the change already; {state}")),
                    Some(attempt),
                );
            }
        }

        // A release that has begun since the change delivers it without a restart.
        let changed = self.lacking().map(|it| it.present.since).max();
        let is_replaced = member.controller.is_releasing
            && advice::crash(member.live(), facts.now).is_none()
            && member.live().any(|pod| changed < Some(pod.created) && facts.now < pod.created + START_UP);
        let status = match self.causes.is_empty() || member.controller.wanted == 0 {
            true => Status::Idle,
            false if is_replaced => Status::Rolling("a release is replacing its pods".to_owned()),
            false => self.due(None),
        };
        (status, None)
    }

    /// The status of a workload whose `attempt` has a restart that has not ended. The workload keeps rolling, is stuck
    /// or has failed, or is due for another restart.
    fn during_restart(&self, attempt: &Attempt) -> Status {
        let Self { facts: Facts { policy, .. }, member: workload, .. } = *self;
        let progress =
            attempts::progress(self.facts, workload, attempt).filter(|_| attempt.state != State::Starting);
        let Some(progress) = progress else { return Status::Rolling("restarting".to_owned()) };

        // Another restart needs a stale pod, and either a value or a command that is newer than this restart.
        let is_stale = !self.causes.is_empty();
        let has_newer_value = self.has_newer_value(attempt);
        let is_asked_again = is_stale && Some(attempt.started) < policy.asked_at;
        // A restart by evictions is repeated by evictions.
        let evictions =
            attempt.restart.as_ref().map(|it| it.method).filter(|it| *it == Method::Eviction && policy.evict);

        // Only a command or controller that restarts the workload for one of the attempt's objects evicts its pods.
        let is_responsible = answers_for(workload, attempt);
        // A pod is in trouble with a value that has been replaced since.
        let needs_correction = self.is_urgent;

        // `Rolling` has a pod if that can be evicted now. `self.due` asks for a new restart, optionally by a method.
        match progress {
            // The restart is over. It is repeated only for something newer, or by evictions if it was undone.
            Progress::Complete | Progress::Reverted if has_newer_value || is_asked_again => self.due(None),
            Progress::Complete => {
                Status::Stuck(Hindrance::Rejected, format!("after its restart, it is still {}", self.reason))
            }
            Progress::Reverted => match &attempt.trouble {
                Some(trouble) => Status::Stuck(
                    Hindrance::Reverted,
                    format!("it was rolled back before it had worked: {trouble}"),
                ),
                None if policy.evict && is_stale => self.due(Some(Method::Eviction)),
                None => Status::Stuck(
                    Hindrance::Reverted,
                    "its restart was reverted, probably by its owner or a GitOps tool, and is not repeated"
                        .to_owned(),
                ),
            },
            // A newer value starts it again after a failure, or between two evictions. It interrupts any other rollout
            // only in a rotation whose old value is about to stop working, for a correction, in a cut-over or after a
            // stall.
            Progress::Failed(_) | Progress::Rolling(_, Some(_)) if has_newer_value => self.due(evictions),
            Progress::Rolling(..) if self.is_superseded(attempt) => self.due(evictions),
            Progress::Rolling(..)
                if has_newer_value
                    && (needs_correction || self.is_cut_over() || attempt.state == State::Stalled) =>
            {
                self.due(evictions)
            }
            // Otherwise, report where the restart stands, or evict the next pod.
            Progress::Failed(why) => Status::Failed(why + advice::hazard(workload)),
            Progress::Rolling(state, Some(_)) if !policy.evict && is_responsible => {
                Status::Stuck(Hindrance::NeedsEviction, format!("its evictions are unfinished: {state}"))
            }
            Progress::Rolling(_, Some(_)) if workload.controller.keeps_only_pod => {
                Status::Stuck(Hindrance::OnlyPod, format!("{}; {ONLY_POD}", self.reason))
            }
            Progress::Rolling(progress, Some(pod)) if is_responsible => {
                Status::Evict { pod: pod.name.clone(), progress }
            }
            Progress::Rolling(state, _) if attempt.state == State::Stalled => Status::Stalled(state),
            Progress::Rolling(state, _) => self.unless_failed(attempt, state),
        }
    }

    /// The status `Rolling(state)`, unless `attempt` has failed and its troubled pod is down. While that pod is up,
    /// it may be recovering.
    fn unless_failed(&self, attempt: &Attempt, state: String) -> Status {
        match self.member.trouble(attempt) {
            Some((pod, why)) if attempt.state == State::Failed && pod.health.is_down() => Status::Failed(why),
            _ => Status::Rolling(state),
        }
    }

    /// Whether the workload needs a restart for a change that came after `attempt` began. After a failure, only a
    /// change of the attempt's own objects counts: another one is no cure, and must not be blamed for the next
    /// failure.
    fn has_newer_value(&self, attempt: &Attempt) -> bool {
        let is_stuck = attempt.halts() && self.has_present_value(attempt);
        let counts = |input: &Input| attempt.concerns(input) || (!is_stuck && self.causes.contains(input));
        let mut newer = self.member.reads.iter().filter(|it| attempt.started <= it.present.since);
        !self.causes.is_empty() && newer.any(|it| counts(it.input))
    }

    fn lacking(&self) -> impl Iterator<Item = &Read<'a>> {
        self.member.lacking().filter(|it| self.causes.contains(it.input))
    }

    /// The status of a workload that needs a restart: it starts, waits for a time, or is stuck until a person acts. It
    /// chooses the method of the restart unless `method` is given.
    ///
    /// `self.is_urgent` means that the restart is a correction: a pod is in trouble with a value that has been replaced
    /// since.
    fn due(&self, method: Option<Method>) -> Status {
        let Self { facts: Facts { policy, now, .. }, member, reason, is_urgent, .. } = self;
        let controller = member.controller;
        // Evicting a workload's only pod causes downtime, which an annotation has to accept.
        if controller.would_lose_only_pod() || (controller.keeps_only_pod && method == Some(Method::Eviction))
        {
            let obstacle = controller.obstacle.map(|it| format!("{}; ", it.text())).unwrap_or_default();
            return Status::Stuck(Hindrance::OnlyPod, format!("{reason}; {obstacle}{ONLY_POD}"));
        }

        // Choose the method. An obstacle, such as `OnDelete`, leaves only evictions, and only a command evicts the pods
        // of a paused workload. `Degraded` means that a pod is unavailable. That does not hinder a correction, because
        // a rolling update replaces that pod first.
        let method = match controller.obstacle.filter(|it| !(*is_urgent && *it == Obstacle::Degraded)) {
            None => method.unwrap_or(controller.method),
            Some(obstacle) if policy.evict && (policy.asked_at.is_some() || obstacle != Obstacle::Paused) => {
                Method::Eviction
            }
            Some(obstacle) => {
                return Status::Stuck(Hindrance::NeedsEviction, format!("{reason}; {}", obstacle.text()));
            }
        };

        // A StatefulSet's controller waits for a pod that cannot pull its image, so a restart would try nothing.
        if controller.resource == STATEFUL_SETS
            && !(controller.is_updated || *is_urgent || policy.evict)
            && let Some(why) = member.live().find_map(|pod| symptoms::failed_pull(pod, *now))
        {
            return Status::Stuck(
                Hindrance::Blocked,
                format!("its release has stalled, so repair that first; {why}"),
            );
        }

        // The start of the next restart window, if it is closed. A correction and a cut-over do not wait for it.
        let window = if policy.keeps_windows && !is_urgent && !self.is_cut_over() {
            controller.schedule.closed_until(*now)
        } else {
            Ok(None)
        };

        // Start, unless the annotation for the wave or the window is invalid, the change is dated in the future, the
        // window is closed, or a cooldown or delay has yet to pass.
        match controller.schedule.wave.and(window) {
            Err(invalid) => Status::Stuck(Hindrance::Blocked, invalid.to_string()),
            _ if self.lacking().any(|it| now + MAX_SKEW < it.present.since) => {
                Status::Stuck(Hindrance::Unknown, "the change is dated in the future".to_owned())
            }
            Ok(Some(start)) => Status::Waiting(Wait::Window(start)),
            Ok(None) => self.pause(method).map_or(Status::Start(method), Status::Waiting),
        }
    }

    /// The wait that has to pass before a restart by `method`, if any: the cooldown after the workload's last restart,
    /// or the delay in which further changes are collected.
    fn pause(&self, method: Method) -> Option<Wait> {
        let Self { facts: &Facts { policy, now, .. }, member, .. } = *self;
        let last = match method {
            Method::Eviction => member.pods.iter().map(|pod| pod.created).max(),
            Method::Template | Method::RestartAt => member.controller.restarted_at,
        };
        let last = last.filter(|it| *it <= now).unwrap_or_default();

        // A pause period can last for days, which is too long for pods that are failing.
        let suffers = self.lacking().any(|it| symptoms::trouble(it.pod, now).is_some());
        let pause = member.controller.policy.pause().filter(|it| !suffers || *it < policy.cooldown);
        let rested = last + seconds(pause.unwrap_or(policy.cooldown));
        if now < rested && policy.asked_at.is_none() && !self.is_urgent && !self.is_cut_over() {
            return Some(Wait::Cooldown(rested));
        }

        let delay = if self.is_cut_over() { 0 } else { seconds(policy.delay) };
        let collected = self.lacking().map(|it| it.first_change(last) + delay).min();
        // Times have whole seconds. A second later, a new pod is provably younger than the change.
        let times = self.lacking().map(|it| it.present.since).chain([last]).map(|time| time + 1);
        times.chain(collected).max().filter(|end| now < *end && !policy.is_dry_run).map(Wait::Delay)
    }
}

/// Whether this command or controller is responsible for `attempt`, because it restarts the workload for one of the
/// attempt's inputs.
fn answers_for(member: &Member<'_>, attempt: &Attempt) -> bool {
    attempt.inputs().any(|it| member.triggers.contains(it))
}
