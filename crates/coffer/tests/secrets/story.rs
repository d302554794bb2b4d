//! What `coffer trace` reports when a step between a Secret's source and its pods has failed.

use coffer_sim::peers::{Coffer, Kubectl, OpenBao, until};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::quiet;

/// Writes a credential to OpenBao, and creates the ExternalSecret `db` that reads it once an hour.
fn create_external_secret(kubectl: &Kubectl, bao: &OpenBao) {
    bao.write("db", json!({"password": "one"}));
    let store = json!({"server": bao.url(), "path": "secret", "version": "v2",
        "auth": {"tokenSecretRef": {"name": "bao-token", "key": "token"}}});
    for item in [
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "bao-token"},
            "stringData": {"token": OpenBao::TOKEN}}),
        json!({"apiVersion": "external-secrets.io/v1", "kind": "SecretStore", "metadata": {"name": "bao"},
            "spec": {"provider": {"vault": store}}}),
        json!({"apiVersion": "external-secrets.io/v1", "kind": "ExternalSecret", "metadata": {"name": "db"},
            "spec": {"refreshInterval": "1h", "secretStoreRef": {"name": "bao"}, "data": [
                {"secretKey": "password", "remoteRef": {"key": "db", "property": "password"}}]}}),
    ] {
        kubectl.apply(&item.to_string());
    }
}

/// Returns the version of the source that the Secret has, and the source's current version.
fn source_versions(report: &Value) -> (&str, &str) {
    let entry = &report["source"]["entries"][0];
    (entry["version"].as_str().unwrap_or_default(), entry["current"].as_str().unwrap_or_default())
}

#[test]
fn a_rotation_that_is_not_refreshed_yet_is_told() {
    let mut bao = OpenBao::start();
    let coffer = Coffer::up(quiet, &[]);
    let kubectl = coffer.kubectl();
    create_external_secret(&kubectl, &bao);

    until("the sync", || (coffer.ask(&["trace", "secret/db"]).code == 0).then_some(()));
    let report = coffer.trace("db");
    assert_eq!(
        (source_versions(&report), &report["source"]["notAsked"]),
        (("1", "1"), &json!("")),
        "{report}"
    );

    bao.write("db", json!({"password": "two"}));
    let output = coffer.ask(&["trace", "secret/db"]);
    assert_eq!(output.code, 1, "{}{}", output.stdout, output.stderr);
    assert!(output.stdout.contains("version 1, the source has 2"), "{}", output.stdout);
    assert!(output.stdout.contains("is not refreshed yet"), "{}", output.stdout);
    let report = coffer.trace("db");
    assert_eq!(source_versions(&report), ("1", "2"), "{report}");

    // The advised annotation repairs it.
    let broken = report["broken"][0].as_str().expect("a broken link").to_owned();
    assert!(
        broken.contains("kubectl annotate externalsecret --kubeconfig")
            && broken.contains("-n default db force-sync="),
        "{broken}"
    );
    kubectl.ok(&["annotate", "externalsecret", "db", "force-sync=1", "--overwrite"]);
    until("the refresh", || (coffer.ask(&["trace", "secret/db"]).code == 0).then_some(()));
    assert_eq!(source_versions(&coffer.trace("db")), ("2", "2"));

    // Without the store's credentials, or without the store, the source is unknown.
    the_store_is_not_read_without_access_to_its_token(&coffer, &kubectl);
    bao.kill();
    let output = coffer.ask(&["trace", "secret/db"]);
    assert_eq!(output.code, 4, "{}{}", output.stdout, output.stderr);
    assert!(output.stdout.contains("the store was not read: "), "{}", output.stdout);
}

