//! Reports automatic restarts through events, the log, metrics and a listener.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use coffer_inventory::watch::Phase;
use coffer_runtime::events::{Recorder, Severity};
use coffer_runtime::metrics::{Family, Registry};
use parking_lot::Mutex;
use serde::Serialize;

use crate::decision::{Decision, Hindrance, Status, Wait};
use crate::engine::Round;
use crate::member::Member;
use crate::observe::Snapshot;
use crate::symptoms::START_UP;

/// What has happened to a workload. Each name is also the reason of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum Reason {
    /// Its restart has begun.
    Restarted,
    /// It waits for its window, for a lower wave that cannot move, for a disruption budget, or for another namespace.
    RestartPostponed,
    /// It is stale, but a restart would not work or would do harm.
    RestartSkipped,
    /// The API server rejected its restart, or that has failed for a reason that holds no other workload.
    RestartFailed,
    /// Somebody undid its restart.
    RestartReverted,
    /// Its new pods did not become available, so the change goes no further.
    RestartHalted,
    /// A new pod is still not ready, and holds the other workloads of its change.
    RestartSlow,
}

impl Reason {
    fn name(self) -> &'static str {
        match self {
            Self::Restarted => "Restarted",
            Self::RestartPostponed => "RestartPostponed",
            Self::RestartSkipped => "RestartSkipped",
            Self::RestartFailed => "RestartFailed",
            Self::RestartReverted => "RestartReverted",
            Self::RestartHalted => "RestartHalted",
            Self::RestartSlow => "RestartSlow",
        }
    }
}

/// One step of an automatic restart. It contains no secret value.
#[derive(Debug, Clone, Serialize)]
pub struct Notice {
    /// What has happened.
    pub reason: Reason,
    /// The workload's namespace.
    pub namespace: String,
    /// `KIND/NAME`.
    pub workload: String,
    /// The details. They can quote text from the cluster.
    pub message: String,
}

/// Receives each notice once. It must not block.
pub type Listener = Arc<dyn Fn(&Notice) + Send + Sync>;

/// Publishes the steps of restarts, and suppresses those that repeat a workload's last one.
pub(super) struct Notices {
    recorder: Recorder,
    listener: Option<Listener>,
    /// The reason that was last reported for each workload, by namespace and UID.
    reported: Mutex<HashMap<String, BTreeMap<String, Reason>>>,
    total: Arc<Family>,
    halted: Arc<Family>,
    pending: Arc<Family>,
    watches: Arc<Family>,
    restarts: Arc<Family>,
    phases: Arc<Family>,
    unrecorded: Arc<Family>,
    errors: Arc<Family>,
}

impl Notices {
    /// Registers the metrics of automatic restarts in `registry`.
    pub(super) fn new(recorder: Recorder, listener: Option<Listener>, registry: &Registry) -> Self {
        Self {
            recorder,
            listener,
            reported: Mutex::default(),
            total: registry.counter(
                "coffer_restart_notices_total",
                "Steps of automatic restarts, by the reason of their event.",
                &["reason"],
            ),
            halted: registry.gauge(
                "coffer_restart_halted",
                "1 for each change that a failed restart has halted.",
                &["namespace", "input"],
            ),
            pending: registry.gauge(
                "coffer_restart_pending_workloads",
                "Workloads whose automatic restart is not finished.",
                &["namespace"],
            ),
            restarts: registry.counter(
                "coffer_restart_workload_restarts_total",
                "Automatic restarts of each workload.",
                &["namespace", "workload"],
            ),
            phases: registry.gauge(
                "coffer_restart_workload_phase",
                "1 for each workload that is waiting, restarting, blocked, halted or failed.",
                &["namespace", "workload", "phase"],
            ),
            unrecorded: registry.gauge(
                "coffer_restart_unrecorded",
                "1 for each namespace whose restart record is kept only in memory.",
                &["namespace"],
            ),
            errors: registry.counter(
                "coffer_restart_errors_total",
                "Rounds that could not read a namespace or save its restart record.",
                &["namespace"],
            ),
            watches: registry.gauge(
                "coffer_restart_watch_current",
                "1 while the restart controller's watch of a resource is current.",
                &["resource"],
            ),
        }
    }

