//! `coffer check` on kube-apiserver, while an installation is built up and broken under the chart's roles.

use std::path::Path;

use base64::Engine as _;
use coffer_sim::marks::Mark;
use coffer_sim::peers::{
    ApiserverOptions, Controller, Etcd, KubeApiserver, Output, Process, Release, free_port, install_crds,
    run, until,
};
use serde_json::{Value, json};

const VALUE: &str = "marked0checked0value";
const OVERVIEWS: [&[&str]; 3] = [&["store", "check", "-A"], &["trace", "-A"], &["rotate", "--status", "-A"]];

#[test]
fn the_first_error_names_what_is_broken() {
    let etcd = Etcd::start();
    let server = KubeApiserver::start_with_roles(&etcd, &ApiserverOptions::default());
    let directory = tempfile::tempdir().expect("a directory");
    let kubectl = server.kubectl();

    first_error(&server, "crds", "does not serve externalsecrets.external-secrets.io");
    commands_blame_the_missing_crds(&server);
    install_crds(&kubectl);
    first_error(&server, "operator", "found no running operator");

    let account = server.install(&Release::of(Controller::Operator));
    let election = ["--enable-leader-election", "--leader-election-id=coffer-0-controller"];
    let mut operator = start_operator(&account.kubeconfig, &election, &directory.path().join("elected"));
    let data = [json!({"key": "db", "value": json!({"password": VALUE}).to_string()})];
    let store = json!({"provider": {"fake": {"data": data}}});
    kubectl.apply(&manifest("ClusterSecretStore", "shared", store));
    kubectl.apply(&external_secret("SecretStore", "password"));
    first_error(&server, "externalSecrets", "set kind: ClusterSecretStore");
    kubectl.apply(&external_secret("ClusterSecretStore", "pasword"));
    first_error(&server, "externalSecrets", "exists, but has no property");
    let overview = coffer(&server, &["trace", "-A"]).stdout;
    assert!(
        overview.contains("has no property \"pasword\"; check its spelling; the Secret does not"),
        "{overview}"
    );
    kubectl.apply(&external_secret("ClusterSecretStore", "password"));
    passes(&server, &format!("Coffer {} is running", env!("CARGO_PKG_VERSION")));
    assert_eq!(coffer(&server, &["check", "-n=defualt"]).code, 3);
    for name in ["db", "secret/db"] {
        assert_eq!(coffer(&server, &["refresh", name]).stdout, "ExternalSecret default/db has synced.\n");
    }

    let denied = coffer(&server, &["check", "--as=nobody"]);
    server.roles().expect_denied(|denial| denial.user == "nobody");
    assert!(denied.code == 4 && !denied.stdout.contains("error  "), "{denied:?}");

    let port = free_port();
    register_webhook(&server, port);
    first_error(&server, "webhook", "connection refused");
    let _webhook = start_webhook(&server, port, directory.path());
    passes(&server, "it rejects an invalid ExternalSecret");
    assert_eq!(kubectl.ok(&["get", "externalsecrets", "-o=name"]).lines().count(), 1);

    operator.terminate();
    first_error(&server, "operator", "the operator has stopped");
    for overview in OVERVIEWS {
        let output = coffer(&server, overview);
        assert!(output.code == 0 && output.stderr.contains("found no running operator"), "{output:?}");
    }

    // As on a workstation: without an election, and with a role that allows a Lease of its own.
    let _operator = start_operator(server.kubeconfig(), &[], &directory.path().join("alone"));
    passes(&server, "is running (Lease default/coffer-operator-");
    for overview in OVERVIEWS {
        assert_eq!(coffer(&server, overview).stderr, "");
    }
}

