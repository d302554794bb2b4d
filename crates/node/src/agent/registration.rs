//! Creates the Node object, and keeps its status and its Lease up to date.

use std::collections::BTreeMap;

use coffer_runtime::api::ApiError;
use coffer_types::time::rfc3339;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::api::core::v1::{Node, NodeCondition, NodeSpec, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::{Api, Error, ResourceExt};
use serde_json::json;

use super::{Agent, NodeConfig, NodeError};
use crate::machine;

const LEASE_NAMESPACE: &str = "kube-node-lease";
const LEASE_SECONDS: i32 = 40;
/// The field manager of the node's writes.
pub(super) const MANAGER: &str = "coffer-node";
/// The conditions besides `Ready` that become Unknown while a node is silent, with the kubelet's reasons.
/// Like a kubelet without eviction thresholds, the node reports them as False.
const PRESSURES: [(&str, &str); 3] = [
    ("MemoryPressure", "KubeletHasSufficientMemory"),
    ("DiskPressure", "KubeletHasNoDiskPressure"),
    ("PIDPressure", "KubeletHasSufficientPID"),
];

/// Creates the Node unless it exists, reports its status, renews its Lease, and checks that it may list its pods.
pub(super) async fn register(agent: &Agent) -> Result<(), NodeError> {
    let config = &agent.config;
    let failed =
        |error: Error| NodeError::Register { node: config.node_name.clone(), error: Box::new(error) };
    let nodes: Api<Node> = Api::all(config.client.clone());

    let labels = BTreeMap::from([
        ("kubernetes.io/hostname".to_owned(), config.node_name.clone()),
        ("kubernetes.io/os".to_owned(), "linux".to_owned()),
        ("kubernetes.io/arch".to_owned(), machine::architecture().to_owned()),
    ]);
    let node = Node {
        metadata: ObjectMeta {
            name: Some(config.node_name.clone()),
            labels: Some(labels),
            ..ObjectMeta::default()
        },
        spec: Some(NodeSpec {
            taints: agent.config.file.register_with_taints.clone(),
            ..NodeSpec::default()
        }),
        ..Node::default()
    };
    match nodes.create(&post_params(), &node).await {
        Ok(_) => {}
        Err(Error::Api(status)) if status.code == 409 => {}
        Err(error) => return Err(failed(error)),
    }

    report(agent, &nodes, status(agent).await, &[]).await.map_err(failed)?;
    heartbeat(agent).await;

    // Without the permission to list pods, the node would wait for them forever.
    let pods: Api<Pod> = Api::all(config.client.clone());
    pods.list_metadata(&ListParams::default().fields(&own_pods_selector(config)).limit(1))
        .await
        .map_err(failed)?;
    Ok(())
}

/// The field selector for the pods that are bound to this node.
pub(super) fn own_pods_selector(config: &NodeConfig) -> String {
    format!("spec.nodeName={}", config.node_name)
}

/// Builds the Node's status, without the timestamps of its conditions.
async fn status(agent: &Agent) -> serde_json::Value {
    let mut status = match &agent.config.runtime {
        Some(runtime) => runtime.node_status(agent).await,
        None => status_without_runtime(agent),
    };
    if let Some(conditions) = status["conditions"].as_array_mut() {
        let message = "this node has no eviction thresholds";
        conditions.extend(PRESSURES.map(
            |(kind, reason)| json!({"type": kind, "status": "False", "reason": reason, "message": message}),
        ));
    }
    status
}

fn status_without_runtime(agent: &Agent) -> serde_json::Value {
    let capacity = machine::capacity(agent.config.file.max_pods);
    // kube-scheduler would otherwise place pods here, whose containers never start.
    let mut allocatable = capacity.clone();
    allocatable["pods"] = json!("0");

    json!({
        "conditions": [{
            "type": "Ready",
            "status": "True",
            "reason": "SecretsOnly",
            "message": "materialises Secrets; runs no containers",
        }],
        "capacity": capacity,
        "allocatable": allocatable,
    })
}

/// Finds the stored condition that has the same type and status as `wanted`.
fn unchanged<'a>(stored: &'a [NodeCondition], wanted: &serde_json::Value) -> Option<&'a NodeCondition> {
    stored.iter().find(|condition| wanted["type"] == condition.type_ && wanted["status"] == condition.status)
}

/// Patches the Node with `status`. A condition that has the same status in `stored` keeps its transition time.
async fn report(
    agent: &Agent,
    nodes: &Api<Node>,
    mut status: serde_json::Value,
    stored: &[NodeCondition],
) -> Result<(), Error> {
    let now = agent.config.clock.now();
    for condition in status["conditions"].as_array_mut().into_iter().flatten() {
        let since = unchanged(stored, condition).and_then(|stored| stored.last_transition_time.as_ref());
        condition["lastTransitionTime"] = json!(rfc3339(since.map_or(now, |time| time.0)));
        condition["lastHeartbeatTime"] = json!(rfc3339(now));
    }

    let parameters = patch_params();
    let patch = Patch::Strategic(json!({"status": status}));
    let node = nodes.patch_status(&agent.config.node_name, &parameters, &patch).await?;
    agent.manager.set_ttl(node.annotations());
    Ok(())
}

/// Corrects the Node if it is absent or one of its conditions is wrong. A failure is only logged.
pub(super) async fn correct_status(agent: &Agent) {
    let config = &agent.config;
    let nodes: Api<Node> = Api::all(config.client.clone());
    let status = status(agent).await;
    let corrected = match nodes.get_opt(&config.node_name).await {
        Ok(Some(node)) => {
            agent.manager.set_ttl(node.annotations());
            let conditions = node.status.and_then(|status| status.conditions).unwrap_or_default();
            let is_current = status["conditions"].as_array().into_iter().flatten().all(|wanted| {
                unchanged(&conditions, wanted)
                    .is_some_and(|stored| wanted["message"].as_str() == stored.message.as_deref())
            });
            if is_current {
                Ok(())
            } else {
                report(agent, &nodes, status, &conditions).await.map_err(ApiError::from)
            }
        }
        Ok(None) => register(agent).await.map_err(|error| ApiError::unreachable(error.to_string())),
        Err(error) => Err(error.into()),
    };
    agent.reports.record("status", &corrected);
}

/// Renews the node's Lease, or creates it if it is missing. A failure is only logged, because the next heartbeat
/// follows soon.
pub(super) async fn heartbeat(agent: &Agent) {
    let config = &agent.config;
    let leases: Api<Lease> = Api::namespaced(config.client.clone(), LEASE_NAMESPACE);
    let now = MicroTime(config.clock.now());
    let parameters = patch_params();
    let renewed = leases
        .patch(&config.node_name, &parameters, &Patch::Merge(json!({"spec": {"renewTime": now}})))
        .await;

    let result = match renewed {
        Err(Error::Api(status)) if status.code == 404 => {
            let lease = Lease {
                metadata: ObjectMeta { name: Some(config.node_name.clone()), ..ObjectMeta::default() },
                spec: Some(LeaseSpec {
                    holder_identity: Some(config.node_name.clone()),
                    lease_duration_seconds: Some(LEASE_SECONDS),
                    renew_time: Some(now),
                    ..LeaseSpec::default()
                }),
            };
            leases.create(&post_params(), &lease).await
        }
        other => other,
    };
    agent.reports.record("lease", &result.map_err(ApiError::from));
}

fn post_params() -> PostParams {
    PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() }
}

fn patch_params() -> PatchParams {
    PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() }
}
