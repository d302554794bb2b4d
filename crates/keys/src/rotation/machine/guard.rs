//! Runs the [`Machine`] against evidence that can be old, and against nodes and stores that others change.
//!
//! | Condition | Action |
//! |---|---|
//! | a server restarted, someone else changed a file, the resources changed, or a server's keys are in doubt | audit |
//! | a rule of `repair.rs` applies | repair |
//! | Secrets cannot be read | wait |
//! | the machine waits for a server that has had no agent for a while | name it |
//! | the machine promotes another key, and the escrow lacks a key of some file | wait |
//! | the machine promotes or prunes | first challenge the agents; see `challenge.rs` |

use std::time::Duration;

use super::challenge::{Challenge, Cleared};
use super::cleanup::LONGEST_RETRY;
use super::repair::{Survey, Usage};
use super::{Concern, Counts, Event, Machine, Members, Problem, Step, View, Wait};

/// The time that the agent of a new or restarted server has for its first report.
const AGENT_GRACE: Duration = Duration::from_secs(30);
/// A list of Secrets that fails for less than this time says nothing about their keys.
const LIST_GRACE: Duration = Duration::from_secs(60);

/// The machine of one manager process, with its knowledge of the servers. Losing it only repeats work.
#[derive(Debug, Clone, Default)]
pub struct Guard {
    machine: Machine,
    challenge: Challenge,
    usage: Usage,
    /// Each node's name, server process and count of disturbances.
    sources: Vec<(String, Option<(i64, u64)>)>,
    /// Whether some server may be writing values that another cannot read.
    doubted: bool,
    serial: u64,
    /// The resources that an audit covers.
    scope: Vec<String>,
    /// The time since which a running server has had no agent.
    unattended_since: Option<Duration>,
    /// The time since which Secrets have been unreadable.
    unlisted_since: Option<Duration>,
    /// The time at which `sources`, `doubted` or `scope` last changed, or the state went back.
    disturbed_at: Duration,
    /// The start of the last audit since then.
    audited_at: Option<Duration>,
    /// The start of the last attempt, or its end if it failed.
    attempted_at: Option<Duration>,
    /// Whether the last step was an attempt that has not succeeded.
    attempting: bool,
    /// The values that the last audit could not decrypt.
    undecryptable: Option<Problem>,
}

impl Guard {
    /// Takes a new machine.
    pub fn new(machine: Machine) -> Self {
        Self { machine, ..Self::default() }
    }

