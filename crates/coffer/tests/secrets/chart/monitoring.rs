//! The chart's alerts and dashboard.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use coffer_sim::pages;
use coffer_sim::peers::{Coffer, Etcd, Process, program, run, until};
use regex::Regex;
use serde_json::{Value, json};

use super::{CHART, EVERYTHING, documents, find, items, render, succeeds};
use crate::loud;

/// The labels that Prometheus adds.
const TARGET_LABELS: [&str; 2] = ["job", "pod"];

fn promtool(arguments: &[&str]) {
    succeeds(run(Command::new(program("promtool")).args(arguments).current_dir(pages::path(""))));
}

fn file(name: &str) -> String {
    std::fs::read_to_string(pages::path(CHART).join("files").join(name)).expect(name)
}

fn captures<'a>(pattern: &str, text: &'a str) -> Vec<&'a str> {
    Regex::new(pattern)
        .expect("a pattern")
        .captures_iter(text)
        .map(|found| found.extract::<1>().1[0])
        .collect()
}

/// Each expression of the alerts and the dashboard, with the text that shows its labels.
fn expressions() -> Vec<(String, String)> {
    let text = |value: &Value| value.as_str().unwrap_or_default().replace("$__rate_interval", "5m");
    let alerts = documents(&file("alerts.yaml")).remove(0);
    let rules = items(&alerts["groups"]).iter().flat_map(|group| items(&group["rules"]));
    let mut all: Vec<_> = rules.map(|rule| (text(&rule["expr"]), rule["annotations"].to_string())).collect();
    let dashboard: Value = serde_json::from_str(&file("dashboard.json")).expect("JSON");
    let targets = items(&dashboard["panels"]).iter().flat_map(|panel| items(&panel["targets"]));
    all.extend(targets.map(|target| (text(&target["expr"]), text(&target["legendFormat"]))));
    let jobs = text(&dashboard["templating"]["list"][1]["query"]);
    all.extend(captures(r#"=~"(.*)""#, &jobs)[0].split('|').map(|name| (name.to_owned(), String::new())));
    all
}

/// The labels of each metric that the running components register.
fn registered() -> BTreeMap<String, BTreeSet<String>> {
    let source = Etcd::start();
    let target = Etcd::start();
    source.put("/registry/namespaces/a", b"{}");
    let directory = tempfile::tempdir().expect("a directory");
    let start = |name, line: &str| Process::start(name, loud().args(line.split(' ')), directory.path());

    let sites = format!("--source-etcd-servers={} --target-etcd-servers={}", source.url(), target.url());
    let sync = start("sync", &format!("sync run --no-api-server {sites}"));
    let webhook = start(
        "webhook",
        "webhook --bind-address=127.0.0.1 --port=0 --healthz-addr=0 --metrics-addr=0 --cert-dir=none",
    );

    let mut up = Coffer::up(loud, &["--poll-interval=100ms"]);
    succeeds(up.ask(&["keys", "rotate", "--wait", "--no-escrow"]));
    let kubeconfig = up.kubeconfig().display();
    let monitor =
        start("monitor", &format!("monitor --healthz-addr=0 --metrics-addr=0 --kubeconfig={kubeconfig}"));
    until("the monitor", || monitor.log().contains("the monitor watches").then_some(()));
    let restarter =
        start("restarter", &format!("restarter --healthz-addr=0 --metrics-addr=0 --kubeconfig={kubeconfig}"));
    until("the restarter", || restarter.log().contains("restarts are watching").then_some(()));

    up.end();
    until("the replicator", || sync.log().contains("Start Sync update").then_some(()));
    until("the webhook", || webhook.log().contains("the webhook listens").then_some(()));

    let log = [up.log(), sync.log(), webhook.log(), monitor.log(), restarter.log()].concat();
    let line = Regex::new(r#"registered a metric name="(\w+)" .* labels="(.*)" help="#).expect("a pattern");
    let labels = |text: &str| text.split(", ").map(str::to_owned).collect();
    line.captures_iter(&log).map(|found| (found[1].to_owned(), labels(&found[2]))).collect()
}

#[test]
fn every_metric_and_label_of_the_alerts_and_the_dashboard_exists() {
    let mut registered = registered();
    registered.insert("up".to_owned(), BTreeSet::new());
    let noise = Regex::new(r#"ALERTS\{.*?\}|"[^"]*"|\[\w+\]|\w+\(|\w+ by |\bor |\band on \(.*?\)"#)
        .expect("a pattern");
    let expressions = expressions();
    assert!(30 < expressions.len());
    for (expression, shown) in &expressions {
        // The metric after `unless on ()` shares no label with the others.
        let whole: &str = expression;
        let (expression, exception) = whole.split_once(" unless on () ").unwrap_or((whole, "up"));
        assert!(registered.contains_key(exception.split('{').next().unwrap_or_default()), "{whole}");

        // What remains are the names of metrics and labels.
        let names = noise.replace_all(expression, " ");
        let mut names = captures(r"\b([a-z_]\w*)", &names);
        names.extend(captures(r"\{\{ ?(?:\$labels\.)?(\w+)", shown));
        let (metrics, labels): (Vec<_>, Vec<_>) =
            names.into_iter().partition(|name| registered.contains_key(*name));
        assert!(!metrics.is_empty(), "{expression} has no known metric");
        for label in labels {
            assert!(
                TARGET_LABELS.contains(&label) || metrics.iter().all(|it| registered[*it].contains(label)),
                "{label} in {expression}"
            );
        }
    }
}

#[test]
fn promtool_accepts_the_alerts_and_the_dashboards_queries() {
    let queries: Vec<Value> = (expressions().into_iter().enumerate())
        .map(|(index, (expression, _))| json!({"record": format!("query:{index}"), "expr": expression}))
        .collect();
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, json!({"groups": [{"name": "queries", "rules": queries}]}).to_string())
        .expect("written");
    promtool(&["check", "rules", &format!("{CHART}/files/alerts.yaml"), &file.path().to_string_lossy()]);
}

#[test]
fn alerts_fire_on_failures_and_not_on_a_healthy_release() {
    promtool(&["test", "rules", "crates/coffer/tests/secrets/chart/alerts.yaml"]);
}

#[test]
fn each_alert_selects_a_job_of_its_release() {
    let objects = render(&format!("{EVERYTHING} --set=fullnameOverride={}", "long".repeat(15)));
    let of_kind = |kind: &'static str| objects.iter().filter(move |object| object["kind"] == kind);
    let groups = of_kind("PrometheusRule").flat_map(|rule| items(&rule["spec"]["groups"]));
    let rules: Vec<&Value> = groups.flat_map(|group| items(&group["rules"])).collect();
    assert_eq!(rules.len(), file("alerts.yaml").matches("- alert:").count());
    for rule in rules {
        let job = captures(r#"job="(.*?)""#, rule["expr"].as_str().expect("an expression"))[0];
        let service = find(&objects, "Service", job);
        let monitor = find(&objects, "ServiceMonitor", job);
        let selector = monitor["spec"]["selector"]["matchLabels"].as_object().expect("labels");
        let selected = of_kind("Service")
            .filter(|it| selector.iter().all(|(key, value)| it["metadata"]["labels"][key] == *value));
        assert_eq!(selected.collect::<Vec<_>>(), [service]);
        assert_eq!(monitor["spec"]["endpoints"][0]["port"], service["spec"]["ports"][0]["name"]);
        assert!(job.len() <= 63, "{job}");
    }
}
