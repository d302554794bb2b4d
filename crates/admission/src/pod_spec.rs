//! Finds pod templates and their containers.

use coffer_auth::ports::Attributes;
use coffer_types::Value;

/// The container lists of a pod spec, in the order that upstream visits them.
pub(crate) const CONTAINER_LISTS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

/// Returns all containers of a pod or pod template.
pub(crate) fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    CONTAINER_LISTS.into_iter().flat_map(move |list| pod.items_at(&["spec", list]))
}

/// Returns the path of the pod template in a resource's objects. For pods it is empty.
pub(crate) fn template_path(attributes: &Attributes) -> Option<&'static [&'static str]> {
    match (attributes.group.as_str(), attributes.resource.as_str()) {
        ("", "pods") => Some(&[]),
        ("", "podtemplates") => Some(&["template"]),
        ("", "replicationcontrollers")
        | ("apps", "daemonsets" | "deployments" | "replicasets" | "statefulsets")
        | ("batch", "jobs") => Some(&["spec", "template"]),
        ("batch", "cronjobs") => Some(&["spec", "jobTemplate", "spec", "template"]),
        _ => None,
    }
}