    /// Decides the next action. `unlisted` is the reason for which `view` has no Secrets and bundles.
    pub fn step(&mut self, view: &View<'_>, members: &Members, unlisted: Option<&Problem>) -> Cleared {
        self.observe(view, members);
        self.unlisted_since = unlisted.map(|_| self.unlisted_since.unwrap_or(view.monotonic));
        let step = self
            .audit(view)
            .or_else(|| self.repair(view, members, unlisted))
            .unwrap_or_else(|| self.machine.step(view));
        let overdue = self.unattended_since.is_some_and(|since| since + AGENT_GRACE <= view.monotonic);
        let problem = match &step {
            Step::Wait(Wait::Nodes) if overdue => members.unattended(),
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
        (self.usage, self.audited_at) = (usage, Some(view.monotonic));
        self.attempting = false;
    }

    /// Records whether that audit found a value that no key of its name decrypts.
    pub(crate) fn decrypted(&mut self, problem: Option<Problem>) {
        self.undecryptable = problem;
    }

    /// See [`Machine::migrated`].
    pub fn migrated(&mut self, view: &View<'_>, result: Result<(), String>) {
        self.machine.migrated(view, result);
    }

    /// The token that the agents must repeat, while a step waits for them.
    pub fn challenge(&self) -> Option<&str> {
        self.challenge.token()
    }

    /// The reason for which some server may be unable to read some value.
    pub fn servers(&self, view: &View<'_>, members: &Members) -> Option<Concern> {
        members.concern(view.now).or_else(|| self.survey(view, members).unreadable(true).map(Concern::Failed))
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
        match self.survey(view, members).missing_key().or_else(|| self.undecryptable.clone()) {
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
        self.survey(view, members).is_restored()
    }

    fn survey<'a>(&'a self, view: &'a View<'a>, members: &'a Members) -> Survey<'a> {
        Survey { view, members, usage: &self.usage }
    }

    fn observe(&mut self, view: &View<'_>, members: &Members) {
        let sources = members.reports.iter().map(|(name, report)| {
            (name.clone(), report.evidence.as_ref().map(|of| (of.started_micros, of.disturbances)))
        });
        let sources: Vec<_> = sources.collect();
        let doubted =
            members.concern(view.now).is_some() || self.survey(view, members).unreadable(false).is_some();
        self.machine.observe(view);
        if std::mem::take(&mut self.attempting) {
            self.attempted_at = Some(view.monotonic);
        }
        self.unattended_since = members.unattended().map(|_| self.unattended_since.unwrap_or(view.monotonic));
        let widened = self.scope != view.scope();
        self.scope = view.scope().to_vec();
        if widened || sources != self.sources || doubted != self.doubted || view.state.serial < self.serial {
            (self.disturbed_at, self.audited_at, self.attempted_at) = (view.monotonic, None, None);
            self.machine.distrust(view);
        }
        (self.sources, self.doubted, self.serial) = (sources, doubted, view.state.serial);
        if self.challenge.expire(view) {
            self.machine.audit = None;
        }
    }

    /// A write that was in flight during a disturbance can arrive until the prune delay has passed.
    fn is_audit_outdated(&self, view: &View<'_>) -> bool {
        let settled = self.disturbed_at + view.policy.prune_delay;
        self.audited_at.is_none_or(|at| at < settled && settled <= view.monotonic)
    }

    fn audit(&mut self, view: &View<'_>) -> Option<Step> {
        // While the doubt lasts, the pause doubles.
        let repeat = |last: Duration| last + (last - self.disturbed_at).min(LONGEST_RETRY) <= view.monotonic;
        let due = self.is_audit_outdated(view) || (self.doubted && self.audited_at.is_some_and(repeat));
        // An audit that keeps failing must not keep the nodes from receiving keys.
        let rested = self.attempted_at.is_none_or(|at| at + self.machine.retry <= view.monotonic)
            || (self.attempted_at <= self.audited_at && self.is_audit_outdated(view));
        (self.machine.can_audit && view.state.plan.generation != 0 && due && rested).then(|| {
            (self.attempted_at, self.attempting) = (Some(view.monotonic), true);
            Step::Audit
        })
    }

    fn repair(&self, view: &View<'_>, members: &Members, unlisted: Option<&Problem>) -> Option<Step> {
        let survey = self.survey(view, members);
        let planned = view.state.plan.generation != 0 && view.state.role == Some(view.role);
        let lasting = self.unlisted_since.is_some_and(|since| since + LIST_GRACE <= view.monotonic);
        let spread = if view.state.plan.generation == 0 {
            lasting.then(|| survey.start_plan()).flatten()
        } else {
            survey
                .reclaim_rules()
                .or_else(|| survey.spread_keys())
                .or_else(|| lasting.then(|| survey.spread_namesakes())?)
        };
        match unlisted {
            Some(problem) => {
                spread.or_else(|| self.audit_again(view)).or_else(|| Some(problem.clone().into()))
            }
            None if planned => spread
                .or_else(|| survey.rotate_after_restore(&self.machine))
                .or_else(|| survey.drop_lost_key(&self.machine)),
            None => None,
        }
    }

    /// The value that breaks a list may be newer than the last audit.
    fn audit_again(&self, view: &View<'_>) -> Option<Step> {
        self.audited_at.filter(|at| *at + self.machine.retry <= view.monotonic).map(|_| Step::Audit)
    }
}
