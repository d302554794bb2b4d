//! `coffer rotate` and `coffer store check -A` on `coffer up`.

use std::process::Command;

use coffer_sim::peers::{Coffer, Output, Process, free_port, until};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use serde_json::{Value, json};

const ESO: &str = "external-secrets.io/v1";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases";
const OBJECT: &str = "/apis/external-secrets.io/v1/namespaces/default/externalsecrets/db";
const SECRET: &str = "/api/v1/namespaces/default/secrets/db";
const MISSING: &str = "found no running operator that rotates in namespace default";

fn program() -> Command {
    super::fixture::coffer(&std::env::temp_dir())
}

/// A running `coffer up`, with helpers to write objects and to run commands against it.
struct Up(Coffer);

impl Up {
    /// Starts a server, and waits until its ExternalSecret `db` has generated a password.
    fn with_password(flags: &[&str]) -> Self {
        let up = Self(Coffer::up(program, flags));
        up.create(
            "generators.external-secrets.io/v1alpha1",
            "Password",
            "default/db",
            json!({"spec": {"length": 32}}),
        );
        let source = json!({"sourceRef": {"generatorRef": {"kind": "Password", "name": "db"}}});
        up.create(ESO, "ExternalSecret", "default/db", json!({"spec": {"dataFrom": [source]}}));
        until("the sync", || up.get(OBJECT)["status"]["refreshTime"].as_str().map(drop));
        up
    }

    fn send(&self, request: http::request::Builder, body: String) -> Value {
        let request = request.body(body.into_bytes()).expect("a request");
        let file = Kubeconfig::read_from(self.0.kubeconfig()).expect("a kubeconfig");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async {
            let config = Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await;
            let client = Client::try_from(config.expect("a configuration")).expect("a client");
            client.request(request).await.expect("accepted")
        })
    }

    fn get(&self, path: &str) -> Value {
        self.send(http::Request::get(path), String::new())
    }

    fn patch(&self, path: &str, patch: &Value) {
        self.send(
            http::Request::patch(path).header("content-type", "application/merge-patch+json"),
            patch.to_string(),
        );
    }

    /// Creates an object. `key` is `NAMESPACE/NAME`, or `NAME` for a cluster-scoped kind.
    fn create(&self, version: &str, kind: &str, key: &str, mut object: Value) {
        let (scope, name) = key
            .split_once('/')
            .map_or((String::new(), key), |(namespace, name)| (format!("/namespaces/{namespace}"), name));
        object["apiVersion"] = version.into();
        object["kind"] = kind.into();
        object["metadata"]["name"] = name.into();
        let request = http::Request::post(format!("/apis/{version}{scope}/{}s", kind.to_lowercase()));
        self.send(request.header("content-type", "application/json"), object.to_string());
    }

    fn run(&self, line: &str) -> Output {
        self.0.ask(&Vec::from_iter(line.split(' ')))
    }

    /// Runs `coffer` with `line`, and asserts its exit code and that its output contains `text`.
    #[track_caller]
    fn check(&self, line: &str, code: i32, text: &str) {
        let ran = self.run(line);
        assert!(
            ran.code == code && (ran.stdout.contains(text) || ran.stderr.contains(text)),
            "{line}: {ran:?}"
        );
    }

    fn start(&self, name: &str, line: &str) -> Process {
        Process::start(
            name,
            program().args(line.split(' ')).env("KUBECONFIG", self.0.kubeconfig()),
            self.0.directory(),
        )
    }

    fn until_rotatable(&self) {
        until("the operator's Lease", || (self.run("rotate es/db --dry-run").code == 0).then_some(()));
    }
}

#[test]
fn a_rotation_finishes_and_its_dry_run_needs_the_same_permission() {
    let up = Up::with_password(&["--rotation-settling-time=1s"]);
    let before = up.get(SECRET)["data"].take();
    up.until_rotatable();

    let rbac = "rbac.authorization.k8s.io/v1";
    for (user, verbs, code, text) in [
        ("viewer", json!(["get", "list"]), 3, "cannot patch"),
        ("editor", json!(["get", "list", "patch"]), 0, "not checked: whether an operator"),
    ] {
        let key = format!("default/{user}");
        up.create(
            rbac,
            "Role",
            &key,
            json!({"rules": [{"apiGroups": ["*"], "resources": ["*"], "verbs": verbs}]}),
        );
        let binding =
            json!({"roleRef": {"kind": "Role", "name": user}, "subjects": [{"kind": "User", "name": user}]});
        up.create(rbac, "RoleBinding", &key, binding);
        let line = format!("rotate es/db --dry-run --as {user}");
        until("the role", || (!up.run(&line).stderr.contains("cannot get")).then_some(()));
        up.check(&line, code, text);
    }

    up.check("rotate es/db --status", 1, "no rotation");
    up.check("rotate es/db --wait", 0, "Nobody holds an earlier value");
    assert!(up.get(SECRET)["data"] != before, "the password is unchanged");

    let marker = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "etcd-sync"}});
    let request = http::Request::post("/api/v1/namespaces/kube-public/configmaps");
    up.send(request.header("content-type", "application/json"), marker.to_string());
    up.check("rotate es/db --dry-run", 1, "Standby");
}

