//! The chart's monitor, with its role on kube-apiserver and its alerts in Prometheus.

use coffer_sim::peers::{KubeApiserver, free_port, request};
use regex::Regex;

use super::*;

const ALONE: &str =
    "--set=monitor.create=true,createOperator=false,installCRDs=false,webhook.create=false,rbac.create=false";

#[test]
fn the_monitor_is_off_by_default_and_alone_can_only_list_and_watch() {
    assert!(!succeeds(template("")).contains("coffer-monitor"));
    for (flags, role) in [("", "ClusterRole"), ("--set=monitor.scopedNamespace=team", "Role")] {
        let objects = render(&format!("{ALONE} {flags}"));
        let kinds: Vec<&str> = objects.iter().filter_map(|object| object["kind"].as_str()).collect();
        assert_eq!(kinds, ["ServiceAccount", role, &format!("{role}Binding"), "Deployment"]);
        let rules = items(&find(&objects, role, "coffer-monitor")["rules"]);
        let own_namespace = json!({"apiGroups": [""], "resources": ["namespaces"], "resourceNames": ["team"], "verbs": ["get"]});
        let is_allowed = |rule: &Value| rule["verbs"] == json!(["list", "watch"]) || *rule == own_namespace;
        assert!(!rules.is_empty() && rules.iter().all(is_allowed));
    }
}

#[test]
fn the_monitor_gets_the_flags_that_limit_what_it_reads() {
    let objects = render(&format!("{ALONE} --set=monitor.scopedNamespace=team,monitor.metadataOnly=true"));
    let flags = arguments(find(&objects, "Deployment", "coffer-monitor"));
    assert!(flags.contains(&"--namespace=team") && flags.contains(&"--metadata-only"), "{flags:?}");
}

/// Applies a release of the monitor, runs its command as its ServiceAccount, and waits until it is ready. Returns the
/// process, its metrics port and the directory of its log.
fn install(server: &KubeApiserver, flags: &str) -> (Process, u16, tempfile::TempDir) {
    let manifests = succeeds(template(&format!("{ALONE} {flags}")));
    server.kubectl().apply(&manifests);
    let objects = documents(&manifests);
    let deployment = objects.iter().find(|object| object["kind"] == "Deployment").expect("a Deployment");
    let account = deployment["spec"]["template"]["spec"]["serviceAccountName"].as_str().expect("a name");
    server.pki().certificate(account, &format!("system:serviceaccount:coffer:{account}"), &[], &[]);

    let metrics = free_port();
    let health = free_port();
    let directory = tempfile::tempdir().expect("a directory");
    let mut command = quiet();
    command.args(arguments(deployment).into_iter().filter(|flag| !flag.contains("-addr=")));
    command
        .args([format!("--metrics-addr=127.0.0.1:{metrics}"), format!("--healthz-addr=127.0.0.1:{health}")]);
    command.env("KUBECONFIG", server.pki().kubeconfig(account, server.url()));
    let mut monitor = Process::start("monitor", &mut command, directory.path());
    monitor.wait_until(|| get(health, "/readyz").is_some());
    (monitor, metrics, directory)
}

/// The body of a GET on a loopback port, if the status is 200.
pub(super) fn get(port: u16, path: &str) -> Option<String> {
    let response = request(&format!("http://127.0.0.1:{port}"), "GET", path, &[], "")?;
    (response.status == 200).then_some(response.body)
}

