//! `coffer trace configmap/NAME` on kube-apiserver. The tests write the pods' status themselves.

use std::time::Duration;

use coffer_sim::peers::{ApiserverOptions, Etcd, KubeApiserver, Output, run};
use serde_json::{Value, json};

/// Helpers that act on the namespace `default` of a server.
pub(crate) struct Cluster<'a>(pub(crate) &'a KubeApiserver);

impl Cluster<'_> {
    pub(crate) fn kubectl(&self, line: &str) -> String {
        self.0.kubectl().ok(&Vec::from_iter(["-n", "default"].into_iter().chain(line.split(' '))))
    }

    /// Creates a workload with Reloader's annotation, and a ready pod that imports `source` as variables. It then waits
    /// a second, so that any later change has a later timestamp than the pod's start.
    pub(crate) fn workload(&self, kind: &str, name: &str, source: &Value) {
        let probe = json!({"exec": {"command": ["true"]}});
        let spec = json!({"nodeName": "n", "containers": [{"name": "c", "image": "app", "envFrom": [source], "readinessProbe": probe}]});
        let mut workload = json!({"apiVersion": "apps/v1", "kind": kind,
            "metadata": {"name": name, "namespace": "default", "annotations": {"reloader.stakater.com/auto": "true"}},
            "spec": {"selector": {"matchLabels": {"app": name}}, "template": {"metadata": {"labels": {"app": name}}, "spec": spec}}});
        if kind == "StatefulSet" {
            workload["spec"]["updateStrategy"] = json!({"type": "OnDelete"});
        }

        let api = self.0.kubectl().api();
        let apply = |path: &str, object: &Value| {
            api.patch(&format!("{path}?fieldManager=kubectl"), "apply-patch+yaml", object);
        };
        apply("/api/v1/nodes/n", &json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}}));
        apply(&format!("/apis/apps/v1/namespaces/default/{}s/{name}", kind.to_lowercase()), &workload);

        let (owner_kind, owner) =
            if kind == "Deployment" { ("ReplicaSet", format!("{name}-h")) } else { (kind, name.to_owned()) };
        let owner = json!({"apiVersion": "apps/v1", "kind": owner_kind, "name": owner, "uid": "1", "controller": true});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "spec": spec, "metadata": {"name": name, "namespace": "default",
            "labels": {"app": name, "pod-template-hash": "h"}, "ownerReferences": [owner]}});

        // The API's times are whole seconds.
        std::thread::sleep(Duration::from_millis(1100));
        let path = format!("/api/v1/namespaces/default/pods/{name}");
        apply(&path, &pod);
        let state = json!({"running": {"startedAt": jiff::Timestamp::now().to_string()}});
        let status = json!({"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}],
            "containerStatuses": [{"name": "c", "ready": true, "state": state}]}});
        api.patch(&format!("{path}/status?fieldManager=kubectl-patch"), "merge-patch+json", &status);
        std::thread::sleep(Duration::from_millis(1100));
    }

    /// Runs `coffer trace`, asserts the exit code and that the output contains all `parts`, and returns the output.
    #[track_caller]
    fn trace(&self, line: &str, expected: i32, parts: &[&str]) -> String {
        let mut command = crate::quiet();
        command.env("KUBECONFIG", self.0.kubeconfig()).args(["trace", "-n", "default"]);
        let Output { code, stdout, stderr } = run(command.args(line.split(' ')));
        let text = stdout + &stderr;
        assert!(code == expected && parts.iter().all(|part| text.contains(part)), "{line}: {code}\n{text}");
        text
    }
}

