//! The Helm chart and the systemd unit. `cargo xtask conformance install` runs the chart with containers.

mod isolation;
mod keys_agent;
mod monitor;
mod monitoring;
mod newer;
mod pair;
mod restarter;
mod runbooks;
mod schemas;
mod swap;
mod wrapper;

use std::process::Command;

use coffer_operator::crd;
use coffer_sim::pages;
use coffer_sim::peers::chart::{CHART, arguments, documents, find, helm, items, render, succeeds, template};
use coffer_sim::peers::{ApiserverOptions, Coffer, Etcd, Output, Pki, Process, program, run, until};
use serde_json::{Value, json};

use crate::quiet;

const EVERYTHING: &str = "--values=crates/coffer/tests/secrets/chart/everything.yaml";

#[test]
fn the_chart_passes_lint_and_has_the_binarys_version() {
    succeeds(helm(&format!("lint --strict {CHART}")));
    succeeds(helm(&format!("lint --strict {CHART} {EVERYTHING}")));
    let chart = &documents(&succeeds(helm(&format!("show chart {CHART}"))))[0];
    assert_eq!([&chart["version"], &chart["appVersion"]], [env!("CARGO_PKG_VERSION"); 2]);
}

#[test]
fn the_values_for_each_platform_take_effect() {
    let pods = |platform: &str| {
        let others = "strictValues=true,monitor.create=true,restarter.create=true";
        let mut objects = render(&format!("--values=deploy/platforms/{platform}.yaml --set={others}"));
        objects.retain(|it| it["kind"] == "Deployment");
        assert_eq!(objects.len(), 5);
        objects.into_iter().map(|it| it["spec"]["template"]["spec"].to_string())
    };
    assert!(pods("openshift").all(|it| !it.contains("runAsUser") && !it.contains("fsGroup")));
    assert!(pods("fargate").all(|it| !it.contains("10250")));
    assert!(pods("autopilot").all(|it| it.contains("requests")));
}

#[test]
fn each_pod_requests_cpu_and_memory_unless_its_values_have_resources() {
    let resources = |objects: &[Value], name: &str| {
        find(objects, "Deployment", name)["spec"]["template"]["spec"]["containers"][0]["resources"].clone()
    };
    let objects = render("--set=monitor.create=true,restarter.create=true");
    assert_eq!(resources(&objects, "coffer"), json!({"requests": {"cpu": "100m", "memory": "128Mi"}}));
    for name in ["coffer-webhook", "coffer-cert-controller", "coffer-monitor", "coffer-restarter"] {
        assert_eq!(
            resources(&objects, name),
            json!({"requests": {"cpu": "25m", "memory": "64Mi"}}),
            "{name}"
        );
    }

    let limited = render("--set=resources.limits.memory=96Mi");
    assert_eq!(resources(&limited, "coffer"), json!({"limits": {"memory": "96Mi"}}));
}

#[test]
fn the_operator_gets_the_reference_table() {
    let objects =
        render("--set=rotations.namespaces={shop},rotations.referenceTable.skip[0].group=example.com");
    assert_eq!(
        find(&objects, "ConfigMap", "coffer-references")["data"]["table.yaml"],
        "skip:\n- group: example.com"
    );
    let operator = find(&objects, "Deployment", "coffer");
    assert!(arguments(operator).contains(&"--rotation-reference-table=/etc/coffer/references/table.yaml"));
    let pod = &operator["spec"]["template"];
    assert_eq!(pod["spec"]["volumes"][0]["configMap"]["name"], "coffer-references");
    assert!(pod["metadata"]["annotations"]["checksum/references"].is_string());
}

#[test]
fn the_plain_manifests_are_current() {
    let committed = std::fs::read_to_string(pages::path("deploy/manifests/coffer.yaml")).expect("a file");
    let (_, manifests) = committed.split_once('\n').expect("a header");
    assert!(manifests == succeeds(template("")), "deploy/manifests is stale: run cargo xtask generate");
}

