//! The steps of `coffer sync pair` and `coffer sync failover`.
//!
//! Each round observes both sites, derives the remaining steps with a pure function, and performs the first.
//! All progress is stored in the clusters, so a procedure can be interrupted and repeated. It starts no service.

mod coverage;
mod decide;
mod failover;
mod fence;
mod kms;
mod pairing;
mod pause;
mod secrets;
mod site;
mod step;
mod stores;
#[cfg(test)]
mod tests;

use std::time::Duration;

use coffer_types::time::Clock;
use serde::Serialize;

pub use failover::Failover;
pub use pairing::{PairSettings, Pairing};
pub use site::Site;
use step::Step;

use super::Error;
use crate::rotation;

const POLL: Duration = Duration::from_millis(500);
/// The shortest time between two reports of why a step waits, if that reason keeps changing, as during a first copy.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// One step of a pairing or a failover, as it is shown to the user.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Entry {
    /// The step, as an instruction.
    pub step: String,
    /// What the user must know.
    pub notes: Vec<String>,
    /// The commands that the user must run to start missing services.
    pub commands: Vec<String>,
    /// What the step waits for. An entry that has it follows the one that began the step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<String>,
}

/// One execution of a pairing or a failover: its limits, and the callback that shows its steps to the user.
pub struct Run<'a> {
    /// Whether to report the remaining steps instead of performing them.
    pub dry_run: bool,
    /// The time for all steps.
    pub timeout: Duration,
    clock: &'a dyn Clock,
    show: &'a mut (dyn FnMut(&Entry) + Send),
}

/// Why a pairing or a failover has stopped before its end.
#[derive(Debug, thiserror::Error)]
pub enum Stopped {
    /// The state of the sites does not allow the procedure.
    #[error("{cause}")]
    Refused {
        /// What was observed.
        cause: String,
        /// How to continue.
        advice: String,
    },
    /// The time ran out.
    #[error("timed out: {0}")]
    TimedOut(String),
    /// A request failed.
    #[error(transparent)]
    Failed(#[from] Error),
}

impl Stopped {
    fn refused(cause: impl Into<String>, advice: impl Into<String>) -> Self {
        Self::Refused { cause: cause.into(), advice: advice.into() }
    }
}

impl From<coffer_runtime::api::ApiError> for Stopped {
    fn from(error: coffer_runtime::api::ApiError) -> Self {
        Self::Failed(error.into())
    }
}

impl From<rotation::Error> for Stopped {
    fn from(error: rotation::Error) -> Self {
        match error {
            rotation::Error::Api(error) => error.into(),
            other => Self::refused(other.to_string(), "correct this, and repeat the command"),
        }
    }
}

/// A pairing or a failover, as a sequence of steps that a [`Run`] drives to its end.
trait Procedure {
    /// Observes the sites, and returns the remaining steps.
    async fn steps(&mut self) -> Result<Vec<Step>, Stopped>;

    /// Returns what the user is shown before a step is performed.
    async fn describe(&self, step: &Step) -> Result<Entry, Stopped>;

    /// Performs a step, and returns the reason for waiting if it is not done yet.
    async fn perform(&mut self, step: &Step) -> Result<Option<String>, Stopped>;

    /// For a dry run: returns an obstacle that one of `steps` would wait for, and that no earlier step removes.
    async fn predict_obstacle(&self, _steps: &[Step]) -> Result<Option<String>, Stopped> {
        Ok(None)
    }

    /// Returns what the user must know if the procedure stops now.
    fn warning(&self) -> Option<Entry> {
        None
    }
}

/// How far a pairing or a failover has come in this process.
#[derive(Default)]
struct Position {
    /// The step in progress; `None` until the sites have been read.
    step: Option<Step>,
    obstacle: Option<String>,
    /// The last reported reason why this step waits, and the time of that report.
    reported: Option<(String, Duration)>,
    /// The performed steps whose progress the sites do not store, so that this run does not repeat them.
    performed: Vec<Step>,
}

impl<'a> Run<'a> {
    /// A run that performs the steps, and passes each to `show` first.
    pub fn new(clock: &'a dyn Clock, timeout: Duration, show: &'a mut (dyn FnMut(&Entry) + Send)) -> Self {
        Self { dry_run: false, timeout, clock, show }
    }

