//! The next action of a manager that follows a KMS. The first row that applies decides.
//!
//! | Condition | Action |
//! |---|---|
//! | a server or its key ID has changed, a migration has ended, or the last audit is old | audit |
//! | the servers do not all write with one key ID | wait |
//! | Secrets cannot be listed, or the manager is paused | wait |
//! | the Standby has no probe under that key ID, or a migration has ended | write the probe |
//! | no value is left to rewrite | conclude the migration, or become idle |
//! | the last pass has left values behind | report them, and repeat it later |
//! | the Standby has not read the probe | wait |
//! | the agents have not just confirmed their reports | challenge them; see `confirmation.rs` |
//! | otherwise | migrate |

use std::time::Duration;

use coffer_types::time::Timestamp;

use super::confirmation::{Confirmation, Unconfirmed};
use super::servers::{Disagreement, Target, common_target};
use super::{Census, IF_GONE, Standby};
use crate::rotation::machine::{LONGEST_RETRY, Members, Problem};
use crate::rotation::report::Phase;
use crate::rotation::role::Role;

/// The time after which a wait for the servers or the Standby is reported as a problem.
/// Servers poll their plugins, and agents their servers, once a minute, so a normal wait is much shorter.
const LONGEST_WAIT: Duration = Duration::from_secs(300);

/// One observation of the cluster, from which a manager that follows a KMS chooses its next action.
#[derive(Debug, Clone, Copy)]
pub(in crate::rotation) struct Facts<'a> {
    pub(in crate::rotation) role: Role,
    pub(in crate::rotation) members: &'a Members,
    pub(in crate::rotation) standby: &'a Standby,
    /// The reason for which the API server does not list Secrets.
    pub(in crate::rotation) unlisted: Option<&'a Problem>,
    pub(in crate::rotation) paused: bool,
    /// The longest time that a write can be in flight.
    pub(in crate::rotation) prune_delay: Duration,
    /// Whether the status has a migration that has not succeeded.
    pub(in crate::rotation) has_unfinished_migration: bool,
    /// The hash of the key ID of the last successful migration.
    pub(in crate::rotation) migrated_to: &'a str,
    pub(in crate::rotation) now: Timestamp,
    pub(in crate::rotation) monotonic: Duration,
}

/// The next action of a key manager that follows a KMS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::rotation) enum Action {
    /// Count the stored values, and call [`Follower::audited`].
    Audit,
    /// Write the test Secret that shows whether the Standby can read the current KMS key, and call
    /// [`Follower::probed`].
    Probe,
    /// Rewrite one page of objects under the current KMS key, and call [`Follower::migrated`] after the last one.
    Migrate(Target),
    /// Record that the migration has succeeded.
    Conclude(Target),
    /// Wait in this phase, for this reason.
    Wait(Phase, String),
    /// Wait until a person has acted.
    Blocked(Problem),
}

/// Decides when to audit and re-encrypt the stored values after a KMS has rotated its key. Its timers and results are
/// only in memory, because losing them only repeats work.
#[derive(Debug, Clone, Default)]
pub(in crate::rotation) struct Follower {
    can_audit: bool,
    /// The shortest time before an audit or a failed migration is repeated.
    retry: Duration,
    target: Option<Target>,
    /// Each server's start, and its count of restarts and changed files.
    processes: Vec<Option<(i64, u64)>>,
    /// The time at which `target` or `processes` last changed.
    changed_at: Duration,
    audit: Option<Audit>,
    pass: Pass,
    confirmation: Confirmation,
    /// When the test Secret for the Standby was last written. A change of the servers or the end of a migration clears
    /// it.
    probed_at: Option<Duration>,
}

#[derive(Debug, Clone)]
pub(super) struct Audit {
    pub(super) census: Census,
    pub(super) time: Timestamp,
    started_at: Duration,
}

/// The state of the migration's pass, which rewrites all objects under the current KMS key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
enum Pass {
    #[default]
    None,
    Running,
    /// The error describes the objects that were not rewritten.
    Ended {
        result: Result<(), String>,
        at: Duration,
    },
}

impl Follower {
    /// Creates a follower. One that cannot audit migrates once for each key ID, and never reports one as unneeded.
    pub(in crate::rotation) fn new(can_audit: bool, retry: Duration) -> Self {
        Self { can_audit, retry, ..Self::default() }
    }

