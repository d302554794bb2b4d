//! The limits and the status of admission policies. The differential tests compare the rest with kube-apiserver.

use serde_json::{Value, json};

use crate::support::{Client, eventually, secured};

const REGISTRATION: &str = "/apis/admissionregistration.k8s.io/v1";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// Writes a `mutating` or `validating` policy and its binding.
pub(crate) async fn enforce(client: &Client, phase: &str, name: &str, spec: Value) {
    let binding = json!({"policyName": name, "validationActions": ["Deny"]});
    for (plural, spec) in [("policies", spec), ("policybindings", binding)] {
        let body = json!({"metadata": {"name": name}, "spec": spec}).to_string();
        let made = client.post(&format!("{REGISTRATION}/{phase}admission{plural}"), &body).await;
        assert_eq!(made.code, 201, "{}", made.text);
    }
}

/// Builds the spec of a mutating policy for the ConfigMap named `map`. Each expression yields JSON patches.
fn patching(map: &str, reinvocation: &str, expressions: &[&str]) -> Value {
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"], "operations": ["*"], "resourceNames": [map]});
    let each =
        expressions.iter().map(|one| json!({"patchType": "JSONPatch", "jsonPatch": {"expression": one}}));
    json!({"matchConstraints": {"resourceRules": [rule]}, "reinvocationPolicy": reinvocation, "mutations": each.collect::<Vec<_>>()})
}

/// Builds the CEL for a patch that sets `data.k` to the CEL expression `value`.
fn setting(value: &str) -> String {
    format!("[JSONPatch{{op: 'add', path: '/data/k', value: {value}}}]")
}

fn map(name: &str) -> String {
    json!({"metadata": {"name": name}, "data": {"k": "."}}).to_string()
}

#[tokio::test]
async fn policies_mutate_in_the_order_of_their_names() {
    let client = Client::in_groups(&secured().await, "admin", &["system:masters"]);
    for (name, reinvocation) in [("c", "IfNeeded"), ("a", "IfNeeded"), ("b", "Never")] {
        let spec = patching("m", reinvocation, &[&setting(&format!("object.data.k + '{name}'"))]);
        enforce(&client, "mutating", name, spec).await;
    }
    assert_eq!(client.post(MAPS, &map("m")).await.json()["data"]["k"], ".abcac");
}

#[tokio::test]
async fn no_object_is_stored_under_the_name_of_another() {
    let client = Client::in_groups(&secured().await, "admin", &["system:masters"]);
    for field in ["name", "namespace"] {
        let moves = format!("[JSONPatch{{op: 'add', path: '/metadata/{field}', value: 'kube-system'}}]");
        enforce(&client, "mutating", field, patching(field, "Never", &[&moves])).await;
        let body = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": field}}).to_string();
        let answer = client
            .patch(&format!("{MAPS}/{field}?fieldManager=m"), "application/apply-patch+yaml", &body)
            .await;
        assert!(answer.code == 400 && answer.text.contains("does not match"), "{}", answer.text);
    }
}

#[tokio::test]
async fn mutations_do_not_run_away() {
    let client = Client::in_groups(&secured().await, "admin", &["system:masters"]);
    let shared = setting(&format!("[dyn(object)]{}", ".map(x, dyn([x, x, x, x, x, x, x, x]))".repeat(6)));
    let doubled = setting("object.data.k + object.data.k");
    let copied = "[JSONPatch{op: 'copy', from: '/data/k', path: '/data/' + string(object.data.size())}]";
    for (name, mutations, expected) in [
        ("shared", vec![&*shared], "the mutation is larger than"),
        ("doubled", vec![&*doubled; 23], "the mutation is larger than"),
        ("copied", [vec![&*doubled; 20], vec![copied; 4]].concat(), "the mutated object is larger than"),
    ] {
        enforce(&client, "mutating", name, patching(name, "Never", &mutations)).await;
        let answer = client.post(MAPS, &map(name)).await;
        assert!(answer.code == 403 && answer.text.contains(expected), "{name}: {}", answer.code);
    }
}

/// Builds the spec of a validating policy for creations of one resource. Its variables are named `v0`, `v1` and so on.
fn validating(group: &str, resource: &str, variables: &[String], expressions: &[&str]) -> Value {
    let rule = json!({"apiGroups": [group], "apiVersions": ["v1"], "resources": [resource], "operations": ["CREATE"]});
    let variables: Vec<_> = variables
        .iter()
        .enumerate()
        .map(|(at, one)| json!({"name": format!("v{at}"), "expression": one}))
        .collect();
    let validations: Vec<_> = expressions.iter().map(|one| json!({"expression": one})).collect();
    json!({"matchConstraints": {"resourceRules": [rule]}, "variables": variables, "validations": validations})
}

