//! The chart and its operator in a disaster-recovery pair.

use coffer_keys::sync::Rules;

use super::*;

const SYNC: &str = "--set=sync.create=true,sync.source.servers={http://127.0.0.1:1},sync.target.servers={http://127.0.0.1:2}";

#[test]
fn the_actives_release_overwrites_nothing_of_the_standbys() {
    let objects = render(&format!("{EVERYTHING} --set=installCRDs=true"));
    let ignored =
        find(&objects, "ConfigMap", "coffer-sync")["data"]["ignore-equal.txt"].as_str().expect("rules");
    let rules = Rules::builtin("/registry/").with("chart", "ignore-equal.txt", ignored).expect("valid");
    for object in objects.iter().filter(|object| object["metadata"]["namespace"].is_null()) {
        let resource = match object["kind"].as_str().expect("a kind") {
            "CustomResourceDefinition" => "apiextensions.k8s.io/customresourcedefinitions".to_owned(),
            "ValidatingAdmissionPolicy" => "validatingadmissionpolicies".to_owned(),
            "ConfigMap" => continue,
            kind => kind.to_lowercase() + "s",
        };
        let key = format!("/registry/{resource}/{}", object["metadata"]["name"].as_str().expect("a name"));
        assert!(!rules.copies(key.as_bytes()), "{key}");
    }
}

#[test]
fn a_former_active_can_enable_the_replicator() {
    let applied = documents(&std::fs::read_to_string(pages::path("deploy/sync/rbac.yaml")).expect("a file"));
    let identity =
        |it: &Value| [&it["kind"], &it["metadata"]["namespace"], &it["metadata"]["name"]].map(Value::clone);
    for namespace in ["coffer", "kube-system"] {
        for object in render(&format!("{SYNC} --namespace={namespace}")) {
            assert!(applied.iter().all(|other| identity(other) != identity(&object)), "{object}");
        }
    }
}

#[test]
fn no_default_leaves_out_a_namespace_or_the_standbys_proof() {
    let replicator = |flags: &str| {
        arguments(find(&render(&format!("{SYNC} {flags}")), "Deployment", "coffer-sync")).join(" ")
    };
    assert!(replicator("").contains("--local-namespaces=coffer,kube-system "), "{}", replicator(""));
    assert!(replicator("-n default --set=sync.localNamespaces={default}").contains("=default,kube-system "));

    for (flags, value) in [
        ("--namespace=default", "sync.localNamespaces"),
        ("--set=sync.extraArgs.assume-same-keys=true", "sync.sourceKubeconfigSecretName"),
    ] {
        let rejected = template(&format!("{SYNC} {flags}"));
        assert!(rejected.code == 1 && rejected.stderr.contains(value), "{flags}: {}", rejected.stderr);
    }
}

#[test]
fn an_upgrade_that_would_replicate_the_namespace_default_needs_the_value() {
    let etcd = Etcd::start();
    let home = tempfile::tempdir().expect("a directory");
    let server =
        Coffer::apiserver(quiet, &etcd, &Pki::create(&home.path().join("pki")), &ApiserverOptions::default());
    let upgrade = |flags: &str| {
        let mut helm = Command::new(program("helm"));
        helm.args(["upgrade", "--install", "coffer"]).arg(pages::path(CHART)).args(flags.split_whitespace());
        helm.args([SYNC, "--namespace=coffer", "--create-namespace", "--set=sync.skipFence=true"]);
        helm.arg(
            "--set=createOperator=false,installCRDs=false,webhook.create=false,crds.checkOnUpgrade=false",
        );
        run(helm.env("KUBECONFIG", server.kubeconfig()).env("HOME", home.path()))
    };

    // This was the default of 0.1.2.
    succeeds(upgrade("--set=sync.localNamespaces={default}"));
    let rejected = upgrade("--reset-values");
    assert!(rejected.code == 1 && rejected.stderr.contains("sync.localNamespaces"), "{}", rejected.stderr);

    succeeds(upgrade("--set-json=sync.localNamespaces=[]"));
    succeeds(upgrade("--reset-values"));
}

#[test]
fn a_plans_id_reaches_the_replicator() {
    let objects = render(&format!("{SYNC} --set=sync.approve=42-0123456789abcdef"));
    assert!(
        arguments(find(&objects, "Deployment", "coffer-sync")).contains(&"--approve=42-0123456789abcdef")
    );
    assert!(
        template(&format!("{SYNC} --set=sync.approve=all")).stderr.contains("sync.approve: Does not match")
    );
}

#[test]
fn a_standby_gets_the_fence_and_a_scoped_operator_may_read_the_marker() {
    let objects = render(&format!("{SYNC} --set=scopedRBAC=true"));
    for expected in documents(Rules::FENCE) {
        let found = find(&objects, expected["kind"].as_str().expect("a kind"), "coffer-standby");
        assert_eq!(found["spec"], expected["spec"]);
        assert_eq!(found["metadata"]["annotations"]["helm.sh/resource-policy"], "keep");
    }
    let role = find(&objects, "Role", "coffer-marker");
    assert_eq!(
        [&role["metadata"]["namespace"], &role["rules"][0]["resourceNames"][0]],
        ["kube-public", "etcd-sync"]
    );
}

#[test]
fn the_fence_is_left_out_only_on_request_or_without_its_api() {
    // With `--reuse-values`, a value that the previous chart lacked is null.
    for (flag, expected) in [
        ("--set=sync.skipFence=null", true),
        ("--set=sync.skipFence=true", false),
        ("--kube-version=1.29.0", false),
        ("--api-versions=v1/ConfigMap", false),
    ] {
        let objects = render(&format!("{SYNC} {flag}"));
        assert_eq!(objects.iter().any(|it| it["kind"] == "ValidatingAdmissionPolicy"), expected, "{flag}");
    }
}

#[test]
fn the_operator_and_restarts_idle_on_a_standby() {
    let etcd = Etcd::start();
    let directory = tempfile::tempdir().expect("a directory");
    let pki = Pki::create(&directory.path().join("pki"));
    let server = Coffer::apiserver(quiet, &etcd, &pki, &ApiserverOptions::default());
    let kubectl = server.kubectl();
    kubectl.ok(&["create", "secret", "generic", "db", "-n=default", "--from-literal=a=b"]);
    kubectl.ok(&["create", "deployment", "web", "-n=default", "--image=app"]);
    kubectl.ok(&["annotate", "deployment/web", "-n=default", "secret.reloader.stakater.com/reload=db"]);
    kubectl.ok(&["create", "configmap", "etcd-sync", "-n=kube-public"]);
    let coffer = |line: &str| {
        let mut command = quiet();
        command.args(line.split(' ')).env("KUBECONFIG", server.kubeconfig());
        command
    };
    let rejected = run(&mut coffer("restart secret/db -n default"));
    assert!(rejected.code == 1 && rejected.stderr.contains("is a Standby"), "{}", rejected.stderr);
    succeeds(run(&mut coffer("restart secret/db -n default --dry-run")));

    let flags =
        "operator -vv --install-crds --enable-restarts --restart-delay=1s --metrics-addr=0 --live-addr=0";
    let operator = Process::start("operator", &mut coffer(flags), directory.path());
    for message in ["this cluster is a Standby", "restarts wait"] {
        until(message, || operator.log().contains(message).then_some(()));
    }
    kubectl.ok(&["delete", "configmap", "etcd-sync", "-n=kube-public"]);
    until("the promotion", || operator.log().contains("the controllers resume").then_some(()));
    succeeds(run(&mut coffer("restart secret/db -n default")));
}
