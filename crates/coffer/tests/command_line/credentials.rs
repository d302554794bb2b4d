//! `coffer credentials` and the next steps of other commands, against a running server. The crates `coffer-inventory`
//! and `coffer-trace` test the rules.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use coffer_sim::peers::{Output, run};
use serde_json::{Value, json};

use super::import::Cluster;

const PASSWORD: &str = "hidden-password-1";

/// Runs a command, which has to end with `code` and must print no value and no claim.
#[track_caller]
fn coffer(cluster: &Cluster, arguments: &str, code: i32) -> Output {
    let output = run(cluster.command().args(arguments.split(' ')));
    let printed = format!("{}{}", output.stdout, output.stderr);
    assert!(!printed.contains("hidden") && !printed.contains("eyJ"), "a value was printed");
    assert_eq!(output.code, code, "{printed}");
    output
}

fn create(cluster: &Cluster, name: &str, annotations: Value, data: Value) {
    cluster.create_as(
        "kubectl",
        json!({"metadata": {"name": name, "annotations": annotations}, "stringData": data}),
    );
}

#[test]
fn credentials_are_listed_in_each_format_and_gate_a_pipeline() {
    let cluster = Cluster::start();
    assert!(coffer(&cluster, "credentials --expires-within 1d", 0).stdout.starts_with("0 credentials"));
    let url = format!("postgres://app:{PASSWORD}@hidden-host/app");
    let release = json!({"meta.helm.sh/release-name": "a;=1"});
    create(&cluster, "db", release, json!({"password": PASSWORD, "url": url, "username": "hidden-user"}));
    create(&cluster, "script", json!({}), json!({"start.sh": "#!/bin/sh\nexec hidden --password=$1\n"}));
    coffer(&cluster, "credentials --older-than 90d --expires-within 30d", 0);

    create(&cluster, "typo", json!({"coffer.dev/replace-by": "hidden"}), json!({"-token": "hidden-2"}));
    let unknown = coffer(&cluster, "credentials --expires-within 30d", 4).stdout;
    assert!(unknown.contains("default/typo/-token: the deadline must be the annotation"), "{unknown}");
    assert!(!unknown.contains("password"), "{unknown}");

    let claims = URL_SAFE_NO_PAD.encode(r#"{"sub":"hidden-subject","iat":86400,"exp":172800}"#);
    create(&cluster, "api", json!({}), json!({"token": format!("eyJhIjoxfQ.{claims}.hidden")}));
    assert_eq!(
        coffer(&cluster, "credentials --expires-within 30d -o name", 1).stdout,
        "default/api\ndefault/typo\n"
    );
    assert_eq!(coffer(&cluster, "credentials --older-than 90d -o name", 1).stdout, "default/api\n");

    for trace in ["trace secret/api", "trace --all"] {
        assert!(coffer(&cluster, trace, 1).stdout.contains("the credential expired"), "{trace}");
    }
    coffer(&cluster, "trace secret/api --wait --timeout 5m", 0);

    let table = coffer(&cluster, "credentials -v", 0).stdout;
    assert!(table.starts_with("3 credentials: 1 expired, 1 unknown, 1 never rotated."), "{table}");
    assert!(table.contains("setup secret/db --password-key password"), "{table}");

    // The whole row is compared, so that no digest or claim can be added unnoticed.
    let document: Value =
        serde_json::from_str(&coffer(&cluster, "credentials -o json", 0).stdout).expect("JSON");
    let expired = json!({
        "namespace": "default", "secret": "api", "key": "token", "line": null, "position": null,
        "copies": [], "kind": "jwt",
        "source": "", "state": "expired", "cause": "", "workloads": [], "rotation": "never", "nextRotation": null,
        "age": {"time": "1970-01-02T00:00:00Z", "basis": "value"},
        "expiry": {"time": "1970-01-03T00:00:00Z", "basis": "value"},
        "next": "coffer -n default trace secret/api",
    });
    assert_eq!(document["credentials"][0], expired);

    let csv = coffer(&cluster, "credentials -o csv", 0).stdout;
    assert_eq!(csv.lines().count(), 4, "{csv}");
    assert!(csv.contains(r#","'-token","#) && csv.contains(r#","Helm release/a;'=1","#), "{csv}");
    coffer(&cluster, "trace -A -o csv", 2);
    coffer(&cluster, "credentials -n misspelt --older-than 1d", 3);

    let old = coffer(&cluster, "trace --all --older-than 90d -o json", 1).stdout;
    let old = serde_json::from_str::<Value>(&old).expect("JSON")["secrets"].take();
    assert_eq!(old[0]["age"], json!({"key": "token", "since": "1970-01-02T00:00:00Z", "basis": "value"}));
    assert_eq!((&old[0]["name"], &old[0]["certain"], &old[1]), (&json!("api"), &json!(true), &Value::Null));
}

#[test]
fn a_leak_and_a_rotation_of_a_hand_made_secret_end_with_the_next_step() {
    let cluster = Cluster::start();
    create(&cluster, "db", json!({}), json!({"password": PASSWORD}));
    for name in ["record-1", "record-2"] {
        let metadata = json!({"name": name, "labels": {"coffer.dev/internal": "replaced"}});
        cluster.create_as("coffer", json!({"metadata": metadata, "stringData": {"password": PASSWORD}}));
    }
    let step =
        "write a new value into the Secret and its manifest, then run: coffer -n default restart secret/db";

    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, PASSWORD).expect("written");
    let search = format!("trace --value-file {}", file.path().display());
    let found = coffer(&cluster, &search, 1).stdout;
    assert!(found.contains("It is in 2 of Coffer's own records") && !found.contains("record-1"), "{found}");
    assert!(found.contains(step) && found.contains("own records need no step"), "{found}");
    assert!(coffer(&cluster, &format!("{search} -v"), 1).stdout.contains("Secret/record-1"));

    let advice = coffer(&cluster, "rotate secret/db", 1).stderr;
    assert!(advice.contains(step) && advice.contains("coffer -n default setup secret/db"), "{advice}");
    assert!(coffer(&cluster, "rotate secret/absent", 1).stderr.contains("check the name"));
}
