//! Runs the [`Machine`] against evidence that can be old, and against nodes and stores that others change.
//!
//! | Condition | Action |
//! |---|---|
//! | a server restarted, someone else changed a file, the resources changed, or a server's keys are in doubt | audit |
//! | a rule of `repair.rs` applies | repair |
//! | Secrets cannot be read | wait |
//! | the machine waits for a server that has had no agent for a while | report that server |
//! | the machine promotes another key, and the escrow lacks a key of some file | wait |
//! | the machine promotes or prunes | first challenge the agents; see `challenge.rs` |

use std::time::Duration;

use super::challenge::{Challenge, Cleared};
use super::cleanup::LONGEST_RETRY;
use super::repair::{KeyComparison, Usage};
use super::{Concern, Counts, Event, Machine, Members, Problem, Step, View, Wait};

/// The time that the agent of a new or restarted API server has for its first report, before it is reported as missing.
const AGENT_GRACE: Duration = Duration::from_secs(30);
/// Secrets must be unreadable for this long before the manager suspects a missing key.
const LIST_GRACE: Duration = Duration::from_secs(60);

/// Wraps the rotation's [`Machine`] with checks against outdated reports, restarted servers and a restored etcd. None
/// of its state is stored, because losing it only repeats work.
#[derive(Debug, Clone, Default)]
pub struct Guard {
    machine: Machine,
    challenge: Challenge,
    usage: Usage,
    /// Each node's name, with its server's start time and its count of restarts and foreign changes of the file.
    sources: Vec<(String, Option<(i64, u64)>)>,
    /// Whether some server may be writing values that another cannot read.
    servers_may_disagree: bool,
    /// The version of the rotation's state at the last observation. A lower one shows that etcd was restored.
    serial: u64,
    /// The resources that an audit covers.
    scope: Vec<String>,
    /// The time since which a running server has had no agent.
    agent_missing_since: Option<Duration>,
    /// The time since which Secrets have been unreadable.
    list_failing_since: Option<Duration>,
    /// When something last happened that invalidates an audit: `sources`, `servers_may_disagree` or `scope` changed, or
    /// etcd was restored.
    disturbed_at: Duration,
    /// The start of the last successful audit since `disturbed_at`.
    audited_at: Option<Duration>,
    /// The start of the last attempt at an audit, or its end if it failed.
    attempted_at: Option<Duration>,
    /// Whether the last step was an audit whose result has not been recorded.
    is_audit_unfinished: bool,
    /// The problem with values that the last audit could not decrypt.
    undecryptable: Option<Problem>,
}

impl Guard {
    /// Creates a guard around a machine that has not run yet.
    pub fn new(machine: Machine) -> Self {
        Self { machine, ..Self::default() }
    }

    /// Decides the next step of key rotation. `unlisted` is set if the key Secrets and seed bundles could not be read,
    /// so that `view` lacks them.
    pub fn step(&mut self, view: &View<'_>, members: &Members, unlisted: Option<&Problem>) -> Cleared {
        self.observe(view, members);
        self.list_failing_since = unlisted.map(|_| self.list_failing_since.unwrap_or(view.monotonic));

        let step = self
            .audit_if_due(view)
            .or_else(|| self.repair(view, members, unlisted))
            .unwrap_or_else(|| self.machine.step(view));

        let is_agent_overdue =
            self.agent_missing_since.is_some_and(|since| since + AGENT_GRACE <= view.monotonic);
        let problem = match &step {
            Step::Wait(Wait::Nodes) if is_agent_overdue => members.servers_without_agent(),
            Step::Save(_, Event::Promoted(key)) if view.state.plan.write.as_ref() != Some(key) => {
                members.escrow_problem()
            }
            _ => None,
        };
        self.challenge.clear(problem.map_or(step, Step::from), view, members)
    }

    /// Records the result of the [`Step::Audit`] that `view` led to.
    pub fn audited(&mut self, view: &View<'_>, counts: Counts, usage: Usage) {
        self.machine.audited(view, counts);
        self.usage = usage;
        self.audited_at = Some(view.monotonic);
        self.is_audit_unfinished = false;
    }

    /// Records whether the last audit found a value that no key of its name decrypts.
    pub(crate) fn decrypted(&mut self, problem: Option<Problem>) {
        self.undecryptable = problem;
    }

    /// Records that all objects have been processed for re-encryption. The error describes those that were not
    /// rewritten.
    pub fn migrated(&mut self, view: &View<'_>, result: Result<(), String>) {
        self.machine.migrated(view, result);
    }

    /// The token that each agent must repeat to show that it has just checked its server, while a step waits for that.
    pub fn challenge(&self) -> Option<&str> {
        self.challenge.token()
    }

    /// The reason for which some server may be unable to read some value.
    pub fn servers(&self, view: &View<'_>, members: &Members) -> Option<Concern> {
        members.concern(view.now).or_else(|| {
            let comparison = self.compare_keys(view, members);
            comparison
                .unreadable_write()
                .or_else(|| comparison.unreadable_stored_value())
                .map(Concern::Failed)
        })
    }

    /// The reason for which the keys of the stored values are unknown or missing.
    pub fn values(&self, view: &View<'_>, members: &Members) -> Option<Concern> {
        let unknown = |reason, message| Some(Concern::Unknown(Problem::new(reason, message)));
        if !self.machine.can_audit {
            return unknown(
                "NoStore",
                "without --etcd-servers, the manager verifies no migration and prunes no key",
            );
        }

        match self.compare_keys(view, members).missing_key().or_else(|| self.undecryptable.clone()) {
            Some(problem) => Some(Concern::Failed(problem)),
            None if self.is_audit_outdated(view) => {
                unknown("AuditPending", "the stored values have not been counted yet")
            }
            None => None,
        }
    }