#[test]
fn the_packaged_chart_has_the_operators_crds_and_keeps_them() {
    let directory = tempfile::tempdir().expect("a directory");
    succeeds(helm(&format!("package {CHART} --destination={}", directory.path().display())));
    let package = directory.path().join(concat!("coffer-", env!("CARGO_PKG_VERSION"), ".tgz"));
    for (v1beta1, expected) in [(false, crd::all()), (true, crd::all_serving_v1beta1())] {
        let values =
            format!("crds.unsafeServeV1Beta1={v1beta1},crds.annotations.helm\\.sh/resource-policy=delete");
        let objects = documents(&succeeds(helm(&format!("template {} --set={values}", package.display()))));
        for expected in expected {
            let name = expected["metadata"]["name"].as_str().expect("a name");
            let found = find(&objects, "CustomResourceDefinition", name);
            assert!(found["spec"] == expected["spec"], "{name} differs");
            assert_eq!(found["metadata"]["annotations"]["helm.sh/resource-policy"], "keep");
        }
    }
}

#[test]
fn bad_values_are_rejected_with_their_name() {
    for (values, message) in [
        ("replicas=2,strictValues=true", "have no effect: replicas"),
        ("webhook.securityContex.runAsUser=1,strictValues=true", "have no effect: webhook.securityContex"),
        ("certController.podDisruptionBudget.enabled=yes", "certController.podDisruptionBudget.enabled"),
        ("webhook.failurePolicy=ignore", "webhook.failurePolicy must be one of"),
        ("storeRequeueInterval=1d", "storeRequeueInterval: Does not match"),
        ("concurrent=0", "concurrent: Must be greater than or equal to 1"),
        ("extraArgs.--concurrent=1", "extraArgs"),
        ("extendedMetricLabels=true,strictValues=true", "have no effect: extendedMetricLabels"),
        ("image.repository=example.com/external-secrets/external-secrets", "name Coffer's image"),
        ("tls.minVersion=1.1", "tls.minVersion must be one of"),
        ("scopedNamespace=team", "set scopedRBAC=true"),
        ("replicaCount=2,leaderElect=false,strictValues=true", "have no effect: leaderElect"),
        ("replicaCount=2,leaderElect=false,rbac.create=false", "needs leaderElect"),
        ("processPushSecret=false", "processClusterPushSecret needs processPushSecret"),
        ("metrics.listen.auth.enabled=true", "needs metrics.listen.secure"),
        ("notifications.enabled=true", "notifications.tokenSecretName is required"),
        ("serviceMonitor.enabled=true,serviceMonitor.renderMode=failIfMissing", "does not serve monitoring"),
        (
            "prometheusRule.enabled=true,serviceMonitor.renderMode=alwaysRender",
            "needs serviceMonitor.enabled",
        ),
        ("networkPolicy.enabled=true", "list its destinations in networkPolicy.egress"),
        ("resources.limit.memory=1Gi", "Additional property limit is not allowed"),
        ("monitor.metadataonly=true", "Additional property metadataonly is not allowed"),
        ("restarter.create=true,restarts.enabled=true", "set only one of them"),
        ("restarts.maxParallel=-1", "restarts.maxParallel: Must be greater than or equal to 0"),
        ("restarts.alerts.format=slack", "restarts.alerts.format must be one of"),
        ("keyAgent.create=true", "keyAgent.config is required"),
        ("keyAgent.create=true,keyAgent.config=/encryption.yaml", "keyAgent.config: Does not match"),
        ("sync.create=true", "sync.source.servers and sync.target.servers are required"),
    ] {
        let output = template(&format!("--set={values}"));
        assert!(output.code == 1 && output.stderr.contains(message), "{values}: {}", output.stderr);
    }
}

