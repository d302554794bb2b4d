//! The numbers of pods that a workload wants and has. Pure.

use crate::object::{Object, string};

/// The numbers of pods in the status of a workload that can be rolled.
#[derive(Clone, Copy)]
pub struct Replicas {
    pub wanted: usize,
    pub present: usize,
    pub updated: usize,
    pub available: usize,
    /// Whether they are about its present spec.
    pub(crate) is_observed: bool,
}

impl Replicas {
    pub fn of(kind: &str, workload: &Object) -> Self {
        let status = &workload.status;
        let number = |field: &str| status[field].as_u64().and_then(|it| it.try_into().ok()).unwrap_or(0);
        let [present, updated, available] = match kind {
            "DaemonSet" => ["currentNumberScheduled", "updatedNumberScheduled", "numberAvailable"],
            _ => ["replicas", "updatedReplicas", "availableReplicas"],
        }
        .map(number);
        // Argo Rollouts has a string here.
        let observed = &status["observedGeneration"];
        let observed = observed.as_i64().or(string(observed).parse().ok());
        let is_observed = Some(workload.metadata.generation) <= observed;
        Self { wanted: wanted_pods(kind, workload), present, updated, available, is_observed }
    }

    /// Whether a pod may have another template. One without pods can be lending its template to an Argo Rollout.
    pub(crate) fn may_be_outdated(self) -> bool {
        !self.is_observed || self.updated < self.present || self.present == 0
    }

    /// Whether every wanted pod has the present template.
    pub(crate) fn are_updated(self) -> bool {
        self.is_observed && self.wanted.max(self.present) <= self.updated
    }
}

/// The number of pods that the controller of a workload tries to run.
pub(crate) fn wanted_pods(kind: &str, workload: &Object) -> usize {
    let (spec, status) = (&workload.spec, &workload.status);
    let number = match kind {
        _ if !workload.metadata.deletion_timestamp.is_null() => None,
        "DaemonSet" => status["desiredNumberScheduled"].as_u64(),
        // A Job is without pods shortly before it completes, so only one that retries counts.
        "Job" => (spec["suspend"] != true && Some(0) < status["failed"].as_u64()).then_some(1),
        _ => spec["replicas"].as_u64(),
    };
    number.and_then(|number| number.try_into().ok()).unwrap_or_default()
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
            assert_eq!(wanted_pods(kind, &serde_json::from_value(workload).unwrap()), expected, "{kind}");
        }
    }
}
