//! MutatingAdmissionPolicy: the situations of `mutations.yaml` on both servers.

use std::path::Path;

use coffer_sim::peers::{block_on, client};
use serde_json::{Map, Value, json};

use super::{JSON, REGISTRATION, cases, merge, prepare};
use crate::audit_log::{Audited, WRITES};
use crate::requests::{Request, ask, compare, title};
use crate::webhooks::{make, masks, until};

#[test]
fn policies_mutate_as_on_kube_apiserver() {
    let situations = cases(include_str!("mutations.yaml"));
    let mut all = Vec::new();
    let mut differences = Vec::new();
    for (name, situation) in &situations {
        for request in requests(name, situation) {
            differences.extend(situation["differs"].as_str().map(|why| (&*title(&request).leak(), why)));
            all.push(request);
        }
    }
    let both =
        Audited::run("mutations", WRITES, |kubeconfig| block_on(send_all(kubeconfig, &situations, &all)));
    compare("mutations.json", &all, &differences, &both.stock.responses, &both.coffer.responses);
    both.compare_metric(
        "apiserver_mutating_admission_policy_check_total",
        &all,
        40,
        &["nulls", "maps-in-maps"],
    );
}

/// The requests of a situation. Each entry of its `asked` is a method, a path and a body. The path is below the
/// namespace, and starts with `GROUP/VERSION ` unless it is in the core group.
fn requests(name: &str, situation: &Value) -> Vec<Request> {
    let usual = json!([["POST", "configmaps", {"metadata": {"name": "a"}, "data": {"k": "v"}}]]);
    let asked = situation.get("asked").unwrap_or(&usual).as_array().expect("a list");
    let each = asked.iter().map(|asked| {
        let (method, kind) = match asked[0].as_str().expect("a method") {
            "PATCH" => ("PATCH", "application/merge-patch+json"),
            "APPLY" => ("PATCH", "application/apply-patch+yaml"),
            method => (&*method.to_owned().leak(), JSON),
        };
        let path = asked[1].as_str().expect("a path");
        let (api, rest) = path
            .split_once(' ')
            .map_or(("api/v1".to_owned(), path), |(api, rest)| (format!("apis/{api}"), rest));
        (
            method,
            &*format!("/{api}/namespaces/{name}/{rest}?fieldManager=m").leak(),
            kind,
            &*asked[2].to_string().leak(),
        )
    });
    each.collect()
}

async fn send_all(kubeconfig: &Path, situations: &Map<String, Value>, requests: &[Request]) -> Vec<Value> {
    let client = client(kubeconfig).await;
    prepare(&client, situations.keys().map(String::as_str)).await;
    // A last policy that always fails shows when the server has loaded all of them. kube-apiserver also needs a while
    // to learn the schemas of custom resources.
    let marker =
        json!({"of": ["policy.example.com", "*", "stages"], "mutations": ["Object{stage: object.nothing}"]});
    for (name, situation) in situations.iter().chain([(&"marked".to_owned(), &marker)]) {
        let mut binding = json!({"policyName": name});
        merge(&mut binding, situation.get("binding").unwrap_or(&json!({})));
        for (plural, spec) in [("policies", policy(name, situation)), ("policybindings", binding)] {
            let body = json!({"metadata": {"name": name}, "spec": spec}).to_string();
            make(&client, &format!("{REGISTRATION}/mutatingadmission{plural}"), &body).await;
        }
    }

    for version in ["policy.example.com/v1", "policy.example.com/v2"] {
        let path = format!("/apis/{version}/namespaces/marked/stages?dryRun=All");
        let body = json!({"apiVersion": version, "kind": "Stage", "metadata": {"name": "a"}}).to_string();
        until(&client, ("POST", path.leak(), JSON, body.leak()), 403).await;
    }

    let masks = masks();
    let mut responses = Vec::new();
    for request in requests {
        responses.push(ask(&client, request, masks).await);
    }
    responses
}

fn policy(name: &str, situation: &Value) -> Value {
    let of = situation.get("of").cloned().unwrap_or(json!(["", "v1", "configmaps"]));
    let mutations = situation["mutations"].as_array().expect(name).iter().map(|expression| {
        if expression.as_str().expect(name).starts_with("Object") {
            json!({"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": expression}})
        } else {
            json!({"patchType": "JSONPatch", "jsonPatch": {"expression": expression}})
        }
    });
    let mut spec = json!({
        "matchConstraints": {
            "resourceRules": [{"apiGroups": [of[0]], "apiVersions": [of[1]], "resources": [of[2]], "operations": ["*"]}],
            "namespaceSelector": {"matchLabels": {"situation": name}},
        },
        "reinvocationPolicy": "Never",
        "mutations": mutations.collect::<Vec<_>>(),
    });
    merge(&mut spec, situation.get("spec").unwrap_or(&json!({})));
    spec
}
