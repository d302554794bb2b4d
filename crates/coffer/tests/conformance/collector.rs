//! The operator together with upstream's garbage collector: `cargo xtask conformance collector`.

use coffer_sim::peers::{
    ApiserverOptions, Controller, Etcd, KubeApiserver, KubeControllerManager, Kubectl, Process, Release,
    install_crds, until,
};
use serde_json::{Value as Json, json};

struct Cluster {
    kubectl: Kubectl,
    server: KubeApiserver,
    _etcd: Etcd,
    directory: tempfile::TempDir,
}

impl Cluster {
    fn operator(&self, log: &str) -> Process {
        let account = self.server.install(&Release::of(Controller::Operator));
        let mut command = crate::quiet();
        command.args(["operator", "--metrics-addr=0", "--live-addr=0"]);
        Process::start(log, command.env("KUBECONFIG", account.kubeconfig), self.directory.path())
    }

    fn run(&self, line: &str) -> String {
        self.kubectl.ok(&Vec::from_iter(line.split(' ')))
    }

    /// Reads `KIND/NAME`, or returns null if it does not exist.
    fn get(&self, object: &str) -> Json {
        serde_json::from_str(&self.run(&format!("get {object} --ignore-not-found -o=json")))
            .unwrap_or_default()
    }

    fn await_owners(&self, secret: &str, expected: &str) {
        let line = format!(
            "get secret {secret} --ignore-not-found -o=jsonpath={{.metadata.ownerReferences[*].name}}"
        );
        until(&format!("the owners {expected:?} of {secret}"), || {
            (self.run(&line) == expected).then_some(())
        });
    }

    /// Applies the ExternalSecret `name`, which generates a password once into the Secret `target`.
    fn generate(&self, name: &str, target: &str) {
        let source = json!({"sourceRef": {"generatorRef": {"kind": "Password", "name": "p"}}});
        let spec = json!({"refreshPolicy": "CreatedOnce", "target": {"name": target}, "dataFrom": [source]});
        self.apply("external-secrets.io/v1", "ExternalSecret", name, spec);
    }

    fn apply(&self, api_version: &str, kind: &str, name: &str, spec: Json) {
        let object =
            json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec});
        self.kubectl.apply(&object.to_string());
    }

    /// Recreates `object` as a backup tool would, without its resource version and owners.
    fn restore(&self, mut object: Json) {
        object["metadata"]["resourceVersion"].take();
        object["metadata"]["ownerReferences"].take();
        assert_eq!(self.kubectl.run_with_input(&["create", "-f", "-"], &object.to_string()).code, 0);
    }
}

#[test]
fn a_password_is_deleted_only_when_that_was_asked_for() {
    let etcd = Etcd::start();
    let server = KubeApiserver::start_with_roles(&etcd, &ApiserverOptions::default());
    let directory = tempfile::tempdir().expect("a directory");
    let cluster = Cluster { kubectl: server.kubectl(), server, _etcd: etcd, directory };
    install_crds(&cluster.kubectl);
    let mut operator = cluster.operator("first");
    let _controllers = KubeControllerManager::start(&cluster.server);

    cluster.apply("generators.external-secrets.io/v1alpha1", "Password", "p", json!({"length": 24}));
    for name in ["renamed", "foreground", "orphan", "background"] {
        cluster.generate(name, name);
        cluster.await_owners(name, name);
        cluster.run(&format!("wait --for=condition=Ready es/{name} --timeout=120s"));
    }
    let [renamed, secret, external] =
        ["secret/renamed", "secret/background", "es/background"].map(|object| cluster.get(object));

    operator.kill();
    cluster.generate("successor", "renamed");
    cluster.run("delete es renamed foreground --cascade=foreground --wait=false");
    cluster.run("delete es orphan --cascade=orphan --wait=false");
    cluster.run("delete es background --wait=false");
    for name in ["renamed", "foreground", "orphan"] {
        cluster.await_owners(name, "");
        let held = || cluster.get(&format!("es/{name}"))["metadata"]["finalizers"][1].is_string();
        until("the collector", || (!held()).then_some(()));
    }

    let _operator = cluster.operator("second");
    cluster.run("wait --for=delete secret/foreground secret/background es/orphan --timeout=120s");
    for record in ["secret/foreground.generated", "secret/background.generated"] {
        let has_end =
            || cluster.get(record)["metadata"]["annotations"]["coffer.dev/delete-after"].is_string();
        until("the record's end", || has_end().then_some(()));
        cluster.run(&format!("delete {record}"));
    }

    cluster.await_owners("renamed", "successor");
    assert!(cluster.get("secret/renamed")["data"] == renamed["data"]);
    let orphan = cluster.get("secret/orphan");
    assert!(orphan["data"].is_object() && orphan["metadata"]["ownerReferences"].is_null());

    // The backup is restored in the wrong order, and without the record.
    cluster.restore(external);
    cluster.run("wait --for=condition=Ready=false es/background --timeout=120s");
    cluster.restore(secret.clone());
    cluster.run("wait --for=condition=Ready es/background --timeout=120s");
    assert!(cluster.get("secret/background")["data"] == secret["data"]);

    // After the restore, deleting the Secret asks for a new password again.
    cluster.run("delete secret background");
    cluster.await_owners("background", "background");
    assert!(cluster.get("secret/background")["data"] != secret["data"]);
}