fn the_store_is_not_read_without_access_to_its_token(coffer: &Coffer, kubectl: &Kubectl) {
    kubectl.ok(&["create", "serviceaccount", "viewer"]);
    kubectl.ok(&[
        "create",
        "role",
        "viewer",
        "--verb=get,list",
        "--resource=secrets,pods",
        "--resource-name=db",
    ]);
    kubectl.ok(&[
        "create",
        "role",
        "lister",
        "--verb=get,list",
        "--resource=pods,externalsecrets,secretstores",
    ]);
    for role in ["viewer", "lister"] {
        let account = "--serviceaccount=default:viewer";
        kubectl.ok(&["create", "rolebinding", role, &format!("--role={role}"), account]);
    }

    let token = kubectl.ok(&["create", "token", "viewer"]);
    let kubeconfig = std::fs::read_to_string(coffer.kubeconfig()).expect("a kubeconfig");
    // The token replaces the administrator's certificate.
    let kubeconfig: String = kubeconfig
        .lines()
        .filter(|line| !line.contains("client-key-data"))
        .map(|line| match line.split_once("client-certificate-data:") {
            Some((indent, _)) => format!("{indent}token: {}\n", token.trim()),
            None => format!("{line}\n"),
        })
        .collect();
    let path = coffer.directory().join("viewer.kubeconfig");
    std::fs::write(&path, kubeconfig).expect("written");

    let trace_as_viewer = |format: &str| {
        let path = path.to_str().expect("text");
        let output = until("the rights to be known", || {
            let output = coffer_sim::peers::run(quiet().args([
                "--kubeconfig",
                path,
                "trace",
                "secret/db",
                "-o",
                format,
            ]));
            (output.code != 3 && output.stdout.contains("SecretSynced")).then_some(output)
        });
        assert_eq!(output.code, 4, "{}{}", output.stdout, output.stderr);
        output.stdout
    };

    let why = "cannot get resource \\\"secrets\\\"";
    let json = trace_as_viewer("json");
    let report: Value = serde_json::from_str(&json).expect("JSON");
    assert_eq!(source_versions(&report), ("2", ""), "{report}");
    assert!(json.contains(why), "{json}");
    let table = trace_as_viewer("table");
    assert!(table.contains("the store was not read: "), "{table}");
    assert!(table.contains("cannot get resource \"secrets\""), "{table}");
}

