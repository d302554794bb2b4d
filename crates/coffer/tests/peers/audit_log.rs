//! Both servers with an audit log each, and what they have recorded held against each other.

use std::collections::BTreeSet;
use std::path::Path;

use coffer_sim::peers::{ApiserverOptions, Coffer, Etcd, KubeApiserver, Kubectl, Pki, until};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::quiet;
use crate::upstream::recorded;

/// What the administrator writes to ConfigMaps and Secrets, but for the requests that wait for a configuration.
pub(crate) const WRITES: &str = "
- {level: None, namespaces: [marked, marked-limits, marked-m, marked-v]}
- level: Metadata
  users: [admin]
  verbs: [create, update, patch, delete]
  resources: [{resources: [configmaps, secrets]}]
";

/// What one server returned, logged and counted during a scenario.
#[derive(Serialize, Deserialize)]
pub(crate) struct Observed {
    pub(crate) responses: Vec<Value>,
    events: Vec<Value>,
    /// The series that count policy checks.
    metrics: Vec<String>,
}

/// The outcome of one scenario on both servers.
pub(crate) struct Audited {
    pub(crate) coffer: Observed,
    pub(crate) stock: Observed,
    coffer_log: String,
}

impl Audited {
    /// Runs a scenario, which takes a kubeconfig, under the rules of an audit policy.
    pub(crate) fn run(name: &str, rules: &str, scenario: impl Fn(&Path) -> Vec<Value>) -> Self {
        let etcd = Etcd::start();
        let file = |name: &str| etcd.directory().join(name);
        std::fs::write(file("policy"), format!("apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: {rules}"))
            .expect("written");
        let [theirs, ours] = ["stock", "coffer"].map(|log| {
            [
                format!("--audit-policy-file={}", file("policy").display()),
                format!("--audit-log-path={}", file(log).display()),
            ]
        });
        let observe = |kubeconfig: &Path, log: &str| {
            let responses = scenario(kubeconfig);
            let metrics = Kubectl::new(kubeconfig).ok(&["get", "--raw", "/metrics"]);
            let metrics = metrics.lines().filter(|line| line.contains("_policy_check_total{"));
            let events = until("the end of all requests", || events(&file(log)));
            Observed { responses, events, metrics: metrics.map(str::to_owned).collect() }
        };
        let stock = recorded(name, || {
            let server =
                KubeApiserver::start(&etcd, &ApiserverOptions { more: &theirs, ..Default::default() });
            observe(server.kubeconfig(), "stock")
        });
        let options = ApiserverOptions { more: &ours, prefix: Some("/ours"), ..Default::default() };
        let server = Coffer::apiserver(quiet, &etcd, &Pki::create(&file("pki")), &options);
        Self { coffer: observe(server.kubeconfig(), "coffer"), stock, coffer_log: server.log() }
    }

    /// Both logs hold the same events, and so many at least; those of some namespaces are passed over.
    pub(crate) fn compare_events(&self, at_least: usize, but: &[&str]) {
        let [theirs, ours] = [&self.stock, &self.coffer].map(|server| {
            let mut events = server.events.clone();
            events.retain(|event| but.iter().all(|namespace| event["objectRef"]["namespace"] != *namespace));
            events.into_iter().map(comparable).collect()
        });
        compare(&theirs, &ours, at_least);
    }

    /// Both have counted the same in a metric, in so many series at least; those of some policies are passed over.
    pub(crate) fn compare_metric(
        &self,
        name: &str,
        asked: &[crate::requests::Request],
        at_least: usize,
        but: &[&str],
    ) {
        // A change is admitted again when a cache was behind: numbers are certain only where nothing is changed.
        let certain = |line: &str| {
            let policy =
                line.split("policy=\"").nth(1).and_then(|rest| rest.split('"').next()).unwrap_or_default();
            let mut own =
                asked.iter().filter(|(_, path, ..)| path.split(['/', '?']).any(|part| part == policy));
            own.clone().next().is_some() && own.all(|(method, ..)| matches!(*method, "GET" | "POST"))
        };
        let series = |server: &Observed| {
            let lines = server.metrics.iter().map(String::as_str).filter(|line| {
                line.starts_with(name) && but.iter().chain(&["marked"]).all(|policy| !line.contains(policy))
            });
            let lines =
                lines.map(|line| if certain(line) { line } else { line.trim_end_matches(char::is_numeric) });
            lines.map(|line| format!("{:?}", line.split(['{', ',', '}']).collect::<BTreeSet<_>>())).collect()
        };
        compare(&series(&self.stock), &series(&self.coffer), at_least);
    }
}

