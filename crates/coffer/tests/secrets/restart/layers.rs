//! `coffer restart` for workloads with several `envFrom` sources.

use coffer_sim::peers::until;
use serde_json::{Value, json};

use super::cluster::text;
use super::command::deploy;
use super::kubelet::BAD;
use super::namespace::{NEW, Namespace, OLD, closed_window, content, next_second};
use super::programs::{Operator, auto};

/// The body of a workload that imports two Secrets with `envFrom`. The keys of the second override those of the first.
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

    let earlier = ns.pods("a");
    ns.patch("deployments/a", &sources(["db", "fix"]));
    // The workload's oldest pod holds the expected value too, and is briefly its only pod.
    until("the release", || ns.pods("a").keys().all(|it| !earlier.contains_key(it)).then_some(()));
    ns.wait_for(&["a"], OLD);

    let assert_blocked = || assert_eq!(ns.actions("secret/db --wait", 1)[1], "Deployment/b blocked");
    assert_blocked();
    ns.patch("secrets/fix", &json!({"data": {"a": null}}));
    assert_blocked();
    assert_eq!(ns.restarted(), ["a"]);

    let _history = ns.cluster.history.read();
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

    let _history = ns.cluster.history.read();
    next_second();
    // A removal alone leaves no time in `managedFields`, so the patch also sets a label.
    ns.patch("secrets/db", &json!({"metadata": {"labels": {"edited": "yes"}}, "data": {"a": null}}));
    next_second();

    assert_eq!(ns.actions("secret/db --wait", 1), ["Deployment/a failed", "Deployment/b blocked"]);
    ns.remove("a");
    assert_eq!(ns.actions("secret/db --wait", 1), ["Deployment/b blocked"]);

    ns.rotate(OLD);
    ns.change("secrets/db", &[("b", NEW)]);
    assert_eq!(ns.actions("secret/db --wait", 0), ["Deployment/b restarted"]);
}

/// Starts an operator, calls `edit`, waits until the failure of the workload `a` halts `b`, and scales `a` to zero.
///
/// Removing the key `a` from the Secret `db` also causes a failure, because it uncovers a bad default.
fn halt_and_park<'n>(ns: &'n Namespace<'_>, edit: impl FnOnce()) -> Operator<'n> {
    ns.add("secrets/defaults", content("secrets/defaults", &[("a", BAD)]));
    ns.input("secrets/db");
    for name in ["a", "b"] {
        let mut body = sources(["defaults", "db"]);
        body["metadata"] = auto()["metadata"].take();
        ns.workload(&format!("deployments/{name}"), &[], body);
    }
    ns.sentinel();
    ns.settle();

    let operator = ns.operator("");
    next_second();
    edit();
    until("the halt", || ns.event("b", "RestartHalted"));

    ns.patch("deployments/a", &json!({"spec": {"replicas": 0}}));
    until("the pods to go", || ns.pods("a").is_empty().then_some(()));
    operator
}

fn assert_halted_until_corrected(ns: &Namespace<'_>, operator: &Operator<'_>) {
    (0..2).for_each(|_| operator.catch_up());
    assert_eq!(ns.restarted(), ["a"]);
    ns.change("secrets/db", &[("a", NEW), ("b", NEW)]);
    ns.wait_for(&["b"], NEW);
}

pub(super) fn neither_another_key_nor_a_command_ends_the_halt_of_a_removed_key(ns: &Namespace<'_>) {
    let operator = halt_and_park(ns, || ns.patch("secrets/db", &json!({"data": {"a": null}})));
    let output = ns.paste(&format!("coffer restart -n {} secret/db --wait --timeout=1m", ns.name));
    assert_ne!(output.code, 0, "{output:?}");
    ns.change("secrets/db", &[("b", "third")]);

    assert_halted_until_corrected(ns, &operator);
}

pub(super) fn a_bad_value_that_is_removed_and_added_again_stays_halted(ns: &Namespace<'_>) {
    let operator = halt_and_park(ns, || ns.rotate(BAD));
    // A missing key counts as another value, which `b` would try if its window were open.
    let set_window = |schedule: Value| {
        ns.patch(
            "deployments/b",
            &json!({"metadata": {"annotations": {"coffer.dev/restart-window": schedule}}}),
        )
    };
    set_window(closed_window());

    ns.patch("secrets/db", &json!({"data": {"a": null}}));
    operator.catch_up();
    ns.rotate(BAD);
    operator.catch_up();
    set_window(Value::Null);
    assert_halted_until_corrected(ns, &operator);
}

pub(super) fn an_earlier_bad_value_that_returns_stays_halted(ns: &Namespace<'_>) {
    let _history = ns.cluster.history.read();
    let operator = halt_and_park(ns, || {
        ns.rotate(BAD);
        until("the first halt", || ns.event("b", "RestartHalted"));
        let first = jiff::Timestamp::now();
        ns.rotate(&format!("also-{BAD}"));
        let is_later =
            |it: &Value| text(&it["started"]).parse().is_ok_and(|time: jiff::Timestamp| first < time);
        ns.wait_for_attempt("a", |it| it["state"] == "failed" && is_later(it));
    });

    ns.rotate(BAD);
    let output = ns.paste(&format!("coffer restart -n {} secret/db --wait --timeout=1m", ns.name));
    assert!(output.stdout.contains("Deployment/a failed with secret/db"), "{output:?}");
    assert_halted_until_corrected(ns, &operator);
}

pub(super) fn an_earlier_bad_value_that_returns_still_blocks_a_command(ns: &Namespace<'_>) {
    deploy(ns, &["a", "b"], &json!({}));
    let _history = ns.cluster.history.read();
    for word in [BAD, &format!("also-{BAD}")] {
        ns.rotate(word);
        ns.restart("secret/db --wait", 1);
        // Nothing is in trouble when the next command begins.
        assert_eq!(ns.paste(&format!("kubectl -n {} rollout undo deployment/a", ns.name)).code, 0);
        until("the rollback", || ns.holds("a", OLD).then_some(()));
        ns.settle();
    }

    ns.remove("a");
    ns.rotate(BAD);
    assert_eq!(ns.actions("secret/db --wait", 1), ["Deployment/b blocked"]);

    ns.rotate(NEW);
    assert_eq!(ns.actions("secret/db --wait", 0), ["Deployment/b restarted"]);
}

pub(super) fn a_command_drops_its_hold_once_the_old_value_is_back(ns: &Namespace<'_>) {
    deploy(ns, &["a", "b"], &json!({}));
    let _history = ns.cluster.history.read();

    ns.rotate(BAD);
    ns.restart("secret/db --wait", 1);

    assert_eq!(ns.paste(&format!("kubectl -n {} rollout undo deployment/a", ns.name)).code, 0);
    until("the rollback", || ns.holds("a", OLD).then_some(()));
    ns.settle();

    ns.rotate(OLD);
    ns.restart("secret/db --wait", 0);
    assert_eq!(ns.phases(), [""; 0]);
}