    pub(crate) fn machine(&self) -> &Machine {
        &self.machine
    }

    pub(crate) fn unanswered<'a>(&self, members: &'a Members) -> Vec<&'a str> {
        self.challenge.unanswered(members)
    }

    pub(crate) fn is_restored(&self, view: &View<'_>, members: &Members) -> bool {
        self.compare_keys(view, members).is_restored()
    }

    fn compare_keys<'a>(&'a self, view: &'a View<'a>, members: &'a Members) -> KeyComparison<'a> {
        KeyComparison { view, members, usage: &self.usage }
    }

    /// Updates the timers, and discards the last audit if something has happened that it may have missed.
    fn observe(&mut self, view: &View<'_>, members: &Members) {
        let sources = members.reports.iter().map(|(name, report)| {
            let evidence = report.evidence.as_ref();
            (name.clone(), evidence.map(|evidence| (evidence.started_micros, evidence.disturbances)))
        });
        let sources: Vec<_> = sources.collect();
        let servers_may_disagree = members.concern(view.now).is_some()
            || self.compare_keys(view, members).unreadable_write().is_some();

        self.machine.observe(view);
        if std::mem::take(&mut self.is_audit_unfinished) {
            self.attempted_at = Some(view.monotonic);
        }
        self.agent_missing_since =
            members.servers_without_agent().map(|_| self.agent_missing_since.unwrap_or(view.monotonic));

        let scope_changed = self.scope != view.scope();
        let servers_changed = sources != self.sources || servers_may_disagree != self.servers_may_disagree;
        let state_went_back = view.state.serial < self.serial;
        self.scope = view.scope().to_vec();
        if scope_changed || servers_changed || state_went_back {
            self.disturbed_at = view.monotonic;
            self.audited_at = None;
            self.attempted_at = None;
            self.machine.discard_audit(view);
        }
        self.sources = sources;
        self.servers_may_disagree = servers_may_disagree;
        self.serial = view.state.serial;

        if self.challenge.expire(view) {
            self.machine.audit = None;
        }
    }

    /// Whether etcd must be audited again, because a server or its file has changed since the last audit. One more
    /// audit is due after `spec.pruneDelay`, since a write that was in flight can arrive until then.
    fn is_audit_outdated(&self, view: &View<'_>) -> bool {
        let settled_at = self.disturbed_at + view.policy.prune_delay;
        self.audited_at.is_none_or(|at| at < settled_at && settled_at <= view.monotonic)
    }

    fn audit_if_due(&mut self, view: &View<'_>) -> Option<Step> {
        // While the servers may disagree, the audit is repeated with a pause that doubles.
        let is_repeat_due =
            |last: Duration| last + (last - self.disturbed_at).min(LONGEST_RETRY) <= view.monotonic;
        let is_due = self.is_audit_outdated(view)
            || (self.servers_may_disagree && self.audited_at.is_some_and(is_repeat_due));

        // A failed audit is retried only after a pause, so that the nodes still receive keys in between.
        let pause_is_over = self.attempted_at.is_none_or(|at| at + self.machine.retry <= view.monotonic);
        let last_attempt_succeeded = self.attempted_at <= self.audited_at;
        let may_start = pause_is_over || (last_attempt_succeeded && self.is_audit_outdated(view));

        let can_audit = self.machine.can_audit && view.state.plan.generation != 0;
        if !(can_audit && is_due && may_start) {
            return None;
        }
        self.attempted_at = Some(view.monotonic);
        self.is_audit_unfinished = true;
        Some(Step::Audit)
    }

    /// Returns a step that restores a missing key or recovers from a restore of etcd, by the table in `repair.rs`.
    /// While Secrets are unreadable, this always returns a step.
    fn repair(&self, view: &View<'_>, members: &Members, unlisted: Option<&Problem>) -> Option<Step> {
        let comparison = self.compare_keys(view, members);
        let has_plan_for_role = view.state.plan.generation != 0 && view.state.role == Some(view.role);
        let list_keeps_failing =
            self.list_failing_since.is_some_and(|since| since + LIST_GRACE <= view.monotonic);

        let extend_plan = if view.state.plan.generation == 0 {
            list_keeps_failing.then(|| comparison.start_plan()).flatten()
        } else {
            comparison
                .reclaim_rules()
                .or_else(|| comparison.distribute_needed_keys())
                .or_else(|| list_keeps_failing.then(|| comparison.distribute_keys_of_same_name())?)
        };

        match unlisted {
            Some(problem) => {
                extend_plan.or_else(|| self.audit_again(view)).or_else(|| Some(problem.clone().into()))
            }
            None if has_plan_for_role => extend_plan
                .or_else(|| comparison.rotate_after_restore(&self.machine))
                .or_else(|| comparison.drop_lost_key(&self.machine)),
            None => None,
        }
    }

    /// Repeats the audit while lists fail, because the value that breaks them may be newer than the last audit.
    fn audit_again(&self, view: &View<'_>) -> Option<Step> {
        self.audited_at.filter(|at| *at + self.machine.retry <= view.monotonic).map(|_| Step::Audit)
    }
}