fn commands_blame_the_missing_crds(server: &KubeApiserver) {
    let cases: [(&[&str], i32); 6] = [
        (&["store", "check", "shared"], 3),
        (&["trace", "es/db"], 3),
        (&["rotate", "es/db"], 1),
        (&["refresh", "es/db"], 1),
        (&["refresh", "db"], 1),
        (&["rotate", "--status", "-A"], 0),
    ];
    for (arguments, code) in cases {
        let output = coffer(server, arguments);
        let is_explained = output.stderr.contains("the cluster does not have the operator's CRDs");
        assert!(output.code == code && is_explained, "{arguments:?}: {output:?}");
    }
}

fn coffer(server: &KubeApiserver, arguments: &[&str]) -> Output {
    let output = run(crate::quiet().env("KUBECONFIG", server.kubeconfig()).args(arguments));
    Mark::new(VALUE).assert_absent("the output", format!("{}{}", output.stdout, output.stderr));
    output
}

/// Waits until the first error is one of `check`, and contains `text`.
fn first_error(server: &KubeApiserver, check: &str, text: &str) {
    until(text, || {
        let output = coffer(server, &["check", "-o=json"]);
        let report: Value = serde_json::from_str(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
        let first = report["findings"].as_array()?.iter().find(|finding| finding["severity"] == "error")?;
        let is_expected = first["check"] == check && first.to_string().contains(text);
        (is_expected && first["remedy"].is_string() && output.code == 1).then_some(())
    });
}

/// Waits until `coffer check` succeeds with `text` in its output.
fn passes(server: &KubeApiserver, text: &str) {
    until(text, || Some(coffer(server, &["check"])).filter(|it| it.code == 0 && it.stdout.contains(text)));
}

fn manifest(kind: &str, name: &str, spec: Value) -> String {
    json!({"apiVersion": "external-secrets.io/v1", "kind": kind, "metadata": {"name": name}, "spec": spec})
        .to_string()
}

fn external_secret(store_kind: &str, property: &str) -> String {
    let entry = json!({"secretKey": "password", "remoteRef": {"key": "db", "property": property}});
    manifest(
        "ExternalSecret",
        "db",
        json!({"secretStoreRef": {"kind": store_kind, "name": "shared"}, "data": [entry]}),
    )
}

fn start_operator(kubeconfig: &Path, flags: &[&str], directory: &Path) -> Process {
    std::fs::create_dir_all(directory).expect("a directory");
    let mut command = crate::quiet();
    command.env("KUBECONFIG", kubeconfig).args(["operator", "--live-addr=0", "--metrics-addr=0"]).args(flags);
    Process::start("operator", &mut command, directory)
}

fn register_webhook(server: &KubeApiserver, port: u16) {
    let authority = std::fs::read(server.pki().path("ca.crt")).expect("a certificate");
    let webhook = json!({
        "name": "validate.externalsecret.external-secrets.io",
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "clientConfig": {
            "url": format!("https://127.0.0.1:{port}/validate-external-secrets-io-v1-externalsecret"),
            "caBundle": base64::engine::general_purpose::STANDARD.encode(authority),
        },
        "rules": [{
            "apiGroups": ["external-secrets.io"], "apiVersions": ["v1"], "resources": ["externalsecrets"],
            "operations": ["CREATE", "UPDATE"],
        }],
    });
    let configuration = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": "externalsecret-validate"}, "webhooks": [webhook],
    });
    server.kubectl().apply(&configuration.to_string());
}

/// Starts `coffer webhook` with the API server's certificate, which is valid for the loopback address.
fn start_webhook(server: &KubeApiserver, port: u16, directory: &Path) -> Process {
    for (from, to) in [("ca.crt", "ca.crt"), ("apiserver.crt", "tls.crt"), ("apiserver.key", "tls.key")] {
        std::fs::copy(server.pki().path(from), directory.join(to)).expect("copied");
    }
    let mut command = crate::quiet();
    command.args(["webhook", "--bind-address=127.0.0.1", "--healthz-addr=0", "--metrics-addr=0"]);
    command.arg(format!("--port={port}")).arg("--cert-dir").arg(directory);
    Process::start("webhook", &mut command, directory)
}
