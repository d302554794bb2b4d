//! The pods in a workload's manifest. Pure.

use serde_json::Value as Json;

/// The spec of a pod, or of the pods of a workload.
pub(super) fn pod_spec(workload: &Json) -> &Json {
    &pod_template(workload)["spec"]
}

/// A pod, or the template of a workload's pods.
pub(super) fn pod_template(workload: &Json) -> &Json {
    match workload["kind"].as_str() {
        Some("Pod") => workload,
        Some("CronJob") => &workload["spec"]["jobTemplate"]["spec"]["template"],
        _ => &workload["spec"]["template"],
    }
}
