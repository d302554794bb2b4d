//! Lists the IP addresses of a namespace's pods, so that a database's client can be traced to its workload.

use std::collections::BTreeMap;

use coffer_inventory::input::InputKind;
use coffer_inventory::kinds::{JOBS, REPLICA_SETS};
use coffer_inventory::object::Object;
use coffer_inventory::pod::Pod;
use coffer_inventory::workload::listing::{for_each, listed_controller};
use coffer_model::json::items;
use coffer_runtime::api::{ApiError, ObjectKey, PODS};
use coffer_types::time::Timestamp;
use kube::Client;
use serde::Deserialize as _;
use serde_json::Value as Json;

/// One address of a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodAddress {
    /// The IP address.
    pub address: String,
    /// The pod's name.
    pub pod: String,
    /// `KIND/NAME` of the item of [`super::HolderSearch::workloads`] that stands for the pod.
    pub workload: String,
    /// When the pod was created, if it uses the rotated Secret.
    pub consumer_since: Option<Timestamp>,
}

/// The addresses of the live pods in the namespace of `secret`, each with its workload as
/// [`super::HolderSearch::workloads`] lists it.
pub(super) async fn pod_addresses(client: &Client, secret: &ObjectKey) -> Result<Vec<PodAddress>, ApiError> {
    let namespace = &secret.namespace;
    let mut controllers = BTreeMap::new();
    for resource in [&REPLICA_SETS, &JOBS] {
        let note = |object: Json| {
            let name = format!("{}/{}", resource.kind, name(&object));
            if let Some(controller) = listed_controller(&object) {
                controllers.insert(name, controller);
            }
        };
        for_each(client, resource, namespace, note).await?;
    }

    let mut addresses = Vec::new();
    let note = |pod| addresses.extend(addresses_of(&pod, &secret.name, &controllers));
    for_each(client, &PODS, namespace, note).await?;
    Ok(addresses)
}

fn name(object: &Json) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

/// The addresses of `pod`, unless it has ended or uses its node's network. `controllers` has the controller of each
/// ReplicaSet and Job, by `KIND/NAME`.
fn addresses_of(pod: &Json, secret: &str, controllers: &BTreeMap<String, String>) -> Vec<PodAddress> {
    // A node's address is also that of every pod whose traffic the node masquerades.
    let has_own_address = pod["spec"]["hostNetwork"] != true;
    let has_ended = pod["status"]["phase"] == "Succeeded" || pod["status"]["phase"] == "Failed";
    if !has_own_address || has_ended {
        return Vec::new();
    }

    let owner = listed_controller(pod).unwrap_or_else(|| format!("Pod/{}", name(pod)));
    let workload = controllers.get(&owner).unwrap_or(&owner);
    let created = pod["metadata"]["creationTimestamp"].as_str().and_then(|time| time.parse().ok());
    let consumer_since = created.filter(|_| reads_secret(pod, secret));

    let with_address = |address: &str| PodAddress {
        address: address.to_owned(),
        pod: name(pod).to_owned(),
        workload: workload.clone(),
        consumer_since,
    };
    items(&pod["status"]["podIPs"]).iter().filter_map(|it| it["ip"].as_str()).map(with_address).collect()
}

/// Whether a variable or a volume of `pod` is from `secret`.
fn reads_secret(pod: &Json, secret: &str) -> bool {
    Object::deserialize(pod).is_ok_and(|object| {
        let pod = Pod::new(&object, &[InputKind::Secret]);
        pod.uses_of(InputKind::Secret, secret).iter().any(|it| it.is_read_by_container())
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_running_pod_with_its_own_address_belongs_to_its_outermost_workload() {
        let controllers = [("ReplicaSet/web-1".to_owned(), "Deployment/web".to_owned())].into();
        for (api_version, kind, phase, has_host_network, expected) in [
            ("apps/v1", "ReplicaSet", "Running", false, Some("Deployment/web")),
            ("apps/v1", "StatefulSet", "Running", false, Some("StatefulSet/web-1")),
            ("example.com/v1", "Cluster", "Running", false, Some("Pod/web-1-x")),
            ("apps/v1", "ReplicaSet", "Succeeded", false, None),
            ("apps/v1", "ReplicaSet", "Running", true, None),
        ] {
            let owner = json!({"apiVersion": api_version, "kind": kind, "name": "web-1", "controller": true});
            let pod = json!({"metadata": {"name": "web-1-x", "ownerReferences": [owner]},
                "spec": {"hostNetwork": has_host_network}, "status": {"phase": phase, "podIPs": [{"ip": "10.0.0.7"}]}});

            let expected = expected.map(|it| PodAddress {
                address: "10.0.0.7".into(),
                pod: "web-1-x".into(),
                workload: it.into(),
                consumer_since: None,
            });
            assert_eq!(addresses_of(&pod, "db", &controllers), Vec::from_iter(expected));
        }
    }
}
