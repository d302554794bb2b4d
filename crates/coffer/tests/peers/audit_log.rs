//! Both servers with an audit log each, and what they have recorded held against each other.

use std::collections::BTreeSet;
use std::path::Path;

use coffer_sim::peers::{ApiserverOptions, Coffer, Etcd, KubeApiserver, Kubectl, Pki, until};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::quiet;

/// What the administrator writes to ConfigMaps and Secrets, but for the requests that wait for a configuration.
pub(crate) const WRITES: &str = "
- {level: None, namespaces: [marked, marked-limits, marked-m, marked-v]}
- level: Metadata
  users: [admin]
  verbs: [create, update, patch, delete]
  resources: [{resources: [configmaps, secrets]}]
";

/// Two servers on one etcd.
pub(crate) struct Audited {
    pub(crate) coffer: Coffer,
    pub(crate) stock: KubeApiserver,
    _etcd: Etcd,
    directory: TempDir,
}

impl Audited {
    /// With the rules of an audit policy.
    pub(crate) fn start(rules: &str) -> Self {
        let (directory, etcd) = (tempfile::tempdir().expect("a directory"), Etcd::start());
        let policy = directory.path().join("policy.yaml");
        std::fs::write(&policy, format!("apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: {rules}"))
            .expect("written");
        let [theirs, ours] = ["stock", "coffer"].map(|name| {
            [
                format!("--audit-policy-file={}", policy.display()),
                format!("--audit-log-path={}", directory.path().join(name).display()),
            ]
        });
        let stock = KubeApiserver::start(&etcd, &ApiserverOptions { more: &theirs, ..Default::default() });
        let options = ApiserverOptions { more: &ours, prefix: Some("/ours"), ..Default::default() };
        let coffer = Coffer::apiserver(quiet, &etcd, &Pki::create(&directory.path().join("pki")), &options);
        Self { coffer, stock, _etcd: etcd, directory }
    }

    /// Both logs hold the same events, and so many at least; those of some namespaces are passed over.
    pub(crate) fn compare_events(&self, at_least: usize, but: &[&str]) {
        let [theirs, ours] = ["stock", "coffer"].map(|name| {
            let mut events = until("the end of all requests", || events(&self.directory.path().join(name)));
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
        let series = |kubectl: Kubectl| {
            let text = kubectl.ok(&["get", "--raw", "/metrics"]);
            let lines = text.lines().filter(|line| {
                line.starts_with(name) && but.iter().chain(&["marked"]).all(|policy| !line.contains(policy))
            });
            let lines =
                lines.map(|line| if certain(line) { line } else { line.trim_end_matches(char::is_numeric) });
            lines.map(|line| format!("{:?}", line.split(['{', ',', '}']).collect::<BTreeSet<_>>())).collect()
        };
        compare(&series(self.stock.kubectl()), &series(self.coffer.kubectl()), at_least);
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
    (count("RequestReceived") == count("ResponseComplete")).then_some(events)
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
    let both = Audited::start(rules);
    for kubectl in [both.stock.kubectl(), both.coffer.kubectl()] {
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
    }
    both.compare_events(12, &[]);
}

#[test]
fn a_request_that_is_refused_before_authentication_is_logged() {
    let both = Audited::start("[{level: Metadata, nonResourceURLs: [/livez/ping]}]");
    for (name, kubectl) in [("stock", both.stock.kubectl()), ("coffer", both.coffer.kubectl())] {
        assert_eq!(kubectl.run(&["get", "--raw", "/livez/ping?timeout=x"]).code, 1);
        let log = || std::fs::read_to_string(both.directory.path().join(name)).ok();
        until(name, || log().filter(|log| log.contains(r#""code":400"#)));
    }
}

#[test]
fn s27_s35_the_log_tells_who_vouched_and_no_level_puts_a_body_into_it() {
    let both = Audited::start("[{level: RequestResponse, users: [admin], verbs: [create, patch]}]");
    for kubectl in [both.stock.kubectl(), both.coffer.kubectl()] {
        kubectl.ok(&["create", "namespace", "seen"]);
        kubectl.ok(&["-n", "seen", "create", "secret", "generic", "a", "--from-literal=k=marked-value"]);
        kubectl.ok(&["-n", "seen", "patch", "secret", "a", "-p", r#"{"stringData":{"l":"marked-value"}}"#]);
    }
    let log =
        |name: &str| json!(until("the events", || events(&both.directory.path().join(name)))).to_string();
    for mark in ["marked-value", "bWFya2VkLXZhbHVl"] {
        assert_eq!((log("stock").contains(mark), log("coffer").contains(mark)), (true, false));
    }
    assert!(log("coffer").contains(r#""coffer.dev/authenticator":"client-certificate""#));
    assert!(both.coffer.log().contains("are logged as Metadata"));
}