#[test]
fn every_container_has_valid_arguments_and_probes() {
    let eso = program("external-secrets-chart").join("values.yaml");
    let eso = format!("--values={} --set=global.repository=coffer", eso.display());
    // `--help` comes last, so the parser reads every argument before it.
    let parse = |arguments: &[&str]| run(quiet().args(arguments).arg("--help"));
    assert_eq!(parse(&["operator", "--concurrent=many"]).code, 2);

    let restarter =
        format!("{EVERYTHING} --set=restarts.enabled=false,restarter.create=true --set=extraArgs=null");
    for (flags, count) in [
        ("", 3),
        (EVERYTHING, 7),
        (restarter.as_str(), 8),
        (eso.as_str(), 3),
        ("--set=scopedRBAC=true,webhook.create=false", 1),
    ] {
        let mut workloads = render(flags);
        workloads.retain(|object| object["spec"]["template"].is_object());
        assert_eq!(workloads.len(), count, "{flags}");
        for workload in &workloads {
            succeeds(parse(&arguments(workload)));
            let container = &workload["spec"]["template"]["spec"]["containers"][0];
            for probe in ["livenessProbe", "readinessProbe"] {
                let name = &container[probe]["httpGet"]["port"];
                let port = items(&container["ports"]).iter().find(|port| port["name"] == *name).expect(probe);
                let address = format!("=:{}", port["containerPort"]);
                assert!(arguments(workload).iter().any(|flag| flag.ends_with(&address)), "{container}");
            }
        }
    }
}

#[test]
fn a_blank_value_equals_an_empty_one() {
    fn blanks(values: &Value) -> Option<Value> {
        if [json!(""), json!([]), json!({})].contains(values) {
            return Some(Value::Null);
        }
        // The value of a node's label may be empty.
        let members = values.as_object()?.iter().filter(|(name, _)| !name.starts_with("node-role"));
        Some(members.filter_map(|(name, value)| Some((name.clone(), blanks(value)?))).collect())
    }

    let defaults = documents(&succeeds(helm(&format!("show values {CHART}")))).remove(0);
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, blanks(&defaults).expect("an object").to_string()).expect("written");
    for flags in ["--set=installCRDs=true", EVERYTHING] {
        let blank = succeeds(template(&format!("--values={} {flags}", file.path().display())));
        assert!(blank == succeeds(template(flags)), "{flags}");
    }
}

#[test]
fn null_is_accepted_for_each_of_esos_values() {
    /// Replaces each value at `depth` with null.
    fn nulls(values: &Value, depth: usize) -> Option<Value> {
        let Some(depth) = depth.checked_sub(1) else { return Some(Value::Null) };
        let members = values.as_object()?.iter().filter(|(name, _)| *name != "create");
        Some(members.filter_map(|(name, value)| Some((name.clone(), nulls(value, depth)?))).collect())
    }

    let eso = std::fs::read_to_string(program("external-secrets-chart").join("values.yaml")).expect("a file");
    let eso = documents(&eso).remove(0);
    let file = tempfile::NamedTempFile::new().expect("a file");
    for depth in 1..=4 {
        std::fs::write(&file, nulls(&eso, depth).expect("an object").to_string()).expect("written");
        let objects = render(&format!("--values={}", file.path().display()));
        let webhook = find(&objects, "Deployment", "coffer-webhook");
        assert_eq!([&webhook["spec"]["replicas"], &webhook["spec"]["revisionHistoryLimit"]], [1, 10]);
        assert!(arguments(webhook).contains(&"--port=10250"), "{webhook}");
        assert_eq!(webhook["spec"]["template"]["spec"]["automountServiceAccountToken"], false);
    }
}