#[test]
fn a_stale_sub_path_and_a_silent_node_are_told() {
    let coffer = Coffer::up(quiet, &[]);
    let kubectl = coffer.kubectl();
    kubectl.ok(&["create", "secret", "generic", "db", "--from-literal=password=one"]);

    let root = coffer.directory().join("root").display().to_string();
    let mut command = quiet();
    command.args(["node", "--hostname-override", "other", "--root-dir", &root, "--kubeconfig"]);
    let directory = tempfile::tempdir().expect("a directory");
    let mut node =
        coffer_sim::peers::Process::start("node", command.arg(coffer.kubeconfig()), directory.path());
    let log = directory.path().join("node.log");
    node.wait_until(|| std::fs::read_to_string(&log).is_ok_and(|log| log.contains("until Ctrl-C")));

    let whole = json!({"name": "v", "mountPath": "/v"});
    let part = json!({"name": "v", "mountPath": "/password", "subPath": "password"});
    for (name, on, mounts) in [("web", "coffer", vec![&whole, &part]), ("far", "other", vec![&whole])] {
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {
            "nodeName": on, "automountServiceAccountToken": false,
            "volumes": [{"name": "v", "secret": {"secretName": "db"}}],
            "containers": [{"name": "app", "image": "registry.example/app", "volumeMounts": mounts}]}});
        kubectl.apply(&pod.to_string());
    }

    let state = |pod: &str, kind: &str| -> Value {
        let report = coffer.trace("db");
        let consumers = report["consumers"].as_array().cloned().unwrap_or_default();
        consumers
            .into_iter()
            .find(|consumer| consumer["pod"] == pod && consumer["kind"] == kind)
            .unwrap_or_default()
    };
    until("both nodes to report", || {
        (state("web", "subPath")["state"] == "current" && state("far", "file")["state"] == "current")
            .then_some(())
    });

    kubectl.ok(&["patch", "secret", "db", "-p", r#"{"stringData":{"password":"two"}}"#]);
    until("the files to be current and the subPath to be stale", || {
        (state("web", "file")["state"] == "current"
            && state("far", "file")["state"] == "current"
            && state("web", "subPath")["state"] == "stale")
            .then_some(())
    });

    let output = coffer.ask(&["trace", "secret/db"]);
    assert_eq!(output.code, 1);
    assert!(output.stdout.contains(&format!("pod far has volume v at {root}/")), "{}", output.stdout);
    assert!(
        output.stdout.contains("pod web (subPath app v/password) holds an older value")
            && output.stdout.contains("no controller would replace this pod"),
        "{}",
        output.stdout
    );

    // A frozen node stops reporting. The test writes the condition that the server would write after its grace period.
    node.signal(Signal::STOP);
    let unknown = json!({"status": {"conditions": [{"type": "Ready", "status": "Unknown",
        "reason": "NodeStatusUnknown", "message": "Kubelet stopped posting node status."}]}});
    kubectl.ok(&["patch", "node", "other", "--subresource=status", "-p", &unknown.to_string()]);
    let output = coffer.ask(&["trace", "secret/db"]);
    let silent = state("far", "file")["state"].clone();
    node.signal(Signal::CONT);

    let why = "node other no longer reports, its Ready is Unknown \
               (NodeStatusUnknown: Kubelet stopped posting node status.)";
    assert!(output.stdout.contains(&format!("pod far (file v): {why}")), "{}", output.stdout);
    assert_eq!((output.code, silent), (1, json!("silent")));
}

/// A pod uses a Secret only to pull its image. The Secret is missing, created, rotated and deleted again.
#[test]
fn pull_credentials_are_told() {
    let coffer = Coffer::up(quiet, &[]);
    let kubectl = coffer.kubectl();
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": {
        "automountServiceAccountToken": false, "imagePullSecrets": [{"name": "pull"}],
        "containers": [{"name": "app", "image": "registry.example/app"}]}});
    kubectl.apply(&pod.to_string());

    let state_and_version = || {
        let report = coffer.trace("pull");
        let consumers = report["consumers"].as_array().cloned().unwrap_or_default();
        let [one] = consumers.as_slice() else { return (Value::Null, Value::Null) };
        assert_eq!((&one["pod"], &one["node"]), (&json!("web"), &json!("coffer")), "{report}");
        assert_eq!(one["kind"], "pull credential", "{report}");
        (one["state"].clone(), one["resourceVersion"].clone())
    };
    let version = || kubectl.ok(&["get", "secret", "pull", "-o", "jsonpath={.metadata.resourceVersion}"]);
    let expect_missing = || {
        until("the node to miss it", || (state_and_version().0 == "missing").then_some(()));
        let output = coffer.ask(&["trace", "secret/pull"]);
        assert_eq!(output.code, 1, "{}{}", output.stdout, output.stderr);
        let line = "pod web (pull credential): missing the Secret";
        assert!(output.stdout.contains(line), "{}", output.stdout);
        assert!(output.stdout.contains("secret default/pull does not exist"), "{}", output.stdout);
    };
    let expect_current = || {
        let newest = (json!("current"), json!(version()));
        until("the node to hold the newest", || (state_and_version() == newest).then_some(()));
        let output = coffer.ask(&["trace", "secret/pull"]);
        assert_eq!(output.code, 0, "{}{}", output.stdout, output.stderr);
    };

    expect_missing();
    let create = |password: &str| {
        kubectl.ok(&[
            "create",
            "secret",
            "docker-registry",
            "pull",
            "--docker-server=registry.example",
            "--docker-username=me",
            &format!("--docker-password={password}"),
        ]);
    };
    create("one");
    expect_current();

    // The node reads the Secret for each pull, so nothing has to be restarted after a rotation.
    let before = version();
    kubectl.ok(&[
        "patch",
        "secret",
        "pull",
        "-p",
        r#"{"stringData":{".dockerconfigjson":"{\"auths\":{}}"}}"#,
    ]);
    assert_ne!(version(), before);
    expect_current();

    kubectl.ok(&["delete", "secret", "pull"]);
    expect_missing();
}

#[test]
fn a_label_after_a_restart_leaves_the_environment_current() {
    let mut coffer = Coffer::up(quiet, &[]);
    coffer.kubectl().ok(&["create", "secret", "generic", "db", "--from-literal=password=one"]);
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"},
        "spec": {"containers": [{"name": "app", "image": "app", "envFrom": [{"secretRef": {"name": "db"}}]}]}});
    coffer.kubectl().apply(&pod.to_string());

    let current = |coffer: &Coffer| {
        let report = coffer.trace("db");
        (report["consumers"][0]["evidence"] == "nodeReport" && report["verdict"] == "current").then_some(())
    };
    until("the node's report", || current(&coffer));

    coffer.end();
    coffer.restart();
    until("the restarted node", || current(&coffer));

    coffer.kubectl().ok(&["label", "secret", "db", "team=a"]);
    assert!(current(&coffer).is_some(), "{}", coffer.trace("db"));
    // Without the history, the verdict rests on the node alone.
    assert_eq!(coffer.ask(&["defrag"]).code, 0);
    until("the node's next report", || current(&coffer));
}