#[tokio::test]
async fn variables_made_of_each_other_do_not_run_away() {
    // Builds variables that start with `1`. Each further one is `step`, with its predecessor in place of `@`.
    let chain = |step: &str, length: usize| -> Vec<String> {
        let rest = (0..length).map(|at| step.replace('@', &format!("variables.v{at}")));
        std::iter::once("1".to_owned()).chain(rest).collect()
    };
    let client = Client::in_groups(&secured().await, "admin", &["system:masters"]);
    let doubled = validating("", "configmaps", &chain("{@: @}", 30), &["variables.v30 == variables.v30"]);
    enforce(&client, "validating", "doubled", doubled).await;
    assert!(client.post(MAPS, &map("m")).await.text.contains("cost limit exceeded"));
    let many =
        json!({"metadata": {"name": "many"}, "spec": validating("", "pods", &chain("1", 500), &["true"])});
    let refused =
        client.post(&format!("{REGISTRATION}/validatingadmissionpolicies"), &many.to_string()).await;
    assert!(refused.text.contains("spec.variables: Too many: 501: must have at most 500 items"));
}

#[tokio::test]
async fn warnings_about_types_fit_into_the_status() {
    let client = Client::in_groups(&secured().await, "admin", &["system:masters"]);
    let wrong = format!("'{}' == '' || [{}].size() == 1", "a".repeat(14_000), ["object.zz"; 100].join(","));
    enforce(&client, "validating", "long", validating("", "pods", &[], &[&*wrong; 60])).await;
    let path = format!("{REGISTRATION}/validatingadmissionpolicies/long");
    eventually(&client, &path, |answer| answer.text.contains("undefined field 'zz'")).await;
    assert!(client.get(&path).await.json()["status"].to_string().len() < 256 << 10);
}

/// As on kube-apiserver 1.37.2, a policy can read the empty `status` of a new object.
#[tokio::test]
async fn what_is_created_has_an_empty_status() {
    let client = Client::in_groups(&secured().await, "admin", &["system:masters"]);
    enforce(
        &client,
        "validating",
        "s",
        validating("", "services", &[], &["!has(object.status.loadBalancer.ingress)"]),
    )
    .await;
    let service = json!({"metadata": {"name": "a"}, "spec": {"clusterIP": "None"}});
    let made = client.post("/api/v1/namespaces/default/services", &service.to_string()).await;
    assert_eq!(made.code, 201, "{}", made.text);
}

#[tokio::test]
async fn a_patch_that_fails_on_a_secret_shows_none_of_it() {
    let client = Client::in_groups(&secured().await, "admin", &["system:masters"]);
    for (name, operation) in [
        ("path", "op: 'remove', path: '/data/' + object.data.k"),
        ("field", "op: 'add', path: '/' + object.data.k, value: 1"),
        ("kind", "op: 'copy', from: '/data/k', path: '/kind'"),
    ] {
        let mut spec = patching(name, "Never", &[&format!("[JSONPatch{{{operation}}}]")]);
        spec["matchConstraints"]["resourceRules"][0]["resources"] = json!(["secrets"]);
        enforce(&client, "mutating", name, spec).await;
        let secret = json!({"metadata": {"name": name}, "data": {"k": "bWFya2Vk"}});
        let answer = client.post("/api/v1/namespaces/default/secrets", &secret.to_string()).await;
        assert!(answer.text.contains("content redacted") && !answer.text.contains("bWFya2Vk"), "{name}");
    }
}

/// This runs on one thread, so the request can time out only if the evaluation yields.
#[tokio::test]
async fn evaluation_ends_with_the_time_of_its_request() {
    let client = Client::in_groups(&secured().await, "admin", &["system:masters"]);
    let expensive =
        setting("lists.range(200).all(a, lists.range(200).all(b, a + b >= 0)) ? object.nothing : ''");
    enforce(&client, "mutating", "dear", patching("m", "Never", &[&*expensive; 500])).await;
    assert_eq!(client.post(&format!("{MAPS}?timeout=50ms"), &map("m")).await.code, 504);
}

/// The policies follow upstream's TestTypeCheck, and each status was recorded from kube-controller-manager 1.37.2.
#[tokio::test]
async fn types_are_checked_as_by_kube_controller_manager() {
    let client = Client::in_groups(&secured().await, "admin", &["system:masters"]);
    let recorded: Value = serde_json::from_str(include_str!("type_checking.json")).expect("JSON");
    crate::support::define(&client, &recorded["definition"], "/apis/example.com/v1/gears").await;
    for (name, policy) in recorded["policies"].as_object().expect("policies") {
        enforce(&client, "validating", name, policy["spec"].clone()).await;
        let url = format!("{REGISTRATION}/validatingadmissionpolicies/{name}");
        let checked =
            eventually(&client, &url, |answer| answer.json()["status"]["observedGeneration"] == 1).await;
        assert_eq!(checked.json()["status"], policy["status"], "{name}");
    }
}