#[test]
fn an_unchanged_store_is_no_rotation_and_trace_warns_against_a_refresh_after_an_undo() {
    const STORE: &str = "/apis/external-secrets.io/v1/namespaces/default/secretstores/store";
    const CAUTION: &str = "delivers the undone value again";
    let store = |value| json!({"spec": {"provider": {"fake": {"data": [{"key": "db", "value": value}]}}}});
    let up = Up(Coffer::up(program, &["--rotation-settling-time=1s"]));
    up.create(ESO, "SecretStore", "default/store", store("old-7Kq2xWv9"));
    let data = json!([{"secretKey": "password", "remoteRef": {"key": "db"}}]);
    let spec = json!({"refreshPolicy": "OnChange", "secretStoreRef": {"name": "store"}, "data": data});
    up.create(ESO, "ExternalSecret", "default/db", json!({"spec": spec}));
    until("the sync", || up.get(OBJECT)["status"]["refreshTime"].as_str().map(drop));
    up.until_rotatable();
    let old = up.get(SECRET)["data"].take();

    let unchanged = up.run("rotate es/db --wait");
    assert!(unchanged.code == 4 && !unchanged.stdout.contains("unfinished"), "{unchanged:?}");

    up.patch(STORE, &store("new-4Hn8sLp3"));
    let pending = up.run("trace secret/db");
    assert!(pending.stdout.contains("force-sync") && !pending.stdout.contains(CAUTION), "{pending:?}");
    // The operator finds no new value until its cache has the store's edit.
    until("the rotation", || (up.run("rotate es/db --wait").code == 0).then_some(()));

    up.check("rotate es/db --undo", 0, "");
    assert!(up.get(SECRET)["data"] == old, "the undo has not restored the password");
    up.check("trace secret/db", 1, CAUTION);
}

#[test]
fn a_dry_run_and_the_status_name_a_fixed_user_name_and_an_only_pod() {
    const REMEDY: &str = "annotate statefulset/postgres coffer.dev/ignored-secrets=db";
    let up = Up(Coffer::up(program, &[]));
    let secret =
        json!({"metadata": {"name": "db"}, "stringData": {"username": "shop", "password": "by-hand-7Kq2"}});
    let request = http::Request::post("/api/v1/namespaces/default/secrets");
    up.send(request.header("content-type", "application/json"), secret.to_string());

    let password =
        json!({"name": "PASSWORD", "valueFrom": {"secretKeyRef": {"name": "db", "key": "password"}}});
    let container = json!({"name": "main", "image": "postgres", "env": [password]});
    let template = json!({"metadata": {"labels": {"app": "db"}}, "spec": {"containers": [container]}});
    let spec = json!({"replicas": 1, "selector": {"matchLabels": {"app": "db"}}, "template": template});
    up.create("apps/v1", "StatefulSet", "default/postgres", json!({"spec": spec}));

    // No login is issued, so nothing connects to this address.
    let group = "generators.coffer.dev/v1alpha1";
    let login = json!({"engine": "postgresql", "host": "127.0.0.1", "port": free_port(), "database": "shop",
        "role": "shop", "adminSecretRef": {"name": "admin"}});
    up.create(group, "DatabaseLogin", "default/db", json!({"spec": login}));
    let source =
        json!({"sourceRef": {"generatorRef": {"apiVersion": group, "kind": "DatabaseLogin", "name": "db"}}});
    let metadata = json!({"annotations": {"coffer.dev/retire": "when-unused"}});
    up.create(
        ESO,
        "ExternalSecret",
        "default/db",
        json!({"metadata": metadata, "spec": {"dataFrom": [source]}}),
    );

    let problem = "StatefulSet/postgres (container main) reads the password";
    until("the Rotation", || up.run("rotate --status").stdout.contains(problem).then_some(()));
    up.check("rotate es/db --status", 1, problem);
    up.check("rotate es/db --dry-run", 1, "the first delivery would wait");
    up.check("rotate es/db --dry-run", 1, "coffer.dev/password-only-consumers=StatefulSet/postgres");
    up.check("rotate es/db --dry-run", 1, REMEDY);
}