#[test]
fn values_reach_the_pod() {
    const ARGUMENTS: &str = "/containers/0/args";
    for (values, name, pointer, expected) in [
        ("image.repository=r,image.tag=t", "coffer-webhook", "/containers/0/image", json!("r:t")),
        ("image.tag=t,webhook.image.tag=u", "coffer-webhook", "/containers/0/image", json!("coffer:u")),
        ("image.tag=20261225", "coffer", "/containers/0/image", json!("coffer:20261225")),
        ("securityContext.runAsUser=null", "coffer", "/containers/0/securityContext/runAsUser", Value::Null),
        ("global.nodeSelector.a=b", "coffer-webhook", "/nodeSelector", json!({"a": "b"})),
        ("global.nodeSelector.a=b,nodeSelector.c=d", "coffer", "/nodeSelector", json!({"c": "d"})),
        ("hostUsers=false", "coffer", "/hostUsers", json!(false)),
        ("podSecurityContext.fsGroup=7", "coffer", "/securityContext", json!({"fsGroup": 7})),
        (
            "securityContext.runAsUser=7",
            "coffer-webhook",
            "/containers/0/securityContext/runAsUser",
            json!(65532),
        ),
        (
            "global.compatibility.openshift.adaptSecurityContext=force",
            "coffer",
            "/containers/0/securityContext/runAsUser",
            Value::Null,
        ),
        (
            "serviceAccount.create=false,serviceAccount.name=own",
            "coffer",
            "/serviceAccountName",
            json!("own"),
        ),
        ("serviceAccount.automount=false", "coffer", "/automountServiceAccountToken", json!(false)),
        ("concurrent=1", "coffer-webhook", "/automountServiceAccountToken", json!(false)),
        ("extraArgs.enable-flood-gate=false", "coffer", ARGUMENTS, json!("--enable-flood-gate=false")),
        (
            "restarter.create=true,trustedNamespaces={a,b}",
            "coffer-restarter",
            ARGUMENTS,
            json!("--trusted-namespaces=a,b"),
        ),
        ("tls.minVersion=1.3", "coffer-cert-controller", ARGUMENTS, json!("--tls-min-version=1.3")),
        (
            "tls.curvePreferences={X25519},webhook.tls.curvePreferences={P256,P384}",
            "coffer-webhook",
            ARGUMENTS,
            json!("--tls-curve-preferences=P256,P384"),
        ),
        ("concurrent=1", "coffer-webhook", "/containers/0/lifecycle/preStop/sleep/seconds", json!(10)),
        ("webhook.lifecycle=null", "coffer-webhook", "/containers/0/lifecycle", Value::Null),
        (
            "webhook.lifecycle.preStop.httpGet.port=1",
            "coffer-webhook",
            "/containers/0/lifecycle/preStop",
            json!({"httpGet": {"port": 1}}),
        ),
        (
            "webhook.terminationGracePeriodSeconds=0",
            "coffer-webhook",
            "/terminationGracePeriodSeconds",
            json!(0),
        ),
        ("scopedRBAC=true,scopedNamespace=team", "coffer", ARGUMENTS, json!("--namespace=team")),
    ] {
        let objects = render(&format!("--set={values}"));
        let pod = &find(&objects, "Deployment", name)["spec"]["template"]["spec"];
        let found = pod.pointer(pointer).unwrap_or(&Value::Null);
        assert!(*found == expected || items(found).contains(&expected), "{values}: {found}");
    }
}

#[test]
fn users_may_read_rotations_but_not_write_them() {
    let objects = render("");
    let verbs = |role: &str| -> Value {
        let rules = items(&find(&objects, "ClusterRole", role)["rules"]).iter();
        rules.filter(|rule| rule["apiGroups"][0] == "coffer.dev").map(|rule| rule["verbs"].clone()).collect()
    };
    assert_eq!(verbs("coffer-view"), json!([["get", "list", "watch"]]));
    assert_eq!(verbs("coffer-edit"), json!([]));
}

