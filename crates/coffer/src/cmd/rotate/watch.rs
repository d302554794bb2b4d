//! Reads the records until they have the outcome of a request, and prints each step on the way.

use std::collections::BTreeSet;
use std::time::Duration;

use coffer_operator::rotation_requests::request::{Follower, Outcome, Progress};
use coffer_types::terminal::printable;
use coffer_types::time::Clock as _;

use super::leftovers;
use super::output::{Detail, Display};
use super::subject::{POLL_INTERVAL, Subject};
use crate::exit::{Exit, Failure};
use crate::print::say;

/// How long a running operator may need to react, and the time between two checks that there is one.
const REACTION_TIME: Duration = Duration::from_secs(3);

/// Polls one rotation, and prints its progress.
pub(super) struct Watch<'a> {
    subject: &'a Subject,
    pub(super) follower: Follower,
    /// Whether the steps are printed. A status that does not wait has only its report.
    shows_steps: bool,
    display: Display,
    /// The GeneratorStates whose failed revocation has been printed.
    reported: BTreeSet<String>,
    /// The monotonic time of the start.
    began: Duration,
    /// The monotonic time at which the present stage was first seen.
    entered: Duration,
    /// The monotonic time of the last check for an operator.
    checked: Duration,
    missing_operator: Option<Failure>,
    /// The progress at the last read. It is kept here so that the report can be printed after a timeout.
    pub(super) last: Option<Progress>,
}

impl<'a> Watch<'a> {
    pub(super) fn new(subject: &'a Subject, follower: Follower, detail: Detail) -> Self {
        let now = subject.clock.monotonic();
        Self {
            subject,
            follower,
            shows_steps: detail != Detail::Report,
            display: Display::new(detail),
            reported: BTreeSet::new(),
            began: now,
            entered: now,
            checked: now,
            missing_operator: None,
            last: None,
        }
    }

    pub(super) fn replaced_generation(&self) -> Option<u64> {
        self.follower.replaced_generation()
    }

    /// Polls until the request has an outcome. While it prints the steps, it retries an API server that is unreachable.
    pub(crate) async fn run(&mut self) -> Result<Outcome, Failure> {
        loop {
            match self.read().await {
                Ok(progress) => {
                    if let Some(outcome) = self.show(progress).await {
                        return Ok(outcome);
                    }
                }
                Err(failure) if failure.exit == Exit::Unreachable && self.shows_steps => {
                    self.display.waiting(&failure.message).inspect(|line| say(line));
                }
                Err(failure) => return Err(failure),
            }
            self.subject.clock.sleep(POLL_INTERVAL).await;
        }
    }

    async fn read(&mut self) -> Result<Progress, Failure> {
        if self.follower.awaits_revocations() {
            let states = self.subject.states().await?;
            for (name, failure) in self.follower.note_states(&states) {
                let report = leftovers::not_revoked(&name, &failure);
                if failure.is_stuck {
                    return Err(report);
                }
                if self.reported.insert(name) {
                    say(&format!("coffer: {report}"));
                }
            }
        }

        let object = self.subject.current().await?;
        let companion = self.subject.companion().await?;
        Ok(self.follower.observe(&object, companion.as_ref()))
    }

    /// Prints what is new in a rotation's `progress`, and returns the outcome once there is nothing more to wait for.
    async fn show(&mut self, mut progress: Progress) -> Option<Outcome> {
        let clock = &self.subject.clock;
        let now = clock.monotonic();

        if self.last.as_ref().is_some_and(|last| last.position.stage != progress.position.stage) {
            self.entered = now;
        }
        let lines = self.display.update(&progress, now < self.entered + REACTION_TIME, now);
        if self.shows_steps && !progress.outcome.as_ref().is_some_and(Outcome::is_without_rotation) {
            lines.iter().for_each(|line| say(line));
        }

        let confirmed_at = self.began + self.follower.confirmation_time(&progress.rotation, clock.now());
        if progress.outcome == Some(Outcome::Stuck) && now < confirmed_at {
            progress.outcome = None;
            if self.last.is_none() {
                say(&format!(
                    "coffer: waiting for the operator to confirm: {}",
                    printable(&progress.position.obstacle)
                ));
            }
        }

        match progress.outcome {
            None if self.checked + REACTION_TIME <= now => self.check_operator(now, true).await,
            Some(Outcome::Unfinished) => self.check_operator(now, false).await,
            _ => {}
        }
        if let Some(missing) = &self.missing_operator {
            progress.note_missing_operator(&missing.message);
        }
        self.last.insert(progress).outcome.clone()
    }

    async fn check_operator(&mut self, now: Duration, keeps_waiting: bool) {
        let missing = self.subject.missing_operator().await.unwrap_or_default();
        if let Some(failure) =
            missing.as_ref().filter(|_| self.shows_steps && self.missing_operator.is_none())
        {
            say(&format!("coffer: {failure}"));
            if keeps_waiting {
                say("coffer: waiting for an operator that rotates in this namespace");
            }
        }
        self.checked = now;
        self.missing_operator = missing;
    }
}
