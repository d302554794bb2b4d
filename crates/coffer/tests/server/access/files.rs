//! Every validation error of both kinds, compared with the error that kube-apiserver exits with.

use std::process::Command;

use coffer_config::{authentication, authorization};
use coffer_sim::peers::{Etcd, Pki, free_port, program, run};
use coffer_types::codec::{json as json_codec, yaml};
use serde_json::{Value, json};

use super::server::Files;
use super::{Results, Side, compare, document, merged};

/// A file that exists wherever the tests run. No case is valid, so it is never read.
const REGULAR_FILE: &str = "/bin/sh";

#[test]
fn invalid_files_get_upstreams_errors() {
    compare("access-files", scenario);
}

#[test]
fn every_version_accepts_the_largest_lists() {
    for version in ["v1", "v1beta1", "v1alpha1"] {
        let version = json!({"apiVersion": format!("apiserver.config.k8s.io/{version}")});
        let [conditions, issuers] =
            lists(64).map(|(level, changes)| merged(file(level, &changes).1, &version).to_string());
        assert_eq!(authorization::parse(conditions.as_bytes(), &stat).expect("valid").authorizers.len(), 1);
        assert_eq!(authentication::parse(issuers.as_bytes(), &[]).expect("valid").jwt.len(), 64);
    }
}

#[test]
fn files_that_upstream_validates_but_cannot_use_are_rejected() {
    let in_cluster = file("webhook", &json!({"connectionInfo": {"type": "InClusterConfig"}})).1.to_string();
    let error = authorization::parse(in_cluster.as_bytes(), &stat).expect_err("rejected");
    assert!(error.to_string().contains("cannot use InClusterConfig"));
    let reserved = ["z", "https://a.invalid"].map(str::to_owned);
    let error = authentication::parse(file("jwt", &json!({})).1.to_string().as_bytes(), &reserved)
        .expect_err("rejected");
    assert!(
        error.to_string().ends_with("URL must not overlap with disallowed issuers: [https://a.invalid z]")
    );
}

fn scenario(side: Side) -> Results {
    let table = std::fs::read_to_string(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/server/access/invalid-files.txt"
    ))
    .expect("the table");
    let rows = table.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(|line| {
        let (level, changes) = line.split_once(' ').expect("a case");
        let mut encoded = Vec::new();
        json_codec::encode_untyped(
            &yaml::decode_untyped(changes.as_bytes()).expect(line).object,
            &mut encoded,
        );
        (line.to_owned(), file(level, &serde_json::from_slice(&encoded).expect("JSON")))
    });

    let long = lists(65).map(|(level, changes)| (format!("{level} with 65 items"), file(level, &changes)));
    let mut cases: Vec<_> =
        rows.chain(long).map(|(name, (flag, content))| (name, flag, content.to_string())).collect();
    cases.extend(
        ["authorization", "authentication"].map(|flag| (format!("empty {flag}"), flag, String::new())),
    );
    let twice = "apiVersion: apiserver.config.k8s.io/v1\nkind: AuthorizationConfiguration\nauthorizers: []\nauthorizers: []\n";
    cases.push(("duplicate key".to_owned(), "authorization", twice.to_owned()));

    let etcd = (side == Side::Upstream).then(Etcd::start);
    let error = |flag, content: &str| match (&etcd, flag) {
        (Some(etcd), _) => upstream_error(etcd, flag, content),
        (None, "authorization") => {
            authorization::parse(content.as_bytes(), &stat).expect_err(content).to_string()
        }
        (None, _) => authentication::parse(content.as_bytes(), &[]).expect_err(content).to_string(),
    };
    cases.into_iter().map(|(name, flag, content)| (name, error(flag, &content).into())).collect()
}

/// Builds a valid file and applies `changes` at `level`. Returns it after the name of its flag without `-config`.
fn file(level: &str, changes: &Value) -> (&'static str, Value) {
    let issuer = json!({"url": "https://a.invalid", "audiences": ["a"]});
    let mappings = json!({"username": {"claim": "sub", "prefix": ""}});
    let webhook = json!({
        "timeout": "30s", "failurePolicy": "Deny", "subjectAccessReviewVersion": "v1", "matchConditionSubjectAccessReviewVersion": "v1",
        "connectionInfo": {"type": "KubeConfigFile", "kubeConfigFile": REGULAR_FILE},
    });
    match level {
        "authorization" => ("authorization", document("AuthorizationConfiguration", changes)),
        "authentication" => ("authentication", document("AuthenticationConfiguration", changes)),
        "webhook" => file(
            "authorization",
            &json!({"authorizers": [{"type": "Webhook", "name": "w", "webhook": merged(webhook, changes)}]}),
        ),
        "jwt" => file(
            "authentication",
            &json!({"jwt": [merged(json!({"issuer": issuer, "claimMappings": mappings}), changes)]}),
        ),
        "issuer" => file("jwt", &json!({"issuer": merged(issuer, changes)})),
        "claimMappings" => file("jwt", &json!({"claimMappings": merged(mappings, changes)})),
        other => panic!("unknown level {other}"),
    }
}

/// A level and its changes for `file`: one pair with `length` match conditions, and one with `length` issuers.
fn lists(length: usize) -> [(&'static str, Value); 2] {
    let conditions = (0..length).map(|number| json!({"expression": format!("request.uid != '{number}'")}));
    let issuers = (0..length).map(|number| {
        file("issuer", &json!({"url": format!("https://a.invalid/{number}")})).1["jwt"][0].take()
    });
    [
        ("webhook", json!({"matchConditions": Value::from_iter(conditions)})),
        ("authentication", json!({"jwt": Value::from_iter(issuers)})),
    ]
}

fn stat(path: &str) -> Result<bool, String> {
    if path == "/absent" {
        Err("stat /absent: no such file or directory".to_owned())
    } else {
        Ok(path == REGULAR_FILE)
    }
}

/// Starts kube-apiserver with an invalid file, and returns the error with which it exits.
fn upstream_error(etcd: &Etcd, flag: &str, content: &str) -> String {
    let files = Files::new();
    files.write("file", content);
    let mut command = Command::new(program("kube-apiserver"));
    command.current_dir(&files.0).args(Pki::create(files.0.path()).server_flags());
    command.args([
        "--bind-address=127.0.0.1",
        "--advertise-address=127.0.0.1",
        "--endpoint-reconciler-type=none",
    ]);
    command.args([
        "--logging-format=json",
        "--etcd-servers",
        etcd.url(),
        &format!("--secure-port={}", free_port()),
    ]);

    let log = run(command.arg(format!("--{flag}-config=file"))).stderr;
    let last: Value =
        serde_json::from_str(log.lines().rfind(|line| line.contains("command failed")).expect(&log))
            .expect(&log);
    let wrappers = [
        "failed to load AuthorizationConfiguration from file: ",
        "failed to load authentication configuration from file \"file\": ",
        "invalid authentication configuration: ",
    ];
    wrappers
        .iter()
        .fold(last["err"].as_str().expect(&log), |error, wrapper| error.trim_start_matches(wrapper))
        .to_owned()
}