fn compare(theirs: &BTreeSet<String>, ours: &BTreeSet<String>, at_least: usize) {
    let whose = |line: &String| if ours.contains(line) { "coffer        " } else { "kube-apiserver" };
    let differing: String =
        theirs.symmetric_difference(ours).map(|line| format!("\n{} {line}", whose(line))).collect();
    assert!(differing.is_empty(), "{differing}");
    assert!(at_least <= ours.len(), "only {}", ours.len());
}

/// The events of a log, once each request that has begun has ended.
fn events(log: &Path) -> Option<Vec<Value>> {
    let text = std::fs::read_to_string(log).ok()?;
    let events: Vec<Value> =
        text.lines().map(|line| serde_json::from_str(line).ok()).collect::<Option<_>>()?;
    let count = |stage: &str| events.iter().filter(|event| event["stage"] == stage).count();
    (!events.is_empty() && count("RequestReceived") <= count("ResponseComplete")).then_some(events)
}

/// An event without what only one of the servers records.
fn comparable(mut event: Value) -> String {
    let mut keep = |field: &str, kept: fn(&str) -> bool| {
        let mut members = event[field].as_object().cloned().unwrap_or_default();
        members.retain(|name, _| kept(name));
        event[field] = members.into();
    };
    keep("annotations", |name| !name.starts_with("coffer.dev/") && !name.starts_with("apiserver.latency."));
    keep("responseStatus", |name| matches!(name, "code" | "reason"));
    keep("authenticationMetadata", |name| name != "impersonationConstraint");
    keep("objectRef", |name| !matches!(name, "uid" | "resourceVersion"));
    crate::webhooks::masks().apply(&json!([event["requestURI"], event]).to_string())
}

#[test]
fn requests_are_logged_as_by_kube_apiserver() {
    let rules = "[{level: Metadata, namespaces: [seen], resources: [{resources: [secrets]}]}, {level: Metadata, nonResourceURLs: [/livez/ping]}]";
    let both = Audited::run("audit-requests", rules, |kubeconfig| {
        let kubectl = Kubectl::new(kubeconfig);
        for (command, code) in [
            ("create namespace seen", 0),
            ("-n seen create secret generic a --from-literal=k=marked-value", 0),
            ("-n seen get secret a", 0),
            ("-n seen get secret b", 1),
            ("-n seen get secret a --as=nobody", 1),
            ("get --raw /api/v1/namespaces/seen/secrets?watch=1&timeoutSeconds=1", 0),
            ("get --raw /livez/ping", 0),
            ("-n default get secrets", 0),
        ] {
            assert_eq!(kubectl.run(&command.split(' ').collect::<Vec<_>>()).code, code, "{command}");
        }
        Vec::new()
    });
    both.compare_events(12, &[]);
}

#[test]
fn a_request_that_is_refused_before_authentication_is_logged() {
    let rules = "[{level: Metadata, nonResourceURLs: [/livez/ping]}]";
    let both = Audited::run("audit-rejected", rules, |kubeconfig| {
        assert_eq!(Kubectl::new(kubeconfig).run(&["get", "--raw", "/livez/ping?timeout=x"]).code, 1);
        Vec::new()
    });
    for Observed { events, .. } in [both.stock, both.coffer] {
        assert!(events.iter().any(|event| event["responseStatus"]["code"] == 400), "{events:?}");
    }
}

#[test]
fn s27_s35_the_log_tells_who_vouched_and_no_level_puts_a_body_into_it() {
    let rules = "[{level: RequestResponse, users: [admin], verbs: [create, patch]}]";
    let both = Audited::run("audit-bodies", rules, |kubeconfig| {
        let kubectl = Kubectl::new(kubeconfig);
        kubectl.ok(&["create", "namespace", "seen"]);
        kubectl.ok(&["-n", "seen", "create", "secret", "generic", "a", "--from-literal=k=marked-value"]);
        kubectl.ok(&["-n", "seen", "patch", "secret", "a", "-p", r#"{"stringData":{"l":"marked-value"}}"#]);
        Vec::new()
    });
    let [stock, coffer] = [&both.stock, &both.coffer].map(|server| json!(server.events).to_string());
    for mark in ["marked-value", "bWFya2VkLXZhbHVl"] {
        assert_eq!((stock.contains(mark), coffer.contains(mark)), (true, false));
    }
    assert!(coffer.contains(r#""coffer.dev/authenticator":"client-certificate""#));
    assert!(both.coffer_log.contains("are logged as Metadata"));
}
