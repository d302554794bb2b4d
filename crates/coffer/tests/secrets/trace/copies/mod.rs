//! The server and the helpers of the scenarios about copies.
//!
//! A scenario's name says where the copy is or what happens to it, as in "a copy `inside_a_pod_spec`". The original is
//! usually in the namespace `hub`, and the copy in `spoke`. The scenarios run at the same time and search the whole
//! cluster, so each has values of its own, such as `probe-001` and its successor `probe-002`.

mod by_value;
mod corrections;
mod declared;
mod revocation;
mod waits;

use super::*;

/// A scenario in the namespaces `hub` and `spoke`.
type Across = fn(&Namespace<'_>, &Namespace<'_>);

/// This test has a server of its own, because the other tests use the same values in every namespace.
#[test]
fn copies_are_found_and_followed_to_their_consumers() {
    let etcd = Etcd::start();
    let more = ["--etcd-compaction-interval=0".to_owned()];
    let server = KubeApiserver::start_with_roles(
        &etcd,
        &ApiserverOptions { more: &more, ..ApiserverOptions::default() },
    );
    let hub = Namespace {
        server: &server,
        etcd: &etcd,
        name: "hub",
        shares_values: false,
        kubeconfig: server.kubeconfig().into(),
    };
    let spoke = Namespace { name: "spoke", ..hub.clone() };

    for name in [hub.name, spoke.name] {
        hub.kubectl(&format!("create namespace {name}"));
    }
    hub.apply(&json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}}));
    install_used_crds(&server);
    store(
        &hub,
        "hub",
        json!({"kubernetes": {"remoteNamespace": "hub", "auth": {"serviceAccount": {"name": "reader"}}}}),
    );

    // These run first, because they compare the whole cluster with a given value.
    waits::in_what_comes_back_after_a_revocation(&hub);
    waits::after_a_mistyped_correction(&hub);
    waits::in_a_workload_that_its_correction_breaks(&hub, &spoke);
    corrections::after_a_secret_was_created_again(&hub, &spoke);
    waits::with_a_file_that_hides_the_value(&hub);
    waits::unless_the_old_value_is_given(&hub);

    let scenarios = [by_value::CONCURRENT, declared::CONCURRENT, waits::CONCURRENT].concat();
    std::thread::scope(|scope| {
        for scenario in scenarios {
            let (hub, spoke) = (&hub, &spoke);
            scope.spawn(move || scenario(hub, spoke));
        }
    });

    // This runs last, because it blocks every wait.
    by_value::beyond_the_limit_of_gzip(&hub, &spoke);
}

/// Each trace lists every installed kind, so this leaves out those that no scenario creates.
fn install_used_crds(server: &KubeApiserver) {
    let mut crds = coffer_operator::crd::all();
    crds.retain(|it| {
        it["spec"]["group"] == "external-secrets.io" || it["spec"]["names"]["kind"] == "Webhook"
    });
    let kubectl = server.kubectl();
    let list = json!({"apiVersion": "v1", "kind": "List", "items": crds});
    let output = kubectl.run_with_input(&["create", "--validate=false", "-f-"], &list.to_string());
    assert_eq!(output.code, 0, "{}", output.stderr);
    kubectl.ok(&["wait", "--for=condition=Established", "crd", "--all", "--timeout=170s"]);
}

/// Applies a Secret whose key `a` has this value.
fn write(ns: &Namespace<'_>, name: &str, value: &str, annotations: Value) {
    ns.apply(
        &json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "annotations": annotations},
        "stringData": {"a": value}}),
    );
}

/// Runs `coffer trace`, and returns `NAMESPACE OBJECT KIND VERDICT` for each copy. Asserts that the exit code is 1 if a
/// copy is stale, and otherwise 0.
fn copies(ns: &Namespace<'_>, arguments: &str) -> Vec<String> {
    let output = ns.run(&format!("trace {arguments} -o json"));
    let report: Value = serde_json::from_str(&output.stdout).expect("JSON");
    let found = rows(&report["copies"], &["namespace", "object", "kind", "verdict"]);
    assert_eq!(output.code, i32::from(found.iter().any(|it| it.ends_with("stale"))), "{report}");
    found
}

/// Creates an ExternalSecret that last synced long ago, and its target with this `value`. It reads the remote `key`
/// from a ClusterSecretStore.
fn synced(ns: &Namespace<'_>, name: &str, store: &str, key: &str, value: &str) {
    ns.apply(
        &json!({"apiVersion": "external-secrets.io/v1", "kind": "ExternalSecret", "metadata": {"name": name},
        "spec": {"refreshInterval": "0s", "secretStoreRef": {"kind": "ClusterSecretStore", "name": store},
            "data": [{"secretKey": "a", "remoteRef": {"key": key, "property": "a"}}]}}),
    );
    let status =
        json!({"refreshTime": "2020-01-01T00:00:00Z", "conditions": [{"type": "Ready", "status": "True"}]});
    ns.status(&format!("externalsecret/{name}"), status);
    write(ns, name, value, json!({}));
}

/// Applies a ClusterSecretStore.
fn store(ns: &Namespace<'_>, name: &str, provider: Value) {
    ns.apply(&json!({"apiVersion": "external-secrets.io/v1", "kind": "ClusterSecretStore",
        "metadata": {"name": name}, "spec": {"provider": provider}}));
}

/// Installs a CRD without a schema, and waits until it is established.
fn define(ns: &Namespace<'_>, group: &str, kind: &str) {
    let plural = kind.to_lowercase() + if kind.ends_with('s') { "es" } else { "s" };
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    ns.apply(&json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.{group}")},
        "spec": {"group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}]}}));
    ns.kubectl(&format!("wait --for=condition=Established crd/{plural}.{group}"));
}

fn file_with(text: &str) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, text).expect("written");
    file
}

/// The objects and keys in which `--value-file` finds `value`.
fn locations(ns: &Namespace<'_>, value: &str) -> Vec<String> {
    let file = file_with(value);
    rows(
        &ns.json(&format!("trace --value-file {}", file.path().display()), 1)["locations"],
        &["object", "keys"],
    )
}
