//! The operator on kube-apiserver, with a tenant whose objects are slow, huge or malformed.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use coffer_sim::peers::{
    ApiserverOptions, Controller, Etcd, KubeApiserver, Kubectl, Process, Release, free_port, install_crds,
    until,
};
use serde_json::{Value, json};

use crate::memory::peak_of_data;

/// The limit on the operator's peak memory without mapped files, in KiB. This test needs about 120 MiB. Mapped files
/// are left out, because the unoptimized executable is much larger than a release.
const DATA_LIMIT: u64 = 140 * 1024;
/// The number of namespaces with such objects. Each has its own store and queue lane, so all of them run at once.
const BAD_NAMESPACES: usize = 6;
const SLOW: &str = "{{ range until 40 }}{{ $_ := bcrypt $.value }}{{ end }}{{ .value }}";

fn object(kind: &str, namespace: &str, name: &str, spec: Value) -> Value {
    let version = if kind == "PushSecret" { "v1alpha1" } else { "v1" };
    let metadata = json!({"name": name, "namespace": namespace});
    json!({"apiVersion": format!("external-secrets.io/{version}"), "kind": kind, "metadata": metadata, "spec": spec})
}

fn store(namespace: &str, name: &str, keys: usize, value: &str) -> Value {
    let data: Value = (0..keys).map(|key| json!({"key": format!("k{key}"), "value": value})).collect();
    object("SecretStore", namespace, name, json!({"provider": {"fake": {"data": data}}}))
}

fn external(namespace: &str, name: &str, entries: usize, template: Option<&str>) -> Value {
    let data: Value = (0..entries)
        .map(|index| json!({"secretKey": format!("k{index}"), "remoteRef": {"key": "k0"}}))
        .collect();
    let mut spec = json!({"secretStoreRef": {"name": name}, "data": data});
    if let Some(template) = template {
        spec["target"] = json!({"template": {"data": {"t": template}}});
    }
    object("ExternalSecret", namespace, name, spec)
}

fn push(namespace: &str, name: &str, store: &str, depth: usize) -> Value {
    let mut entry = json!({"match": {"secretKey": "k0", "remoteRef": {"remoteKey": name}}});
    if 0 < depth {
        entry["metadata"] = (0..depth).fold(json!(1), |inner, _| json!({"a": inner}));
    }
    let spec = json!({
        "secretStoreRefs": [{"name": store}], "selector": {"secret": {"name": store}},
        "deletionPolicy": "Delete", "data": [entry],
    });
    object("PushSecret", namespace, name, spec)
}

fn bad_objects(namespace: &str) -> Vec<Value> {
    let from = json!([{"find": {"name": {"regexp": ".*"}}, "rewrite": [{"transform": {"template": SLOW}}]}]);
    vec![
        store(namespace, "slow", 10, "x"),
        object(
            "ExternalSecret",
            namespace,
            "slow",
            json!({"secretStoreRef": {"name": "slow"}, "dataFrom": from}),
        ),
        store(namespace, "wide", 1, &"x".repeat(500_000)),
        external(namespace, "wide", 2000, None),
        store(namespace, "greedy", 1, "x"),
        external(namespace, "greedy", 1, Some("{{ range 100 }}{{ $_ := repeat 1000000 $.k0 }}{{ end }}")),
        push(namespace, "deep", "slow", 130),
    ]
}

fn create(kubectl: &Kubectl, namespace: &str, items: Vec<Value>) {
    kubectl.ok(&["create", "namespace", namespace]);
    let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
    // To validate a List, kubectl downloads the whole OpenAPI v2 document, which a busy server is slow to build.
    let created = kubectl.run_with_input(&["create", "--validate=false", "-f", "-"], &list.to_string());
    assert_eq!(created.code, 0, "{}", created.stderr);
}

