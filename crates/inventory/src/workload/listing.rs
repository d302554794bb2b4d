//! Lists the objects of a namespace that say what its pods read.

use coffer_runtime::api::{ApiError, PODS, Resource};
use coffer_runtime::pages::Pages;
use kube::Client;
use serde_json::Value as Json;

use crate::kinds::{CRON_JOBS, DAEMON_SETS, DEPLOYMENTS, JOBS, REPLICA_SETS, STATEFUL_SETS};

const RESOURCES: [Resource; 7] =
    [DEPLOYMENTS, STATEFUL_SETS, DAEMON_SETS, REPLICA_SETS, CRON_JOBS, JOBS, PODS];

/// The workloads of `namespace`, and the pods that belong to none of them, each with its `kind`.
///
/// A workload stands for its pods, because those that it creates from now on follow its template.
pub async fn workloads(client: &Client, namespace: &str) -> Result<Vec<Json>, ApiError> {
    let mut workloads = Vec::new();
    for resource in &RESOURCES {
        let keep = |mut object: Json| {
            if object.is_object() && stands_for_itself(resource, &object) {
                object["kind"] = resource.kind.into();
                workloads.push(object);
            }
        };
        for_each(client, resource, namespace, keep).await?;
    }
    Ok(workloads)
}

/// Passes each object of `resource` in `namespace` to `visit`. A kind that the server lacks has none.
pub async fn for_each(
    client: &Client,
    resource: &Resource,
    namespace: &str,
    mut visit: impl FnMut(Json),
) -> Result<(), ApiError> {
    let mut pages = Pages::new(client, format!("{}?limit=500", resource.path(namespace, "", "")));
    loop {
        match pages.next::<Json>().await.map_err(ApiError::from) {
            Ok(Some(object)) => visit(object),
            Ok(None) => return Ok(()),
            // Not every API server has every kind.
            Err(error) if error.is_not_found() => return Ok(()),
            Err(error) => return Err(error),
        }
    }
}

/// `KIND/NAME` of the object's controller, if [`workloads`] lists that kind.
pub fn listed_controller(object: &Json) -> Option<String> {
    let mut owners = object["metadata"]["ownerReferences"].as_array()?.iter();
    let owner = owners.find(|owner| owner["controller"] == true)?;
    let resource =
        RESOURCES.iter().find(|it| owner["kind"] == it.kind && owner["apiVersion"] == it.api_version())?;
    Some(format!("{}/{}", resource.kind, owner["name"].as_str()?))
}

/// Whether `object` is listed itself: no listed kind controls it, and it is neither an old revision nor being
/// deleted.
fn stands_for_itself(resource: &Resource, object: &Json) -> bool {
    let has_listed_controller = listed_controller(object).is_some();

    // Other controllers, such as Argo Rollouts, keep their earlier revisions as empty ReplicaSets.
    let is_old_revision = resource.kind == "ReplicaSet" && object["spec"]["replicas"] == 0;
    !has_listed_controller && !is_old_revision && object["metadata"]["deletionTimestamp"].is_null()
}