/// Starts Prometheus with the chart's rules, which wait for one second instead of minutes.
fn prometheus(target: u16) -> (Process, u16, tempfile::TempDir) {
    let port = free_port();
    let directory = tempfile::tempdir().expect("a directory");
    let flags = "--set=serviceMonitor.enabled=true,serviceMonitor.renderMode=alwaysRender,prometheusRule.enabled=true";
    let rules =
        find(&render(&format!("{ALONE} {flags}")), "PrometheusRule", "coffer-monitor")["spec"].to_string();
    let rules = Regex::new(r#""for":"\w+""#).expect("a pattern").replace_all(&rules, r#""for":"1s""#);
    let rules = rules.replace("[5m]", "[3s]");

    // The Prometheus Operator labels a target with its own namespace.
    let targets = json!([{"targets": [format!("127.0.0.1:{target}")], "labels": {"namespace": "coffer"}}]);
    let config = json!({"global": {"scrape_interval": "1s", "evaluation_interval": "1s"}, "rule_files": ["rules.yml"],
        "scrape_configs": [{"job_name": "coffer-monitor-metrics", "static_configs": targets}]});
    std::fs::write(directory.path().join("rules.yml"), rules).expect("written");
    std::fs::write(directory.path().join("prometheus.yml"), config.to_string()).expect("written");

    // `prometheus` is installed next to `promtool`.
    let mut command =
        Command::new(program("promtool").canonicalize().expect("a file").with_file_name("prometheus"));
    command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"]).current_dir(directory.path());
    command.arg(format!("--web.listen-address=127.0.0.1:{port}"));
    (Process::start("prometheus", &mut command, directory.path()), port, directory)
}

/// CI fires the alerts in promtool. `trace::monitor` and `trace::alarms` run the monitor under the chart's roles.
mod long {
    use super::*;

    #[test]
    fn an_unfinished_rotation_fires_an_alert_in_prometheus_until_the_pod_is_replaced() {
        let etcd = Etcd::start();
        let server = KubeApiserver::start(&etcd, &ApiserverOptions::default());
        let kubectl = |line: &str| server.kubectl().ok(&line.split(' ').collect::<Vec<_>>());
        // A missing permission shows only for a kind that is installed.
        kubectl(&format!("create --validate=false -f {}", pages::path("deploy/crds").display()));
        kubectl("create namespace coffer");
        server.kubectl().apply(r#"{"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}}"#);

        let start_pod = || {
            let container = json!({"name": "c", "image": "app", "envFrom": [{"secretRef": {"name": "db"}}]});
            let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web", "namespace": "default"},
            "spec": {"nodeName": "n", "containers": [container]}});
            // The API's times are whole seconds.
            std::thread::sleep(std::time::Duration::from_millis(1100));
            server.kubectl().apply(&pod.to_string());
            let state = json!({"running": {"startedAt": jiff::Timestamp::now().to_string()}});
            let status = json!({"status": {"containerStatuses": [{"name": "c", "state": state}]}});
            kubectl(&format!("-n default patch pod web --subresource=status --type=merge -p {status}"));
        };

        kubectl("-n default create secret generic db --from-literal=a=old");
        start_pod();

        let (mut monitor, metrics, _logs) = install(&server, "");
        let (mut prometheus, port, _data) = prometheus(metrics);
        let (_scoped, scoped_metrics, _scoped_logs) = install(
            &server,
            "--set=fullnameOverride=team,monitor.scopedNamespace=default,monitor.metadataOnly=true",
        );

        let mut expect_alerts = |expected: &[&str]| {
            prometheus.wait_until(|| {
                let query = |query: &str| {
                    let response = get(port, &format!("/api/v1/query?query={query}"))?;
                    Some(items(&serde_json::from_str::<Value>(&response).ok()?["data"]["result"]).to_vec())
                };
                let describe = |alert: &Value| {
                    let labels =
                        ["alertstate", "alertname", "namespace", "secret"].map(|it| &alert["metric"][it]);
                    labels.iter().filter_map(|label| label.as_str()).collect::<Vec<_>>().join(" ")
                };
                // The rules remember an alert for `[3s]`, and would raise it again if the monitor stopped within that time.
                query("up").is_some_and(|targets| !targets.is_empty())
                    && query("last_over_time(ALERTS%5B3s%5D)")
                        .is_some_and(|alerts| alerts.iter().map(describe).eq(expected.iter().copied()))
            });
        };

        expect_alerts(&[]);
        kubectl(r#"-n default patch secret db -p {"stringData":{"a":"new"}}"#);
        expect_alerts(&["firing CofferRotationUnfinished default db"]);
        let stale =
            r#"coffer_monitor_secret_consumers{namespace="default",secret="db",state="possiblyStale"} 1"#;
        until("the scoped monitor", || get(scoped_metrics, "/metrics").filter(|text| text.contains(stale)));

        kubectl("-n default delete pod web --force");
        start_pod();
        expect_alerts(&[]);

        monitor.signal(rustix::process::Signal::TERM);
        assert_eq!(monitor.wait(), 0, "{}", monitor.log());
        expect_alerts(&["firing CofferMonitorIncomplete"]);
    }
}
