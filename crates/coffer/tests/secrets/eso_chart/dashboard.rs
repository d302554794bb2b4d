//! The queries of ESO's dashboard in Prometheus, and the fields of ESO's log.

use super::*;

/// Queries that alerts on controllers commonly use, besides those of the dashboard.
const ALERTS: [&str; 13] = [
    r#"controller_runtime_max_concurrent_reconciles{controller="clusterexternalsecret"} == 1"#,
    r#"controller_runtime_reconcile_errors_total{controller="clustersecretstore"} > 0"#,
    r#"leader_election_master_status{name="external-secrets-controller"} == 1"#,
    r#"rest_client_requests_total{code="200", method="GET"} > 0"#,
    r#"workqueue_adds_total{name="externalsecret"} > workqueue_retries_total > 0"#,
    r#"workqueue_queue_duration_seconds_bucket{le="9.999999999999999e-06"}"#,
    "workqueue_work_duration_seconds_sum > 0",
    "workqueue_unfinished_work_seconds",
    "process_cpu_seconds_total > 0",
    "1e6 < process_resident_memory_bytes < process_virtual_memory_bytes",
    "abs(time() - process_start_time_seconds) < 3600",
    "process_open_fds > 3",
    "process_open_fds < process_max_fds",
];

/// The queries that the dashboard of ESO 2.9 has in addition to those of the installed chart.
const TOTALS: [&str; 2] = [
    r#"sum(rate(controller_runtime_reconcile_time_seconds_bucket{controller="externalsecret"}[1m])) by (le) > 0"#,
    r#"sum(externalsecret_status_condition{status="False", condition="Ready"}) > 0"#,
];

/// The panels that show a failing ExternalSecret, by the start of their titles.
const ERROR_PANELS: [&str; 3] =
    ["ExternalSecret error rate", "ExternalSecret sync call errors", "Not Ready ExternalSecrets"];

