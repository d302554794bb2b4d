//! `coffer keys migrate` through kube-apiserver and through Coffer. Values that were plaintext or under an old key end
//! up under the new key, and users see no change.

use coffer_sim::peers::{ApiserverOptions, Coffer, Etcd, KubeApiserver, Kubectl, Pki, Process, until};
use coffer_types::codec::{json, yaml};
use serde_json::Value;

use super::quiet;

const OLD: &str = "  - aesgcm: {keys: [{name: old, secret: MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=}]}\n";
const NEW: &str =
    "  - secretbox: {keys: [{name: new, secret: MTEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=}]}\n";
const IDENTITY: &str = "  - identity: {}\n";

fn config(providers: &str) -> String {
    format!(
        "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n\
         - resources: [secrets, configmaps, widgets.example.com]\n  providers:\n{providers}"
    )
}

pub(crate) const DEFINITION: &str = "\
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Cluster
  names: {plural: widgets, singular: widget, kind: Widget, listKind: WidgetList}
  versions:
  - name: v1
    served: true
    storage: true
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
";

fn create(kubectl: &Kubectl, prefix: &str) {
    for number in 0..3 {
        let name = format!("{prefix}-{number}");
        kubectl.ok(&["create", "secret", "generic", &name, "--from-literal=k=v"]);
        kubectl.ok(&["create", "configmap", &name, "--from-literal=k=v"]);
        let widget =
            format!("apiVersion: example.com/v1\nkind: Widget\nmetadata: {{name: {name}}}\nspec: {{a: 1}}\n");
        kubectl.apply(&widget);
    }
}

/// The test's objects as users see them, without the resource versions that every write changes.
fn visible_objects(kubectl: &Kubectl) -> Value {
    let text = kubectl.ok(&[
        "get",
        "secrets,configmaps,widgets.example.com",
        "-o",
        "json",
        "--show-managed-fields",
        "-n",
        "default",
    ]);
    let mut list: Value = serde_json::from_str(&text).expect("JSON");
    for item in list["items"].as_array_mut().expect("items") {
        item["metadata"]["resourceVersion"].take();
    }
    list["items"].take()
}

fn migrate(kubeconfig: &std::path::Path, more: &[&str]) -> (i32, Value) {
    let output = quiet()
        .args(["keys", "migrate", "-o", "json", "--rate", "1000", "--kubeconfig"])
        .arg(kubeconfig)
        .args(["secrets", "configmaps", "widgets.example.com"])
        .args(more)
        .output()
        .expect("coffer runs");
    let report = serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|error| panic!("{error}: {}", String::from_utf8_lossy(&output.stderr)));
    (output.status.code().expect("a code"), report)
}

fn rewritten(report: &Value) -> Vec<u64> {
    let resources = report["resources"].as_array().expect("resources");
    resources.iter().map(|resource| resource["rewritten"].as_u64().expect("a number")).collect()
}

fn audit(etcd: &Etcd, config: &std::path::Path) -> (i32, String) {
    let output = quiet()
        .args(["audit", "--etcd-servers", etcd.url(), "--config"])
        .arg(config)
        .output()
        .expect("coffer runs");
    (output.status.code().expect("a code"), String::from_utf8(output.stdout).expect("text"))
}

enum Server {
    Upstream(Box<KubeApiserver>),
    Coffer(Box<Coffer>),
}

impl Server {
    fn start(is_coffer: bool, etcd: &Etcd, pki: &Pki, options: &ApiserverOptions<'_>) -> Self {
        if is_coffer {
            Self::Coffer(Box::new(Coffer::apiserver(quiet, etcd, pki, options)))
        } else {
            Self::Upstream(Box::new(KubeApiserver::start(etcd, options)))
        }
    }

    fn kubeconfig(&self) -> std::path::PathBuf {
        match self {
            Self::Upstream(server) => server.kubeconfig().to_owned(),
            Self::Coffer(server) => server.kubeconfig().to_owned(),
        }
    }
}