#[test]
fn no_built_in_role_may_write_a_store_or_a_generator() {
    let objects = render("");
    let writable = |role: &Value| -> Vec<Value> {
        let rules =
            items(&role["rules"]).iter().filter(|rule| rule["verbs"] != json!(["get", "list", "watch"]));
        rules.flat_map(|rule| items(&rule["resources"]).to_vec()).collect()
    };
    let aggregated =
        objects.iter().filter(|it| it["metadata"]["labels"].to_string().contains("aggregate-to"));
    assert_eq!(Vec::from_iter(aggregated.flat_map(writable)), ["externalsecrets", "pushsecrets"]);

    let of_admin = writable(find(&objects, "ClusterRole", "coffer-platform-admin"));
    for resource in ["secretstores", "clusterexternalsecrets", "stssessiontokens", "databaselogins"] {
        assert!(of_admin.contains(&resource.into()), "{resource}");
    }
}

#[test]
fn the_operator_syncs_under_a_narrow_role() {
    const OBJECTS: &str =
        "apiVersion: external-secrets.io/v1\nkind: SecretStore\nmetadata: {name: s, namespace: coffer}
spec: {provider: {fake: {data: [{key: k, value: v}]}}}\n---
apiVersion: external-secrets.io/v1\nkind: ExternalSecret\nmetadata: {name: e, namespace: coffer}
spec: {secretStoreRef: {name: s}, data: [{secretKey: k, remoteRef: {key: k}}]}";
    const APPLY: [&str; 4] = ["apply", "--server-side", "--validate=false", "-f-"];
    for values in ["scopedRBAC=true", "processClusterStore=false"] {
        let etcd = Etcd::start();
        let directory = tempfile::tempdir().expect("a directory");
        let pki = Pki::create(&directory.path().join("pki"));
        let server = Coffer::apiserver(quiet, &etcd, &pki, &ApiserverOptions::default());
        let kubectl = server.kubectl();
        kubectl.ok(&["create", "--validate=false", "-f", &pages::path("deploy/crds").to_string_lossy()]);
        kubectl.ok(&["create", "namespace", "coffer"]);

        let flags = format!(
            "--set={values},webhook.create=false,leaderElect=false --show-only=templates/operator.yaml"
        );
        let manifests = succeeds(template(&flags));
        succeeds(kubectl.run_with_input(&APPLY, &manifests));
        until("the CRDs", || (kubectl.run_with_input(&APPLY, OBJECTS).code == 0).then_some(()));

        pki.certificate("operator", "system:serviceaccount:coffer:coffer", &[], &[]);
        let admin = std::fs::read_to_string(server.kubeconfig()).expect("a kubeconfig");
        let kubeconfig = directory.path().join("kubeconfig");
        assert!(admin.contains("/admin."));
        std::fs::write(&kubeconfig, admin.replace("/admin.", "/operator.")).expect("written");

        let mut command = quiet();
        command.args(arguments(find(&documents(&manifests), "Deployment", "coffer")));
        command.args(["--metrics-addr=0", "--live-addr=0"]).env("KUBECONFIG", kubeconfig);
        let api = kubectl.api();
        Process::start("operator", &mut command, directory.path()).wait_until(|| {
            let object = api.object("/apis/external-secrets.io/v1/namespaces/coffer/externalsecrets/e");
            object.is_some_and(|it| it["status"]["conditions"][0]["status"] == "True")
        });
    }
}

#[test]
fn the_systemd_units_command_starts() {
    let unit = std::fs::read_to_string(pages::path("deploy/systemd/coffer.service")).expect("the unit");
    let directory = tempfile::tempdir().expect("a directory");
    let line = unit
        .lines()
        .find_map(|line| line.strip_prefix("ExecStart=/usr/local/bin/coffer "))
        .expect("a command");
    let line = line.replace("%S", &directory.path().to_string_lossy());
    let mut process =
        Process::start("up", quiet().args(line.split(' ')).arg("--listen=127.0.0.1:0"), directory.path());
    until("its kubeconfig", || process.log().contains("/coffer/kubeconfig").then_some(()));
    process.signal(rustix::process::Signal::TERM);
    assert_eq!(process.wait(), 0, "{}", process.log());
}