#[test]
fn every_panel_has_data_and_errors_rise_only_with_a_failure() {
    let etcd = Etcd::start();
    let release = Release::install(KubeApiserver::start_with_roles(&etcd, &ApiserverOptions::default()));
    let port = format!("--port={}", release.port);
    let directory = format!("--cert-dir={}", release.path("").display());
    let _controller = release.start(CERTCONTROLLER, &[]);
    release.mount_certificates();
    let webhook = release.start(WEBHOOK, &["--bind-address=127.0.0.1", &port, &directory]);
    let operator = release.start(OPERATOR, &["--zap-time-encoding=rfc3339"]);
    let prometheus = Prometheus::start(&release, [(OPERATOR, &operator), (WEBHOOK, &webhook)]);

    valid_objects_sync(&release);
    let reconciles = |result: &str| {
        format!(r#"controller_runtime_reconcile_total{{controller="externalsecret", result="{result}"}}"#)
    };
    until("a reconcile", || prometheus.has(&format!("{} > 0", reconciles("requeue_after"))).then_some(()));
    assert!(prometheus.has(&format!("{} == 0", reconciles("error"))), "{}", operator.process.log());

    let path = program("external-secrets-chart").join("files/monitoring/grafana-dashboard.json");
    let panels = queries(&std::fs::read_to_string(path).expect("a file").parse().expect("JSON"), "");
    assert!(24 <= panels.len());
    let risen = ERROR_PANELS.map(|start| {
        let (_, query) = panels.iter().find(|(title, _)| title.starts_with(start)).expect(start);
        format!("({query}) > 0")
    });
    // A rate needs two samples.
    let sampled = format!("rate({}[1m]) == 0", reconciles("error"));
    until("a rate without an error", || prometheus.has(&sampled).then_some(()));
    assert_eq!(risen.iter().find(|query| prometheus.has(query)), None);

    failing_objects().iter().for_each(|object| release.apply(object));
    let mut empty = Vec::from_iter(panels.into_iter().map(|(_, query)| query).chain(risen));
    empty.extend(TOTALS.into_iter().chain(ALERTS).map(str::to_owned));
    let mut rounds = 0;
    while !empty.is_empty() {
        rounds += 1;
        assert!(rounds < 300, "no data for {empty:#?}");
        // A rate needs new requests and failures.
        let mark = format!("round={rounds}");
        release.kubectl.run(&["annotate", "--overwrite", "externalsecret/absent", &mark]);
        release.patch("clusterexternalsecret/db", &json!({"spec": {"refreshTime": format!("{rounds}m")}}));
        empty.retain(|query| !prometheus.has(query));
        std::thread::sleep(std::time::Duration::from_millis(200));
    }

    let log = operator.process.log();
    let lines: Vec<Value> = log.lines().filter_map(|line| line.parse().ok()).collect();
    for (kind, namespace, name) in [
        ("ExternalSecret", json!("default"), "absent"),
        ("SecretStore", json!("default"), "locked"),
        ("ClusterSecretStore", Value::Null, "locked"),
        ("PushSecret", json!("default"), "db"),
    ] {
        let line = lines.iter().find(|line| line["controllerKind"] == kind && line["error"].is_string());
        let line = line.unwrap_or_else(|| panic!("no failure of a {kind} in {log}"));
        assert_eq!([&line["namespace"], &line["name"]], [&namespace, &json!(name)], "{line}");
        assert_eq!([&line["level"], &line["logger"]], ["warn", &format!("controllers.{kind}")]);
        assert!(
            line["msg"].is_string() && line["ts"].as_str().is_some_and(|time| time.len() == 20),
            "{line}"
        );
    }
}

/// A failing object of each kind that has an error panel.
fn failing_objects() -> [Value; 5] {
    let named = |name: &str, mut object: Value| {
        object["metadata"]["name"] = name.into();
        object
    };
    let auth = json!({"tokenSecretRef": {"name": "absent", "key": "token", "namespace": "default"}});
    let locked =
        json!({"provider": {"vault": {"server": format!("http://127.0.0.1:{}", free_port()), "auth": auth}}});
    let absent = json!({"secretStoreRef": {"name": "db"}, "data": [{"secretKey": "k", "remoteRef": {"key": "absent"}}]});
    let push = json!({"secretStoreRefs": [{"name": "db"}], "selector": {"secret": {"name": "absent"}},
        "data": [{"match": {"secretKey": "k", "remoteRef": {"remoteKey": "k"}}}]});
    [
        named("locked", object("v1", "SecretStore", &locked)),
        named("locked", object("v1", "ClusterSecretStore", &locked)),
        named("absent", object("v1", "ExternalSecret", &absent)),
        // Its child's name is taken.
        object(
            "v1",
            "ClusterExternalSecret",
            &json!({"namespaces": ["default"], "externalSecretSpec": absent}),
        ),
        object("v1alpha1", "PushSecret", &push),
    ]
}

/// Each query with the title of its panel.
fn queries(dashboard: &Value, title: &str) -> Vec<(String, String)> {
    let title = dashboard["title"].as_str().unwrap_or(title);
    match dashboard {
        Value::Object(members) if let Some(Value::String(query)) = members.get("expr") => {
            let query = query.replace("$controller", "externalsecret").replace("$__rate_interval", "1m");
            vec![(title.to_owned(), query)]
        }
        Value::Object(members) => members.values().flat_map(|member| queries(member, title)).collect(),
        Value::Array(items) => items.iter().flat_map(|item| queries(item, title)).collect(),
        _ => Vec::new(),
    }
}

struct Prometheus {
    _process: Process,
    url: String,
}

impl Prometheus {
    /// Labels each target as the Prometheus Operator does.
    fn start(release: &Release, pods: [(&str, &Pod); 2]) -> Self {
        let targets = pods.map(|(name, pod)| {
            json!({"targets": [pod.metrics.trim_start_matches("https://")], "labels": {"service": format!("{name}-metrics")}})
        });
        let config = json!({"global": {"scrape_interval": "1s"}, "scrape_configs": [{"job_name": "j", "static_configs": targets}]});
        std::fs::write(release.path("prometheus.yml"), config.to_string()).expect("written");
        let address = format!("127.0.0.1:{}", free_port());
        let mut command =
            Command::new(program("promtool").canonicalize().expect("a file").with_file_name("prometheus"));
        command.args([
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=data",
            "--web.listen-address",
            &address,
        ]);
        let process = Process::start("prometheus", command.current_dir(release.path("")), &release.path(""));
        Self { _process: process, url: format!("http://{address}") }
    }

    /// Whether the query returns a number.
    fn has(&self, query: &str) -> bool {
        let query: String = query.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let response = request(&self.url, "GET", &format!("/api/v1/query?query={query}"), &[], "");
        let response: Value = response.and_then(|response| response.body.parse().ok()).unwrap_or_default();
        response["data"]["result"].as_array().into_iter().flatten().any(|series| series["value"][1] != "NaN")
    }
}