    pub(super) fn watch(&self, resource: &str, phase: Phase) {
        self.watches.set(&[resource], f64::from(u8::from(phase.is_complete())));
    }

    pub(super) fn count_error(&self, namespace: &str) {
        self.errors.increment(&[namespace]);
    }

    pub(super) fn forget_workload(&self, namespace: &str, workload: &str) {
        self.restarts.remove_starting_with(&[namespace, workload]);
    }

    pub(super) fn forget(&self, namespace: &str) {
        self.reported.lock().remove(namespace);
        for family in [&self.halted, &self.pending, &self.phases, &self.unrecorded, &self.errors] {
            family.remove_starting_with(&[namespace]);
        }
    }

    /// Reports the result of reconciling one namespace: updates the metrics, and emits an event, a log line and a
    /// notice for each workload whose state is new. `refusal` says why the restart record could not be saved.
    pub(super) fn publish(&self, snapshot: &Snapshot<'_>, round: &Round, refusal: Option<&str>) {
        let namespace = round.plan.namespace.as_str();
        let decisions = &round.plan.decisions;
        self.export(round, refusal);

        // `last_reasons` has the reason that was last reported for each workload, so that repetitions are dropped.
        let last_reasons = self.reported.lock().remove(namespace).unwrap_or_default();
        let mut reported = BTreeMap::new();
        let mut is_halt_reported =
            decisions.iter().any(|it| it.has_failed && matches!(it.status, Status::Failed(_)));
        for (member, decision) in snapshot.members.iter().zip(decisions) {
            if decision.status == Status::Idle {
                continue;
            }

            // Work out the workload's event and remember its reason. Only a restart is reported twice in a row.
            let uid = &member.controller.uid;
            let event = news(member, decision, round);
            let last_reason = last_reasons.get(uid).copied();
            if let Some(reason) = event.as_ref().map(|(reason, _)| *reason).or(last_reason) {
                reported.insert(uid.clone(), reason);
            }
            let Some((reason, message)) = event else { continue };
            let is_repetition = reason != Reason::Restarted && Some(reason) == last_reason;
            if is_repetition {
                continue;
            }

            // Emit the Kubernetes event.
            let workload = member.name.clone();
            let is_normal = matches!(reason, Reason::Restarted | Reason::RestartPostponed);
            let severity = if is_normal { Severity::Normal } else { Severity::Warning };
            self.recorder.record(&member.controller.reference(), severity, reason.name(), &message);

            // A workload is halted if it is left alone because another has not worked with the value. The log and the
            // listener get only one notice for that: the failed workload's, or else that of the first halted one.
            if matches!(decision.status, Status::Halted { .. })
                && std::mem::replace(&mut is_halt_reported, true)
            {
                continue;
            }

            // Log the notice, count it, and pass it to the listener.
            match is_normal {
                true => tracing::info!(namespace, workload, detail = message, "{}", reason.name()),
                false => tracing::warn!(namespace, workload, detail = message, "{}", reason.name()),
            }
            self.total.increment(&[reason.name()]);
            if let Some(listener) = &self.listener {
                listener(&Notice { reason, namespace: namespace.to_owned(), workload, message });
            }
        }

        if !reported.is_empty() {
            self.reported.lock().insert(namespace.to_owned(), reported);
        }
    }

