//! Restarts the workloads that hold a stale key, one at a time, and stops at the first failure.
//!
//! `command` and [`automatic`] gather the evidence and repeat rounds of `engine`, which does all the writes. Its
//! decisions are pure: `progress` and `stage` assess one workload, and `lanes`, `halts` and `machine` order them. A rollout's only state
//! is in the annotations of `record` and `unverified`. `plan` is the advice of a trace.

mod admission;
pub mod automatic;
mod besides;
mod claims;
mod command;
mod controller;
mod engine;
mod exposure;
mod halts;
mod holds;
mod lanes;
mod layers;
mod machine;
mod member;
pub(crate) mod onset;
mod partition;
mod placement;
mod plan;
mod pod_security;
mod progress;
mod quota;
mod record;
mod refusal;
mod reloader;
mod requirements;
mod schedule;
mod stage;
mod suspects;
#[cfg(test)]
mod tests;
mod tried;
mod twins;
mod unverified;

use futures::future::BoxFuture;
use kube::{Client, Error};
use serde::Serialize;

pub use self::command::{Reports, Request, roll};
pub(crate) use self::controller::{Controller, RESTARTED_AT};
pub(crate) use self::plan::{Decision, Planner};
pub(crate) use self::suspects::Revisions;
use crate::{Input, InputKind, Options, Verdict};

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
