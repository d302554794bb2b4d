//! Admission plugins and their configuration file, compared with kube-apiserver.

mod generated_pods;
mod plugins;

use std::path::Path;

use coffer_sim::peers::{ApiserverOptions, Coffer, Etcd, KubeApiserver, Pki, block_on, client};
use kube::Client;
use serde_json::{Value, json};

use crate::quiet;
use crate::upstream::{STALE, recorded};

/// Runs a scenario against kube-apiserver and Coffer, started with the same flags, and pairs the results.
fn on_both(
    name: &str,
    flags: &[String],
    scenario: impl AsyncFn(&Client) -> Vec<Value>,
) -> Vec<(Value, Value)> {
    let more = [flags, &["--disable-admission-plugins=ServiceAccount".to_owned()]].concat();
    let options = ApiserverOptions { more: &more, ..ApiserverOptions::default() };
    let run = |kubeconfig: &Path| block_on(async { scenario(&client(kubeconfig).await).await });
    let theirs = recorded(name, || run(KubeApiserver::start(&Etcd::start(), &options).kubeconfig()));
    let etcd = Etcd::start();
    let ours =
        run(Coffer::apiserver(quiet, &etcd, &Pki::create(&etcd.directory().join("pki")), &options)
            .kubeconfig());
    assert_eq!(theirs.len(), ours.len(), "{STALE}");
    theirs.into_iter().zip(ours).collect()
}

fn assert_agree(pairs: &[(Value, Value)]) {
    let differing = Vec::from_iter(pairs.iter().filter(|(theirs, ours)| theirs != ours));
    let shown =
        differing.iter().take(30).map(|(theirs, ours)| format!("\n\nupstream {theirs}\ncoffer   {ours}"));
    assert!(
        differing.is_empty(),
        "{} of {} differ:{}",
        differing.len(),
        pairs.len(),
        String::from_iter(shown)
    );
}

/// Sends `line`, which is `METHOD PATH`. Returns a comparable summary (code, warnings and any error), and the body.
async fn send(client: &Client, line: &str, headers: &[(&str, &str)], body: &Value) -> (Value, Value) {
    let (method, path) = line.split_once(' ').expect("a method and a path");
    let media = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
    let request = http::Request::builder().method(method).uri(path).header("content-type", media);
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    let request = request.body(body.to_string().into_bytes().into()).expect("a request");
    let (head, body) = client.send(request).await.expect("a response").into_parts();
    let body: Value = serde_json::from_slice(&body.collect_bytes().await.expect("a body")).expect("JSON");
    let warnings = head.headers.get_all("warning").iter().map(|warning| warning.to_str().expect("ASCII"));
    // Warnings about deprecated fields do not come from admission.
    let warnings = Vec::from_iter(
        warnings.filter(|warning| !warning.contains("\"spec.") && !warning.contains("\"metadata.")),
    );
    let error = (!head.status.is_success()).then_some(&body);
    (json!({"request": line, "code": head.status.as_u16(), "warnings": warnings, "error": error}), body)
}

pub(crate) fn from_yaml(source: &str) -> Value {
    crate::policies::cases(source).into()
}
