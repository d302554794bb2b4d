//! The fields of a workload that say how it replaces its pods, whatever its kind. Pure.
//!
//! Reading cannot fail: a field that is absent or has another type counts as unset, so one odd object fails no list.

use coffer_model::json::{filled, members, string};
use serde_json::Value as Json;

use crate::object::{Condition, Object, second};

/// The fields of a workload's spec that control a rollout. A field that its kind lacks is unset.
pub(super) struct WorkloadSpec<'a> {
    pub(super) replicas: Option<usize>,
    /// The names and values in `selector.matchLabels`.
    pub(super) selector: Vec<(&'a str, &'a str)>,
    pub(super) is_paused: bool,
    /// Whether `suspend` is set, as it can be for a Job.
    pub(super) is_suspended: bool,
    /// Whether a Deployment stops all its pods before it starts new ones.
    pub(super) recreates: bool,
    /// Whether its update strategy is `OnDelete`.
    pub(super) updates_on_delete: bool,
    /// Whether the `podManagementPolicy` of a StatefulSet is `Parallel`.
    pub(super) is_parallel: bool,
    /// The number of a StatefulSet's pods that a release leaves out, unless that is 0.
    pub(super) partition: Option<i64>,
    /// The ordinal of a StatefulSet's first pod.
    pub(super) first_ordinal: i64,
    /// The `maxSurge` of a Deployment's rolling update.
    pub(super) max_surge: Option<Amount>,
    /// The `maxUnavailable` of each rolling or canary strategy that states one.
    pub(super) max_unavailable: Vec<Amount>,
    pub(super) progress_deadline_seconds: Option<i64>,
    /// The Unix time at which an Argo Rollout is to restart.
    pub(super) restart_at: Option<i64>,
}

impl<'a> WorkloadSpec<'a> {
    pub(super) fn of(workload: &'a Object) -> Self {
        let spec = &workload.spec;
        let strategy = &spec["strategy"];
        let update_strategy = &spec["updateStrategy"];
        let updates = [&strategy["rollingUpdate"], &update_strategy["rollingUpdate"], &strategy["canary"]];
        let labels = members(&spec["selector"]["matchLabels"]);

        Self {
            replicas: count(&spec["replicas"]),
            selector: labels.map(|(name, value)| (name.as_str(), string(value))).collect(),
            is_paused: spec["paused"] == true,
            is_suspended: spec["suspend"] == true,
            recreates: strategy["type"] == "Recreate",
            updates_on_delete: update_strategy["type"] == "OnDelete",
            is_parallel: spec["podManagementPolicy"] == "Parallel",
            partition: update_strategy["rollingUpdate"]["partition"].as_i64().filter(|size| 0 < *size),
            first_ordinal: spec["ordinals"]["start"].as_i64().unwrap_or_default(),
            max_surge: Amount::of(&strategy["rollingUpdate"]["maxSurge"]),
            max_unavailable: updates
                .iter()
                .filter_map(|update| Amount::of(&update["maxUnavailable"]))
                .collect(),
            progress_deadline_seconds: spec["progressDeadlineSeconds"].as_i64(),
            restart_at: second(&spec["restartAt"]),
        }
    }
}

/// The value of `maxSurge` or `maxUnavailable`.
#[derive(Clone, Copy)]
pub(super) enum Amount {
    Pods(usize),
    Percent(usize),
}

impl Amount {
    fn of(value: &Json) -> Option<Self> {
        match value {
            Json::String(text) => text.strip_suffix('%')?.parse().ok().map(Self::Percent),
            number => count(number).map(Self::Pods),
        }
    }

    pub(super) fn is_zero(self) -> bool {
        matches!(self, Self::Pods(0) | Self::Percent(0))
    }

    /// The number of pods that this amount stands for in a workload with `wanted` replicas.
    pub(super) fn share_of(self, wanted: usize, rounds_up: bool) -> usize {
        match self {
            Self::Pods(number) => number,
            Self::Percent(percent) if rounds_up => wanted.saturating_mul(percent).div_ceil(100),
            Self::Percent(percent) => wanted.saturating_mul(percent) / 100,
        }
    }
}

/// The fields of a workload's status that show how far its rollout has come.
pub(super) struct WorkloadStatus<'a> {
    pub(super) observed_generation: Option<i64>,
    /// The number of pods that a DaemonSet should have.
    pub(super) desired: usize,
    pub(super) present: usize,
    pub(super) updated: usize,
    pub(super) available: usize,
    /// The number of a Job's pods that have failed.
    pub(super) failed: usize,
    /// The revision of a StatefulSet's pods below its partition.
    pub(super) current_revision: Option<&'a str>,
    pub(super) progressing: Condition<'a>,
    pub(super) replica_failure: Condition<'a>,
}

impl<'a> WorkloadStatus<'a> {
    pub(super) fn of(kind: &str, workload: &'a Object) -> Self {
        let status = &workload.status;
        let number = |field: &str| count(&status[field]).unwrap_or_default();
        let [present, updated, available] = match kind {
            "DaemonSet" => ["currentNumberScheduled", "updatedNumberScheduled", "numberAvailable"],
            _ => ["replicas", "updatedReplicas", "availableReplicas"],
        };
        // Argo Rollouts reports its observed generation as a string.
        let observed = &status["observedGeneration"];

        Self {
            observed_generation: observed.as_i64().or(string(observed).parse().ok()),
            desired: number("desiredNumberScheduled"),
            present: number(present),
            updated: number(updated),
            available: number(available),
            failed: number("failed"),
            current_revision: filled(&status["currentRevision"]),
            progressing: Condition::of(workload, "Progressing"),
            replica_failure: Condition::of(workload, "ReplicaFailure"),
        }
    }
}

fn count(number: &Json) -> Option<usize> {
    number.as_u64()?.try_into().ok()
}
