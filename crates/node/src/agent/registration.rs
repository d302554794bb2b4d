//! The node's own object and its lease.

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
/// How the node's writes are named in managed fields.
pub(super) const MANAGER: &str = "coffer-node";
/// The conditions besides `Ready` that become Unknown while a node is silent, with the kubelet's reasons.
/// Like a kubelet without eviction thresholds, the node reports them as False.
const PRESSURES: [(&str, &str); 3] = [
    ("MemoryPressure", "KubeletHasSufficientMemory"),
    ("DiskPressure", "KubeletHasNoDiskPressure"),
    ("PIDPressure", "KubeletHasSufficientPID"),
];

/// Creates the Node unless it is there, and says that it is ready.
pub(super) async fn register(agent: &Agent) -> Result<(), NodeError> {
    let config = &agent.config;
    let refused =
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
            taints: agent.settings.file.register_with_taints.clone(),
            ..NodeSpec::default()
        }),
        ..Node::default()
    };
    match nodes
        .create(&PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() }, &node)
        .await
    {
        Ok(_) => {}
        Err(Error::Api(status)) if status.code == 409 => {}
        Err(error) => return Err(refused(error)),
    }
    report(agent, &nodes, status(agent).await, &[]).await.map_err(refused)?;
    heartbeat(agent).await;
    // A node without this right would wait for pods for ever.
    let pods: Api<Pod> = Api::all(config.client.clone());
    pods.list_metadata(&ListParams::default().fields(&mine(config)).limit(1)).await.map_err(refused)?;
    Ok(())
}

/// Selects the pods of this node.
pub(super) fn mine(config: &NodeConfig) -> String {
    format!("spec.nodeName={}", config.node_name)
}

/// The Node's status, without times.
async fn status(agent: &Agent) -> serde_json::Value {
    let mut status = match &agent.settings.runtime {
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
    let capacity = machine::capacity(agent.settings.file.max_pods);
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

/// The stored condition that has the type and the status of `wanted`.
fn unchanged<'a>(stored: &'a [NodeCondition], wanted: &serde_json::Value) -> Option<&'a NodeCondition> {
    stored.iter().find(|condition| wanted["type"] == condition.type_ && wanted["status"] == condition.status)
}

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
    let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    let patch = Patch::Strategic(json!({"status": status}));
    let node = nodes.patch_status(&agent.config.node_name, &parameters, &patch).await?;
    agent.manager.set_ttl(node.annotations());
    Ok(())
}

/// Corrects the Node if it is absent or one of its conditions is wrong. A failure is only logged.
pub(super) async fn still_ready(agent: &Agent) {
    let config = &agent.config;
    let nodes: Api<Node> = Api::all(config.client.clone());
    let status = status(agent).await;
    let corrected = match nodes.get_opt(&config.node_name).await {
        Ok(Some(node)) => {
            agent.manager.set_ttl(node.annotations());
            let conditions = node.status.and_then(|status| status.conditions).unwrap_or_default();
            let same = status["conditions"].as_array().into_iter().flatten().all(|wanted| {
                unchanged(&conditions, wanted)
                    .is_some_and(|stored| wanted["message"].as_str() == stored.message.as_deref())
            });
            if same {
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

/// Renews the node's lease. A failure is only logged: the next one comes soon.
pub(super) async fn heartbeat(agent: &Agent) {
    let config = &agent.config;
    let leases: Api<Lease> = Api::namespaced(config.client.clone(), LEASE_NAMESPACE);
    let now = MicroTime(config.clock.now());
    let parameters = PatchParams { field_manager: Some(MANAGER.to_owned()), ..PatchParams::default() };
    let renewed = leases
        .patch(&config.node_name, &parameters, &Patch::Merge(json!({"spec": {"renewTime": now}})))
        .await;
    let done = match renewed {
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
            leases
                .create(
                    &PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() },
                    &lease,
                )
                .await
        }
        other => other,
    };
    agent.reports.record("lease", &done.map_err(ApiError::from));
}
