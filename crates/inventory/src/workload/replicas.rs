//! The numbers of pods that a workload wants and has. Pure.

use super::manifest::{WorkloadSpec, WorkloadStatus};
use crate::object::Object;

/// The numbers of pods in the status of a workload that can be rolled.
#[derive(Clone, Copy)]
pub struct Replicas {
    /// The number that its controller tries to run.
    pub wanted: usize,
    pub present: usize,
    pub updated: usize,
    pub available: usize,
    /// Whether the controller has observed the present spec, so that these numbers describe it.
    pub(crate) is_observed: bool,
}

impl Replicas {
    pub fn of(kind: &str, workload: &Object) -> Self {
        let spec = WorkloadSpec::of(workload);
        let status = WorkloadStatus::of(kind, workload);
        let wanted = match kind {
            _ if !workload.metadata.deletion_timestamp.is_null() => 0,
            "DaemonSet" => status.desired,
            // A Job is without pods shortly before it completes, so only one that retries counts.
            "Job" => usize::from(!spec.is_suspended && 0 < status.failed),
            _ => spec.replicas.unwrap_or_default(),
        };

        Self {
            wanted,
            present: status.present,
            updated: status.updated,
            available: status.available,
            is_observed: Some(workload.metadata.generation) <= status.observed_generation,
        }
    }

    /// Whether a pod may have another template than the present one. That includes a workload without pods, because
    /// it can be lending its template to an Argo Rollout.
    pub(crate) fn may_be_outdated(self) -> bool {
        !self.is_observed || self.updated < self.present || self.present == 0
    }

    /// Whether every wanted pod has the present template.
    pub(crate) fn are_updated(self) -> bool {
        self.is_observed && self.wanted.max(self.present) <= self.updated
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::text::time;

    #[test]
    fn only_workloads_that_should_run_want_pods() {
        for (kind, workload, expected) in [
            ("StatefulSet", json!({"spec": {"replicas": 3}}), 3),
            ("Deployment", json!({"metadata": {"deletionTimestamp": time(0)}, "spec": {"replicas": 3}}), 0),
            ("DaemonSet", json!({"status": {"desiredNumberScheduled": 2}}), 2),
            ("CronJob", json!({"spec": {}}), 0),
            ("Job", json!({"status": {"succeeded": 1}}), 0),
            ("Job", json!({"status": {"failed": 2}}), 1),
            ("Job", json!({"spec": {"suspend": true}, "status": {"failed": 2}}), 0),
        ] {
            assert_eq!(
                Replicas::of(kind, &serde_json::from_value(workload).unwrap()).wanted,
                expected,
                "{kind}"
            );
        }
    }
}