#[test]
fn a_config_map_is_traced_apart_from_the_secret_of_its_name() {
    let etcd = Etcd::start();
    let server = KubeApiserver::start(&etcd, &ApiserverOptions::default());
    let cluster = Cluster(&server);

    // Traces a ConfigMap, whose report must not mention Secrets or storage.
    let trace_without_secrets = |line: &str, code, parts: &[&str]| {
        let text = cluster.trace(line, code, parts);
        assert!(
            !text.to_lowercase().contains("secret") && !text.contains("at rest") && !text.contains("copies"),
            "{text}"
        );
    };

    cluster.kubectl("create configmap app --from-literal=mode=old --from-literal=size=1");
    cluster.kubectl("create secret generic app --from-literal=mode=other");
    cluster.workload("Deployment", "web", &json!({"configMapRef": {"name": "app"}}));
    cluster.workload("Deployment", "api", &json!({"secretRef": {"name": "app"}}));
    trace_without_secrets(
        "configmap/app --wait",
        0,
        &["ConfigMap default/app", "2 keys", "size", "pod template: environment c"],
    );

    cluster.kubectl(r#"patch configmap app -p {"data":{"mode":"new"}}"#);
    trace_without_secrets(
        "cm/app",
        1,
        &[
            "Deployment/web (1 pod, environment c) holds an older value",
            "coffer restart -n default configmap/app --wait",
        ],
    );
    trace_without_secrets("cm/app --wait --timeout=8s", 124, &["waiting: Deployment/web"]);
    let report: Value = serde_json::from_str(&cluster.trace("cm/app -o json", 1, &[])).expect("JSON");
    assert_eq!(json!([report["kind"], report["secret"]["keys"]]), json!(["ConfigMap", ["mode", "size"]]));
    for (list, field) in [("consumers", "workload"), ("references", "object")] {
        let names = Vec::from_iter(report[list].as_array().expect("a list").iter().map(|it| &it[field]));
        assert_eq!(names, ["Deployment/web"]);
    }
    cluster.trace(
        "cm/app secret/app",
        1,
        &["1 Secret and 1 ConfigMap: 1 stale or broken, 0 unknown, 1 current"],
    );
    assert_eq!(cluster.trace("cm/app secret/app -o name", 1, &[]), "secret/app\nconfigmap/app\n");
    assert!(!cluster.trace("secret/app", 0, &["Deployment/api"]).contains("Deployment/web"));
    cluster.trace("deployment/web", 0, &["No Secret is used"]);
    cluster.trace("cm/app --snapshot=etcd.db", 2, &["applies only to Secrets"]);

    cluster.kubectl("delete configmap app");
    trace_without_secrets("cm/app", 1, &["configmap default/app does not exist", "missing the ConfigMap"]);
    cluster.kubectl("create configmap app");
    cluster.kubectl("delete pod web --force");
    trace_without_secrets("cm/app", 4, &["none runs with the ConfigMap"]);
}

#[test]
fn a_wait_follows_a_value_to_the_consumers_of_a_config_map() {
    const OLD: &str = "first0marked0value";
    const NEW: &str = "second0marked0value";
    let etcd = Etcd::start();
    let server = KubeApiserver::start(&etcd, &ApiserverOptions::default());
    let cluster = Cluster(&server);
    cluster.kubectl(&format!("create secret generic db --from-literal=password={NEW}"));
    cluster.kubectl(&format!("create configmap settings --from-literal=password={OLD}"));
    let source = json!({"configMapRef": {"name": "settings"}});
    cluster.workload("Deployment", "web", &source);
    cluster.kubectl(&format!("patch configmap settings -p {}", json!({"data": {"password": NEW}})));

    cluster.trace(
        "db --wait --timeout=8s",
        124,
        &["Deployment/web (1 pod, environment c) holds an older value"],
    );

    cluster.kubectl("delete pod web --force");
    cluster.workload("Deployment", "api", &json!({"secretRef": {"name": "db"}}));
    cluster.kubectl("delete deployment web");
    cluster.trace("db --wait", 0, &["ConfigMap/settings", "its other readers are not traced"]);

    let old = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&old, OLD).unwrap();
    cluster.trace(
        &format!("db --wait --timeout=30s --old-value-file={}", old.path().display()),
        124,
        &["its other readers are not traced", "--acknowledge ConfigMap/settings"],
    );

    cluster.workload("Deployment", "web", &source);
    cluster.trace("db --wait", 0, &["ConfigMap/settings"]);
}
