//! `coffer restart` and the operator's restarts.

use super::*;

/// `NAME:GENERATION` of each Deployment. A restart adds one.
fn generations(ns: &Namespace<'_>) -> String {
    let list: Value = serde_json::from_str(&ns.kubectl("get deployments -o json")).expect("JSON");
    let metadata =
        list["items"].as_array().into_iter().flatten().map(|item| item["metadata"].clone()).collect();
    rows(&metadata, &["name", "generation"])
        .iter()
        .map(|row| row.replace(' ', ":"))
        .collect::<Vec<_>>()
        .join(" ")
}

pub(super) fn only_stale_workloads_are_rolled(ns: &Namespace<'_>) {
    ns.secret("db");
    for (name, spec) in [("a", variable(&["db"], "a")), ("b", variable(&["db"], "b")), ("files", mount())] {
        ns.deployment(name, json!({}), &spec);
    }
    next_second();
    ns.rotate("db");
    let actions = |flags: &str, code| {
        rows(&ns.json(&format!("restart secret/db{flags}"), code)["workloads"], &["action"])
    };
    assert_eq!(actions(" --dry-run --files-read-once", 0), ["wouldRestart", "notNeeded", "wouldRestart"]);
    assert_eq!(generations(ns), "a:1 b:1 files:1");
    assert_eq!(actions("", 0), ["restarted", "notNeeded", "notNeeded"]);
    assert_eq!(actions("", 0), ["inProgress", "notNeeded", "notNeeded"]);
    ns.kubectl("rollout pause deployment/files");
    ns.kubectl(r#"patch secret db -p {"data":{"b":null}}"#);
    assert_eq!(actions(" --files-read-once", 1), ["inProgress", "blocked", "manual"]);
    assert_eq!(generations(ns), "a:2 b:1 files:2");
}

pub(super) fn the_operator_rolls_annotated_workloads(ns: &Namespace<'_>) {
    const FLAGS: &str = "--enable-restarts --restart-delay=1s --restart-interval=2s";
    let auto = |value: &str| json!({"reloader.stakater.com/auto": value});
    ["db", "api"].iter().for_each(|name| ns.secret(name));
    // Workloads are restarted in the order of their names, so those that must stay come first.
    for (name, annotations, spec) in [
        ("a-other-key", auto("true"), variable(&["db"], "b")),
        ("b-opted-out", auto("false"), variable(&["db"], "a")),
        ("c-plain", json!({}), variable(&["db"], "a")),
        ("d-both", auto("true"), variable(&["db", "api"], "a")),
        ("e-files", auto("true"), mount()),
        ("f-named", json!({"secret.reloader.stakater.com/reload": "ap."}), variable(&[], "")),
    ] {
        ns.deployment(name, annotations, &spec);
    }
    let wait = |name: &str| {
        ns.kubectl(&format!(
            "wait deployment/{name} --for=jsonpath={{.metadata.generation}}=2 --timeout=170s"
        ))
    };
    let operator = ns.operator(FLAGS);
    next_second();
    ["db", "api"].iter().for_each(|name| ns.rotate(name));
    wait("f-named");
    assert_eq!(generations(ns), "a-other-key:1 b-opted-out:1 c-plain:1 d-both:2 e-files:2 f-named:2");
    let times = ns.kubectl("get deployments -o jsonpath={.items[*].spec.template.metadata.annotations.*}");
    let times: Vec<i64> = times
        .split_whitespace()
        .map(|it| it.parse::<jiff::Timestamp>().expect("a time").as_second())
        .collect();
    assert!(times.len() == 3 && times.windows(2).all(|pair| pair[0] + 2 <= pair[1]), "{times:?}");
    drop(operator);

    let _operator = ns.operator(&format!("{FLAGS} --restart-unannotated"));
    wait("c-plain");
    assert_eq!(generations(ns), "a-other-key:1 b-opted-out:1 c-plain:2 d-both:2 e-files:2 f-named:2");
}
