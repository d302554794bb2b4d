//! Rotations in a cluster that also has unrelated workloads and failures. The operator has the chart's flags and roles.

use coffer_sim::peers::{Controller, Process, Release, run, until};
use http::Method;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::cluster::{Cluster, text};
use super::command::{DB, crash};
use super::namespace::{NEW, Namespace, OLD, next_second};

const FLUX: &str = "helm.toolkit.fluxcd.io/v2";
/// The chart's values that remove the operator's waiting times.
const QUICK: &str = "leaderElect=false,rotations.settlingTime=1s,restarts.probation=0s";

fn is_allowed(cluster: &Cluster, user: &str, request: &str) -> bool {
    let line = format!("auth can-i {request} --as={user}");
    cluster.server.kubectl().run(&Vec::from_iter(line.split(' '))).code == 0
}

/// Like [`start`], for an operator that trusts every namespace.
fn install(cluster: &Cluster, namespaces: &str, is_limited: bool, home: &TempDir) -> Process {
    start(
        cluster,
        Release::of(Controller::Operator).set("trustedNamespaces={*}"),
        namespaces,
        is_limited,
        home,
    )
}

/// Installs the chart's roles for rotations in the comma-separated `namespaces`, and starts an operator with the flags
/// that the chart renders. `is_limited` is the chart's value `rotations.limitSearch`.
fn start(cluster: &Cluster, release: Release, namespaces: &str, is_limited: bool, home: &TempDir) -> Process {
    let release = release
        .set(QUICK)
        .set(&format!("rotations.namespaces={{{namespaces}}},rotations.limitSearch={is_limited}"))
        .set("rotations.acknowledgedHolders={Ingress}");
    let account = cluster.server.install(&release);

    assert_eq!(is_allowed(cluster, &account.user, "list replicasets -n tenant"), !is_limited);
    assert!(!is_allowed(cluster, &account.user, "patch deployments -n tenant"));
    if is_limited {
        // A limited search tries the cluster-scoped kinds, but needs no permission for them.
        let user = account.user.clone();
        cluster.server.roles().expect_denied(move |denial| {
            denial.user == user && denial.verb == "list" && !denial.path.contains("/namespaces/")
        });
    }

    let flags = account
        .manifests
        .split([' ', '\n', '"', '\''])
        .filter(|it| ["--rotation-", "--restart-", "--trusted-"].iter().any(|start| it.starts_with(start)));
    let mut command = crate::quiet();
    command.args(["operator", "--live-addr=0", "--metrics-addr=0"]).args(flags);
    Process::start("operator", command.env("KUBECONFIG", &account.kubeconfig), home.path())
}

