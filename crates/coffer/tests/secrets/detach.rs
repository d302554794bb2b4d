//! `coffer operator detach`: the example of the guide, and what holds the command. `restart::detach` has a whole
//! uninstall, and operator/controllers has the rules.

use coffer_sim::pages;
use coffer_sim::peers::{ApiserverOptions, Coffer, Etcd, Output, Pki, until};

const GUIDE: &str = include_str!("../../../../docs/start/uninstall.md");
const OBJECTS: &str = "
apiVersion: external-secrets.io/v1
kind: SecretStore
metadata: {name: store}
spec: {provider: {fake: {data: [{key: token, value: from-the-store}]}}}
---
apiVersion: generators.external-secrets.io/v1alpha1
kind: Password
metadata: {name: password}
spec: {length: 24, noUpper: false, allowRepeat: true}
---
apiVersion: external-secrets.io/v1
kind: ExternalSecret
metadata: {name: api}
spec: {secretStoreRef: {name: store}, data: [{secretKey: token, remoteRef: {key: token}}]}
---
apiVersion: external-secrets.io/v1
kind: ExternalSecret
metadata: {name: db}
spec: {refreshInterval: 0s, dataFrom: [{sourceRef: {generatorRef: {kind: Password, name: password}}}]}";
const PUSH: &str = "
apiVersion: external-secrets.io/v1alpha1
kind: PushSecret
metadata: {name: p, namespace: default, finalizers: [pushsecret.externalsecrets.io/finalizer, example.com/own]}
spec: {secretStoreRefs: [{name: s}], selector: {secret: {name: s}}}";

#[track_caller]
fn assert_held(output: &Output, why: &str) {
    assert!(output.code == 1 && output.stderr.contains(why), "{}: {}", output.code, output.stderr);
}

#[test]
fn the_plan_of_the_guide_waits_for_a_running_operator() {
    let coffer = Coffer::up(crate::quiet, &[]);
    let kubectl = coffer.kubectl();
    kubectl.ok(&["create", "secret", "generic", "api", "--from-literal=token=made-by-hand"]);
    kubectl.apply(OBJECTS);
    kubectl.ok(&["wait", "--timeout=10m", "--for=condition=Ready", "externalsecrets", "--all"]);
    let leases = ["get", "leases", "-A", "-l=coffer.dev/rotates", "-o=name"];
    until("the operator's Lease", || (!kubectl.ok(&leases).is_empty()).then_some(()));

    let heading = "console\n$ coffer operator detach --dry-run\n";
    let example = GUIDE.split("```").find_map(|it| it.strip_prefix(heading)).expect("an example");
    let rehearsal = coffer.ask(&["operator", "detach", "--dry-run"]);
    assert_eq!((rehearsal.code, rehearsal.stdout.as_str()), (0, example), "{}", rehearsal.stderr);
    assert_eq!(
        coffer.ask(&["operator", "detach", "--dry-run", "-o=name"]).stdout,
        "default:Secret/api.replaced\n"
    );

    for command in [&["detach"][..], &["detach", "--force"], &["hand-back", "--remove-finalizers"]] {
        assert_held(&coffer.ask(&[&["operator"], command].concat()), "an operator is still running");
    }
    assert_eq!(coffer.ask(&["operator", "detach", "--dry-run"]).stdout, example);
}

#[test]
fn only_detaching_releases_a_push_secret_and_not_on_a_standby() {
    let etcd = Etcd::start();
    let directory = tempfile::tempdir().expect("a directory");
    let pki = Pki::create(&directory.path().join("pki"));
    let server = Coffer::apiserver(crate::quiet, &etcd, &pki, &ApiserverOptions::default());
    let kubectl = server.kubectl();
    for plural in ["externalsecrets", "pushsecrets"] {
        let crd = pages::path(&format!("deploy/crds/external-secrets.io_{plural}.yaml"));
        kubectl.ok(&["create", "--validate=false", "-f", &crd.to_string_lossy()]);
    }
    let create = ["create", "--validate=false", "-f-"];
    until("the CRD", || (kubectl.run_with_input(&create, PUSH).code == 0).then_some(()));
    let finalizers =
        || kubectl.ok(&["get", "pushsecret/p", "-n=default", "-o=jsonpath={.metadata.finalizers[*]}"]);

    let handed_back = server.ask(&["operator", "hand-back", "--remove-finalizers"]);
    assert!(handed_back.stdout.contains("PushSecret/p"), "{}", handed_back.stderr);
    let denied = server.ask(&["operator", "detach", "--as=nobody", "--force"]);
    assert!(denied.code == 3 && denied.stderr.contains("forbidden"), "{}", denied.stderr);
    kubectl.ok(&["create", "configmap", "etcd-sync", "-n=kube-public"]);
    assert_held(&server.ask(&["operator", "detach", "--force"]), "this cluster is a Standby");
    assert_eq!(finalizers(), "pushsecret.externalsecrets.io/finalizer example.com/own");

    kubectl.ok(&["delete", "configmap", "etcd-sync", "-n=kube-public"]);
    let detached = server.ask(&["operator", "detach"]);
    assert!(detached.code == 0 && detached.stderr.contains("stay in their stores"), "{}", detached.stderr);
    assert_eq!(finalizers(), "example.com/own");
}
