//! What the node writes to the API about a pod: its status, the report in its annotation, and events.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use coffer_model::annotations::report::{ANNOTATION, CONDITION, Report};
use coffer_runtime::api::ApiError;
use coffer_runtime::events::{Reference, Severity};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde_json::{Value as Json, json};

use super::Agent;
use super::handle::find;
use super::registration::MANAGER;
use crate::volume::source::Source;
use crate::volume::tmpfs::Place;

/// Builds the pod condition that says whether the pod's Secrets were delivered, without its time. It is true, with
/// `reason`, unless there are `problems`.
fn condition(problems: BTreeSet<String>, reason: &str, message: String) -> Json {
    let (status, reason) = if problems.is_empty() { ("True", reason) } else { ("False", "SecretsMissing") };
    let message = problems.into_iter().chain([message]).collect::<Vec<_>>().join("; ");
    json!({"type": CONDITION, "status": status, "reason": reason, "message": message})
}

/// Adds the condition that says whether Secrets were delivered to a pod `status` that was built from the container
/// runtime's state.
pub(super) fn with_runtime(status: Option<Json>, problems: BTreeSet<String>, directory: &Path) -> Json {
    let mut status = status.unwrap_or_else(|| json!({"conditions": []}));
    if let Some(conditions) = status["conditions"].as_array_mut() {
        let place = Place::Mounted(directory.to_owned()).describe();
        conditions.push(condition(problems, "Delivered", format!("secret volumes are {place}")));
    }
    status
}

/// Builds the status of a pod on a node without a runtime, where it stays `Pending`.
/// `waiting` has a message for each container whose environment cannot be resolved.
pub(super) fn without_runtime(
    pod: &Pod,
    problems: BTreeSet<String>,
    waiting: &BTreeMap<String, String>,
    place: &Place,
) -> Json {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let not_written: Vec<&str> =
        volumes.filter(|volume| Source::of(volume).is_none()).map(|volume| volume.name.as_str()).collect();
    let mut message = format!("this node runs no containers; secret volumes are {}", place.describe());
    if !not_written.is_empty() {
        message.push_str(&format!("; not materialised: {}", not_written.join(", ")));
    }

    let statuses = pod.spec.iter().flat_map(|spec| &spec.containers).map(|container| {
        let (reason, message) = match waiting.get(&container.name) {
            Some(message) => ("CreateContainerConfigError", message.as_str()),
            None => ("NoContainerRuntime", "this node materialises Secrets and runs no containers"),
        };
        json!({
            "name": container.name,
            "image": container.image.clone().unwrap_or_default(),
            "imageID": "",
            "ready": false,
            "restartCount": 0,
            "state": {"waiting": {"reason": reason, "message": message}},
        })
    });

    json!({
        "phase": "Pending",
        "conditions": [condition(problems, "NoContainerRuntime", message)],
        "containerStatuses": statuses.collect::<Json>(),
    })
}

/// Builds a strategic merge patch that sets a pod's status, and the annotation that reports which version each use of a
/// Secret holds. It applies only to the pod with this UID.
pub(super) fn patch(uid: &str, report: &Report, status: Json) -> Json {
    let report = serde_json::to_string(report).unwrap_or_default();
    json!({"metadata": {"uid": uid, "annotations": {ANNOTATION: report}}, "status": status})
}

impl Agent {
    /// Sends a [`patch`] after adding the transition times of its conditions. It is no error if the pod is gone.
    pub(super) async fn write_status(&self, pod: &Pod, mut patch: Json) -> Result<(), String> {
        let now = json!(coffer_types::time::rfc3339(self.config.clock.now()));
        let before = json!(pod.status.as_ref().map(|status| &status.conditions));
        for condition in patch["status"]["conditions"].as_array_mut().into_iter().flatten() {
            let old = find(&before, "type", condition["type"].as_str().unwrap_or_default());
            let time = if old["status"] == condition["status"] { &old["lastTransitionTime"] } else { &now };
            condition["lastTransitionTime"] = time.clone();
        }

        let api: Api<Pod> = Api::namespaced(self.config.client.clone(), &pod.namespace().unwrap_or_default());
        let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
        let written = api.patch_status(&pod.name_any(), &parameters, &Patch::Strategic(patch)).await;
        match written.map_err(ApiError::from) {
            Err(error) if !error.is_not_found() => Err(error.message),
            _ => Ok(()),
        }
    }

    /// Emits a Warning event.
    pub(crate) fn warn(&self, pod: &Pod, reason: &str, message: String) {
        self.event(pod, Severity::Warning, reason, message);
    }

    /// Emits a Normal event.
    pub(crate) fn note(&self, pod: &Pod, reason: &str, message: String) {
        self.event(pod, Severity::Normal, reason, message);
    }

    fn event(&self, pod: &Pod, severity: Severity, reason: &str, message: String) {
        let Some(name) = pod.metadata.name.clone() else { return };
        tracing::debug!(pod = name, reason, "{message}");
        let involved_object = Reference {
            api_version: "v1".to_owned(),
            kind: "Pod".to_owned(),
            namespace: pod.namespace().unwrap_or_default(),
            name,
            uid: pod.uid().unwrap_or_default(),
            resource_version: String::new(),
        };
        self.events.record(&involved_object, severity, reason, message);
    }
}