#[test]
fn a_dry_run_names_an_only_pod_until_its_workload_ignores_the_secret() {
    const WARNING: &str = "StatefulSet/postgres has one pod, which its restart takes down";
    let up = Up::with_password(&[]);
    let container = json!({"name": "main", "image": "postgres", "envFrom": [{"secretRef": {"name": "db"}}]});
    let template = json!({"metadata": {"labels": {"app": "db"}}, "spec": {"containers": [container]}});
    let spec = json!({"replicas": 1, "selector": {"matchLabels": {"app": "db"}}, "template": template});
    up.create("apps/v1", "StatefulSet", "default/postgres", json!({"spec": spec}));
    up.until_rotatable();
    up.check("rotate es/db --dry-run", 0, WARNING);

    let ignored = json!({"metadata": {"annotations": {"coffer.dev/ignored-secrets": "db"}}});
    up.patch("/apis/apps/v1/namespaces/default/statefulsets/postgres", &ignored);
    let plan = up.run("rotate es/db --dry-run");
    assert!(plan.code == 0 && !plan.stdout.contains(WARNING), "{plan:?}");
}

#[test]
fn an_emergency_delivers_the_changed_value_of_a_store_and_says_what_to_revoke() {
    const STORE: &str = "/apis/external-secrets.io/v1/namespaces/default/secretstores/store";
    let store = |value| json!({"spec": {"provider": {"fake": {"data": [{"key": "db", "value": value}]}}}});
    // The rotation must not finish, so that the leaked generation could still be restored.
    let up = Up(Coffer::up(program, &["--rotation-settling-time=1h"]));
    up.create(ESO, "SecretStore", "default/store", store("old-7Kq2xWv9"));
    let data = json!([{"secretKey": "password", "remoteRef": {"key": "db"}}]);
    let spec = json!({"refreshPolicy": "OnChange", "secretStoreRef": {"name": "store"}, "data": data});
    up.create(ESO, "ExternalSecret", "default/db", json!({"spec": spec}));
    until("the sync", || up.get(OBJECT)["status"]["refreshTime"].as_str().map(drop));
    up.until_rotatable();
    let old = up.get(SECRET)["data"].take();

    up.check("rotate es/db --emergency", 1, "change it in the store first");

    // The operator finds no new value until its cache has the store's edit.
    up.patch(STORE, &store("new-4Hn8sLp3"));
    let ran = until("the delivery", || {
        Some(up.run("rotate es/db --emergency")).filter(|it| !it.stderr.contains("in the store first"))
    });
    assert!(
        ran.code == 1 && ran.stderr.contains("revoke the earlier values of these keys: password"),
        "{ran:?}"
    );
    assert!(up.get(SECRET)["data"] != old, "the password is unchanged");

    up.check("rotate es/db --undo --dry-run", 1, "generation 1 has leaked");
    up.patch(OBJECT, &json!({"metadata": {"annotations": {"coffer.dev/revoke": null}}}));
    until("the way back", || (up.run("rotate es/db --undo --dry-run").code == 0).then_some(()));
}

#[test]
fn a_selector_chooses_the_namespaces_of_rotations() {
    let up =
        Up::with_password(&["--rotation-namespace-selector=rotate in (yes)", "--rotation-settling-time=1s"]);
    up.check("rotate es/db", 1, "--rotation-namespace-selector");
    up.check("rotate es/db --dry-run", 1, MISSING);

    up.patch("/api/v1/namespaces/default", &json!({"metadata": {"labels": {"rotate": "yes"}}}));
    up.until_rotatable();
    // The operator rejects requests until its cache has the label.
    until("the rotation", || (up.run("rotate es/db --wait").code == 0).then_some(()));

    for (flags, error) in [
        ("", "expected a label"),
        ("a=b=c", "invalid value"),
        ("a --namespace=default", "cannot be used with --namespace"),
        ("a --rotation-namespaces=b --rotation-limit-search", "cannot be used with"),
    ] {
        up.check(&format!("operator --rotation-namespace-selector={flags}"), 2, error);
    }
}

