//! Rare requests that real charts and clients send, compared with kube-apiserver.

use std::path::Path;

use coffer_sim::peers::{block_on, client};
use serde_json::{Value, json};

use crate::upstream::both;

const SETS: &str = "/apis/apps/v1/namespaces/default/statefulsets?dryRun=All";

#[test]
fn claim_templates_scheduling_gates_and_future_revisions_are_treated_as_by_kube_apiserver() {
    let (theirs, ours) = both("edge-cases", |kubeconfig| block_on(observe(kubeconfig)));

    assert_eq!(theirs, ours);
}

/// A StatefulSet with the claim template `data`, whose container mounts the volume `mounted`.
fn stateful_set(mounted: &str, volumes: Value) -> Value {
    let container =
        json!({"name": "c", "image": "i", "volumeMounts": [{"name": mounted, "mountPath": "/data"}]});
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    json!({"metadata": {"name": "db"}, "spec": {
        "selector": {"matchLabels": {"app": "db"}},
        "template": {"metadata": {"labels": {"app": "db"}}, "spec": {"containers": [container], "volumes": volumes}},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
    }})
}

async fn observe(kubeconfig: &Path) -> Vec<Value> {
    let client = client(kubeconfig).await;
    let send = async |method: &str, path: &str, body: Value| {
        let request =
            http::Request::builder().method(method).uri(path).header("content-type", "application/json");
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let response = client.send(request.body(body.into_bytes().into()).expect("a request")).await;
        let body = response.expect("a response").into_body().collect_bytes().await.expect("a body");
        serde_json::from_slice::<Value>(&body).expect("JSON")
    };
    let mut observed = Vec::new();

    for (mounted, volumes) in [
        ("data", json!([])),
        ("data", json!([{"name": "data", "emptyDir": {}}])),
        ("scratch", json!([{"name": "scratch", "emptyDir": {}}])),
        ("mistyped", json!([])),
    ] {
        let response = send("POST", SETS, stateful_set(mounted, volumes)).await;
        let volumes = &response["spec"]["template"]["spec"]["volumes"];
        observed.push(json!([response["kind"], response["message"], volumes]));
    }

    // kube-apiserver runs without the controller that creates the default ServiceAccount.
    let account = json!({"metadata": {"name": "gated"}});
    send("POST", "/api/v1/namespaces/default/serviceaccounts", account).await;
    let pod = json!({"metadata": {"name": "gated"}, "spec": {
        "serviceAccountName": "gated", "containers": [{"name": "c", "image": "i"}], "schedulingGates": [{"name": "g"}],
    }});
    let mut status = send("POST", "/api/v1/namespaces/default/pods", pod).await["status"].take();
    let time = &mut status["conditions"][0]["lastTransitionTime"];
    *time = time.is_string().into();
    observed.push(status);

    let future = "resourceVersion=99999999&resourceVersionMatch=Exact&fieldSelector=metadata.name%3Da";
    let response = send("GET", &format!("/api/v1/namespaces/default/secrets?{future}"), Value::Null).await;
    observed.push(json!([response["code"], response["reason"]]));
    observed
}
