//! Coffer's API server as a replacement for kube-apiserver: under envtest, on an existing cluster's data, and with its
//! own controllers.

use std::process::Command;

use coffer_sim::peers::{ApiserverOptions, Coffer, Etcd, Kubectl, Pki, Process, free_port, run, until};
use serde_json::{Value, json};

use crate::quiet;

const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

fn start(etcd: &Etcd) -> Coffer {
    Coffer::apiserver(quiet, etcd, &Pki::create(&etcd.directory().join("pki")), &ApiserverOptions::default())
}

fn create(kubectl: &Kubectl, items: &[Value]) {
    let list = json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string();
    let output = kubectl.run_with_input(&["create", "--validate=false", "-f", "-"], &list);
    assert_eq!(output.code, 0, "{output:?}");
}

fn object(api_version: &str, kind: &str, name: &str, spec: Value) -> Value {
    json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec})
}

fn with_absent_owner(name: &str) -> Value {
    let owner = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "absent", "uid": "1"});
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "ownerReferences": [owner]}})
}

fn crd(group: &str, plural: &str, kind: &str) -> Value {
    let version = json!({"name": "v1alpha1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}});
    let spec = json!({"group": group, "scope": "Cluster", "names": {"plural": plural, "kind": kind}, "versions": [version]});
    let mut crd =
        object("apiextensions.k8s.io/v1", "CustomResourceDefinition", &format!("{plural}.{group}"), spec);
    crd["metadata"]["annotations"] = json!({"api-approved.kubernetes.io": "unapproved"});
    crd
}

#[test]
fn a_link_and_a_variable_give_envtest_a_server_without_controllers() {
    let directory = tempfile::tempdir().expect("a directory");
    let pki = Pki::create(directory.path());
    std::os::unix::fs::symlink(quiet().get_program(), pki.path("kube-apiserver")).expect("a link");
    let port = free_port();
    let mut command = Command::new(pki.path("kube-apiserver"));
    command.args(pki.server_flags().iter().filter(|flag| !flag.starts_with("--tls-")));
    command.args(["--data-dir=data", "--bind-address=127.0.0.1", &format!("--secure-port={port}")]);
    command.env("COFFER_CONTROLLERS", "none").current_dir(directory.path());
    assert_eq!(run(&mut command).code, 2);
    let missing = run(command.arg("--cert-dir=absent"));
    assert!(missing.code != 0 && missing.stderr.contains("absent/apiserver.crt"), "{missing:?}");

    let kubectl = Kubectl::new(&pki.kubeconfig("admin", &format!("https://127.0.0.1:{port}")));
    let api = kubectl.api();
    let mut server = Process::start("coffer", command.arg("--cert-dir=."), directory.path());
    server.wait_until(|| api.text("/healthz").is_some());
    assert!(api.text("/api/v1/namespaces/default").is_some());
    for resource in ["clusterroles", "clusterrolebindings"] {
        let list = api.text(&format!("/apis/rbac.authorization.k8s.io/v1/{resource}")).expect("a list");
        assert!(list.contains("system:kube-scheduler") && !list.contains("coffer:"), "{resource}");
    }

    create(&kubectl, &[with_absent_owner("fixture"), crd("example.com", "things", "Thing")]);
    api.wait_for("/apis/example.com/v1alpha1/things", "ThingList");
    for (resource, count) in [("secrets", 1), ("configmaps", 0), ("serviceaccounts", 0)] {
        let list = api.object(&format!("/api/v1/namespaces/default/{resource}")).expect("a list");
        assert_eq!(list["items"].as_array().map(Vec::len), Some(count), "{resource}");
    }
}

#[test]
fn the_server_names_what_the_stored_cluster_uses_and_it_lacks() {
    let etcd = Etcd::start();
    let mut server = start(&etcd);
    let local = json!({"group": "apps", "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1});
    let mut remote = local.clone();
    remote["group"] = json!("metrics.k8s.io");
    remote["service"] = json!({"namespace": "kube-system", "name": "metrics-server"});
    let mut lease = object("coordination.k8s.io/v1", "Lease", "kube-controller-manager", json!({}));
    lease["metadata"]["namespace"] = json!("kube-system");
    let service = |name, spec| object("apiregistration.k8s.io/v1", "APIService", name, spec);
    let things = crd("example.com", "things", "Thing");
    create(
        &server.kubectl(),
        &[service("v1.apps", local), service("v1.metrics.k8s.io", remote), lease, things],
    );
    server.kubectl().api().wait_for("/apis/example.com/v1alpha1/things", "ThingList");
    create(&server.kubectl(), &[object("example.com/v1alpha1", "Thing", "served", json!({}))]);
    let plaintext = "Secrets are stored in plaintext; to encrypt them, specify --encryption-provider-config";
    let warnings = |log: &str| {
        Vec::from_iter(
            log.lines().filter_map(|line| line.strip_prefix("coffer: warning: ")).map(str::to_owned),
        )
    };
    assert_eq!(warnings(&server.log()), [plaintext]);

    server.end();
    for key in [
        "clustertrustbundles/a",
        "clustertrustbundles/b",
        "ranges/serviceips",
        "other",
        "ingress/default/old",
    ] {
        etcd.put(&format!("/registry/{key}"), b"unknown");
    }
    server.restart();
    let log = until("the findings", || Some(server.log()).filter(|log| log.contains("--controllers=none")));
    assert_eq!(
        warnings(&log),
        [
            // The log includes the first start.
            plaintext,
            plaintext,
            "these aggregated APIs are not served: v1.metrics.k8s.io",
            "these stored resources are not served: clustertrustbundles.certificates.k8s.io",
            "these stored objects cannot be read: 1 ingresses.networking.k8s.io",
            "kube-controller-manager has a Lease here, and this server repeats some of its work; set --controllers=none",
        ]
    );
}

#[test]
fn a_deleted_crd_takes_its_own_objects_and_no_others() {
    let etcd = Etcd::start();
    let server = start(&etcd);
    let kubectl = server.kubectl();
    let api = kubectl.api();
    let things = crd("example.com", "things", "Thing");
    create(&kubectl, &[crd("scheduling.k8s.io", "priorityclasses", "Old"), things]);
    api.wait_for("/apis/example.com/v1alpha1/things", "ThingList");
    let class = object("scheduling.k8s.io/v1", "PriorityClass", "built-in", json!({}));
    create(&kubectl, &[class, object("example.com/v1alpha1", "Thing", "unserved", json!({}))]);
    let unserve = r#"--patch=[{"op": "replace", "path": "/spec/versions/0/served", "value": false}]"#;
    kubectl.ok(&["patch", "crd/things.example.com", "--type=json", unserve]);
    until("the version to go", || api.text("/apis/example.com/v1alpha1/things").is_none().then_some(()));

    for (name, key, stays) in [
        ("priorityclasses.scheduling.k8s.io", "/registry/priorityclasses/built-in", true),
        ("things.example.com", "/registry/example.com/things/unserved", false),
    ] {
        let is_stored = || !etcd.ctl(&["get", "--keys-only", key]).is_empty();
        assert!(is_stored(), "{key}");
        kubectl.ok(&["delete", "--raw", &format!("{CRDS}/{name}")]);
        until("the CRD to go", || api.text(CRDS).filter(|list| !list.contains(name)));
        assert_eq!(is_stored(), stays, "{key}");
    }
}

#[test]
fn a_policy_protects_objects_from_the_controllers_until_it_is_removed() {
    let server = Coffer::up(quiet, &[]);
    let kubectl = server.kubectl();
    let api = kubectl.api();
    let rule =
        json!({"apiGroups": [""], "apiVersions": ["v1"], "resources": ["secrets"], "operations": ["DELETE"]});
    let validation =
        json!({"expression": "false", "messageExpression": "'kept from ' + request.userInfo.username"});
    let policy = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [validation]});
    let binding = json!({"policyName": "keep", "validationActions": ["Deny"]});
    create(
        &kubectl,
        &[
            object("admissionregistration.k8s.io/v1", "ValidatingAdmissionPolicy", "keep", policy),
            object("admissionregistration.k8s.io/v1", "ValidatingAdmissionPolicyBinding", "keep", binding),
            object("v1", "Namespace", "team", json!({})),
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "content", "namespace": "team"}}),
            with_absent_owner("dependent"),
        ],
    );
    kubectl.ok(&["delete", "--raw", "/api/v1/namespaces/team"]);

    let secrets = ["team/secrets/content", "default/secrets/dependent"]
        .map(|path| format!("/api/v1/namespaces/{path}"));
    until("both denials", || {
        assert!(secrets.iter().all(|path| api.text(path).is_some()), "a protected Secret was deleted");
        let reports = api.text("/api/v1/namespaces/team")? + &server.log();
        let is_denied =
            |name| reports.contains(&format!("kept from system:serviceaccount:kube-system:{name}"));
        (is_denied("namespace-controller") && is_denied("generic-garbage-collector")).then_some(())
    });

    kubectl.ok(&["delete", "validatingadmissionpolicybinding/keep"]);
    until("both deletions", || secrets.iter().all(|path| api.text(path).is_none()).then_some(()));
}