/// Stores objects as plaintext, under an old key and under a new one, and migrates them. The server is Coffer if
/// `is_coffer`, and otherwise kube-apiserver.
fn check(is_coffer: bool) {
    let etcd = Etcd::start();
    let directory = tempfile::tempdir().expect("a directory");
    let pki = Pki::create(&directory.path().join("pki"));
    let file = directory.path().join("encryption.yaml");
    let start = |providers: &str| {
        std::fs::write(&file, config(providers)).expect("written");
        Server::start(
            is_coffer,
            &etcd,
            &pki,
            &ApiserverOptions { encryption: Some(&file), ..ApiserverOptions::default() },
        )
    };

    {
        let server = start(IDENTITY);
        let kubectl = Kubectl::new(&server.kubeconfig());
        kubectl.apply(DEFINITION);
        kubectl.ok(&["wait", "--for=condition=Established", "crd/widgets.example.com"]);
        create(&kubectl, "plain");
    }

    create(&Kubectl::new(&start(&format!("{OLD}{IDENTITY}")).kubeconfig()), "old");
    let server = start(&format!("{NEW}{OLD}{IDENTITY}"));
    let kubectl = Kubectl::new(&server.kubeconfig());
    create(&kubectl, "new");
    let before = visible_objects(&kubectl);
    let (code, text) = audit(&etcd, &file);
    assert_eq!(code, 1, "{text}");

    let stored = || etcd.ctl(&["get", "--prefix", "/registry/secrets/"]);
    let untouched = stored();
    let (code, report) = migrate(&server.kubeconfig(), &["--dry-run"]);
    assert_eq!((code, report["resources"][0]["done"].as_u64()), (0, Some(9)), "{report:#}");
    assert!(stored() == untouched, "a dry run has written");

    let (code, report) = migrate(&server.kubeconfig(), &[]);
    assert_eq!(code, 0, "{report:#}");
    let found = rewritten(&report);
    // Three were plaintext and three under the old key; the server's own ConfigMaps are among the others.
    assert_eq!((found[0], found[2]), (6, 6), "{report:#}");
    assert!(found[1] >= 6, "{report:#}");
    assert_eq!(visible_objects(&kubectl), before, "users see no change");
    let (code, text) = audit(&etcd, &file);
    assert!(code == 1 && text.contains("former values remain in plaintext"), "{text}");
    let (_, commands) = text.split_once("To remove former values: ").expect("a remedy");
    for command in commands.split(';') {
        etcd.ctl(&Vec::from_iter(command.split_whitespace().skip(1)));
    }
    let (code, text) = audit(&etcd, &file);
    assert_eq!(code, 0, "{text}");
    // A second run has nothing to rewrite.
    let (code, report) = migrate(&server.kubeconfig(), &[]);
    assert_eq!((code, rewritten(&report)), (0, vec![0, 0, 0]), "{report:#}");
    objects_that_fail_stop_no_others(&etcd, &server);
}

/// A migration reports three unreadable objects and one that admission rejects, and still processes all others.
fn objects_that_fail_stop_no_others(etcd: &Etcd, server: &Server) {
    let kubectl = Kubectl::new(&server.kubeconfig());
    kubectl.apply(FROZEN);
    until("the policy", || {
        (kubectl.run(&["label", "secret", "old-1", "a=b", "--dry-run=server"]).code != 0).then_some(())
    });
    for key in ["secrets/default/new-1a", "secrets/a-without-namespace", "example.com/widgets/a"] {
        etcd.put(&format!("/registry/{key}"), b"k8s:enc:aesgcm:v1:lost:0123456789abcdef0123456789abcdef");
    }
    let (code, report) = migrate(&server.kubeconfig(), &[]);

    let outcome = |at: usize| {
        let resource = &report["resources"][at];
        let failed = resource["failed"]
            .as_array()
            .expect("a list")
            .iter()
            .filter_map(|failed| failed["name"].as_str());
        (resource["done"].as_u64(), Vec::from_iter(failed))
    };
    assert_eq!(
        outcome(0),
        (Some(11), vec!["a-without-namespace", "default/new-1a", "default/old-1"]),
        "{report:#}"
    );
    assert_eq!((code, outcome(2)), (1, (Some(10), vec!["a"])), "{report:#}");
}

const FROZEN: &str = "\
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: frozen}
spec:
  matchConstraints: {resourceRules: [{apiGroups: [''], apiVersions: [v1], operations: [UPDATE], resources: [secrets]}]}
  validations: [{expression: object.metadata.name != 'old-1', reason: Forbidden}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: frozen}
spec: {policyName: frozen, validationActions: [Deny]}
";

#[test]
fn through_coffer() {
    check(true);
}

