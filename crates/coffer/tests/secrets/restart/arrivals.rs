//! Ordinary failures that must not keep a good value from reaching its workloads.

use coffer_model::annotations::{HASH_ANNOTATION, login};
use coffer_sim::peers::until;
use serde_json::{Value, json};

use super::automatic::{deploy, halt};
use super::cluster::{items, text};
use super::command::{self, DB, PERMISSIONS};
use super::kubelet::{BAD, UNREADY, WRONG_IMAGE};
use super::namespace::{NEW, Namespace, closed_window, content, next_second};
use super::programs::auto;

fn only_pod(ns: &Namespace<'_>, workload: &str) -> String {
    format!(
        "pods/{}",
        text(&ns.get(&format!("pods?labelSelector=app={workload}"))["items"][0]["metadata"]["name"])
    )
}

/// Reports that the only pod of a workload has started again, and has been ready since `seconds` ago.
fn report_ready(ns: &Namespace<'_>, workload: &str, seconds: i64) {
    let since = format!("{:.0}", jiff::Timestamp::now() - jiff::SignedDuration::from_secs(seconds));
    let status = json!({"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": since}],
        "containerStatuses": [{"name": "c", "ready": true, "state": {"running": {"startedAt": since}}}]});
    ns.patch(&format!("{}/status", only_pod(ns, workload)), &json!({"status": status}));
}

/// Changes the Secret so that the workload `a` fails, and waits until that halts the workload `other`. The key `a`
/// stands for a correct password whose database is down.
fn halt_before(ns: &Namespace<'_>, other: &str) {
    ns.change("secrets/db", &[("a", BAD), ("b", NEW)]);
    halt(ns);
    until("the event", || ns.event(other, "RestartHalted"));
}

pub(super) fn a_halt_ends_when_its_workload_recovers_and_a_later_edit_arrives_too(ns: &Namespace<'_>) {
    ns.input("configmaps/app");
    ns.input("secrets/db");
    let mut first = auto();
    first["spec"]["strategy"]["type"] = "Recreate".into();
    first["metadata"]["annotations"]["coffer.dev/restart-wave"] = "-1".into();
    ns.workload("deployments/a", DB, first);
    ns.workload("deployments/b", &["secrets/db/b", "configmaps/app/a"], auto());
    ns.sentinel();
    ns.settle();

    let _operator = ns.operator("--restart-config-maps");
    halt_before(ns, "b");
    ns.change("configmaps/app", &[("a", NEW)]);
    ns.wait_for_phases(&["a failed", "b halted", "b halted"]);

    report_ready(ns, "a", 0);
    ns.wait_for(&["b"], NEW);
    ns.wait_for_phases(&[]);
}

pub(super) fn a_wrong_image_holds_no_neighbour(ns: &Namespace<'_>) {
    deploy(ns, &["b"]);
    ns.workload("deployments/a", DB, auto());
    ns.settle();

    let operator = ns.operator("");
    ns.patch("deployments/a", &json!({"spec": {"template": {"metadata": {"labels": {WRONG_IMAGE: ""}}}}}));
    ns.wait_for_unready("a", "ImagePullBackOff");
    for word in [NEW, "third"] {
        ns.rotate(word);
        ns.wait_for(&["b"], word);
    }
    assert!(until("the event", || ns.event("a", "RestartFailed")).contains("ImagePullBackOff"));
    assert!(!operator.log().contains("RestartHalted"));
}

pub(super) fn a_lost_node_holds_no_neighbour(ns: &Namespace<'_>) {
    deploy(ns, &["b"]);
    ns.workload("daemonsets/a", DB, auto());
    ns.settle();

    let _operator = ns.operator("");
    let pod = only_pod(ns, "a");
    // The node controller clears only Ready, and nothing ever ends the pod.
    ns.patch(&pod, &json!({"metadata": {"finalizers": ["example.com/lost"]}}));
    let conditions =
        json!([{"type": "Ready", "status": "False"}, {"type": "ContainersReady", "status": "True"}]);
    ns.patch(&format!("{pod}/status"), &json!({"status": {"conditions": conditions}}));

    ns.rotate(NEW);
    ns.wait_for(&["b"], NEW);
    ns.wait_for_phases(&["a restarting", "b done"]);
}

pub(super) fn one_annotation_restarts_a_server_with_its_clients(ns: &Namespace<'_>) {
    deploy(ns, &["a"]);
    ns.workload("statefulsets/server", &["secrets/db/b"], auto());
    ns.settle();

    let _operator = ns.operator("");
    halt_before(ns, "server");
    ns.patch("secrets/db", &json!({"metadata": {"annotations": {"coffer.dev/restart-all-at-once": "true"}}}));
    ns.wait_for(&["server"], NEW);
}

pub(super) fn a_cut_over_waits_for_nothing_but_a_later_edit_does(ns: &Namespace<'_>) {
    deploy(ns, &["a"]);
    for (name, setting, value) in [("b", "wave", "1".into()), ("c", "window", closed_window())] {
        let mut body = auto();
        body["metadata"]["annotations"][format!("coffer.dev/restart-{setting}")] = value;
        ns.workload(&format!("deployments/{name}"), &["secrets/db/b"], body);
    }
    ns.settle();

    let operator = ns.operator("");
    // The first workload never finishes its restart.
    let mut change = content("secrets/db", &[("a", UNREADY), ("b", NEW)]);
    let data = ["a", "b"].map(|key| (key.to_owned(), text(&change["stringData"][key]).to_owned().into()));
    let hash = coffer_model::hash::data_hash(&data.into());
    change["metadata"]["annotations"] =
        json!({HASH_ANNOTATION: hash, login::RESULT: format!("cut-over {hash}")});
    next_second();
    ns.patch("secrets/db", &change);
    ns.wait_for(&["b", "c"], NEW);

    ns.change("secrets/db", &[("a", "edited"), ("b", "edited")]);
    ns.wait_for(&["a"], "edited");
    operator.catch_up();
    assert!(ns.holds("c", NEW));
}

