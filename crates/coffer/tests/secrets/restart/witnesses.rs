//! Workloads that fail on a value before the controller has restarted any.

use std::collections::BTreeSet;

use coffer_sim::peers::until;
use serde_json::{Value, json};

use super::cluster::text;
use super::command::crash;
use super::kubelet::{BAD, PULLING, STOPPING, UNREADY};
use super::namespace::{Moment, NEW, Namespace, OLD, closed_window, content, next_second};
use super::programs::auto;

/// The body of an annotated Deployment with the `Recreate` strategy, whose restart causes downtime.
fn recreated() -> Value {
    let mut body = auto();
    body["spec"]["strategy"]["type"] = "Recreate".into();
    body
}

/// Writes a bad value and replaces the pod of `b`, as a node drain would. Waits until the new pod crashes.
fn crash_b_on_bad_value(ns: &Namespace<'_>) {
    ns.rotate(BAD);
    ns.delete("pods?labelSelector=app=b");
    ns.wait_for_unready("b", "CrashLoopBackOff");
}

pub(super) fn a_workload_without_annotations_halts_the_value_that_it_fails_on(ns: &Namespace<'_>) {
    ns.sentinel();
    ns.input("secrets/db");
    ns.workload("deployments/a", &["secrets/db/a"], recreated());
    ns.workload("deployments/b", &["secrets/db/a"], json!({}));
    let start = ns.settle();

    let history = ns.cluster.history.read();
    crash_b_on_bad_value(ns);
    let operator = ns.operator("");
    let message = until("the halt", || {
        assert_eq!(ns.restarted(), [""; 0]);
        ns.event("a", "RestartHalted")
    });
    drop(history);
    assert!(message.contains("because Deployment/b failed"), "{message}");
    assert!(ns.get("deployments/b")["metadata"]["annotations"]["coffer.dev/restart"].is_null());

    ns.remove("b");
    operator.catch_up();
    assert_eq!(ns.fewest_ready("a", start), 1);

    ns.rotate(NEW);
    ns.wait_for(&["a"], NEW);
}

pub(super) fn a_later_change_of_another_key_hides_no_failure(ns: &Namespace<'_>) {
    ns.sentinel();
    ns.input("secrets/db");
    ["a", "b"].into_iter().for_each(|name| ns.whole(&format!("deployments/{name}"), recreated()));
    let start = ns.settle();

    let history = ns.cluster.history.read();
    crash_b_on_bad_value(ns);
    crash(ns, "b", 1);
    next_second();
    ns.change("secrets/db", &[("c", NEW)]);

    let operator = ns.operator("");
    until("the halt", || {
        assert_eq!(ns.fewest_ready("a", start), 1);
        ns.event("a", "RestartHalted")
    });
    drop(history);

    operator.catch_up();
    assert_eq!(ns.fewest_ready("a", start), 1);

    ns.rotate(NEW);
    ns.delete("pods?labelSelector=app=b");
    until("the restart", || ns.restarted().contains(&"a".to_owned()).then_some(()));
}

pub(super) fn a_hung_pod_without_annotations_does_not_hold_the_correction(ns: &Namespace<'_>) {
    ns.sentinel();
    ns.input("secrets/db");
    ns.workload("deployments/a", &["secrets/db/a"], auto());
    ns.workload("deployments/b", &["secrets/db/a"], json!({"spec": {"progressDeadlineSeconds": 5}}));
    ns.settle();

    let history = ns.cluster.history.read();
    ns.rotate(UNREADY);
    ns.delete("pods?labelSelector=app=b");
    ns.wait_for_unready("b", "running");

    let _operator = ns.operator("");
    until("the halt", || ns.event("a", "RestartHalted"));
    drop(history);

    ns.rotate(NEW);
    ns.wait_for(&["a"], NEW);
}