/// Follows the steps in `docs/encryption/encryption.md`. Removing the key too early is rejected and loses nothing.
#[test]
fn encryption_is_switched_off_by_rewriting_first() {
    let mut coffer = Coffer::up(quiet, &[]);
    let kubectl = coffer.kubectl();
    kubectl.ok(&["create", "secret", "generic", "a", "--from-literal=k=v"]);
    kubectl.apply(
        "---\n{apiVersion: external-secrets.io/v1, kind: SecretStore, metadata: {name: a}, spec: {provider: {fake: {data: []}}}}",
    );
    kubectl.ok(&["wait", "--for=condition=Ready", "secretstore/a"]);

    let file = coffer.kubeconfig().with_file_name("encryption.yaml");
    let generated = yaml::decode_untyped(&std::fs::read(&file).expect("made")).expect("YAML").object;
    let mut text = Vec::new();
    json::encode_untyped(&generated, &mut text);
    let generated: Value = serde_json::from_slice(&text).expect("JSON");
    let key = &generated["resources"][0]["providers"][0];
    let identity = &serde_json::json!({"identity": {}});
    let configure = |providers: &[&Value]| {
        let mut config = generated.clone();
        config["resources"][0]["providers"] = serde_json::json!(providers);
        std::fs::write(&file, config.to_string()).expect("written");
    };
    let in_use =
        || kubectl.ok(&["get", "--raw", "/coffer/v1/encryption"]).contains("\"same\": true").then_some(());

    configure(&[identity, key]);
    until("the reload", in_use);
    assert_eq!(coffer.ask(&["keys", "migrate", "secrets"]).code, 0);
    let output = coffer.ask(&["audit", "--api-server"]);
    assert!(
        output.stdout.contains("coffer keys migrate secrets secretstores.external-secrets.io\n"),
        "{output:?}"
    );

    configure(&[identity]);
    until("the refusal", || {
        coffer.log().contains("decrypts /registry/external-secrets.io/secretstores/default/a").then_some(())
    });
    for command in [["audit", "--api-server"], ["keys", "migrate"]] {
        let output = coffer.ask(&command);
        assert!(output.stderr.contains("has not loaded its current encryption configuration"), "{output:?}");
    }

    configure(&[identity]);
    until("the reload", in_use);
    coffer.restart();
    let audit = coffer.ask(&["audit", "--api-server"]);
    assert!(audit.stdout.contains("1 plaintext") && !audit.stdout.contains("undecryptable"), "{audit:?}");
}

#[test]
fn up_encrypts_the_values_of_a_fake_generator() {
    let coffer = Coffer::up(quiet, &[]);
    coffer.kubectl().apply(
        "---\n{apiVersion: generators.external-secrets.io/v1alpha1, kind: Fake, metadata: {name: a}, spec: {data: {k: v}}}",
    );
    let key = "/registry/generators.external-secrets.io/fakes/default/a";
    let output = coffer.ask(&["inspect", "--api-server", key]);
    assert!(output.stdout.contains("decrypts with the write key"), "{output:?}");
}

#[test]
fn a_killed_migration_goes_on_from_its_checkpoint() {
    let coffer = Coffer::up(quiet, &[]);
    let kubectl = coffer.kubectl();
    // Gadgets are not in the version that their group prefers.
    kubectl.apply(DEFINITION);
    kubectl.apply(
        &DEFINITION
            .replace("widget", "gadget")
            .replace("Widget", "Gadget")
            .replace("name: v1", "name: v1alpha1"),
    );
    kubectl.ok(&["wait", "--for=condition=Established", "crd", "--all"]);
    kubectl.ok(&["create", "secret", "generic", "before"]);

    let file = coffer.directory().join("checkpoint");
    let arguments = [
        "keys",
        "migrate",
        "--checkpoint",
        file.to_str().expect("text"),
        "secrets",
        "clusterroles",
        "*.example.com",
    ];
    let mut command = quiet();
    command.args(arguments).arg("--rate=1").env("KUBECONFIG", coffer.kubeconfig());
    let mut slow = Process::start("migrate", &mut command, coffer.directory());
    slow.wait_until(|| std::fs::read_to_string(&file).is_ok_and(|kept| kept.contains("\"finished\": true")));
    slow.kill();

    assert_eq!(coffer.ask(&arguments[..5]).code, 2, "the checkpoint of another run");
    kubectl.ok(&["create", "secret", "generic", "after"]);
    let output = coffer.ask(&[&arguments[..], &["--rate=1000", "-o", "json"]].concat());
    let report: Value = serde_json::from_str(&output.stdout).expect("JSON");
    let names = report["resources"].as_array().expect("a list").iter().map(|entry| &entry["resource"]);
    let expected =
        ["secrets", "clusterroles.rbac.authorization.k8s.io", "gadgets.example.com", "widgets.example.com"];
    assert_eq!(Vec::from_iter(names), expected);
    assert_eq!((output.code, report["resources"][0]["done"].as_u64(), file.exists()), (0, Some(1), false));
}

/// CI has this scenario on Coffer, and migrates through kube-apiserver in `reload`.
mod long {
    use super::*;

    #[test]
    fn through_a_stock_server() {
        check(false);
    }
}
