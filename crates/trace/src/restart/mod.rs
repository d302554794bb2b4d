//! Restarts the workloads that hold a stale key, so that a good value reaches all of them and a bad one reaches one.
//!
//! # Invariants
//!
//! 1. **Cause.** A workload is restarted only if a pod lacks a value that it uses. A command also accepts "may lack".
//! 2. **Attempts.** Each restart is first recorded as an attempt, with the changed and untried values that it delivers.
//!    A pod that gets such a value otherwise opens one too. A value leaves it when the workload works with that value.
//! 3. **One at a time.** Other workloads wait for a running attempt of their change, and are halted by a failed one.
//!    Trouble that no value can have caused holds nobody.
//!    In a cut-over, the old value is dead and the new one has logged in, so nobody waits.
//! 4. **Downtime goes last.** A workload that would stop all its pods lets a rolling one try a value first, and never
//!    gets one that another has abandoned untried.
//! 5. **Unknown is not success.** Evidence that cannot be read blocks a restart, and names its cause.
//! 6. **One override.** The attempts of an excluded workload hold nobody, for the objects that the command names.
//!
//! # A round
//!
//! | Step | Modules |
//! |---|---|
//! | load the namespace's record | `store`, `record`, `history` |
//! | observe objects, workloads and pods | `observe`, `content`, `controller`, `annotation`, `member`, `reads` |
//! | decide, without any request | `decide`, `decision`, `progress`, `symptoms`, `onset` |
//! | check that new pods could start | `requirements` and the modules that it calls |
//! | save the record, then patch or evict | `engine` |
//!
//! `command` ([`roll`]) and [`automatic`] repeat rounds. They differ in the workloads that they select, in their
//! `Policy`, and in when they stop. [`status()`] stops after the decision. `advice` is what a trace suggests.

mod admission;
mod advice;
mod annotation;
pub mod automatic;
mod claims;
mod command;
mod content;
mod controller;
mod decide;
mod decision;
mod engine;
mod history;
mod member;
mod mistakes;
mod observe;
pub(crate) mod onset;
mod partition;
mod placement;
mod pod_security;
mod progress;
mod quota;
mod reads;
mod record;
mod refusal;
mod reloader;
mod requirements;
mod schedule;
#[cfg(test)]
mod simulation;
mod status;
mod store;
mod symptoms;
#[cfg(test)]
mod tests;
mod unverified;

use std::time::Duration;

use futures::future::BoxFuture;
use kube::{Client, Error};
use serde::Serialize;

pub(crate) use self::advice::{Decision, Planner};
pub use self::command::{Reports, Request, roll};
pub(crate) use self::content::Content;
pub(crate) use self::controller::{Controller, RESTARTED_AT};
pub(crate) use self::record::Record;
pub use self::status::{Change, Phase, WorkloadStatus, status};
pub(crate) use self::store::RECORD;
use crate::{Input, InputKind, Options, Verdict};

const FIELD_MANAGER: &str = "coffer-restart";
/// The default time for which the first pod with a value has to stay ready.
const PROBATION: Duration = Duration::from_secs(30);

/// The result of [`roll`] in one namespace.
#[derive(Debug, Clone, Serialize)]
pub struct Report {
    /// The namespace of the Secrets and workloads.
    pub namespace: String,
    /// Stale if a stale workload was not restarted or there are `problems`; otherwise unknown if one is undetermined.
    pub verdict: Verdict,
    /// Every consuming workload, by name.
    pub workloads: Vec<Step>,
    /// Secrets and lists that could not be read, and named ExternalSecrets that are not ready.
    pub problems: Vec<String>,
}

/// The decision on one workload.
#[derive(Debug, Clone, Serialize)]
pub struct Step {
    /// `KIND/NAME`.
    pub name: String,
    /// What was done.
    pub action: Action,
    /// The reason.
    pub message: String,
    /// The command that replaces its stale pods, or "".
    pub fix: String,
}

/// What was done with a workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Action {
    /// Its restart has begun or, after a wait, succeeded.
    Restarted,
    /// It would have been, but this is a dry run.
    WouldRestart,
    /// Its stale pods are being replaced already, or belong to a Job that is left to finish.
    InProgress,
    /// It holds no stale key that a restart would replace.
    NotNeeded,
    /// It may or may not hold a stale key.
    Unknown,
    /// It is stale, but cannot be rolled.
    Manual,
    /// New pods would not start, or the rollout ended before its turn.
    Blocked,
    /// The API server rejected the restart, or the new pods did not become available.
    Failed,
}

/// Restarts, once each and all at once, the workloads that hold a stale key of the named Secrets.
///
/// # Errors
/// If the request for a Secret fails. Nothing has been restarted then.
#[deprecated(note = "use `roll`, which restarts one workload at a time")]
pub fn run<'a>(
    client: &'a Client,
    namespace: &'a str,
    names: &'a [String],
    options: &'a Options,
    dry_run: bool,
) -> BoxFuture<'a, Result<Report, Error>> {
    Box::pin(async move {
        let inputs = names.iter().map(|name| Input::new(InputKind::Secret, name)).collect();
        let request = Request {
            namespace: namespace.to_owned(),
            inputs: Some(inputs),
            max_parallel: 0,
            dry_run,
            ..Request::default()
        };
        let report = roll(client, &request, options, &mut |_| {}).await?.items.pop();
        Ok(report.unwrap_or_else(|| Report::new(namespace, Vec::new(), Vec::new())))
    })
}

impl Report {
    fn new(namespace: &str, workloads: Vec<Step>, problems: Vec<String>) -> Self {
        let verdicts = workloads.iter().map(|step| match step.action {
            Action::Restarted | Action::WouldRestart | Action::InProgress | Action::NotNeeded => {
                Verdict::Current
            }
            Action::Unknown => Verdict::Unknown,
            Action::Manual | Action::Blocked | Action::Failed => Verdict::Stale,
        });
        let verdict =
            verdicts.chain(problems.first().map(|_| Verdict::Stale)).max().unwrap_or(Verdict::Current);
        Self { namespace: namespace.to_owned(), verdict, workloads, problems }
    }
}