pub(super) fn a_change_that_no_controller_has_seen_is_tried_before_a_downtime(ns: &Namespace<'_>) {
    ns.sentinel();
    ["secrets/db", "secrets/other"].into_iter().for_each(|object| ns.input(object));
    ns.workload("deployments/a", &["secrets/db/a", "secrets/other/a"], recreated());
    ns.workload("deployments/b", &["secrets/db/a"], auto());
    ns.workload("deployments/c", &["secrets/db/a"], recreated());
    let start = ns.settle();

    ns.rotate(BAD);
    ns.cluster.compact();
    let operator = ns.operator("");
    ns.patch("secrets/db", &json!({"metadata": {"labels": {"seen": "true"}}}));
    operator.catch_up();
    assert_eq!(ns.restarted(), [""; 0]);

    ns.change("secrets/other", &[("a", NEW)]);
    until("the halt", || {
        assert_eq!(ns.fewest_ready("a", start), 1);
        ns.event("a", "RestartHalted")
    });
    assert_eq!(ns.restarted(), ["b"]);

    ns.rotate(NEW);
    ns.wait_for(&["b", "c"], NEW);
    until("the last restart", || (ns.restarted().len() == 3).then_some(()));
}

pub(super) fn an_unseen_write_neither_holds_a_restart_nor_causes_one(ns: &Namespace<'_>) {
    ns.sentinel();
    ["secrets/db", "secrets/other"].into_iter().for_each(|object| ns.input(object));
    let mut waiting = recreated();
    let mut paused = auto();
    waiting["metadata"]["annotations"]["coffer.dev/restart-wave"] = "1".into();
    waiting["metadata"]["annotations"]["coffer.dev/restart-window"] = closed_window();
    ns.workload("deployments/a", &["secrets/db/a", "secrets/other/a"], waiting);
    paused["spec"]["updateStrategy"]["type"] = "OnDelete".into();
    ns.workload("statefulsets/b", &["secrets/db/a"], paused);
    ns.settle();

    ns.change("secrets/db", &[("b", NEW)]);
    ns.cluster.compact();
    let operator = ns.operator("");

    ns.change("secrets/other", &[("a", NEW)]);
    until("the closed window", || ns.event("a", "RestartPostponed"));

    ns.change("secrets/other", &[("a", OLD)]);
    ns.wait_for_phases(&[]);
    ns.patch("deployments/a", &json!({"metadata": {"annotations": {"coffer.dev/restart-window": null}}}));
    operator.catch_up();
    assert_eq!(ns.restarted(), [""; 0]);

    ns.change("secrets/other", &[("a", NEW)]);
    until("the restart", || (ns.restarted() == ["a"]).then_some(()));
}

pub(super) fn a_removal_that_no_controller_has_seen_is_tried_before_a_downtime(ns: &Namespace<'_>) {
    ns.sentinel();
    ns.input("secrets/db");
    let mut waiting = recreated();
    waiting["metadata"]["annotations"]["coffer.dev/restart-window"] = closed_window();
    ns.whole("deployments/a", waiting);
    ns.whole("deployments/b", auto());
    ns.settle();

    let operator = ns.operator("");
    ns.change("secrets/db", &[("b", NEW)]);
    let is_recorded = |name| ns.get(name)["metadata"]["annotations"]["coffer.dev/restart"].is_string();
    until("the restart of b", || (ns.restarted() == ["b"] && !is_recorded("deployments/b")).then_some(()));
    drop(operator);

    let start = ns.settle();
    ns.patch("secrets/db", &json!({"data": {"b": null}}));
    ns.patch("deployments/a", &json!({"metadata": {"annotations": {"coffer.dev/restart-window": null}}}));
    next_second();

    let _operator = ns.operator("");
    until("the restart of a", || ns.turns(start).contains(&"a".to_owned()).then_some(()));
    assert_eq!(ns.turns(start), ["b", "a"]);
}