impl Namespace<'_> {
    /// Creates a custom resource that has the annotation `coffer.dev/retire: when-unused`.
    fn add_custom(&self, api_version: &str, plural: &str, kind: &str, name: &str, spec: &Value) {
        let metadata = json!({"name": name, "annotations": {"coffer.dev/retire": "when-unused"}});
        let object = json!({"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec});
        self.cluster.send(
            Method::POST,
            &format!("/apis/{api_version}/namespaces/{}/{plural}", self.name),
            &object,
        );
    }

    /// Creates the ExternalSecret `db`, whose value no other namespace has, and waits for its first generation.
    fn create_credential(&self) {
        let group = "external-secrets.io/v1";
        for name in [OLD, NEW] {
            let value = format!("{name}-of-{}", self.name);
            let spec = json!({"provider": {"fake": {"data": [{"key": "db", "value": value}]}}});
            self.add_custom(group, "secretstores", "SecretStore", name, &spec);
        }

        let source = json!({"secretKey": "a", "remoteRef": {"key": "db"}});
        self.add_custom(
            group,
            "externalsecrets",
            "ExternalSecret",
            "db",
            &json!({"secretStoreRef": {"name": OLD}, "data": [source]}),
        );
        self.wait_for_rotation(|it| it["stage"] == "finished");
    }

    fn replace_credential(&self) {
        self.delete(&format!("secretstores/{OLD}"));
        self.patch("externalsecrets/db", &json!({"spec": {"secretStoreRef": {"name": NEW}}}));
    }

    /// Waits until the rotation record of the Secret `db` passes `test`, and returns it.
    fn wait_for_rotation(&self, test: impl Fn(&Value) -> bool) -> Value {
        until(&format!("the rotation in {}", self.name), || {
            let list = self.get("secrets?fieldSelector=metadata.name=db.previous");
            serde_json::from_str(text(&list["items"][0]["metadata"]["annotations"]["coffer.dev/rotation"]))
                .ok()
                .filter(&test)
        })
    }

    #[track_caller]
    fn assert_finishes(&self) {
        let record = self.wait_for_rotation(|it| it["verified"] == 2 || it["stuck"] == true);
        assert!(
            record["verified"] == 2 && record["generations"][1]["failed"].is_null(),
            "{}: {record}",
            self.name
        );
    }
}

#[test]
fn only_evidence_about_its_credential_holds_a_rotation() {
    let cluster = Cluster::start();
    let home = tempfile::tempdir().expect("a directory");
    cluster.install(FLUX, "helmreleases", "HelmRelease", &Value::Null);
    let [tenant, shop, reader, lone, limited] =
        ["tenant", "shop", "reader", "lone", "limited"].map(|it| Namespace::create(&cluster, it));
    let mut operator = install(&cluster, "shop,reader,lone,limited", false, &home);
    [&shop, &reader, &lone, &limited].iter().for_each(|it| it.create_credential());

    let bystanders = [(&shop, "secrets/smtp"), (&tenant, "secrets/db")];
    bystanders.iter().for_each(|(ns, secret)| ns.input(secret));
    next_second();
    for (ns, name) in [(&shop, "web"), (&shop, "audit"), (&lone, "audit"), (&limited, "web")] {
        ns.workload(&format!("deployments/{name}"), DB, json!({}));
    }
    for (ns, secret) in bystanders {
        ns.workload("deployments/bystander", &[&format!("{secret}/a")], json!({}));
        ns.settle();
        ns.change(secret, &[("a", NEW)]);
    }

    shop.add_custom(
        FLUX,
        "helmreleases",
        "HelmRelease",
        "web",
        &json!({"values": {"database": {"existingSecret": "db"}}}),
    );
    reader.add_custom(
        FLUX,
        "helmreleases",
        "HelmRelease",
        "web",
        &json!({"valuesFrom": [{"kind": "Secret", "name": "db"}], "kubeConfig": {"secretRef": {"name": "far"}}}),
    );
    shop.add_custom(
        FLUX,
        "helmreleases",
        "HelmRelease",
        "near",
        &json!({"valuesFrom": [{"kind": "Secret", "name": "db"}]}),
    );
    let ingress = json!({"rules": [{"host": "shop.example.com"}], "tls": [{"secretName": "db"}]});
    shop.add_custom("networking.k8s.io/v1", "ingresses", "Ingress", "web", &ingress);

    // This APIService becomes unavailable. Its Service does not exist, so nothing is contacted.
    let services = "/apis/apiregistration.k8s.io/v1/apiservices";
    let name = "v1.acme.example.com";
    let spec = json!({"group": "acme.example.com", "version": "v1", "groupPriorityMinimum": 100, "versionPriority": 100,
        "insecureSkipTLSVerify": true, "service": {"namespace": "default", "name": "absent"}});
    cluster.send(Method::POST, services, &json!({"metadata": {"name": name}, "spec": spec}));
    until("the outage", || {
        let service = cluster.send(Method::GET, &format!("{services}/{name}"), &Value::Null);
        (service["status"]["conditions"][0]["status"] == "False").then_some(())
    });

    lone.settle();
    [&shop, &lone].iter().for_each(|it| crash(it, "audit", 2));
    next_second();

    [&shop, &reader, &lone].iter().for_each(|it| it.replace_credential());
    until("the restart", || (shop.restarted() == ["web"]).then_some(()));
    // Another crash overwrites the last state, which showed that `audit` was failing before the rotation.
    crash(&shop, "audit", 3);
    shop.assert_finishes();
    lone.wait_for_rotation(|it| text(&it["obstacle"]).contains("no pod has worked"));
    reader.wait_for_rotation(|it| it["stuck"] == true);

    let trace = run(crate::quiet()
        .args(["trace", "secret/db", "-n", "reader"])
        .env("KUBECONFIG", &reader.kubeconfig));
    assert!(trace.code == 1 && trace.stdout.contains("rotation stalled"), "{}", trace.stdout);

    operator.kill();
    let _operator = install(&cluster, "shop,limited", true, &home);
    for ns in [&shop, &tenant] {
        ns.add("secrets/copy", json!({"data": limited.get("secrets/db")["data"]}));
    }

    limited.replace_credential();
    limited.wait_for_rotation(|it| it["holders"] == json!(["shop:Secret/copy"]));
    shop.delete("secrets/copy");
    limited.assert_finishes();
}

#[test]
fn an_isolated_rotation_waits_for_a_hand_made_copy_and_its_pods_without_naming_them() {
    let cluster = Cluster::start();
    let home = tempfile::tempdir().expect("a directory");
    let [shop, reports] = ["shop-with-a-long-name", "reports"].map(|it| Namespace::create(&cluster, it));
    let isolating = || start(&cluster, Release::of(Controller::Operator), shop.name, false, &home);
    let wait_for_obstacle = |start: &str| {
        let record =
            shop.wait_for_rotation(|it| it["verified"] == 2 || text(&it["obstacle"]).starts_with(start));
        assert_eq!(record["verified"], 1, "{record}");
        let visible = format!("{record} {}", shop.get("events"));
        assert!(!visible.contains(reports.name), "{visible}");
    };

    let mut operator = isolating();
    shop.create_credential();
    reports.add("secrets/db", json!({"data": shop.get("secrets/db")["data"]}));
    next_second();
    reports.workload("deployments/web", DB, json!({}));
    reports.settle();
    next_second();

    shop.replace_credential();
    wait_for_obstacle("a copy in another namespace has an earlier value");
    let mut trace = crate::quiet();
    trace.env("KUBECONFIG", cluster.server.kubeconfig()).args(["trace", "-n", shop.name, "secret/db"]);
    let traced = run(&mut trace);
    assert!(traced.code == 1 && traced.stdout.contains(reports.name), "{traced:?}");

    // The next operator has no record of the copy, and finds it by the new value.
    operator.terminate();
    reports.patch("secrets/db", &json!({"data": shop.get("secrets/db")["data"]}));
    let _operator = isolating();
    wait_for_obstacle("the pods of a copy in another namespace");
    assert_eq!(reports.restarted(), [""; 0]);

    reports.remove("web");
    shop.wait_for_rotation(|it| it["verified"] == 2);
}

#[test]
fn the_command_names_the_copy_that_an_isolated_rotation_has_finished_without() {
    let cluster = Cluster::start();
    let home = tempfile::tempdir().expect("a directory");
    let [shop, reports] = ["shop", "reports"].map(|it| Namespace::create(&cluster, it));
    let _operator = start(&cluster, Release::of(Controller::Operator), shop.name, false, &home);
    shop.create_credential();
    reports.add("secrets/db", json!({"data": shop.get("secrets/db")["data"]}));

    let store = format!("secretstores/{OLD}");
    shop.patch(&store, &json!({"spec": shop.get(&format!("secretstores/{NEW}"))["spec"]}));
    let mut rotate = crate::quiet();
    rotate
        .env("KUBECONFIG", cluster.server.kubeconfig())
        .args(["rotate", "-n", shop.name, "es/db", "--wait"]);
    let rotated = run(&mut rotate);
    assert!(rotated.code == 1 && rotated.stderr.contains("earlier value: reports:Secret/db"), "{rotated:?}");
}

/// CI rotates logins and a lease on PostgreSQL. operator/controllers has the rules.
mod long {
    use super::*;

    #[test]
    fn a_synced_copy_follows_and_only_a_namespace_of_rotations_is_restarted() {
        let cluster = Cluster::start();
        let home = tempfile::tempdir().expect("a directory");
        let [tenant, shop, export] = ["tenant", "shop", "export"].map(|it| Namespace::create(&cluster, it));
        let _operator = install(&cluster, "shop,export", false, &home);

        let group = "external-secrets.io/v1";
        let stores = format!("/apis/{group}/clustersecretstores");
        let store = |word: &str| {
            json!({"apiVersion": group, "kind": "ClusterSecretStore", "metadata": {"name": "all"},
            "spec": {"provider": {"fake": {"data": [{"key": "db", "value": format!("{word}-of-all")}]}}}})
        };
        cluster.send(Method::POST, &stores, &store(OLD));

        let spec = json!({"refreshInterval": "24h", "secretStoreRef": {"kind": "ClusterSecretStore", "name": "all"},
        "data": [{"secretKey": "a", "remoteRef": {"key": "db"}}]});
        for ns in [&tenant, &export] {
            ns.add(
                "externalsecrets/db",
                json!({"apiVersion": group, "kind": "ExternalSecret", "spec": spec}),
            );
        }
        shop.add_custom(group, "externalsecrets", "ExternalSecret", "db", &spec);
        shop.wait_for_rotation(|it| it["stage"] == "finished");

        next_second();
        for ns in [&tenant, &shop, &export] {
            ns.workload("deployments/web", DB, json!({}));
            ns.settle();
        }
        next_second();

        cluster.send(Method::PATCH, &format!("{stores}/all"), &store(NEW));
        next_second();
        shop.patch("externalsecrets/db", &json!({"metadata": {"annotations": {"force-sync": "1"}}}));
        shop.wait_for_rotation(|it| it["holders"] == json!(["tenant:Secret/db"]));
        assert_eq!([&tenant, &shop, &export].map(|it| it.restarted().len()), [0, 1, 1]);
        assert!(tenant.get("secrets/db")["data"] == shop.get("secrets/db")["data"]);

        tenant.remove("web");
        shop.wait_for_rotation(|it| it["verified"] == 2);
    }
}
