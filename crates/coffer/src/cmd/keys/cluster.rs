//! The connection that the rotation commands share, and `coffer keys status` and `history`.

use std::time::Duration;

use coffer_check::CHECK_SERVER;
use coffer_keys::rotation::control::Request;
use coffer_keys::rotation::report::{self, Phase, Report};
use coffer_keys::rotation::saved_keys::{Change, outdates_saved_keys};
use coffer_keys::rotation::{ActivationPolicy, Error};
use coffer_runtime::api::Api;
use coffer_runtime::clock::SystemClock;
use coffer_types::time::Clock;

use super::flags::rotation::Wait;
use super::output as print;
use crate::client::{self, CHECK_CREDENTIALS, Server};
use crate::exit::{Exit, Failure};
use crate::flags::Global;
use crate::print::progress::Progress;
use crate::print::say;

/// How long `--wait` tolerates a problem of the key manager before it fails. A lost Lease clears sooner.
const PROBLEM_TIMEOUT: Duration = Duration::from_secs(20);
/// How long `--wait` tolerates an absent API server or key manager before it fails.
const ABSENCE_TIMEOUT: Duration = Duration::from_secs(120);

/// A connection to the cluster whose keys a command manages.
pub(in crate::cmd) struct Cluster<'a> {
    pub(super) global: &'a Global,
    pub(super) server: Server,
    pub(super) api: Api,
    pub(super) clock: SystemClock,
}

/// What a command does if a new key would not be escrowed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Escrow {
    /// It fails.
    Required,
    /// It warns that it would fail.
    DryRun,
    /// It warns and continues, also if the check fails.
    Emergency,
    /// It does not check.
    Waived,
}

impl<'a> Cluster<'a> {
    pub(super) async fn connect(global: &'a Global) -> Result<Self, Failure> {
        Ok(Self::new(global, client::connect(global).await?))
    }

    pub(in crate::cmd) fn new(global: &'a Global, server: Server) -> Self {
        Self { global, api: Api::new(server.client.clone()), server, clock: SystemClock::new() }
    }

    /// Converts an error of the rotation API to a failure with the right exit code and advice.
    pub(super) fn check<T>(&self, result: Result<T, Error>) -> Result<T, Failure> {
        result.map_err(|error| {
            let unreachable = Failure::unreachable(format!("{}: {error}", self.server.url));
            match &error {
                Error::NotConfigured => Failure::problem(&error).next(
                    "set it up with: coffer keys init; on coffer up with --escrow-recipient, run: coffer keys rotate --wait",
                ),
                Error::Unencrypted => Failure::problem(&error).next(Error::ENCRYPT_FIRST),
                Error::Api(cause) if matches!(cause.code, 0 | 429 | 500..) => unreachable.next(CHECK_SERVER),
                Error::Api(cause) if cause.code == 401 => unreachable.next(CHECK_CREDENTIALS),
                Error::Api(cause) if cause.code == 403 => unreachable.status(cause.code),
                _ => Failure::problem(&error),
            }
        })
    }

    pub(super) async fn report_if_set_up(&self) -> Result<Option<Report>, Failure> {
        self.check(report::status(&self.api).await)
    }

    pub(super) async fn report(&self) -> Result<Report, Failure> {
        self.confirmed(true).await
    }

    /// Reads the report that `coffer keys status` prints. Returns `None` if rotation is not set up.
    pub(in crate::cmd) async fn confirmed_if_set_up(&self) -> Result<Option<Report>, Failure> {
        self.read_and_confirm(true).await
    }

    async fn confirmed(&self, always: bool) -> Result<Report, Failure> {
        self.check(self.read_and_confirm(always).await?.ok_or(Error::NotConfigured))
    }

    /// Reads the key manager's report and checks that it is not outdated, with [`Report::confirm`], which gets
    /// `always`.
    async fn read_and_confirm(&self, always: bool) -> Result<Option<Report>, Failure> {
        let Some(mut report) = self.report_if_set_up().await? else {
            return match report::orphaned_file(&self.api).await {
                Some((cause, remedy)) => Err(Failure::problem(cause).next(remedy)),
                None => Ok(None),
            };
        };
        report.confirm(&self.api, self.clock.now(), always).await;
        Ok(Some(report))
    }

