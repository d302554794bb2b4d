//! `coffer restart` for workloads with several `envFrom` sources.

use serde_json::{Value, json};

use super::kubelet::BAD;
use super::namespace::{NEW, Namespace, OLD, content, next_second};

fn sources(names: [&str; 2]) -> Value {
    let all = names.map(|name| json!({"secretRef": {"name": name}}));
    json!({"spec": {"template": {"spec": {"containers": [{"name": "c", "image": "app", "envFrom": all,
        "readinessProbe": {"exec": {"command": ["true"]}}}]}}}})
}

pub(super) fn an_override_ends_no_failure_even_after_it_is_removed(ns: &Namespace<'_>) {
    ns.input("secrets/db");
    ns.add("secrets/fix", content("secrets/fix", &[("a", OLD), ("z", OLD)]));
    ["a", "b"].into_iter().for_each(|name| ns.whole(&format!("deployments/{name}"), json!({})));
    ns.settle();
    ns.rotate(BAD);
    ns.restart("secret/db --wait", 1);
    ns.patch("deployments/a", &sources(["db", "fix"]));
    ns.wait_for(&["a"], OLD);
    let assert_blocked = || assert_eq!(ns.actions("secret/db --wait", 1)[1], "Deployment/b blocked");
    assert_blocked();
    ns.patch("secrets/fix", &json!({"data": {"a": null}}));
    assert_blocked();
    assert_eq!(ns.restarted(), ["a"]);
    let _history = ns.cluster.history.read_recursive();
    ns.rotate(NEW);
    assert_eq!(ns.actions("secret/db --wait", 0), ["Deployment/a restarted", "Deployment/b restarted"]);
}

pub(super) fn restoring_a_key_ends_the_failure_that_its_removal_has_caused(ns: &Namespace<'_>) {
    ns.add("secrets/defaults", content("secrets/defaults", &[("a", BAD)]));
    ns.input("secrets/db");
    for name in ["a", "b"] {
        ns.workload(&format!("deployments/{name}"), &[], sources(["defaults", "db"]));
    }
    ns.settle();
    let _history = ns.cluster.history.read_recursive();
    next_second();
    // The label gives the removal a time.
    ns.patch("secrets/db", &json!({"metadata": {"labels": {"edited": "yes"}}, "data": {"a": null}}));
    next_second();
    assert_eq!(ns.actions("secret/db --wait", 1), ["Deployment/a failed", "Deployment/b blocked"]);
    ns.remove("a");
    assert_eq!(ns.actions("secret/db --wait", 1), ["Deployment/b blocked"]);
    ns.rotate(OLD);
    ns.change("secrets/db", &[("b", NEW)]);
    assert_eq!(ns.actions("secret/db --wait", 0), ["Deployment/b restarted"]);
}
