//! `coffer operator plan`, on the examples of the guides.

use coffer_sim::peers::Coffer;
use serde_json::{Value, json};

const GUIDE: &str = include_str!("../../../../docs/syncing/operator.md");
const GENERATOR_GUIDE: &str = include_str!("../../../../docs/syncing/generators.md");
const PUSH_GUIDE: &str = include_str!("../../../../docs/syncing/push-secrets.md");

/// The code blocks of `guide` that begin with `opening`.
fn blocks(guide: &'static str, opening: &'static str) -> impl Iterator<Item = &'static str> {
    guide.split("```").filter_map(move |block| block.strip_prefix(opening))
}

#[test]
fn the_guides_examples_sync_and_the_plan_reports_a_rotation_by_key_name() {
    let coffer = Coffer::up(crate::loud, &[]);
    let kubectl = coffer.kubectl();
    let manifests = [GUIDE, GENERATOR_GUIDE]
        .map(|guide| blocks(guide, "yaml\n").collect::<Vec<_>>())
        .concat()
        .join("---\n");
    kubectl.apply(&manifests);
    kubectl.ok(&["wait", "--for=condition=Ready", "externalsecrets", "--all"]);
    let plan = coffer.ask(&["operator", "plan"]);
    assert_eq!(plan.code, 0, "{}", plan.stdout);

    kubectl.apply(&manifests.replace("\"example\"", "\"hunter2\""));
    let stored = || kubectl.ok(&["get", "secrets,externalsecrets", "-o", "json"]);
    let before = stored();
    let [table, json, names] = ["table", "json", "name"].map(|format| {
        let plan = coffer.ask(&["operator", "plan", "-o", format]);
        assert_eq!(plan.code, 1);
        assert!(!plan.stdout.contains("hunter2") && !plan.stderr.contains("hunter2"), "{format}");
        plan.stdout
    });
    assert_eq!(Some(table.as_str()), blocks(GUIDE, "console\n$ coffer operator plan\n").next());
    assert_eq!(
        serde_json::from_str::<Value>(&json).expect("JSON")["items"][1],
        json!({"namespace": "default", "name": "db", "target": "db", "verdict": "wouldChange", "keys": ["url"], "detail": ""})
    );
    assert_eq!(names, "default/db\n");
    assert_eq!(stored(), before);

    kubectl.ok(&["create", "namespace", "empty"]);
    for (namespace, exists) in [("empty", true), ("other", false)] {
        let plan = coffer.ask(&["operator", "plan", "-n", namespace]);
        assert_eq!((plan.code, plan.stdout.as_str()), (0, "No ExternalSecrets found.\n"));
        let warning = format!("Warning: the namespace \"{namespace}\" does not exist.\n");
        assert_eq!(plan.stderr.contains(&warning), !exists, "{}", plan.stderr);
    }

    let cluster_wide = blocks(GUIDE, "yaml\n")
        .next()
        .expect("a manifest")
        .replace("kind: SecretStore", "kind: ClusterSecretStore");
    kubectl.apply(&cluster_wide.replace("Ref: {name: demo}", "Ref: {name: demo, kind: ClusterSecretStore}"));
    let ignores =
        |arguments: [&str; 3]| coffer.ask(&arguments).stdout.contains("this operator would ignore it");
    assert!(ignores(["operator", "--namespace=default", "plan"]));
    assert!(!ignores(["operator", "plan", "--namespace=default"]));
}

#[test]
fn the_plan_shows_what_pushing_and_deleting_the_guides_push_secret_would_do() {
    let coffer = Coffer::up(crate::loud, &[]);
    let kubectl = coffer.kubectl();
    kubectl.apply(blocks(PUSH_GUIDE, "yaml\n").next().expect("a manifest"));
    kubectl.ok(&["wait", "--for=condition=Ready", "pushsecret/db"]);
    let json = |text: &str| serde_json::from_str::<Value>(text).expect("JSON");
    let stored = || json(&kubectl.ok(&["get", "pushsecret/db", "-o", "json"]));
    let before = stored();
    let metadata = &before["status"]["syncedPushSecrets"]["SecretStore/demo"]["db-password"]["metadata"];
    let source = json(&kubectl.ok(&["get", "secret/db", "-o", "json"]));
    assert_eq!(metadata["coffer.dev/receipts"][0]["input"]["version"], source["metadata"]["resourceVersion"]);

    let [table, report, names] = ["table", "json", "name"].map(|format| {
        let plan = coffer.ask(&["operator", "plan", "-o", format]);
        assert_eq!(plan.code, 0, "{}", plan.stderr);
        plan.stdout
    });
    assert_eq!(Some(table.as_str()), blocks(PUSH_GUIDE, "console\n$ coffer operator plan\n").next());
    assert_eq!(json(&report)["items"], json!([]));
    assert_eq!(json(&report)["pushSecrets"][0]["deletion"][0]["action"], "delete");
    assert_eq!(names, "");
    assert_eq!(stored(), before);
}