    /// Replaces the gauges of the namespace that `round` has reconciled, and counts the restarts that it has begun.
    fn export(&self, round: &Round, refusal: Option<&str>) {
        let namespace = round.plan.namespace.as_str();
        if let Some(why) = refusal.filter(|_| self.unrecorded.value(&[namespace]) == 0.0) {
            tracing::warn!(namespace, why, "the restart record is kept only in memory");
        }
        for family in [&self.halted, &self.pending, &self.phases, &self.unrecorded] {
            family.remove_starting_with(&[namespace]);
        }
        if refusal.is_some() {
            self.unrecorded.set(&[namespace], 1.0);
        }

        for decision in round.plan.decisions.iter().filter(|it| it.status != Status::Idle) {
            let workload = decision.workload.to_string();
            self.pending.add(&[namespace], 1.0);
            self.phases.set(&[namespace, &workload, decision.phase().name()], 1.0);
            match &decision.status {
                Status::Start(_) => self.restarts.increment(&[namespace, &workload]),
                Status::Halted { input, .. } => self.halted.set(&[namespace, &input.to_string()], 1.0),
                _ => {}
            }
            for input in decision.inputs.iter().filter(|_| decision.has_failed) {
                self.halted.set(&[namespace, &input.to_string()], 1.0);
            }
        }
    }
}

/// The reason and the message of the Kubernetes event to emit for the `decision` on the workload `member`. `round` is
/// the result of reconciling its namespace. Returns `None` for routine states, such as a rollout in progress or a short
/// wait.
fn news(member: &Member<'_>, decision: &Decision, round: &Round) -> Option<(Reason, String)> {
    let text = decision.describe();
    let plan = &round.plan;
    // Whether any workload of the namespace is restarting or about to.
    let is_any_moving = || {
        plan.decisions
            .iter()
            .any(|it| it.status.is_moving() || matches!(it.status, Status::Waiting(Wait::Delay(_))))
    };
    // Whether a pod that has the new values has been unready for longer than a normal start.
    let is_slow = || {
        let running = plan.record.attempts.iter().filter(|it| it.is_of(&member.name) && it.is_running());
        running.filter_map(|it| member.trouble(it)).any(|(pod, _)| {
            pod.health.is_down() && pod.steady_since().unwrap_or(pod.created) + START_UP <= member.now
        })
    };
    // Whether a failure keeps the change from other workloads. It may not if all restart at once.
    let failure_halts_others =
        !round.is_all_at_once || plan.decisions.iter().any(|it| matches!(it.status, Status::Halted { .. }));

    Some(match &decision.status {
        // `moved` has the workload only if its restart did begin, with the checks that had to be skipped.
        Status::Start(_) => {
            (Reason::Restarted, format!("{}{}", decision.reason, round.moved.get(&member.name)?))
        }
        Status::Rolling(_) if is_slow() => (Reason::RestartSlow, text),
        // A wait is reported only if it may be long, or is for a workload in another namespace.
        Status::Waiting(Wait::Window(_) | Wait::Budget | Wait::Retry(_)) => (Reason::RestartPostponed, text),
        Status::Waiting(Wait::Cooldown(end)) if member.now + START_UP < *end => {
            (Reason::RestartPostponed, text)
        }
        Status::Waiting(Wait::Wave(_)) if !is_any_moving() => (Reason::RestartPostponed, text),
        Status::Waiting(Wait::Turn(by) | Wait::RollingFirst(by))
            if by.namespace != decision.workload.namespace =>
        {
            (Reason::RestartPostponed, text)
        }
        Status::Halted { .. } => (Reason::RestartHalted, text),
        Status::Failed(_) if decision.has_failed && failure_halts_others => {
            let advice = "the change has stalled until this workload works or the value is corrected";
            (
                Reason::RestartHalted,
                format!("{text}; {advice}; see coffer restart -n {} --status", plan.namespace),
            )
        }
        Status::Failed(_) => (Reason::RestartFailed, format!("{text}; this does not stop the change")),
        Status::Stuck(Hindrance::Reverted, _) => (Reason::RestartReverted, text),
        Status::Stuck(Hindrance::Rejected, _) => (Reason::RestartFailed, text),
        Status::Stuck(..) => (Reason::RestartSkipped, text),
        Status::Idle
        | Status::Evict { .. }
        | Status::Rolling(_)
        | Status::Stalled(_)
        | Status::Waiting(_) => return None,
    })
}
