//! Leaving Coffer on kube-apiserver, with upstream's garbage collector, PostgreSQL and OpenBao.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_sim::marks::Mark;
use coffer_sim::pages;
use coffer_sim::peers::{OpenBao, Output, run, until};
use serde_json::{Value, json};

use super::cluster::{Cluster, items, text};
use super::namespace::{Namespace, next_second};
use super::rotate::{ADMINISTRATOR, LONG_LIFETIME, Postgres, configure, operator_of, psql, wait_for_secret};

/// The Secrets with a login, each with a Deployment of the same name. `db` has a lease of OpenBao.
const APPLICATIONS: [&str; 5] = ["db", "fixed", "fresh", "stored", "turns"];
const ROLES: &str = "CREATE ROLE fresh; CREATE ROLE turns LOGIN PASSWORD 'Zq4Tv8Lw2p-turns';
    CREATE ROLE fixed LOGIN PASSWORD 'Zq4Tv8Lw2p-fixed'; CREATE ROLE stored LOGIN PASSWORD 'Zq4Tv8Lw2p-stored'";
const STORED: &str = "
apiVersion: external-secrets.io/v1
kind: SecretStore
metadata: {name: store, namespace: shop}
spec: {provider: {fake: {data: [{key: login, value: '{\"username\": \"stored\", \"password\": \"Zq4Tv8Lw2p-stored\"}'}]}}}
---
apiVersion: external-secrets.io/v1
kind: ExternalSecret
metadata: {name: stored, namespace: shop}
spec: {secretStoreRef: {name: store}, dataFrom: [{extract: {key: login}}]}
---
apiVersion: generators.external-secrets.io/v1alpha1
kind: Password
metadata: {name: session, namespace: shop}
spec: {length: 32, noUpper: false, allowRepeat: true}
---
apiVersion: external-secrets.io/v1
kind: ClusterExternalSecret
metadata: {name: session}
spec:
  namespaces: [shop]
  externalSecretSpec: {refreshInterval: 0s, dataFrom: [{sourceRef: {generatorRef: {kind: Password, name: session}}}]}";

/// Creates a DatabaseLogin whose `field` is `name`, and an ExternalSecret that rotates it into `target`.
fn rotate_login(ns: &Namespace<'_>, postgres: &Postgres, (name, field): (&str, &str), target: &Value) {
    let port: u16 = postgres.port.parse().expect("a port");
    let version = "generators.coffer.dev/v1alpha1";
    let generator = json!({"apiVersion": version, "kind": "DatabaseLogin",
        "metadata": {"name": name, "namespace": ns.name},
        "spec": {"engine": "postgresql", "host": "127.0.0.1", "port": port, "database": "postgres", field: name,
            "tls": {"mode": "disable"}, "adminSecretRef": {"name": "admin"}}});
    ns.cluster.server.kubectl().apply(&generator.to_string());

    let source = json!({"sourceRef": {"generatorRef": {"apiVersion": version, "kind": "DatabaseLogin", "name": name}}});
    let object = json!({"apiVersion": "external-secrets.io/v1", "kind": "ExternalSecret",
        "metadata": {"annotations": {"coffer.dev/retire": "when-unused"}},
        "spec": {"refreshInterval": "168h", "target": target, "dataFrom": [source]}});
    ns.add(&format!("externalsecrets/{name}"), object);
}

fn coffer(ns: &Namespace<'_>, line: &str) -> Output {
    run(crate::quiet().args(line.split(' ')).env("KUBECONFIG", &ns.kubeconfig))
}

#[track_caller]
fn succeeds(ns: &Namespace<'_>, line: &str) -> String {
    let output = coffer(ns, line);
    assert_eq!(output.code, 0, "{line}: {}{}", output.stdout, output.stderr);
    output.stdout
}

/// The data of each Secret of the cluster, by `NAMESPACE:Secret/NAME`.
fn secrets(cluster: &Cluster) -> BTreeMap<String, Value> {
    let list = cluster.server.kubectl().api().object("/api/v1/secrets").expect("a list");
    let name = |it: &Value| format!("{}:Secret/{}", text(&it["namespace"]), text(&it["name"]));
    items(&list["items"]).map(|it| (name(&it["metadata"]), it["data"].clone())).collect()
}