#[test]
fn kinds_that_cannot_be_listed_show_in_a_dry_run_and_can_be_waived_or_skipped() {
    let table = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&table, "skip: [{group: example.com, kind: Gadget}]").expect("written");
    let skipping = format!("--rotation-reference-table={}", table.path().display());
    let waiver = "--rotation-acknowledged-holders=List/widgets.example.com";
    let up = Up::with_password(&["--rotation-settling-time=1s", waiver, &skipping]);

    // A list in the preferred version needs a conversion, whose webhook is down.
    let client = json!({"url": format!("https://127.0.0.1:{}", free_port())});
    let webhook = json!({"clientConfig": client, "conversionReviewVersions": ["v1"]});
    let schema = json!({"openAPIV3Schema": {"type": "object"}});
    let versions =
        ["v1", "v2"].map(|it| json!({"name": it, "served": true, "storage": it == "v1", "schema": schema}));

    for (kind, plural) in [("Widget", "widgets"), ("Gadget", "gadgets")] {
        let name = format!("{plural}.example.com");
        let names = json!({"kind": kind, "plural": plural});
        let spec = json!({"group": "example.com", "scope": "Cluster", "names": names, "versions": versions});
        up.create("apiextensions.k8s.io/v1", "CustomResourceDefinition", &name, json!({"spec": spec}));
        let path = format!("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/{name}");
        let serves = |path: &str, text: &str| up.get(path).to_string().contains(text);
        until("the kind", || {
            (serves("/apis", "example.com") && serves("/apis/example.com/v1", plural)).then_some(())
        });
        up.create("example.com/v1", kind, "one", json!({}));
        up.patch(&path, &json!({"spec": {"conversion": {"strategy": "Webhook", "webhook": webhook}}}));
    }

    until("both kinds in the dry run", || {
        let plan = up.run("rotate es/db --dry-run").stdout;
        (plan.contains(waiver) && plan.contains("List/gadgets.example.com")).then_some(())
    });
    up.check("rotate es/db --wait", 0, "");

    std::fs::write(&table, "skips: []").expect("written");
    up.check(&format!("operator {skipping}"), 2, "unknown field `skips`");
}

#[test]
fn a_rotation_needs_a_running_operator_for_its_namespace() {
    let up = Up::with_password(&["--rotation-namespaces=other"]);
    up.check("rotate es/db --dry-run", 1, MISSING);
    up.check("rotate es/db", 1, "--rotation-namespaces");

    let operator = "operator --live-addr=0 --metrics-addr=0 --rotation-namespaces=* -n default";
    for flags in ["", " --enable-leader-election --leader-election-id=elected"] {
        let mut process = up.start("operator", &format!("{operator}{flags}"));
        up.until_rotatable();
        process.kill();
        let leases = up.get(LEASES);
        let name = leases["items"].as_array().and_then(|it| it.last()?["metadata"]["name"].as_str());
        // The first Lease expires, and the second goes to a leader without rotations.
        let spec = match flags {
            "" => json!({"renewTime": "2020-01-01T00:00:00.000000Z"}),
            _ => json!({"holderIdentity": "another"}),
        };
        up.patch(&format!("{LEASES}/{}", name.expect("a Lease")), &json!({"spec": spec}));
        up.check("rotate es/db --dry-run", 1, MISSING);
    }

    // The built-in operator ignores the users of this store, so nobody takes the request.
    let store = json!({"spec": {"controller": "absent", "provider": {"fake": {"data": []}}}});
    up.create(ESO, "SecretStore", "default/foreign", store);
    up.patch(OBJECT, &json!({"spec": {"secretStoreRef": {"name": "foreign"}}}));
    // It rejects requests until its cache has that store.
    until("the notice", || {
        let mut waiting = up.start("rotate", "rotate es/db --wait");
        let says_so = |log: String| log.contains(MISSING) && log.contains("waiting for an operator");
        until("a reaction", || (waiting.ended().is_some() || says_so(waiting.log())).then_some(()));
        waiting.ended().is_none().then_some(())
    });
    up.check("rotate es/db --status", 1, &format!("unfinished (issuing): {MISSING}"));
}

#[test]
fn every_store_is_checked_and_the_worst_result_counts() {
    let up = Up(Coffer::up(program, &[]));
    up.check("store check -A", 0, "no stores");

    let fake = json!({"spec": {"provider": {"fake": {"data": []}}}});
    up.create(ESO, "ClusterSecretStore", "shared", fake.clone());
    up.create(ESO, "SecretStore", "default/good", fake);
    up.check("store check -A", 0, "2 of 2 passed");

    let vault = json!({"server": format!("http://127.0.0.1:{}", free_port()),
        "auth": {"tokenSecretRef": {"name": "absent", "key": "token"}}});
    up.create(ESO, "SecretStore", "kube-system/bad", json!({"spec": {"provider": {"vault": vault}}}));
    up.check("store check -A", 1, "failed   credentials: ");
    up.check("store check -A -o name", 1, "clustersecretstore/shared\nsecretstore/good\nsecretstore/bad\n");

    let json = |line| serde_json::from_str::<Value>(&up.run(line).stdout).expect("JSON");
    assert_eq!(json("store check -A -o json")["items"][2], json("store check -n kube-system bad -o json"));
    up.check("store check -A --as nobody", 3, "ask an administrator");
    up.check("store check -A good", 2, "cannot be used with");
    up.check("store check -A --ambient-credentials", 2, "cannot be used with");
}
