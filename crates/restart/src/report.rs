//! The result of a command in one namespace.

use coffer_inventory::verdict::Verdict;
use serde::Serialize;

/// The result of [`roll`](crate::command::roll) in one namespace.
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
    /// It would have been restarted, but this is a dry run.
    WouldRestart,
    /// Its stale pods are being replaced already, or belong to a Job that is left to finish.
    InProgress,
    /// It holds no stale key that a restart would replace.
    NotNeeded,
    /// It may or may not hold a stale key.
    Unknown,
    /// It is stale, but no rolling restart would replace its pods, so a person has to act.
    Manual,
    /// New pods would not start, or the rollout ended before its turn.
    Blocked,
    /// The API server rejected the restart, or the new pods did not become available.
    Failed,
}

impl Report {
    /// Derives the verdict from the `workloads` and `problems`.
    pub fn new(namespace: &str, workloads: Vec<Step>, problems: Vec<String>) -> Self {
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
