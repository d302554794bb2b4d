//! Installs the fence, which keeps a Standby from running Jobs, and wakes the workloads that it has held back.

use coffer_runtime::api::{Api, ApiError, ObjectKey, Resource};
use coffer_runtime::pages::Pages;
use coffer_types::codec::{json as codec, yaml};
use serde_json::{Value as Json, json};

use super::decide::Fence;
use super::site::{MANAGER, SYSTEM_NAMESPACES, page, text};
use crate::sync::Rules;

const GROUP: &str = "admissionregistration.k8s.io";
/// The API resources of the admission policy and its binding, in the order of the documents in [`Rules::FENCE`].
const PARTS: [Resource; 2] = [
    Resource::cluster(GROUP, "v1", "validatingadmissionpolicies", "ValidatingAdmissionPolicy"),
    Resource::cluster(GROUP, "v1", "validatingadmissionpolicybindings", "ValidatingAdmissionPolicyBinding"),
];
const WORKLOADS: [Resource; 2] = [
    Resource::namespaced("batch", "v1", "cronjobs", "CronJob"),
    Resource::namespaced("batch", "v1", "jobs", "Job"),
];
/// The annotation that a failover sets on Jobs and CronJobs, so that their controllers retry at once. Its value is the
/// UID of the deleted marker ConfigMap.
const PROMOTED: &str = "coffer.dev/promoted";

/// Parses the admission policy that keeps a Standby from running Jobs, and its binding, into the objects to store.
fn parts() -> Result<Vec<(Resource, ObjectKey, Json)>, ApiError> {
    let documents = PARTS.into_iter().zip(yaml::documents(Rules::FENCE.as_bytes()));
    let parts = documents.map(|(resource, document)| {
        let document = document.map_err(|error| ApiError::unreachable(error.to_string()))?;
        let mut encoded = Vec::new();
        codec::encode_untyped(&document.object, &mut encoded);
        let object: Json = serde_json::from_slice(&encoded).unwrap_or_default();
        Ok((resource, ObjectKey::new("", text(&object, "/metadata/name")), object))
    });
    parts.collect()
}

/// Checks whether the site stores this release's admission policy against Jobs on a Standby, and its binding.
pub(super) async fn state(api: &Api) -> Result<Fence, ApiError> {
    for (resource, key, wanted) in parts()? {
        match api.get::<Json>(&resource, &key).await? {
            Some(stored) if includes(&stored["spec"], &wanted["spec"]) => {}
            None if page(api, resource.path("", "", "") + "?limit=1").await?.is_none() => {
                return Ok(Fence::Unsupported);
            }
            _ => return Ok(Fence::Outdated),
        }
    }
    Ok(Fence::Stored)
}

/// Whether `stored` has everything in `wanted`. It may have more fields, because the server adds defaults.
fn includes(stored: &Json, wanted: &Json) -> bool {
    match (stored, wanted) {
        (_, Json::Object(fields)) => fields.iter().all(|(name, value)| includes(&stored[name], value)),
        (Json::Array(stored), Json::Array(wanted)) => {
            stored.len() == wanted.len() && stored.iter().zip(wanted).all(|(one, other)| includes(one, other))
        }
        _ => stored == wanted,
    }
}

/// Creates the admission policy that keeps a Standby from running Jobs, or updates it in place. If it were deleted and
/// recreated, the API server would miss changes of the marker ConfigMap.
pub(super) async fn apply(api: &Api) -> Result<(), ApiError> {
    for (resource, key, wanted) in parts()? {
        let _: Json = match api.get::<Json>(&resource, &key).await? {
            Some(_) => {
                api.merge_patch(&resource, &key, "", &json!({"spec": wanted["spec"]}), MANAGER).await?
            }
            None => api.create(&resource, &key, "", &wanted, MANAGER).await?,
        };
    }
    Ok(())
}

/// Makes CronJobs and unfinished Jobs start promptly after a failover, by annotating them. Their controllers have
/// backed off while the Standby's admission policy denied them, and any update ends that.
pub(super) async fn wake_workloads(api: &Api, promotion: &str) -> Result<(), ApiError> {
    let patch = json!({"metadata": {"annotations": {PROMOTED: promotion}}});
    for resource in &WORKLOADS {
        let mut pages = Pages::new(api.client(), resource.path("", "", "") + "?limit=500");
        let unless_absent = |error| match ApiError::from(error) {
            error if error.is_not_found() => Ok(None),
            error => Err(error),
        };
        while let Some(page) = pages.next_page::<Json>().await.or_else(unless_absent)? {
            for item in &page {
                let key = ObjectKey::new(text(item, "/metadata/namespace"), text(item, "/metadata/name"));
                let is_awake = item["metadata"]["annotations"][PROMOTED] == promotion;
                if is_finished(item) || is_awake || SYSTEM_NAMESPACES.contains(&key.namespace.as_str()) {
                    continue;
                }

                // The back-off ends by itself, so a webhook's denial must not fail the failover.
                match api.merge_patch::<Json>(resource, &key, "", &patch, MANAGER).await {
                    Err(error) if !error.is_not_found() => {
                        tracing::warn!("{} {key} may start up to 17 minutes late: {error}", resource.kind);
                    }
                    _ => {}
                }
            }
        }
    }
    Ok(())
}

fn is_finished(job: &Json) -> bool {
    let mut conditions = job["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| {
        condition["status"] == "True" && matches!(text(condition, "/type"), "Complete" | "Failed")
    })
}
