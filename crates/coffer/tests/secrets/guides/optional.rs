//! The guide to optional entries.

use serde_json::Value;

use super::{Cluster, Guide};

#[test]
fn the_example_syncs_without_its_absent_entries_and_trace_finds_nothing_wrong() {
    let cluster = Cluster::start(Vec::new());
    let _operator = cluster.start_operator(&[]);
    cluster.follow(&Guide::read("optional-entries"), "shop.yaml");
    cluster.assert_needs_coffer("shop", "coffer.dev/optional");

    // The console shows this report.
    let traced = cluster.coffer(&["trace", "secret/shop", "-o", "json"]);
    let report: Value = serde_json::from_str(&traced.stdout).expect("JSON");
    assert_eq!(traced.code, 0, "{report}");
    assert!(traced.stdout.contains("the Secret has the store's values"), "{report}");
    assert!(!report.to_string().contains(r#""gone":true"#), "{report}");
    assert_eq!(cluster.coffer(&["trace", "--all"]).code, 0);
}