pub(super) fn a_change_arrives_that_neither_a_controller_nor_the_history_has_seen(ns: &Namespace<'_>) {
    deploy(ns, &["a"]);
    ns.workload("deployments/b", &["secrets/db/b"], auto());
    ns.settle();
    drop(ns.operator(""));
    ns.rotate(NEW);
    ns.cluster.compact();
    let operator = ns.operator("");
    ns.wait_for(&["a"], NEW);
    operator.catch_up();
    assert_eq!(ns.restarted(), ["a"]);
    let sample = r#"{namespace="absent",workload="Deployment/a"} 1"#.to_owned();
    assert!(operator.metric("coffer_restart_workload_restarts_total").contains(&sample));
}

pub(super) fn the_status_names_the_command_that_goes_on(ns: &Namespace<'_>) {
    command::deploy(ns, &["a"], &json!({}));
    ns.workload("deployments/b", &["secrets/db/b"], json!({}));
    ns.settle();
    let user = ns.restricted(&[&PERMISSIONS[..], &[("create patch", "secrets:coffer-restart")]].concat());
    let status = || user.paste("coffer restart -n status --status");
    assert_eq!(status().stdout, "No restart is under way.\n");

    ns.change("secrets/db", &[("a", BAD), ("b", NEW)]);
    user.restart("secret/db --wait", 1);
    let all: Value =
        serde_json::from_str(&ns.paste("coffer restart -A --status -o json").stdout).expect("JSON");
    assert!(items(&all["items"]).any(|it| it["namespace"] == ns.name && it["phase"] == "halted"), "{all}");

    ns.remove("a");
    let output = status();
    assert!(output.stdout.contains(": stalled\n") && !output.stdout.contains("halted"), "{output:?}");
    let (_, fix) = output.stdout.trim_end().split_once("go on with: ").expect(&output.stdout);
    assert_eq!((output.code, fix), (1, "coffer restart -n status secret/db --exclude Deployment/a --wait"));

    assert_eq!(user.paste(&format!("{fix} --probation=0s")).code, 0);
    ns.wait_for(&["b"], NEW);
    assert_eq!(status().code, 0);
}

pub(super) fn only_the_first_of_eight_workloads_serves_the_probation(ns: &Namespace<'_>) {
    let names = ["a", "b", "c", "d", "e", "f", "g", "h"];
    let start = command::deploy(ns, &names, &json!({"spec": {"strategy": {"type": "Recreate"}}}));
    ns.rotate(NEW);
    until("the first restart", || {
        ns.restart("secret/db --probation=1h --timeout=3s", 1);
        ns.holds("a", NEW).then_some(())
    });
    assert_eq!(ns.restarted(), ["a"]);

    report_ready(ns, "a", 3600);
    // The command has ended, and nothing continues its queue.
    let status = || ns.paste(&format!("coffer restart -n {} --status", ns.name));
    assert_eq!(status().code, 0);
    let mut writes = ns.get("secrets/coffer-restart")["metadata"]["managedFields"].take();
    for (number, write) in writes.as_array_mut().into_iter().flatten().enumerate() {
        // The server ignores a change of the times alone.
        write["manager"] = format!("earlier-{number}").into();
        write["time"] = "2020-01-01T00:00:00Z".into();
    }
    ns.patch("secrets/coffer-restart", &json!({"metadata": {"managedFields": writes}}));
    let output = status();
    assert!(output.code == 4 && output.stdout.contains("No command or restarter has acted"), "{output:?}");

    ns.restart("secret/db --probation=1h --exclude=deployment/a --wait", 0);
    assert_eq!(ns.turns(start), names);
}

pub(super) fn a_secret_that_has_arrived_after_its_pod_has_no_predecessor(ns: &Namespace<'_>) {
    ns.workload("deployments/a", DB, json!({}));
    ns.wait_for_unready("a", "CreateContainerConfigError");

    let status = format!("{}/status", only_pod(ns, "a"));
    let sandbox = json!({"type": "PodReadyToStartContainers", "status": "True",
        "lastTransitionTime": format!("{:.0}", jiff::Timestamp::now())});
    // The sandbox has to be older by more than a node's clock may differ.
    (0..3).for_each(|_| next_second());
    ns.input("secrets/db");
    ns.patch(&status, &json!({"status": {"containerStatuses": null}}));
    ns.settle();
    let ready = ns.get(&status)["status"]["conditions"][0].take();
    ns.patch(&status, &json!({"status": {"conditions": [ready, sandbox]}}));

    ns.rotate(NEW);
    ns.restart("secret/db --wait", 0);
    ns.wait_for(&["a"], NEW);
    assert_eq!(ns.get("deployments/a")["metadata"]["annotations"]["coffer.dev/unverified"], Value::Null);
}