pub(super) fn a_release_that_pulls_its_image_holds_the_others(ns: &Namespace<'_>) {
    ns.sentinel();
    ns.input("secrets/db");
    let mut selected = recreated();
    selected["metadata"]["labels"]["team"] = "a".into();
    ns.workload("deployments/a", &["secrets/db/a"], selected);
    ns.workload("deployments/b", &["secrets/db/a"], json!({}));
    ns.settle();
    let operator = ns.operator("");

    let release = |label: Value| {
        ns.patch("deployments/b", &json!({"spec": {"template": {"metadata": {"labels": {PULLING: label}}}}}));
    };
    release("true".into());
    ns.wait_for_unready("b", "ContainerCreating");

    ns.rotate(NEW);
    operator.catch_up();
    ns.restart("secret/db -l team=a --timeout=3s", 1);
    assert_eq!(ns.restarted(), [""; 0]);

    release(Value::Null);
    ns.wait_for(&["a"], NEW);
}

pub(super) fn a_pod_from_before_a_change_that_starts_after_it_can_halt_it(ns: &Namespace<'_>) {
    ns.sentinel();
    ns.input("secrets/db");
    ns.workload("deployments/a", &["secrets/db/a"], recreated());
    ns.settle();
    let pulling = json!({"spec": {"replicas": 0, "template": {"metadata": {"labels": {PULLING: "true"}}}}});
    ns.workload("deployments/b", &["secrets/db/a"], pulling);
    let _operator = ns.operator("");

    ns.patch("deployments/b", &json!({"spec": {"replicas": 1}}));
    ns.wait_for_unready("b", "ContainerCreating");
    ns.rotate(BAD);

    let pod = format!("pods/{}", text(&ns.get("pods?labelSelector=app=b")["items"][0]["metadata"]["name"]));
    ns.patch(&pod, &json!({"metadata": {"labels": {PULLING: null}}}));
    ns.patch(&format!("{pod}/status"), &json!({"status": {"containerStatuses": null}}));

    until("the halt", || ns.event("a", "RestartHalted"));
    assert_eq!(ns.restarted(), [""; 0]);
}

pub(super) fn a_workload_that_cannot_try_an_unseen_write_can_still_fail_on_it(ns: &Namespace<'_>) {
    ns.sentinel();
    ["secrets/db", "secrets/other"].into_iter().for_each(|object| ns.input(object));
    ns.workload("deployments/a", &["secrets/db/a", "secrets/other/a"], recreated());
    ns.workload("deployments/b", &["secrets/db/a"], recreated());
    let start = ns.settle();

    crash_b_on_bad_value(ns);
    ns.cluster.compact();
    let _operator = ns.operator("");

    ns.change("secrets/other", &[("a", NEW)]);
    until("the halt", || {
        assert_eq!(ns.fewest_ready("a", start), 1);
        ns.event("a", "RestartHalted")
    });
}

pub(super) fn a_new_pod_beside_stale_ones_does_not_end_the_command(ns: &Namespace<'_>) {
    ns.input("secrets/db");
    ns.workload("deployments/a", &["secrets/db/a"], json!({}));
    ns.settle();

    ns.rotate(NEW);
    ns.patch("deployments/a", &json!({"spec": {"replicas": 2}}));
    ns.settle();
    ns.restart("secret/db --probation=20s", 0);
    assert_eq!(ns.restarted(), ["a"]);
}

/// Creates three Deployments, and then writes a bad value to the ConfigMap `app`.
///
/// `a` restarts with downtime, and reads the ConfigMap and the Secret `db`. `b` reads the ConfigMap and `variables`.
/// `0` reads only the Secret.
fn share_a_config_map(ns: &Namespace<'_>, variables: &[&str]) -> Moment {
    ns.sentinel();
    ["secrets/db", "configmaps/app"].into_iter().for_each(|object| ns.input(object));
    ns.workload("deployments/a", &["secrets/db/a", "configmaps/app/a"], recreated());
    ns.workload("deployments/b", &[variables, &["configmaps/app/a"]].concat(), auto());
    ns.workload("deployments/0", &["secrets/db/a"], auto());
    let start = ns.settle();
    ns.change("configmaps/app", &[("a", BAD)]);
    start
}