    /// Checks whether new backups would need a key that nobody has saved after `change`.
    pub(super) async fn check_escrow(&self, change: Change<'_>, escrow: Escrow) -> Result<(), Failure> {
        const MISSING: &str =
            "there is no escrow, so the encryption file that you have saved would not decrypt new backups";
        const REMEDY: &str = "create an identity with age-keygen and save it, start coffer up or each key agent with \
             --escrow-recipient age1…, and repeat the command\n  \
             or add --no-escrow, and save the encryption file again after each rotation";

        if escrow == Escrow::Waived {
            return Ok(());
        }
        match (outdates_saved_keys(&self.api, change, self.clock.now()).await, escrow) {
            (Ok(false), _) => {}
            (Ok(true), Escrow::DryRun) => say(&format!("coffer: warning: {MISSING}\n  {REMEDY}")),
            (Ok(true), Escrow::Emergency) => {
                say(&format!("coffer: warning: {MISSING}; save it again after the rotation"));
            }
            (Ok(true), _) => return Err(Failure::problem(MISSING).next(REMEDY)),
            (Err(error), Escrow::Emergency) => {
                say(&format!("coffer: warning: cannot check the escrow: {error}"))
            }
            (Err(error), _) => return self.check(Err(error)),
        }
        Ok(())
    }

    pub(super) async fn history(&self) -> Result<Exit, Failure> {
        print::history(self.global, &self.report().await?.history).map(|()| Exit::Done)
    }

    pub(super) async fn status(&self, flags: &Wait) -> Result<Exit, Failure> {
        let mut report = self.report().await?;
        if flags.wait {
            report = self.wait(flags.timeout, None).await?;
        }
        print::status(self.global, &report, self.clock.now())?;
        Ok(report.verdict(self.clock.now()).health.into())
    }

    /// Polls and shows the progress until the key manager has finished the `request` with that ID and all other work.
    /// Fails after `timeout`, or if a problem persists.
    pub(super) async fn wait(
        &self,
        timeout: Option<Duration>,
        request: Option<&str>,
    ) -> Result<Report, Failure> {
        let started = self.clock.monotonic();
        let mut healthy_at = started;
        let mut idle_at = None;
        let mut narrator = Narrator::default();

        loop {
            let result = self.confirmed(false).await;
            let now = self.clock.monotonic();
            // `trouble` is what keeps the manager from finishing, if anything, and how long that is tolerated.
            let trouble = match result {
                Ok(report) if is_finished(&report, request)? => {
                    // A finished manager may still be "settling": it lacks a result such as that of its audit. Wait up
                    // to `PROBLEM_TIMEOUT` for that, so that the report does not say unknown.
                    if !is_settling(&report) || PROBLEM_TIMEOUT <= now - *idle_at.get_or_insert(now) {
                        return Ok(report);
                    }
                    None
                }
                Ok(report) => {
                    idle_at = None;
                    narrator.show(&report);
                    self.trouble(&report)
                }
                Err(failure) if failure.exit == Exit::Unreachable => Some((failure, ABSENCE_TIMEOUT)),
                Err(failure) => return Err(failure),
            };

            // Each kind of trouble is tolerated for its own `limit`, counted from the last poll without any.
            match trouble {
                Some((failure, limit)) if limit <= now - healthy_at => return Err(failure),
                Some(_) => {}
                None => healthy_at = now,
            }
            if timeout.is_some_and(|timeout| timeout <= now - started) {
                return Err(Failure::timed_out(format!("timed out in {}", narrator.line))
                    .next("the manager continues; follow it with: coffer keys status --wait"));
            }

            // Poll less often as the wait gets longer.
            self.clock
                .sleep(((now - started) / 5).clamp(Duration::from_millis(200), Duration::from_secs(1)))
                .await;
        }
    }

    /// Waits until the key manager has taken up a queued rollback, if there is one. The next request would otherwise
    /// replace it.
    pub(super) async fn after_queued_rollback(
        &self,
        mut report: Report,
        timeout: Option<Duration>,
    ) -> Result<Report, Failure> {
        let deadline = self.clock.monotonic().saturating_add(timeout.unwrap_or(PROBLEM_TIMEOUT));
        while matches!(report.queued(), Some(Request::Rollback(_))) {
            if deadline <= self.clock.monotonic() {
                return Err(Failure::timed_out(
                    "the manager has not taken up the rollback; nothing was requested",
                )
                .next("make sure that coffer keys run is running, and repeat the command"));
            }
            self.clock.sleep(Duration::from_millis(200)).await;
            report = self.confirmed(false).await?;
        }
        Ok(report)
    }