fn await_message(kubectl: &Kubectl, namespace: &str, object: &str, expected: &str) {
    let get = ["get", "-n", namespace, object, "-o", "jsonpath={.status.conditions[0].message}"];
    until(&format!("{object}: {expected}"), || kubectl.ok(&get).contains(expected).then_some(()));
}

fn responds(port: u16, path: &str) -> bool {
    let mut response = String::new();
    let exchange = TcpStream::connect(("127.0.0.1", port)).and_then(|mut stream| {
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
        stream.read_to_string(&mut response)
    });
    exchange.is_ok() && response.contains(" 200 ")
}

fn stop(operator: &mut Process) {
    operator.terminate();
    assert_eq!(operator.ended(), Some(0), "{}", operator.log());
}

/// operator/controllers checks each limit, cancellation and undecodable objects.
mod long {
    use super::*;

    #[test]
    fn the_worst_objects_of_one_tenant_stop_nothing_and_fit_in_140_mib_of_data() {
        let etcd = Etcd::start();
        let server = KubeApiserver::start_with_roles(&etcd, &ApiserverOptions::default());
        let kubectl = Kubectl::new(server.kubeconfig());
        let directory = tempfile::tempdir().expect("a directory");
        install_crds(&kubectl);
        let account = server
            .install(&Release::of(Controller::Operator).set("leaderElectionID=external-secrets-controller"));

        let start = |name: &str| {
            let port = free_port();
            let mut command = crate::quiet();
            command.args(["operator", "--metrics-addr=0", "--enable-leader-election"]);
            command.arg(format!("--kubeconfig={}", account.kubeconfig.display()));
            command.arg(format!("--live-addr=127.0.0.1:{port}"));
            let mut process = Process::start(name, &mut command, directory.path());
            process.wait_until(|| responds(port, "/readyz"));
            (process, port)
        };
        let bad: Vec<String> = (0..BAD_NAMESPACES).map(|index| format!("bad-{index}")).collect();

        let (mut first, _) = start("first");
        bad.iter().for_each(|namespace| create(&kubectl, namespace, bad_objects(namespace)));
        await_message(&kubectl, &bad[0], "pushsecret/deep", "limit of 100 levels");
        let first_peak = peak_of_data(&first);
        stop(&mut first);

        // The second operator finds all of them in its first lists.
        let (mut second, port) = start("second");
        let hashed = Some(r#"{{ htpasswd "user" .k0 }}"#);
        let good = vec![store("good", "db", 1, "x"), external("good", "db", 1, hashed)];
        let plain = [
            store("good", "plain", 1, "x"),
            external("good", "plain", 1, None),
            push("good", "out", "plain", 0),
        ];
        create(&kubectl, "good", good.into_iter().chain(plain).collect());
        await_message(&kubectl, "good", "externalsecret/db", "secret synced");
        await_message(&kubectl, "good", "pushsecret/out", "synced successfully");

        let renewed =
            || kubectl.ok(&["get", "leases", "-n", "default", "-o", "jsonpath={.items[*].spec.renewTime}"]);
        let before = renewed();
        until("the Lease is renewed", || (renewed() != before).then_some(()));
        assert!(responds(port, "/healthz") && responds(port, "/readyz"));

        for namespace in &bad {
            await_message(&kubectl, namespace, "externalsecret/slow", "limit of 5000000 steps");
            await_message(&kubectl, namespace, "externalsecret/wide", "limit of 8 MiB");
            await_message(&kubectl, namespace, "externalsecret/greedy", "limit of 64 MiB");
        }

        // One namespace keeps its objects, which are still retried when the signal arrives.
        for namespace in &bad[1..] {
            kubectl.ok(&["delete", "externalsecrets,pushsecrets", "--all", "-n", namespace]);
        }
        let peaks = [first_peak, peak_of_data(&second)];
        stop(&mut second);
        assert!(peaks.iter().all(|peak| *peak < DATA_LIMIT), "peak data in KiB: {peaks:?}");
        writeln!(std::io::stderr(), "peak data in KiB: {peaks:?}").expect("written");
    }
}
