//! Failures that `coffer restart` and the operator's restart controller learn about from each other.

use coffer_sim::peers::until;
use serde_json::json;

use super::kubelet::{BAD, UNREADY};
use super::namespace::{NEW, Namespace, OLD, mount, next_second};
use super::programs::auto;

pub(super) fn the_controller_delivers_no_value_that_a_command_has_withheld(ns: &Namespace<'_>) {
    ns.sentinel();
    ["secrets/api", "configmaps/shared"].into_iter().for_each(|object| ns.input(object));
    ns.workload("deployments/a", &["configmaps/shared/a"], json!({}));
    let mut recreated = auto();
    recreated["spec"]["strategy"]["type"] = "Recreate".into();
    ns.workload("deployments/b", &["secrets/api/a", "configmaps/shared/a"], recreated);
    let start = ns.settle();

    ns.change("configmaps/shared", &[("a", BAD)]);
    ns.restart("configmap/shared --wait", 1);
    assert_eq!(ns.paste(&format!("kubectl -n {} rollout undo deployment/a", ns.name)).code, 0);
    until("the rollback", || ns.holds("a", OLD).then_some(()));

    let _operator = ns.operator("");
    ns.change("secrets/api", &[("a", NEW)]);
    until("a decision", || ns.event("b", "RestartHalted").or_else(|| ns.event("b", "Restarted")));
    let why = ns.event("b", "RestartHalted").unwrap_or_default();
    assert!(why.contains("Deployment/a failed with configmap/shared"), "{why}");
    assert!(why.ends_with("--exclude Deployment/a"), "{why}");
    assert_eq!(ns.fewest_ready("b", start), 1);

    // A pod of the failed workload shows the correction, although its workload has no record.
    ns.change("configmaps/shared", &[("a", NEW)]);
    ns.delete("pods?labelSelector=app=a");
    ns.wait_for(&["a", "b"], NEW);
}

pub(super) fn the_controller_delivers_no_withheld_value_that_returns(ns: &Namespace<'_>) {
    ns.sentinel();
    ns.input("secrets/db");
    for object in ["deployments/a", "deployments/b"] {
        ns.workload(object, &["secrets/db/a"], auto());
    }
    ns.settle();
    // Without this pause, the history could not show that the pods started with the first value.
    (0..3).for_each(|_| next_second());

    let _history = ns.cluster.history.read();
    ns.rotate(BAD);
    ns.restart("secret/db --wait", 1);
    ns.remove("a");
    ns.rotate(OLD);

    let _operator = ns.operator("");
    ns.rotate(BAD);
    until("a decision", || ns.event("b", "RestartHalted").or_else(|| ns.event("b", "Restarted")));
    assert_eq!(ns.restarted(), [""; 0]);

    ns.rotate(NEW);
    ns.wait_for(&["b"], NEW);
}

pub(super) fn a_second_command_waits_for_what_the_first_delivers_besides(ns: &Namespace<'_>) {
    ["secrets/db", "secrets/api", "configmaps/shared"].into_iter().for_each(|object| ns.input(object));
    ns.workload("deployments/a", &["secrets/db/a", "configmaps/shared/a"], json!({}));
    ns.workload("deployments/b", &["secrets/api/a", "configmaps/shared/a"], json!({}));
    ns.settle();

    ns.change("configmaps/shared", &[("a", UNREADY)]);
    ns.change("secrets/api", &[("a", NEW)]);
    ns.rotate(NEW);

    ns.restart("secret/db", 0);
    assert_eq!(ns.actions("secret/api", 1), ["Deployment/b blocked"]);
    assert_eq!(ns.restarted(), ["a"]);
}

pub(super) fn the_files_of_an_immutable_successor_are_no_success(ns: &Namespace<'_>) {
    ns.input("secrets/db");
    ns.workload("deployments/a", &[], mount(json!({})));
    ns.settle();

    ns.patch("secrets/db", &json!({"immutable": true}));
    next_second();
    ns.delete("secrets/db");
    ns.add("secrets/db", json!({"immutable": true, "stringData": {"a": NEW}}));
    assert_eq!(ns.actions("secret/db --wait", 4), ["Deployment/a unknown"]);
}

pub(super) fn a_narrower_command_waits_for_a_release_that_tries_the_value(ns: &Namespace<'_>) {
    ns.input("secrets/db");
    ns.workload("deployments/a", &["secrets/db/a"], json!({"metadata": {"labels": {"team": "a"}}}));
    ns.workload("deployments/b", &["secrets/db/a"], json!({}));
    ns.settle();

    ns.rotate(UNREADY);
    next_second();
    ns.delete("pods?labelSelector=app=b");
    ns.wait_for_unready("b", "running");

    ns.restart("secret/db -l team=a --timeout=3s", 1);
    assert!(ns.restarted().is_empty());
}
