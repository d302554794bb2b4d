//! The pod's status, from what the runtime shows.

use coffer_types::time::{Timestamp, rfc3339};
use k8s_openapi::api::core::v1::Container;
use serde_json::{Value as Json, json};

use super::observed::ContainerRun;
use super::plan::{self, FinalPhase};
use super::supervisor::Supervisor;
use crate::agent::handle;
use crate::pull::ImageError;
use crate::volume::source::unsupported;

/// Why a container does not run, as `state.waiting` in its status shows it.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Waiting {
    pub(super) reason: WaitingReason,
    pub(super) message: String,
}

/// The kubelet's reasons for a waiting container. Each variant is serialized under its own name.
#[derive(Clone, Copy, PartialEq, Eq, serde::Serialize)]
pub(super) enum WaitingReason {
    InvalidImageName,
    ImageInspectError,
    ErrImageNeverPull,
    ErrImagePull,
    ImagePullBackOff,
    CreateContainerConfigError,
    CreateContainerError,
    RunContainerError,
    PostStartHookError,
    CrashLoopBackOff,
}

impl WaitingReason {
    pub(super) fn with(self, message: impl std::fmt::Display) -> Waiting {
        Waiting { reason: self, message: message.to_string() }
    }
}

impl From<ImageError> for Waiting {
    fn from(error: ImageError) -> Self {
        let reason = match error {
            ImageError::InvalidName(_) => WaitingReason::InvalidImageName,
            ImageError::Inspect { .. } => WaitingReason::ImageInspectError,
            ImageError::NeverPull(_) => WaitingReason::ErrImageNeverPull,
            ImageError::Pull { .. } => WaitingReason::ErrImagePull,
        };
        reason.with(error)
    }
}

impl Supervisor<'_> {
    /// Builds the pod's status as a strategic merge patch. `final_phase` is set once the pod has ended.
    ///
    /// `observed` is what the runtime has reported, and `latest` gives a container's most recent run.
    pub(super) fn status(&self, final_phase: Option<FinalPhase>) -> Json {
        let Self { spec, observed, .. } = self;
        let initialized = plan::initializing(spec, observed).is_none();

        let sidecars = plan::init_containers(spec).iter().filter(|container| plan::is_sidecar(container));
        let is_ready = |container: &Container| observed.latest(&container.name).is_some_and(|run| run.ready);
        let ready = sidecars.chain(&spec.containers).all(is_ready);
        let mut gates = spec.readiness_gates.iter().flatten();
        let gates_pass = gates.all(|gate| handle::condition(&self.pod, &gate.condition_type) == "True");
        let unready_reason = match final_phase {
            Some(FinalPhase::Succeeded) => "PodCompleted",
            Some(FinalPhase::Failed) => "PodFailed",
            None if ready => "ReadinessGatesNotReady",
            None => "ContainersNotReady",
        };

        let all_have_run = spec.containers.iter().all(|container| observed.latest(&container.name).is_some());
        let phase = match final_phase {
            Some(phase) => phase.name(),
            None if all_have_run => "Running",
            None => "Pending",
        };

        let statuses = |containers: &[Container], are_init: bool| -> Json {
            let status = |container: &Container| {
                let runs_once = are_init && !plan::is_sidecar(container);
                self.container_status(container, runs_once, initialized)
            };
            containers.iter().map(status).collect()
        };
        let mut status = json!({
            "phase": phase,
            "observedGeneration": self.pod.metadata.generation,
            "startTime": rfc3339(self.start_time),
            "conditions": [
                condition("PodReadyToStartContainers", observed.sandbox().is_some(), "PodSandboxNotReady"),
                condition("Initialized", initialized, "ContainersNotInitialized"),
                condition("ContainersReady", ready, unready_reason),
                condition("Ready", ready && gates_pass, unready_reason),
                condition("PodScheduled", true, ""),
            ],
            "initContainerStatuses": statuses(plan::init_containers(spec), true),
            "containerStatuses": statuses(&spec.containers, false),
        });

        // Add `hostIP` and `podIP` with their lists. `$patch: replace` keeps a list from being merged with the old one.
        for (field, ips) in [("hostIP", vec![self.runtime.node_ip.to_string()]), ("podIP", self.ips())] {
            if let Some(first) = ips.first() {
                status[field] = json!(first);
                status[format!("{field}s")] =
                    ips.iter().map(|ip| json!({"ip": ip})).chain([json!({"$patch": "replace"})]).collect();
            }
        }
        status
    }

    /// Builds one entry of the container statuses. An init container that `runs_once` is ready when it has succeeded.
    fn container_status(&self, container: &Container, runs_once: bool, initialized: bool) -> Json {
        let runs = self.observed.runs(&container.name);
        let is_running = runs.first().is_some_and(|run| run.is_running());
        let waiting = self.waiting.get(&container.name).filter(|_| !is_running);
        let waiting = waiting
            .map(|Waiting { reason, message }| json!({"waiting": {"reason": reason, "message": message}}));
        // The first of these states becomes `state`, and the second `lastState`.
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

    fn state(&self, run: &ContainerRun) -> Json {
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
            None if run.is_running() => json!({"running": {"startedAt": time(status.started_at)}}),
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