    /// Returns a problem that keeps the manager from finishing, and how long the wait tolerates it.
    fn trouble(&self, report: &Report) -> Option<(Failure, Duration)> {
        let is_current = report.is_current(self.clock.now());
        if report.phase == Phase::Pending || !is_current {
            let outdated = report.conditions.iter().find(|it| is_current && it.reason == "StatusOutdated");
            return Some((undetermined(outdated.map(|it| it.message.as_str())), ABSENCE_TIMEOUT));
        }

        // Only the policy ready-approval waits for the Standby, so only then do its conditions block the rotation.
        let awaits_standby = report.phase == Phase::AwaitingApproval
            && report
                .deterministic
                .as_ref()
                .is_some_and(|pairing| pairing.activation_policy == ActivationPolicy::Ready);
        // A migration counts as failed during its retry, whose result is worth waiting for.
        let is_retried = |reason: &str| report.phase == Phase::Migrating && reason.starts_with("Migration");
        let mut failing = (report.conditions.iter())
            .filter(|condition| condition.status == "False" && !is_retried(&condition.reason));
        let condition = failing.find(|condition| {
            // A server that lacks a key is repaired by its next reload, which can take a minute.
            (matches!(condition.kind.as_str(), "Reconciled" | "Deployed" | "KMSHealthy")
                && condition.reason != "ServerLacksKey")
                || (condition.kind == "Audited" && condition.reason.starts_with("Key"))
                || (awaits_standby && condition.reason.ends_with("Mismatch"))
                || (awaits_standby && condition.reason == "StandbyNotReady")
        })?;
        let failure = Failure::problem(format!("{}: {}", condition.reason, condition.message));
        Some((failure.next("the manager continues once this is fixed"), PROBLEM_TIMEOUT))
    }
}

/// Builds the failure for a rotation whose phase is unknown. `outdated` is the reason why a recent status cannot be
/// trusted, or `None` if there is no recent status.
fn undetermined(outdated: Option<&str>) -> Failure {
    let (message, next) = match outdated {
        Some(outdated) => {
            (outdated, "check that the agents and the manager run, and that you can reach /metrics")
        }
        None => ("no key manager responds", "start one with: coffer keys run"),
    };
    Failure { exit: Exit::Undetermined, ..Failure::problem(message) }.next(next)
}

/// Whether an idle key manager still lacks a result that usually arrives within seconds, such as that of its audit.
/// `--wait` then continues briefly.
fn is_settling(report: &Report) -> bool {
    let reasons = ["AuditPending", "SecretsUnreadable", "ServerUnproven", "StandbyNotReady"];
    report.conditions.iter().any(|condition| reasons.contains(&condition.reason.as_str()))
}

/// Whether the manager is idle. Fails if rotation is paused, or if the `request` with that ID was rejected or replaced.
fn is_finished(report: &Report, request: Option<&str>) -> Result<bool, Failure> {
    let request = request.map(|id| report.successor(id));
    let taken_up = request == Some(report.last_request.as_str());
    match &report.rejection {
        Some(reason) if taken_up => Err(Failure::problem(reason)),
        _ if request.is_some() && !taken_up && report.pending_request.as_deref() != request => {
            Err(Failure::problem("a later request has replaced this one")
                .next("follow it with: coffer keys status --wait"))
        }
        _ if report.phase == Phase::Paused => Err(paused()),
        _ => Ok(report.phase == Phase::Idle),
    }
}

pub(super) fn paused() -> Failure {
    Failure::problem("rotation is paused").next("continue with: coffer keys resume")
}

/// Prints each change of a key rotation's phase during `--wait`, and a progress bar while objects are re-encrypted.
#[derive(Default)]
struct Narrator {
    line: String,
    bar: Option<Progress>,
}

impl Narrator {
    fn show(&mut self, report: &Report) {
        let line = print::phase(report);
        // A phase that has only lost its message is not printed again.
        if !self.line.starts_with(&line) {
            self.bar = None;
            say(&line);
            self.line = line;
        }
        if report.phase == Phase::Migrating
            && matches!(report.migration.state.as_str(), "Processing" | "Failed")
        {
            self.bar
                .get_or_insert_with(|| Progress::items("rewriting"))
                .show(report.migration.done, report.migration.total);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manager_that_reports_is_not_called_absent() {
        let outdated = undetermined(Some("cannot read /metrics"));
        let absent = undetermined(None);
        assert_eq!((outdated.exit, absent.exit), (Exit::Undetermined, Exit::Undetermined));
        assert_eq!(outdated.message, "cannot read /metrics");
        assert_eq!(absent.message, "no key manager responds");
    }
}