pub(super) fn a_failure_on_an_object_that_causes_no_restarts_blocks_its_other_users(ns: &Namespace<'_>) {
    // The history is needed, because no restart record has the ConfigMap yet.
    let history = ns.cluster.history.read();
    let start = share_a_config_map(ns, &[]);

    ns.delete("pods?labelSelector=app=b");
    ns.wait_for_unready("b", "CrashLoopBackOff");
    crash(ns, "b", 1);
    next_second();
    ns.change("configmaps/app", &[("b", NEW)]);

    let _operator = ns.operator("");
    ns.rotate(NEW);
    let message = until("the refusal", || {
        assert_eq!(ns.fewest_ready("a", start), 1);
        ns.event("a", "RestartHalted")
    });
    drop(history);
    assert!(message.contains("Deployment/b failed with configmap/app"), "{message}");

    ns.change("configmaps/app", &[("a", NEW)]);
    ns.delete("pods?labelSelector=app=b");
    ns.wait_for(&["a"], NEW);
}

pub(super) fn a_rolling_workload_also_tries_the_other_objects_of_one_with_downtime(ns: &Namespace<'_>) {
    share_a_config_map(ns, &["secrets/db/a"]);
    ns.rotate(NEW);
    assert_eq!(
        ns.actions("secret/db --wait", 1),
        ["Deployment/0 restarted", "Deployment/a blocked", "Deployment/b failed"]
    );
}

pub(super) fn a_password_in_a_url_is_tried_once(ns: &Namespace<'_>) {
    ns.sentinel();
    ["secrets/db", "secrets/url"].into_iter().for_each(|object| ns.input(object));
    ns.workload("deployments/a", &["secrets/url/a"], recreated());
    ns.workload("deployments/b", &["secrets/db/a"], auto());
    let start = ns.settle();
    let _operator = ns.operator("--restart-delay=10s");

    let url =
        format!("postgres://app:{}@db/app", text(&content("secrets/db", &[("a", BAD)])["stringData"]["a"]));
    ns.rotate(BAD);
    ns.patch("secrets/url", &json!({"stringData": {"a": url}}));
    until("the halt", || {
        assert_eq!(ns.fewest_ready("a", start), 1);
        ns.event("a", "RestartHalted")
    });
}

pub(super) fn a_command_stops_no_pods_after_its_first_workload_has_gone_untried(ns: &Namespace<'_>) {
    for (first, second, secret) in [("c", "d", "deleted"), ("a", "b", "scaled")] {
        let object = format!("secrets/{secret}");
        let key = format!("secrets/{secret}/a");
        ns.input(&object);
        ns.workload(&format!("deployments/{first}"), &[&key], json!({}));
        ns.workload(
            &format!("deployments/{second}"),
            &[&key],
            json!({"spec": {"strategy": {"type": "Recreate"}}}),
        );
        ns.settle();

        ns.change(&object, &[("a", &format!("{NEW}-{secret}"))]);
        let report = std::thread::scope(|scope| {
            let command = scope.spawn(|| ns.restart(&format!("secret/{secret} --wait --probation=5m"), 1));
            until("the restart", || ns.restarted().contains(&first.to_owned()).then_some(()));
            match secret {
                "scaled" => ns.patch("deployments/a", &json!({"spec": {"replicas": 0}})),
                _ => ns.remove(first),
            }
            command.join().expect("the command ends")
        });

        assert!(report["problems"].to_string().contains("ended before it had worked"), "{report}");
        let again = ns.restart(&format!("secret/{secret}"), 1);
        assert!(again.to_string().contains(&format!("--exclude Deployment/{first}")), "{again}");
        assert!(!ns.restarted().contains(&second.to_owned()), "{report}");
    }
}