/// CI has the example and the holds of the command, and operator/controllers has its rules and kills.
mod long {
    use super::*;

    #[test]
    fn every_application_logs_in_after_the_crds_are_deleted() {
        let cluster = Cluster::start();
        let kubectl = cluster.server.kubectl();
        let postgres = Postgres::start();
        let bao = OpenBao::start();
        let home = tempfile::tempdir().expect("a directory");
        let ns = &Namespace::create(&cluster, "shop");
        let query = |query: &str| {
            let output = psql(&postgres.port, "postgres", ADMINISTRATOR, query);
            assert_eq!(output.code, 0, "{}", output.stderr);
            output.stdout
        };

        // Three applications begin with hand-made Secrets, and two with Coffer's.
        query(ROLES);
        ns.add("secrets/admin", json!({"stringData": {"username": "postgres", "password": ADMINISTRATOR}}));
        let deploy = |name: &str| {
            next_second();
            let variables = ["password", "username"].map(|key| format!("secrets/{name}/{key}"));
            ns.workload(&format!("deployments/{name}"), &[&variables[0], &variables[1]], json!({}));
        };
        for name in ["fixed", "stored", "turns"] {
            let login = json!({"username": name, "password": format!("Zq4Tv8Lw2p-{name}")});
            ns.add(&format!("secrets/{name}"), json!({"stringData": login}));
            deploy(name);
        }
        ns.settle();
        next_second();

        let mut operator = operator_of(ns, &home);
        configure(ns, &bao, &postgres, LONG_LIFETIME);
        kubectl.apply(STORED);
        let merged =
            json!({"creationPolicy": "Merge", "template": {"data": {"password": "{{ .password }}"}}});
        rotate_login(ns, &postgres, ("fixed", "user"), &merged);
        rotate_login(ns, &postgres, ("fresh", "role"), &json!({}));
        rotate_login(ns, &postgres, ("turns", "role"), &json!({}));
        for name in ["db", "fresh"] {
            wait_for_secret(ns, name);
            deploy(name);
        }
        wait_for_secret(ns, "session");
        kubectl.ok(&["wait", "--timeout=5m", "--for=condition=Ready", "externalsecrets", "--all", "-n=shop"]);
        for name in ["fixed", "turns"] {
            succeeds(ns, &format!("rotate es/{name} -n shop --status --wait --timeout=300s"));
        }
        kubectl.ok(&["wait", "--timeout=5m", "--for=condition=Ready", "rotations", "--all", "-n=shop"]);
        ns.settle();

        // A pod that cannot be restarted keeps a rotation unfinished, and that holds the command.
        ns.add("pods/bare", json!({"spec": ns.get("deployments/fresh")["spec"]["template"]["spec"]}));
        kubectl.ok(&["wait", "--timeout=5m", "--for=condition=Ready", "pod/bare", "-n=shop"]);
        next_second();
        succeeds(ns, "rotate es/fresh -n shop");
        let is_held = |why: &str| {
            let output = coffer(ns, "operator detach");
            (output.code == 1 && output.stderr.contains(why)).then_some(())
        };
        until("the rotation", || is_held("a rotation is unfinished"));
        ns.delete("pods/bare");
        until("its end", || is_held("an operator is still running"));
        ns.settle();

        // A Deployment without a ready pod can start an operator at any moment.
        operator.terminate();
        let container = json!({"name": "external-secrets", "image": "coffer", "args": ["operator"]});
        let template =
            json!({"metadata": {"labels": {"app": "coffer"}}, "spec": {"containers": [container]}});
        let spec =
            json!({"paused": true, "selector": {"matchLabels": {"app": "coffer"}}, "template": template});
        ns.add("deployments/coffer", json!({"spec": spec}));
        assert!(is_held("kubectl scale --replicas=0 -n shop deployment/coffer").is_some());
        ns.remove("coffer");

        let before = secrets(&cluster);
        let table = succeeds(ns, "operator detach --dry-run");
        let report: Value = serde_json::from_str(&succeeds(ns, "operator detach -o json")).expect("JSON");
        let named = |result: &str| {
            let entries = items(&report["items"]).filter(|it| it["result"] == result);
            Vec::from_iter(entries.map(|it| format!("{}:{}", text(&it["namespace"]), text(&it["object"]))))
        };
        assert_eq!(named("keep"), ["shop:Secret/fixed.replaced", "shop:Secret/turns.replaced"], "{table}");
        let again = succeeds(ns, "operator detach");
        assert!([" free ", " release ", " delete "].iter().all(|it| !again.contains(it)), "{again}");

        // The collector has acted once it has deleted a Secret that got its owner after the command.
        let owner = json!({"apiVersion": "external-secrets.io/v1", "kind": "ExternalSecret", "name": "stored",
        "uid": ns.get("externalsecrets/stored")["metadata"]["uid"]});
        ns.add("secrets/control", json!({"metadata": {"ownerReferences": [owner]}}));
        until("the collector's watch of the CRDs", || {
            let mut absent = owner.clone();
            absent["uid"] = "0".into();
            kubectl.apply(
                &json!({"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": "probe", "namespace": "shop", "ownerReferences": [absent]}})
                .to_string(),
            );
            next_second();
            kubectl.api().object("/api/v1/namespaces/shop/configmaps/probe").is_none().then_some(())
        });
        kubectl.ok(&["delete", "--timeout=5m", "-f", &pages::path("deploy/crds").to_string_lossy()]);
        until("the collector", || (!secrets(&cluster).contains_key("shop:Secret/control")).then_some(()));