    /// Decides the next action: to audit etcd, to test the Standby's KMS, to re-encrypt objects, or to wait. The table
    /// at the top of this file has the conditions.
    pub(in crate::rotation) fn step(&mut self, facts: &Facts<'_>) -> Action {
        let agreement = common_target(facts.members, facts.now);
        self.observe(facts, agreement.as_ref().ok());
        if self.is_audit_due(facts) {
            return Action::Audit;
        }

        let target = match agreement {
            Ok(target) => target,
            Err(Disagreement::Unproven(message)) => return Action::Wait(Phase::Adopting, message),
            Err(Disagreement::Transient(problem)) => return self.wait_for(Phase::Promoting, problem, facts),
            Err(Disagreement::Lasting(problem)) => return Action::Blocked(problem),
        };
        if let Some(problem) = facts.unlisted {
            return Action::Blocked(problem.clone());
        }
        if facts.paused {
            self.pass = Pass::None;
            return Action::Wait(Phase::Paused, String::new());
        }
        if self.is_probe_due(facts, &target) {
            return Action::Probe;
        }

        if self.needs_migration(facts, &target) {
            self.migrate(facts, target)
        } else {
            self.conclude_or_idle(facts, target)
        }
    }

    /// Records the result of the [`Action::Audit`] that `facts` led to.
    pub(in crate::rotation) fn audited(&mut self, facts: &Facts<'_>, census: Census) {
        self.audit = Some(Audit { census, time: facts.now, started_at: facts.monotonic });
    }

    pub(in crate::rotation) fn probed(&mut self, facts: &Facts<'_>) {
        self.probed_at = Some(facts.monotonic);
    }

    /// Records that a migration has gone through all objects. The test Secret is then written again, which makes the
    /// replicator count the Standby's values again.
    pub(in crate::rotation) fn migrated(&mut self, facts: &Facts<'_>, result: Result<(), String>) {
        self.pass = Pass::Ended { result, at: facts.monotonic };
        self.audit = None;
        self.probed_at = None;
    }

    /// The token that each agent must repeat to show that it has just checked its server, while a migration waits for
    /// that.
    pub(in crate::rotation) fn challenge(&self) -> Option<&str> {
        self.confirmation.token()
    }

    /// The plugin and the key with which all servers write, if they agree.
    pub(in crate::rotation) fn target(&self) -> Option<&Target> {
        self.target.as_ref()
    }

    /// The result of the last audit, unless the servers have changed or a migration has started since.
    pub(in crate::rotation) fn census(&self) -> Option<&Census> {
        self.audit().map(|audit| &audit.census)
    }

    pub(super) fn audit(&self) -> Option<&Audit> {
        self.audit.as_ref().filter(|_| self.pass != Pass::Running)
    }

    /// Whether the last audit began after every write under an earlier key ID must have arrived.
    pub(super) fn is_settled(&self, facts: &Facts<'_>) -> bool {
        let settled_at = self.changed_at + facts.prune_delay;
        self.target.is_some() && self.audit().is_some_and(|audit| settled_at <= audit.started_at)
    }

    /// Discards all timers and results after any change of the servers, since a restart may follow a restore of etcd.
    fn observe(&mut self, facts: &Facts<'_>, target: Option<&Target>) {
        let processes = facts.members.reports.iter().map(|(_, report)| {
            report.evidence.as_ref().map(|evidence| (evidence.started_micros, evidence.disturbances))
        });
        let processes: Vec<_> = processes.collect();

        if self.target.as_ref() != target || self.processes != processes || self.processes.is_empty() {
            *self = Self {
                target: target.cloned(),
                processes,
                changed_at: facts.monotonic,
                ..Self::new(self.can_audit, self.retry)
            };
        }
    }

    fn is_audit_due(&self, facts: &Facts<'_>) -> bool {
        // Without an agent's report, the resources to count are unknown.
        if !self.can_audit || self.processes.is_empty() || self.pass == Pass::Running {
            return false;
        }
        let Some(audit) = &self.audit else { return true };

        let settled_at = self.changed_at + facts.prune_delay;
        let has_just_settled = audit.started_at < settled_at && settled_at <= facts.monotonic;
        has_just_settled || self.is_due_again(facts, audit.started_at)
    }

