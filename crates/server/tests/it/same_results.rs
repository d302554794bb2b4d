//! Rare requests that have the results of kube-apiserver.

use serde_json::{Value, json};

use crate::support::{Client, Events, define, server};

const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";
const THINGS: &str = "/apis/example.com/v1/namespaces/default/things";
const APPLY: &str = "application/apply-patch+yaml";

fn job(labels: Value, template_labels: Value) -> Value {
    let pod = json!({"restartPolicy": "Never", "containers": [{"name": "a", "image": "a"}]});
    let template = json!({"metadata": {"labels": template_labels}, "spec": pod});
    json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "j", "labels": labels}, "spec": {"template": template}})
}

async fn define_things(client: &Client, properties: Value) {
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": properties}});
    let version = json!({"name": "v1", "served": true, "storage": true, "schema": schema, "subresources": {"status": {}}});
    let names = json!({"plural": "things", "kind": "Thing"});
    let spec = json!({"group": "example.com", "scope": "Namespaced", "names": names, "versions": [version]});
    define(client, &json!({"metadata": {"name": "things.example.com"}, "spec": spec}), THINGS).await;
}

fn thing(spec: Value) -> String {
    json!({"apiVersion": "example.com/v1", "kind": "Thing", "metadata": {"name": "t"}, "spec": spec})
        .to_string()
}

#[tokio::test]
async fn apply_keeps_every_digit_of_an_integer() {
    let api = server().await;
    let client = Client::new(&api);
    for number in [1_234_567_890_123_456_789, i64::MAX] {
        let mut job = job(json!({}), json!({}));
        job["spec"]["activeDeadlineSeconds"] = number.into();

        let applied =
            client.patch(&format!("{JOBS}/j?fieldManager=m&dryRun=All"), APPLY, &job.to_string()).await;

        assert_eq!(applied.json()["spec"]["activeDeadlineSeconds"], number, "{}", applied.text);
    }
}

#[tokio::test]
async fn only_a_job_without_labels_gets_those_of_its_template() {
    let api = server().await;
    let client = Client::new(&api);
    for (labels, count) in [(json!({}), 5), (json!({"app": "shop"}), 1), (json!({"app": "other"}), 1)] {
        let job = job(labels, json!({"app": "shop"})).to_string();

        let created = client.post(&format!("{JOBS}?dryRun=All"), &job).await;
        let applied = client.patch(&format!("{JOBS}/j?fieldManager=m&dryRun=All"), APPLY, &job).await;

        for result in [created, applied] {
            let labels = result.json()["metadata"]["labels"].as_object().map(|labels| labels.len());
            assert_eq!(labels, Some(count), "{}", result.text);
        }
    }
}

#[tokio::test]
async fn a_job_with_the_name_of_another_in_its_template_is_rejected() {
    let api = server().await;
    let client = Client::new(&api);
    for (name, code) in [("j", 201), ("other", 422)] {
        let job = job(json!({}), json!({"job-name": name})).to_string();
        assert_eq!(client.post(&format!("{JOBS}?dryRun=All"), &job).await.code, code);
    }
}

#[tokio::test]
async fn a_scheduling_gate_can_only_be_removed() {
    let api = server().await;
    let client = Client::new(&api);
    let spec = json!({"containers": [{"name": "a", "image": "a"}], "schedulingGates": [{"name": "a"}, {"name": "b"}]});
    let pod = json!({"metadata": {"name": "p"}, "spec": spec});
    assert_eq!(client.post("/api/v1/namespaces/default/pods", &pod.to_string()).await.code, 201);

    for (gate, code) in [("b", 200), ("a", 422)] {
        let patch = json!({"spec": {"schedulingGates": [{"name": gate}]}}).to_string();
        assert_eq!(client.patch("/api/v1/namespaces/default/pods/p", "merge", &patch).await.code, code);
    }
}

#[tokio::test]
async fn a_dry_run_has_the_default_of_a_status() {
    let api = server().await;
    let client = Client::new(&api);
    let status =
        json!({"type": "object", "default": {"phase": "New"}, "properties": {"phase": {"type": "string"}}});
    define_things(&client, json!({"spec": {"type": "object"}, "status": status})).await;

    for query in ["?dryRun=All", ""] {
        let created = client.post(&format!("{THINGS}{query}"), &thing(json!({}))).await;
        assert_eq!(created.json()["status"]["phase"], "New", "{}", created.text);
    }
}

#[tokio::test]
async fn a_failed_one_of_reports_the_alternative_that_got_furthest() {
    let api = server().await;
    let client = Client::new(&api);
    let alternatives =
        json!([{"required": ["a"]}, {"required": ["b"], "properties": {"c": {"minLength": 1}}}]);
    let fields = json!({"a": {"type": "string"}, "b": {"type": "string"}, "c": {"type": "string"}});
    define_things(&client, json!({"spec": {"type": "object", "properties": fields, "oneOf": alternatives}}))
        .await;

    for (spec, field) in [(json!({}), "spec.a"), (json!({"c": "x"}), "spec.b")] {
        let rejected = client.post(THINGS, &thing(spec)).await;
        assert!(rejected.text.contains(&format!("{field}: Required value")), "{}", rejected.text);
    }
}

#[tokio::test]
async fn a_watch_of_tables_announces_its_columns_in_a_first_bookmark() {
    let api = server().await;
    let client = Client::new(&api);
    let query = "watch=1&allowWatchBookmarks=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan";
    let accept = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];

    let mut events = Events::new(client.open("GET", &format!("{JOBS}?{query}"), &accept, b"").await);

    let first = events.next().await.expect("an event");
    assert_eq!(first["type"], "BOOKMARK");
    assert_eq!(first["object"]["columnDefinitions"][0]["name"], "Name");
}