        // Only the users' Secrets and the named ones are left, each with its data.
        let users =
            APPLICATIONS.iter().chain(&["admin", "approle", "session"]).map(|it| format!("shop:Secret/{it}"));
        let expected = BTreeSet::from_iter(users.chain(named("keep")));
        let after = secrets(&cluster);
        assert_eq!(BTreeSet::from_iter(after.keys().cloned()), expected, "{table}");
        assert!(after.iter().all(|(name, data)| before[name] == *data));
        assert_eq!(before.len(), after.len() + named("delete").len(), "{table}");

        let overview = coffer(ns, "trace -n shop --all").stdout;
        assert!(
            overview.contains("stored") && !overview.contains("its ExternalSecret is gone"),
            "{overview}"
        );

        // Each pod logs in with what it has, and a new one would with what its Secret has.
        for name in APPLICATIONS {
            let decode = |key: &str| {
                let bytes =
                    STANDARD.decode(text(&after[&format!("shop:Secret/{name}")][key])).expect("base64");
                String::from_utf8(bytes).expect("text")
            };
            let login = vec![decode("password"), decode("username")];
            let pods = ns.pods(name);
            assert!(
                !pods.is_empty() && pods.keys().all(|uid| cluster.kubelet.given.lock()[uid] == login),
                "{name}"
            );
            assert_eq!(psql(&postgres.port, &login[1], &login[0], "").code, 0, "{name}");
            Mark::new(&login[0]).assert_absent("the output", format!("{table}{report}"));
        }

        // Each login that Coffer has created or replaced, and that the server still accepts, was named.
        let valid = ["fixed", "fresh", "turns", "turns"].map(|it| format!("shop:Secret/{it}"));
        assert_eq!(
            (named("staysValid"), named("expires")),
            (valid.to_vec(), vec!["shop:Secret/db".to_owned()]),
            "{table}"
        );
        assert_eq!(psql(&postgres.port, "turns", "Zq4Tv8Lw2p-turns", "").code, 0);
        let others = "SELECT count(*) FROM pg_authid WHERE rolcanlogin AND rolpassword IS NOT NULL
        AND rolname NOT IN ('postgres', 'stored')";
        assert_eq!(query(others).trim(), "5", "{table}");
    }
}