pub(super) fn an_interrupted_command_stops_no_pods_after_its_first_workload_has_gone(ns: &Namespace<'_>) {
    for (first, second, names) in [("a", "b", ["db", "db"]), ("c", "d", ["one", "twin"])] {
        let objects = BTreeSet::from(names.map(|secret| format!("secrets/{secret}")));
        objects.iter().for_each(|secret| ns.input(secret));
        let [tried, awaited] = names.map(|secret| format!("secrets/{secret}/a"));
        ns.workload(&format!("deployments/{first}"), &[&tried], json!({}));
        ns.workload(&format!("deployments/{second}"), &[&awaited], recreated());
        ns.settle();

        objects.iter().for_each(|secret| ns.change(secret, &[("a", &format!("{NEW}-{first}"))]));
        let line = Vec::from_iter(objects.iter().map(String::as_str)).join(" ");
        until("a command that has begun", || {
            ns.restart(&format!("{line} --probation=5m --timeout=3s"), 1);
            ns.restarted().contains(&first.to_owned()).then_some(())
        });

        ns.remove(first);
        let report = ns.restart(&line, 1);
        assert!(!ns.restarted().contains(&second.to_owned()), "{report}");

        ns.restart(&format!("{line} --wait --exclude Deployment/{first}"), 0);
        ns.wait_for(&[second], &format!("{NEW}-{first}"));
    }
}

pub(super) fn a_correction_whose_first_workload_has_gone_needs_another(ns: &Namespace<'_>) {
    ns.input("secrets/db");
    ns.workload("deployments/a", &["secrets/db/a"], json!({}));
    ns.workload("deployments/b", &["secrets/db/a"], recreated());
    ns.settle();

    ns.rotate(BAD);
    ns.restart("secret/db", 1);

    ns.rotate(NEW);
    until("the record of the second trial", || {
        ns.restart("secret/db --probation=5m --timeout=3s", 1);
        ns.holds("a", NEW).then_some(())
    });

    ns.remove("a");
    assert_eq!(ns.actions("secret/db", 1), ["Deployment/b blocked"]);
}

pub(super) fn a_rolling_workload_takes_over_the_trial_of_one_that_has_gone(ns: &Namespace<'_>) {
    ns.input("secrets/db");
    for (name, body) in [("a", json!({})), ("b", recreated()), ("c", json!({}))] {
        ns.workload(&format!("deployments/{name}"), &["secrets/db/a"], body);
    }
    let start = ns.settle();

    ns.rotate(NEW);
    until("the record of the trial", || {
        ns.restart("secret/db --probation=5m --timeout=3s", 1);
        ns.holds("a", NEW).then_some(())
    });

    ns.remove("a");
    ns.restart("secret/db --wait", 0);
    assert!(ns.turns(start).ends_with(&["c".to_owned(), "b".to_owned()]), "{:?}", ns.turns(start));
}

pub(super) fn a_workload_whose_only_pod_is_terminating_tries_a_newer_value_alone(ns: &Namespace<'_>) {
    ns.input("secrets/db");
    ns.workload("deployments/a", &["secrets/db/a"], json!({}));
    let slow_to_stop = json!({"spec": {"template": {"spec": {"terminationGracePeriodSeconds": 3600}}}});
    ns.workload("statefulsets/b", &["secrets/db/a"], slow_to_stop);
    ns.settle();

    ns.patch("pods/b-0", &json!({"metadata": {"finalizers": [STOPPING]}}));
    ns.rotate(NEW);
    ns.restart("secret/db", 0);
    until("the end of b-0", || ns.get("pods/b-0")["metadata"].get("deletionTimestamp").map(drop));

    let tried = || ns.get("deployments/a")["spec"]["template"].clone();
    let before = tried();
    ns.rotate(BAD);
    ns.restart("secret/db --timeout=5s", 1);
    assert_eq!(tried(), before);

    ns.patch("pods/b-0", &json!({"metadata": {"finalizers": null}}));
    assert_eq!(ns.actions("secret/db", 1), ["Deployment/a blocked", "StatefulSet/b failed"]);
}
