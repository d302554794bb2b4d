//! Finds the pod, container and kubelet for a request for logs or a stream.

use coffer_auth::ports::GroupResource;
use coffer_store::registry::ReadAt;
use coffer_types::meta::Meta as _;
use coffer_types::{Status, Value};

use super::call::Call;
use crate::kubelet::Kubelets;
use crate::resources::Resource;
use crate::respond;

/// Reads the pod that the request's path names.
pub(super) async fn pod_of(call: &Call, pods: &Resource) -> Result<Value, Status> {
    let stored = pods.registry()?.get(&call.info.namespace, &call.info.name, ReadAt::Latest).await?;
    pods.wire.read(&stored)
}

/// Returns the address of the pod's kubelet, or `None` while the pod has no node.
pub(super) async fn kubelet_of(
    call: &Call,
    kubelets: &Kubelets,
    pod: &Value,
) -> Result<Option<String>, Status> {
    let node = pod.str_at(&["spec", "nodeName"]);
    if node.is_empty() {
        return Ok(None);
    }
    let nodes = call.server.resources.preferred(&GroupResource::new("", "nodes"));
    let nodes = nodes.ok_or_else(respond::no_such_resource)?;
    let stored = nodes.registry()?.get("", node, ReadAt::Any).await?;
    kubelets.address(&nodes.wire.read(&stored)?).map(Some).map_err(Status::internal)
}

/// Returns the name of the requested container. An empty `wanted` selects the pod's only regular container.
pub(super) fn container_of(pod: &Value, wanted: &str) -> Result<String, Status> {
    let all =
        ["initContainers", "containers", "ephemeralContainers"].map(|field| pod.items_at(&["spec", field]));
    let names: Vec<&str> = all.into_iter().flatten().map(|container| container.str_at(&["name"])).collect();
    let [_, regular, _] = all;
    let unnamed = || format!("a container name must be specified for pod {}", pod.name());
    Err(Status::bad_request(match (wanted, regular) {
        ("", [only]) => return Ok(only.str_at(&["name"]).to_owned()),
        ("", []) => unnamed(),
        ("", _) => format!("{}, choose one of: [{}]", unnamed(), names.join(" ")),
        _ if names.contains(&wanted) => return Ok(wanted.to_owned()),
        _ => format!("container {wanted} is not valid for pod {}", pod.name()),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(text: &str) -> Value {
        coffer_types::codec::json::decode_untyped(text.as_bytes()).expect("JSON").object
    }

    /// The cases of TestCheckLogLocation of k8s.io/kubernetes v1.37.2.
    #[test]
    fn a_container_is_named_where_there_are_several() {
        let simple = |containers: &str, init: &str| {
            let list = |names: &str| -> String {
                let names = names.split_whitespace().map(|name| format!(r#"{{"name":"{name}"}}"#));
                names.collect::<Vec<_>>().join(",")
            };
            pod(&format!(
                r#"{{"metadata":{{"name":"test","namespace":"n"}},"spec":{{"containers":[{}],"initContainers":[{}]}}}}"#,
                list(containers),
                list(init)
            ))
        };
        for (containers, init, wanted, expected) in [
            ("", "", "", Err("a container name must be specified for pod test")),
            ("mycontainer", "", "", Ok("mycontainer")),
            ("mycontainer", "initcontainer1", "", Ok("mycontainer")),
            (
                "container1 container2",
                "",
                "",
                Err(
                    "a container name must be specified for pod test, choose one of: [container1 container2]",
                ),
            ),
            (
                "container1 container2",
                "initcontainer1",
                "",
                Err(
                    "a container name must be specified for pod test, choose one of: [initcontainer1 container1 container2]",
                ),
            ),
            ("container1 container2", "", "unknown", Err("container unknown is not valid for pod test")),
            ("container1 container2", "", "container2", Ok("container2")),
        ] {
            let found = container_of(&simple(containers, init), wanted);
            let found = found.as_deref().map_err(|status| status.message.as_str());
            assert_eq!(found, expected, "{containers}, {wanted}");
        }
    }
}
