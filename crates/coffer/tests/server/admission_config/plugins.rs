//! Runs the requests of `plugins.yaml` against servers that load its files.

use std::path::Path;
use std::time::Duration;

use coffer_sim::peers::until;
use kube::Client;
use serde_json::{Value, json};

use super::{assert_agree, from_yaml, on_both, send};
use crate::upstream::live;
use crate::webhook::{Reply, Webhook};

#[test]
fn configured_plugins_respond_as_in_kube_apiserver() {
    let directory = tempfile::tempdir().expect("a directory");
    let webhook = Webhook::start(|_, mut review| {
        let response = json!({"uid": review["request"]["uid"], "allowed": true, "warnings": [review["caller"].to_string()]});
        review["response"] = response;
        Reply::Json(review)
    });

    let script = from_yaml(
        &include_str!("plugins.yaml")
            .replace("$DIRECTORY", &directory.path().display().to_string())
            .replace("$PKI", &webhook.pki.path("").display().to_string())
            .replace("$WEBHOOK", webhook.url("").trim_start_matches("https://"))
            .replace("$BUNDLE", &webhook.bundle()),
    );
    for (name, content) in script["files"].as_object().expect("files by name") {
        std::fs::write(directory.path().join(name), content.to_string()).expect("written");
    }
    let flags: Vec<String> = serde_json::from_value(script["flags"].clone()).expect("flags");
    let log = directory.path().join("audit.log");

    assert_agree(&on_both("admission-plugins", &flags, async |client| {
        let mut results = Vec::new();
        for (index, step) in script["steps"].as_array().expect("steps").iter().enumerate() {
            results.push(run(client, &format!("step-{index}"), step, &log).await);
        }
        std::fs::remove_file(&log).expect("removed");
        results
    }));
}

/// Runs one step of the script. A step without `send` reads the metrics instead.
async fn run(client: &Client, id: &str, step: &Value, log: &Path) -> Value {
    let Some(line) = step["send"].as_str() else { return metrics(client).await };
    let mut headers = vec![("audit-id", id)];
    if let Some(user) = step["as"].as_str() {
        headers.extend([("impersonate-user", user), ("impersonate-group", "system:masters")]);
    }

    let (mut result, mut body) = send(client, line, &headers, &step["body"]).await;
    for _ in 0..1000 {
        if step["repeat"].is_null() || result["code"] == step["code"] {
            break;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
        (result, body) = send(client, line, &headers, &step["body"]).await;
    }
    assert_eq!(result["code"], step["code"], "{id}: {result}");

    result["field"] = json!(step["show"].as_str().and_then(|pointer| body.pointer(pointer)));
    result["audit"] = until("the audit event", || annotations(log, id));
    if let Some(path) = line.strip_prefix("PATCH ").filter(|_| step["code"] == 200) {
        wait_until_cached(client, path, &body).await;
    }
    if live() {
        // kube-apiserver's plugins see a write only after their informers have received it.
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    result
}

/// Waits until the watch cache has `object`. Both servers start an update from the cached object. If that is outdated,
/// admission runs twice, and the response has the warnings of both runs.
async fn wait_until_cached(client: &Client, path: &str, object: &Value) {
    let version = object["metadata"]["resourceVersion"].as_str().expect("a version");
    let request = http::Request::get(format!("{path}?resourceVersion={version}")).body(Vec::new());
    client.request_text(request.expect("a request")).await.expect("the cached object");
}

fn annotations(log: &Path, id: &str) -> Option<Value> {
    let log = std::fs::read_to_string(log).ok()?;
    let quoted = format!("\"{id}\"");
    let mut event: Value = serde_json::from_str(log.lines().find(|line| line.contains(&quoted))?).ok()?;
    event["annotations"].as_object_mut()?.retain(|key, _| key.starts_with("pod-security."));
    Some(event["annotations"].take())
}

async fn metrics(client: &Client) -> Value {
    let request = http::Request::get("/metrics").body(Vec::new()).expect("a request");
    let metrics = client.request_text(request).await.expect("metrics");
    let counted = metrics.lines().filter(|line| line.starts_with("pod_security_") && !line.ends_with(" 0"));
    let series = std::collections::BTreeSet::from_iter(counted);
    assert!(!series.is_empty());
    json!(series)
}
