//! Runs ValidatingAdmissionPolicies with bindings and parameters on kube-apiserver and on Coffer. Both must return the
//! same responses and warnings, and record the same audit events and metrics.
//!
//! The intended differences are in [`DIFFERENCES`], with Coffer's responses in `differences/policies.json`.

mod mutations;
mod situations;
mod written;

use std::path::Path;

use coffer_sim::peers::{block_on, client};
use futures::future::join_all;
use kube::Client;
use serde_json::{Value, json};

use self::situations::{DEFINITIONS, DIFFERENCES, PARAMS, SERVED, SITUATIONS, Situation};
use crate::audit_log::{Audited, WRITES};
use crate::requests::{Request, ask, compare};
use crate::webhooks::{make, masks, until};

/// The minimum number of situations.
const AT_LEAST: usize = 40;

const JSON: &str = "application/json";
const REGISTRATION: &str = "/apis/admissionregistration.k8s.io/v1";
const CUSTOM: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

#[test]
fn policies_are_evaluated_as_by_kube_apiserver() {
    assert!(SITUATIONS.len() >= AT_LEAST, "only {} policies", SITUATIONS.len());
    let both = Audited::run("policies", WRITES, |kubeconfig| block_on(send_all(kubeconfig)));
    let requests: Vec<Request> = SITUATIONS.iter().flat_map(Situation::requests).collect();
    compare("policies.json", &requests, DIFFERENCES, &both.stock.responses, &both.coffer.responses);
    both.compare_events(100, &[]);
    both.compare_metric("apiserver_validating_admission_policy_check_total", &requests, 30, &[]);
}

async fn send_all(kubeconfig: &Path) -> Vec<Value> {
    let client = client(kubeconfig).await;
    prepare(&client, SITUATIONS.iter().map(|situation| situation.name)).await;
    for situation in SITUATIONS {
        let spec: Value = serde_json::from_str(situation.spec).expect(situation.name);
        let bindings: Vec<Value> = serde_json::from_str(situation.bindings).expect(situation.name);
        configure(&client, situation.name, &spec, &bindings).await;
    }
    await_policies(&client).await;

    let masks = masks();
    let responses = SITUATIONS.iter().map(async |situation| {
        let mut responses = Vec::new();
        for request in situation.requests() {
            responses.push(ask(&client, &request, masks).await);
        }
        responses
    });
    join_all(responses).await.into_iter().flatten().collect()
}

/// Creates the CRDs, the parameters, the shared namespaces and those in `own`.
async fn prepare<'n>(client: &Client, own: impl Iterator<Item = &'n str>) {
    for definition in DEFINITIONS {
        make(client, CUSTOM, definition).await;
    }
    for name in own.chain(["shared", "marked", "marked-limits"]) {
        let namespace = json!({"metadata": {"name": name, "labels": {"situation": name}}});
        make(client, "/api/v1/namespaces", &namespace.to_string()).await;
    }
    for path in SERVED {
        until(client, ("GET", path, "", ""), 200).await;
    }
    for (path, param) in PARAMS {
        make(client, path, param).await;
    }
}

/// Waits until the server enforces all policies so far. To do so it adds two that deny, one of them with a custom
/// resource as its parameter, and waits for their denials.
async fn await_policies(client: &Client) {
    let refuses = json!([{"expression": "false", "reason": "Forbidden"}]);
    configure(client, "marked", &json!({"validations": refuses}), &[json!({})]).await;
    let spec = json!({
        "paramKind": {"apiVersion": "policy.example.com/v1", "kind": "Limit"},
        "validations": [{"expression": "params == null", "reason": "Forbidden"}],
    });
    let reference = json!({"paramRef": {"name": "wide", "parameterNotFoundAction": "Deny"}});
    configure(client, "marked-limits", &spec, &[reference]).await;

    for namespace in ["marked", "marked-limits"] {
        let path = format!("/api/v1/namespaces/{namespace}/configmaps?dryRun=All");
        let path: &'static str = Box::leak(path.into_boxed_str());
        until(client, ("POST", path, JSON, r#"{"metadata":{"name":"a"}}"#), 403).await;
    }
}

/// Creates a policy and its bindings. They apply to the ConfigMaps of the namespace `name` unless `spec` overrides
/// that.
async fn configure(client: &Client, name: &str, spec: &Value, bindings: &[Value]) {
    let mut policy = json!({"matchConstraints": {
        "resourceRules": [{"apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"], "operations": ["*"]}],
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": name}},
    }});
    merge(&mut policy, spec);
    let body = json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingAdmissionPolicy",
                      "metadata": {"name": name}, "spec": policy});
    make(client, &format!("{REGISTRATION}/validatingadmissionpolicies"), &body.to_string()).await;

    for (index, binding) in bindings.iter().enumerate() {
        let mut spec = json!({"policyName": name, "validationActions": ["Deny"]});
        merge(&mut spec, binding);
        let body = json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingAdmissionPolicyBinding",
                          "metadata": {"name": format!("{name}-{index}")}, "spec": spec});
        make(client, &format!("{REGISTRATION}/validatingadmissionpolicybindings"), &body.to_string()).await;
    }
}

fn merge(into: &mut Value, more: &Value) {
    for (field, value) in more.as_object().expect("an object") {
        into[field] = value.clone();
    }
}

/// Parses a YAML file whose top level is a map.
pub(crate) fn cases(yaml: &str) -> serde_json::Map<String, Value> {
    let mut json = Vec::new();
    let tree = coffer_types::codec::yaml::decode_untyped(yaml.as_bytes()).expect("YAML");
    coffer_types::codec::json::encode_untyped(&tree.object, &mut json);
    serde_json::from_slice(&json).expect("a map")
}