    /// Runs the procedure, and shows its warning if it stops early.
    async fn drive(mut self, procedure: &mut impl Procedure) -> Result<(), Stopped> {
        let result = self.until_timeout(procedure).await;
        if let Some(warning) = procedure.warning().filter(|_| result.is_err()) {
            (self.show)(&warning);
        }
        result
    }

    async fn until_timeout(&mut self, procedure: &mut impl Procedure) -> Result<(), Stopped> {
        let mut position = Position::default();
        let clock = self.clock;
        let timeout = self.timeout;
        tokio::select! {
            biased;
            result = Box::pin(self.rounds(procedure, &mut position)) => return result,
            () = clock.sleep(timeout) => {}
        }

        let step = position.step.map_or("Read both sites.".to_owned(), |step| step.to_string());
        Err(Stopped::TimedOut([step].into_iter().chain(position.obstacle).collect::<Vec<_>>().join("\n")))
    }

    /// Shows the remaining steps without performing any, and fails if one of them would wait.
    async fn preview(&mut self, procedure: &mut impl Procedure) -> Result<(), Stopped> {
        let steps = procedure.steps().await?;
        for step in &steps {
            (self.show)(&procedure.describe(step).await?);
        }

        let Some(obstacle) = procedure.predict_obstacle(&steps).await? else { return Ok(()) };
        let cause = format!("the command would wait:\n{obstacle}");
        Err(Stopped::refused(cause, "remove the cause, and repeat the dry run"))
    }

    /// Observes the sites and performs the next step, until none is left. Once the first step has begun, a transient
    /// error is reported and retried.
    async fn rounds(&mut self, procedure: &mut impl Procedure, at: &mut Position) -> Result<(), Stopped> {
        if self.dry_run {
            return self.preview(procedure).await;
        }

        loop {
            let previous = at.step.clone();
            match self.round(procedure, at).await {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(Stopped::Failed(error)) if at.step.is_some() && error.is_transient() => {
                    at.obstacle = Some(error.to_string())
                }
                Err(error) => return Err(error),
            }
            self.report_obstacle(at);
            if at.step == previous {
                self.clock.sleep(POLL).await;
            }
        }
    }

    /// Shows why the step waits: the first time, and again if the reason has changed and [`REPORT_INTERVAL`] has
    /// passed.
    fn report_obstacle(&mut self, at: &mut Position) {
        let (Some(step), Some(obstacle)) = (&at.step, &at.obstacle) else { return };
        let now = self.clock.monotonic();
        if at.reported.as_ref().is_none_or(|(last, then)| last != obstacle && *then + REPORT_INTERVAL <= now)
        {
            (self.show)(&Entry { obstacle: Some(obstacle.clone()), ..step.entry() });
            at.reported = Some((obstacle.clone(), now));
        }
    }

    /// Observes the sites and performs the first remaining step. Returns true if there was none.
    async fn round(&mut self, procedure: &mut impl Procedure, at: &mut Position) -> Result<bool, Stopped> {
        let steps = procedure.steps().await?;
        let Some(step) = steps.into_iter().find(|step| !at.performed.contains(step)) else { return Ok(true) };
        if at.step.as_ref() != Some(&step) {
            (self.show)(&procedure.describe(&step).await?);
            at.step = Some(step.clone());
            at.obstacle = None;
            at.reported = None;
        }

        at.obstacle = procedure.perform(&step).await?;
        if step.is_once_per_run() {
            at.performed.push(step);
        }
        Ok(false)
    }
}