    fn is_probe_due(&self, facts: &Facts<'_>, target: &Target) -> bool {
        let has_arrived = facts.standby.probe_under(target).is_some();
        facts.standby.has_reported()
            && self.probed_at.is_none_or(|at| !has_arrived && self.is_due_again(facts, at))
    }

    /// Whether work that was done at `last` is due again. The pause doubles for as long as the servers do not change.
    fn is_due_again(&self, facts: &Facts<'_>, last: Duration) -> bool {
        let pause = last.saturating_sub(self.changed_at).min(LONGEST_RETRY).max(self.retry);
        last + pause <= facts.monotonic
    }

    fn needs_migration(&self, facts: &Facts<'_>, target: &Target) -> bool {
        match &self.audit {
            Some(audit) => audit.census.stale != 0,
            None => {
                let has_passed = matches!(self.pass, Pass::Ended { result: Ok(()), .. });
                !has_passed && facts.migrated_to != target.key_id_hash
            }
        }
    }

    fn migrate(&mut self, facts: &Facts<'_>, target: Target) -> Action {
        if let Pass::Ended { result, at } = &self.pass
            && !self.is_due_again(facts, *at)
        {
            return Action::Blocked(match result {
                Err(message) => Problem::new("MigrationFailed", message),
                Ok(()) => self.incomplete_migration(),
            });
        }
        if let Some(wait) = self.wait_for_standby(facts, &target) {
            self.pass = Pass::None;
            return wait;
        }

        // An earlier confirmation may be older than the values that the audit has found.
        if self.pass != Pass::Running {
            self.confirmation = Confirmation::default();
        }
        self.pass = Pass::Running;

        match self.confirmation.check(facts) {
            Ok(()) => Action::Migrate(target),
            Err(Unconfirmed { nodes, is_overdue: false }) => {
                Action::Wait(Phase::Migrating, format!("waiting for {nodes} to confirm"))
            }
            Err(Unconfirmed { nodes, is_overdue: true }) => {
                let message =
                    format!("{nodes} did not confirm the key ID; start the agent and its API server");
                Action::Blocked(Problem::new("AgentMissing", message))
            }
        }
    }

    fn incomplete_migration(&self) -> Problem {
        let census = self.census().cloned().unwrap_or_default();
        let message = format!(
            "stored values that do not use the current key ID: {}, including {}",
            census.stale,
            census.stale_names.join(", ")
        );
        Problem::new("MigrationIncomplete", message)
    }

    /// Returns the action that delays a migration while the Standby has not decrypted the test Secret under the new KMS
    /// key. Returns `None` once it has, or if no Standby reports.
    fn wait_for_standby(&self, facts: &Facts<'_>, target: &Target) -> Option<Action> {
        if !facts.standby.has_reported() {
            return None;
        }

        let Some(probe) = facts.standby.probe_under(target) else {
            let message = format!(
                "the Standby has not read a value under the current key ID yet; if that lasts, check that \
                 coffer sync run is up to date, and runs with --source-kubeconfig; {IF_GONE}"
            );
            return Some(self.wait_for(Phase::Preparing, Problem::new("StandbyNotReady", message), facts));
        };
        let failure = probe.failure.as_ref()?;
        Some(Action::Blocked(Problem::new("StandbyNotReady", format!("nothing is migrated: {failure}"))))
    }

    /// Waits for something that usually happens by itself, and reports it as a problem if it does not.
    fn wait_for(&self, phase: Phase, problem: Problem, facts: &Facts<'_>) -> Action {
        if self.changed_at + LONGEST_WAIT <= facts.monotonic {
            Action::Blocked(problem)
        } else {
            Action::Wait(phase, problem.message)
        }
    }

    fn conclude_or_idle(&mut self, facts: &Facts<'_>, target: Target) -> Action {
        if facts.has_unfinished_migration {
            return Action::Conclude(target);
        }
        self.pass = Pass::None;

        if self.can_audit && !self.is_settled(facts) {
            return Action::Wait(
                Phase::Auditing,
                "waiting for spec.pruneDelay before the last audit".to_owned(),
            );
        }
        Action::Wait(Phase::Idle, String::new())
    }
}
