//! Runs a scenario on kube-apiserver and Coffer, and compares their audit logs and metrics.

use std::collections::BTreeSet;
use std::path::Path;

use coffer_sim::peers::{ApiserverOptions, Coffer, Etcd, KubeApiserver, Kubectl, Pki, until};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::quiet;
use crate::upstream::recorded;

/// Audit rules that log the administrator's writes to ConfigMaps and Secrets. They omit the namespaces that tests poll
/// while they wait for a configuration to take effect.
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

    /// Asserts that both logs have the same events, and `at_least` that many, outside the namespaces in `except`.
    pub(crate) fn compare_events(&self, at_least: usize, except: &[&str]) {
        let [theirs, ours] = [&self.stock, &self.coffer].map(|server| {
            let mut events = server.events.clone();
            events
                .retain(|event| except.iter().all(|namespace| event["objectRef"]["namespace"] != *namespace));
            events.into_iter().map(comparable).collect()
        });
        compare(&theirs, &ours, at_least);
    }

    /// Asserts that both servers have the same series of the metric `name`, and `at_least` that many. The policies in
    /// `except` are ignored.
    pub(crate) fn compare_metric(
        &self,
        name: &str,
        requests: &[crate::requests::Request],
        at_least: usize,
        except: &[&str],
    ) {
        // An update is admitted again when a cache was stale, so counts are compared only for policies without updates.
        let has_exact_count = |line: &str| {
            let policy =
                line.split("policy=\"").nth(1).and_then(|rest| rest.split('"').next()).unwrap_or_default();
            let mut own =
                requests.iter().filter(|(_, path, ..)| path.split(['/', '?']).any(|part| part == policy));
            own.clone().next().is_some() && own.all(|(method, ..)| matches!(*method, "GET" | "POST"))
        };
        let series = |server: &Observed| {
            let lines = server.metrics.iter().map(String::as_str).filter(|line| {
                line.starts_with(name)
                    && except.iter().chain(&["marked"]).all(|policy| !line.contains(policy))
            });
            let lines =
                lines.map(
                    |line| if has_exact_count(line) { line } else { line.trim_end_matches(char::is_numeric) },
                );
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

/// The events of a log, or `None` while a logged request has not completed.
fn events(log: &Path) -> Option<Vec<Value>> {
    let text = std::fs::read_to_string(log).ok()?;
    let events: Vec<Value> =
        text.lines().map(|line| serde_json::from_str(line).ok()).collect::<Option<_>>()?;
    let count = |stage: &str| events.iter().filter(|event| event["stage"] == stage).count();
    (!events.is_empty() && count("RequestReceived") <= count("ResponseComplete")).then_some(events)
}

/// Renders an event without the fields that differ between the servers.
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
fn the_log_names_the_authenticator_and_has_no_body_at_any_level() {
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
