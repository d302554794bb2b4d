//! The pod's status, from what the runtime shows.

use coffer_types::time::{Timestamp, rfc3339};
use k8s_openapi::api::core::v1::Container;
use serde_json::{Value as Json, json};

use super::observed::Instance;
use super::plan;
use super::supervisor::Supervisor;
use crate::agent::handle;
use crate::volume::source::unsupported;

impl Supervisor<'_> {
    /// The status as a strategic merge patch. `result` is the pod's final phase, once it has one.
    pub(super) fn status(&self, result: Option<&str>) -> Json {
        let (spec, observed) = (&self.spec, &self.observed);
        let initialized = plan::initializing(spec, observed).is_none();
        let serving = plan::inits(spec).iter().filter(|one| plan::is_sidecar(one)).chain(&spec.containers);
        let ready = serving.into_iter().all(|one| observed.latest(&one.name).is_some_and(|run| run.ready));
        let gates = spec
            .readiness_gates
            .iter()
            .flatten()
            .all(|gate| handle::condition(&self.pod, &gate.condition_type) == "True");
        let unready = match result {
            Some("Succeeded") => "PodCompleted",
            Some(_) => "PodFailed",
            None if ready => "ReadinessGatesNotReady",
            None => "ContainersNotReady",
        };
        let begun = spec.containers.iter().all(|one| observed.latest(&one.name).is_some());
        let statuses = |list: &[Container], init: bool| -> Json {
            list.iter()
                .map(|one| self.container_status(one, init && !plan::is_sidecar(one), initialized))
                .collect()
        };
        let mut status = json!({
            "phase": result.unwrap_or(if begun { "Running" } else { "Pending" }),
            "observedGeneration": self.pod.metadata.generation,
            "startTime": rfc3339(self.start_time),
            "conditions": [
                condition("PodReadyToStartContainers", observed.sandbox().is_some(), "PodSandboxNotReady"),
                condition("Initialized", initialized, "ContainersNotInitialized"),
                condition("ContainersReady", ready, unready),
                condition("Ready", ready && gates, unready),
                condition("PodScheduled", true, ""),
            ],
            "initContainerStatuses": statuses(plan::inits(spec), true),
            "containerStatuses": statuses(&spec.containers, false),
        });
        for (field, ips) in [("hostIP", vec![self.runtime.node_ip.to_string()]), ("podIP", self.ips())] {
            if let Some(first) = ips.first() {
                status[field] = json!(first);
                status[format!("{field}s")] =
                    ips.iter().map(|ip| json!({"ip": ip})).chain([json!({"$patch": "replace"})]).collect();
            }
        }
        status
    }

    fn container_status(&self, container: &Container, runs_once: bool, initialized: bool) -> Json {
        let runs = self.observed.runs(&container.name);
        let waiting =
            self.waiting.get(&container.name).filter(|_| runs.first().is_none_or(|run| !run.runs()));
        let waiting =
            waiting.map(|(reason, message)| json!({"waiting": {"reason": reason, "message": message}}));
        let mut states = waiting.into_iter().chain(runs.iter().map(|run| self.state(run)));
        let reason = if initialized { "ContainerCreating" } else { "PodInitializing" };
        // The event about an unsupported volume expires, while the pod keeps waiting.
        let message = unsupported(&self.pod).join("; ");
        let state =
            states.next().unwrap_or_else(|| json!({"waiting": {"reason": reason, "message": message}}));
        let latest = runs.first().copied().cloned().unwrap_or_default();
        let mut status = json!({
            "name": container.name,
            "image": container.image,
            "imageID": latest.status.image_ref,
            "ready": if runs_once { latest.exit_code() == Some(0) } else { latest.ready },
            "started": latest.started,
            "restartCount": latest.attempt,
            "state": state,
            "lastState": states.next().unwrap_or_else(|| json!({})),
        });
        if !runs.is_empty() {
            status["containerID"] = json!(self.container_id(&latest.id));
        }
        status
    }

    fn state(&self, run: &Instance) -> Json {
        let time =
            |nanoseconds: i64| rfc3339(Timestamp::from_nanosecond(nanoseconds.into()).unwrap_or_default());
        let status = &run.status;
        match run.exit_code() {
            Some(code) => json!({"terminated": {
                "exitCode": code,
                "reason": status.reason,
                "message": status.message,
                "startedAt": time(status.started_at),
                "finishedAt": time(status.finished_at),
                "containerID": self.container_id(&run.id),
            }}),
            None if run.runs() => json!({"running": {"startedAt": time(status.started_at)}}),
            None => json!({"waiting": {"reason": "ContainerStatusUnknown"}}),
        }
    }

    pub(super) fn container_id(&self, id: &str) -> String {
        format!("{}://{id}", self.runtime.version.runtime_name)
    }
}

fn condition(kind: &str, holds: bool, reason: &str) -> Json {
    let (status, reason) = if holds { ("True", "") } else { ("False", reason) };
    json!({"type": kind, "status": status, "reason": reason, "message": ""})
}
