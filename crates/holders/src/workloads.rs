//! Lists the objects of a namespace that say what its pods read.

use coffer_runtime::api::{ApiError, Resource};
use coffer_runtime::pages::Pages;
use kube::Client;
use serde_json::Value as Json;

const RESOURCES: [Resource; 7] = [
    Resource::namespaced("apps", "v1", "deployments", "Deployment"),
    Resource::namespaced("apps", "v1", "statefulsets", "StatefulSet"),
    Resource::namespaced("apps", "v1", "daemonsets", "DaemonSet"),
    Resource::namespaced("apps", "v1", "replicasets", "ReplicaSet"),
    Resource::namespaced("batch", "v1", "cronjobs", "CronJob"),
    Resource::namespaced("batch", "v1", "jobs", "Job"),
    Resource::namespaced("", "v1", "pods", "Pod"),
];

/// The workloads of `namespace`, and the pods that belong to none of them, each with its `kind`.
///
/// A workload stands for its pods, because those that it creates from now on follow its template.
pub async fn workloads(client: &Client, namespace: &str) -> Result<Vec<Json>, ApiError> {
    let mut workloads = Vec::new();
    for resource in &RESOURCES {
        let mut pages = Pages::new(client, format!("{}?limit=500", resource.path(namespace, "", "")));
        loop {
            match pages.next::<Json>().await.map_err(ApiError::from) {
                Ok(Some(mut object)) if object.is_object() && stands_for_itself(resource, &object) => {
                    object["kind"] = resource.kind.into();
                    workloads.push(object);
                }
                Ok(Some(_)) => {}
                Ok(None) => break,
                // Not every API server has every kind.
                Err(error) if error.is_not_found() => break,
                Err(error) => return Err(error),
            }
        }
    }
    Ok(workloads)
}

fn stands_for_itself(resource: &Resource, object: &Json) -> bool {
    let mut owners = object["metadata"]["ownerReferences"].as_array().into_iter().flatten();
    let has_listed_controller = owners.any(|owner| {
        let is_of = |it: &Resource| owner["kind"] == it.kind && owner["apiVersion"] == it.api_version();
        owner["controller"] == true && RESOURCES.iter().any(is_of)
    });

    // Other controllers, such as Argo Rollouts, keep their earlier revisions as empty ReplicaSets.
    let is_old_revision = resource.kind == "ReplicaSet" && object["spec"]["replicas"] == 0;
    !has_listed_controller && !is_old_revision && object["metadata"]["deletionTimestamp"].is_null()
}
