//! Writes that happened before a wait began.

use super::*;

/// This test has a server of its own, because it compares the whole cluster with a value that other tests use.
#[test]
fn only_evidence_about_the_credential_holds_a_wait() {
    let etcd = Etcd::start();
    let more = ["--etcd-compaction-interval=0".to_owned()];
    let server =
        KubeApiserver::start(&etcd, &ApiserverOptions { more: &more, ..ApiserverOptions::default() });
    let kubeconfig = server.kubeconfig().into();
    let home = Namespace { server: &server, etcd: &etcd, name: "home", shares_values: false, kubeconfig };
    let far = Namespace { name: "far", ..home.clone() };
    home.apply(&json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}}));

    for ns in [&home, &far] {
        ns.kubectl(&format!("create namespace {}", ns.name));
        for name in ["edited", "emptied", "deleted", "untouched"] {
            let value = if name == "untouched" { "other" } else { OLD };
            ns.kubectl(&format!(
                "create configmap {name} --from-literal=url=db://app:{value}@db --from-literal=b=1"
            ));
            let container =
                json!({"name": "c", "image": "app", "envFrom": [{"configMapRef": {"name": name}}]});
            ns.pod(json!({"name": name}), &json!({"nodeName": "n", "containers": [container]}));
        }
    }

    home.kubectl(&format!("create secret generic db --from-literal=a={OLD}"));
    next_second();
    home.rotate("db");
    for ns in [&home, &far] {
        ns.kubectl(r#"patch configmap edited -p {"data":{"url":"db://app@db"}}"#);
        ns.kubectl(r#"patch configmap emptied -p {"data":{"url":null}}"#);
        ns.kubectl("delete configmap deleted");
    }

    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, OLD).expect("written");
    let given = format!("--old-value-file {}", file.path().display());
    let holders = |flags: &str| {
        let report = home.json(&format!("trace db --wait --acknowledge *:Pod/* {flags}"), 0);
        rows(&report["uncheckedHolders"], &["namespace", "object"])
    };

    // Neither another tenant's Secret of the same name nor Coffer's own record is a copy.
    far.kubectl("create secret generic db --from-literal=a=");
    home.kubectl(&format!("create secret generic db.replaced --from-literal=a={OLD}"));
    home.kubectl("label secret db.replaced coffer.dev/internal=replaced");
    home.expect(&format!("trace -v --value-file {}", file.path().display()), 1, &["db.replaced"]);

    // This node has no kubelet, so every exec fails.
    for flags in ["--skip-source", &given, &format!("{given} --verify")] {
        let line = format!("trace db --wait --timeout 1m {flags}");
        home.expect(&line, 0, &["copies that were changed or deleted before the wait"]);
    }

    // The new value shows that this ConfigMap is a copy. Its pod is older than that value.
    far.kubectl(&format!("patch configmap edited -p {}", json!({"data": {"url": NEW}})));
    drop(home.wait(&format!("db {given}"), "pod edited (environment c) holds an older value"));
    far.kubectl("delete configmap edited");

    let whole = json!({"name": "c", "image": "app", "envFrom": [{"secretRef": {"name": "db"}}]});
    home.pod(json!({"name": "whole"}), &json!({"nodeName": "n", "containers": [whole]}));
    next_second();
    home.kubectl("label secret db touched=yes");
    assert_eq!(holders(&given), [""; 0], "the history shows that only a label has changed");

    let annotations =
        json!({"nginx.ingress.kubernetes.io/configuration-snippet": format!("set $token {OLD};")});
    far.apply(&json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
        "metadata": {"name": "proxy", "annotations": annotations},
        "spec": {"defaultBackend": {"service": {"name": "app", "port": {"number": 80}}}}}));
    home.expect("trace db", 1, &["Ingress/proxy in far: an old value is in key annotations"]);
}

/// This test has a server of its own, because it compares the whole cluster with a value that other tests use.
#[test]
fn a_revocation_waits_after_server_side_apply_has_taken_the_time_of_a_change() {
    let etcd = Etcd::start();
    let server = KubeApiserver::start(&etcd, &ApiserverOptions::default());
    let kubeconfig = server.kubeconfig().into();
    let ns = Namespace { server: &server, etcd: &etcd, name: "default", shares_values: false, kubeconfig };
    ns.apply(&json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}}));

    let apply = |manager: &str, value: Option<&str>| {
        let data = value.map(|it| json!({"a": k8s_openapi::ByteString(it.into())}));
        let mut secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db"}});
        if let Some(data) = data {
            secret["data"] = data;
        }
        let arguments = ["apply", "--server-side", "--force-conflicts", "--field-manager", manager, "-f-"];
        let output = server.kubectl().run_with_input(&arguments, &secret.to_string());
        assert_eq!(output.code, 0, "{}", output.stderr);
    };
    let start = |name: &str| {
        let variable = json!({"name": "A", "valueFrom": {"secretKeyRef": {"name": "db", "key": "a"}}});
        let container = json!({"name": "c", "image": "app", "env": [variable]});
        next_second();
        ns.pod(json!({"name": name}), &json!({"nodeName": "n", "containers": [container]}));
        next_second();
    };

    // The label keeps the field manager's entry in `managedFields` while it owns no key.
    for value in ["initial", OLD] {
        ns.apply(
            &json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db", "labels": {"a": "b"}},
            "data": {"a": k8s_openapi::ByteString(value.into())}}),
        );
        next_second();
    }

    start("old");
    apply("oncall", Some(NEW));
    ns.apply(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db", "labels": {"a": "b"}},
        "data": {"a": k8s_openapi::ByteString(NEW.into())}}));
    apply("oncall", None);

    // These writes leave no time in `managedFields`, and push the change out of the versions that trace reads.
    for _ in 0..6 {
        ns.kubectl("label secret db touched=yes");
        ns.kubectl("label secret db touched-");
    }
    start("new");

    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, OLD).expect("written");
    let given = format!("--old-value-file {}", file.path().display());
    for flags in ["", " --verify"] {
        let report = ns.json(&format!("trace db --wait --timeout 1m --acknowledge Pod/* {given}{flags}"), 0);
        assert_eq!(rows(&report["uncheckedHolders"], &["object"]), ["Pod/old"], "{flags}");
    }

    let waiting = ns.wait(&format!("db {given}"), "Pod/old");
    ns.kubectl("delete pod old --force");
    waiting.passes();
}
