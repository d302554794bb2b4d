//! Finds the workloads behind the Service that a login check names.

use coffer_model::ObjectRef;
use coffer_runtime::api::ApiError;
use kube::Client;
use serde_json::Value as Json;

use super::listing::{for_each, workloads};
use crate::kinds::SERVICES;

/// The workloads of `namespace` whose pods serve `host`. There are none unless that is a Service of the namespace.
pub async fn server_workloads(client: &Client, namespace: &str, host: &str) -> Result<Vec<Json>, ApiError> {
    let mut selector = None;
    for_each(client, &SERVICES, namespace, |mut service| {
        if has_host(&service, namespace, host) {
            selector = Some(service["spec"]["selector"].take());
        }
    })
    .await?;
    let Some(Json::Object(selector)) = selector else { return Ok(Vec::new()) };

    let mut all = workloads(client, namespace).await?;
    all.retain(|workload| {
        let pod = if workload["kind"] == "Pod" { workload } else { &workload["spec"]["template"] };
        !selector.is_empty() && selector.iter().all(|(name, value)| pod["metadata"]["labels"][name] == *value)
    });
    Ok(all)
}

/// The reference to one of the [`server_workloads`] of `namespace`.
pub fn reference(workload: &Json, namespace: &str) -> ObjectRef {
    let [kind, name] =
        [&workload["kind"], &workload["metadata"]["name"]].map(|it| it.as_str().unwrap_or_default());
    ObjectRef::new(kind, namespace, name)
}

/// Whether `host` is the address of `service`, or has the form `[POD.]NAME.NAMESPACE[.svc[.DOMAIN]]`.
fn has_host(service: &Json, namespace: &str, host: &str) -> bool {
    let name = match Vec::from_iter(host.split('.'))[..] {
        [name, home] | [name, home, "svc", ..] | [_, name, home, "svc", ..] if home == namespace => name,
        _ => "",
    };
    service["metadata"]["name"] == name || service["spec"]["clusterIP"] == host
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_is_known_by_each_of_its_names_in_its_own_namespace() {
        let service = serde_json::json!({"metadata": {"name": "cache"}, "spec": {"clusterIP": "10.0.0.7"}});
        for host in ["cache.shop", "cache.shop.svc.cluster.local", "cache-0.cache.shop.svc", "10.0.0.7"] {
            assert!(has_host(&service, "shop", host), "{host}");
        }
        for host in ["cache", "cache.other.svc", "cache.shop.example.com", "db.shop.svc", ""] {
            assert!(!has_host(&service, "shop", host), "{host}");
        }
    }
}