#[test]
fn nothing_is_collected_or_reported_as_absent_while_a_crd_is_unreadable() {
    const KEY: &str = "/registry/apiextensions.k8s.io/customresourcedefinitions/things.example.com";
    const SECRETS: &str = "/api/v1/namespaces/default/secrets";
    let etcd = Etcd::start();
    etcd.put(KEY, b"unreadable");
    let server = start(&etcd);
    let kubectl = server.kubectl();
    let api = kubectl.api();
    create(&kubectl, &[with_absent_owner("dependent")]);
    until("the warning", || server.log().contains("waits until every CRD can be read").then_some(()));
    let owner = kubectl.run(&["get", "--raw", "/apis/example.com/v1alpha1/things/owner"]);
    assert!(owner.stderr.contains("ServiceUnavailable"), "{owner:?}");
    assert!(api.text(SECRETS).is_some_and(|list| list.contains("dependent")));

    etcd.ctl(&["del", KEY]);
    until("the collection", || api.text(SECRETS).filter(|list| !list.contains("dependent")));
}

#[test]
fn a_silent_webhook_does_not_stop_the_collection_of_other_kinds() {
    // Ten of the batches in which the collector deletes.
    const DEPENDENTS: usize = 320;
    let etcd = Etcd::start();
    let server = start(&etcd);
    let kubectl = server.kubectl();
    let api = kubectl.api();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let mut webhooks =
        object("admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration", "silent", json!({}));
    webhooks["webhooks"] = json!([{
        "name": "silent.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"], "timeoutSeconds": 1,
        "clientConfig": {"url": format!("https://{}", silent.local_addr().expect("an address"))},
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "resources": ["secrets"], "operations": ["DELETE"]}],
    }]);
    create(&kubectl, &[webhooks, object("v1", "ConfigMap", "owner", json!({}))]);

    let maps = "/api/v1/namespaces/default/configmaps";
    let uid = api.object(&format!("{maps}/owner")).expect("the owner")["metadata"]["uid"].take();
    let owner = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": uid});
    let dependent = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"generateName": "d", "ownerReferences": [owner]}});
    create(&kubectl, &vec![dependent; DEPENDENTS]);
    kubectl.ok(&["delete", "--raw", &format!("{maps}/owner")]);

    let mut other = with_absent_owner("other-kind");
    other["kind"] = json!("ConfigMap");
    create(&kubectl, &[other]);
    until("the other kind to go", || api.text(maps).filter(|list| !list.contains("other-kind")));
    let timeouts = server.log().matches("an action failed").count();
    assert!((1..DEPENDENTS).contains(&timeouts), "{timeouts}");
}
