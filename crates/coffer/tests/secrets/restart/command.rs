//! `coffer restart`.

use coffer_sim::peers::until;
use serde_json::{Value, json};

use super::cluster::{items, text};
use super::kubelet::{BAD, UNREADY};
use super::namespace::{Moment, NEW, Namespace, OLD, content, mount, next_second};
use super::programs::actions;

/// The permissions in the rows "the command" and "evictions" of docs/rotation/restarts.md, as verbs and resources. They
/// give no access to the restart record.
pub(super) const PERMISSIONS: [(&str, &str); 4] = [
    ("get", "secrets configmaps"),
    ("list", "pods replicasets"),
    ("list patch", "deployments statefulsets daemonsets rollouts"),
    ("create", "pods/eviction"),
];
/// The variables of a workload that reads only the key `a` of the Secret `db`.
pub(super) const DB: &[&str] = &["secrets/db/a"];

/// Creates the Secret `db` and Deployments that use it, and waits until they are available.
pub(super) fn deploy(ns: &Namespace<'_>, names: &[&str], body: &Value) -> Moment {
    ns.input("secrets/db");
    for name in names {
        ns.workload(&format!("deployments/{name}"), DB, body.clone());
    }
    ns.settle()
}

pub(super) fn the_command_stops_at_the_first_failure_and_repairs_that_workload_first(ns: &Namespace<'_>) {
    let start = deploy(ns, &["a", "b", "c"], &json!({"spec": {"replicas": 2}}));

    ns.rotate(BAD);
    let report = ns.restart("secret/db --wait", 1);
    assert_eq!(actions(&report), ["Deployment/a failed", "Deployment/b blocked", "Deployment/c blocked"]);
    assert!(text(&report["workloads"][0]["message"]).contains("CrashLoopBackOff"), "{report}");
    assert_eq!(ns.actions("secret/db", 1), actions(&report), "a second run must not pass the failure");
    assert_eq!(ns.restarted(), ["a"]);

    ns.rotate(NEW);
    let output = ns.paste(&format!("coffer restart -n {} secret/db --wait --probation=0s", ns.name));
    assert_eq!(output.code, 0, "{output:?}");
    // `b` is done when its last old pod has ended, which may be after `c` has begun.
    for order in [["b: restarting", "b: done"], ["b: restarting", "c: restarting"]] {
        let steps = order.map(|it| output.stderr.find(it));
        assert!(steps[0].is_some() && steps.is_sorted(), "the progress is shown: {}", output.stderr);
    }
    ns.wait_for(&["a", "b", "c"], NEW);
    assert_eq!(ns.turns(start), ["a", "b", "c"]);
    assert_eq!(["a", "b", "c"].map(|it| ns.fewest_ready(it, start)), [2; 3]);
}

pub(super) fn pasted_advice_keeps_a_disruption_budget_and_lets_a_job_finish(ns: &Namespace<'_>) {
    ns.input("secrets/db");
    ns.quorum(json!({}));
    let job = json!({"spec": {"backoffLimit": 0, "template": {"spec": {"restartPolicy": "Never"}}}});
    ns.workload("jobs/migration", DB, job);
    ns.wait_for(&["migration"], OLD);
    let start = ns.settle();

    ns.rotate(NEW);
    let report = ns.restart("secret/db", 1);
    for fix in items(&report["workloads"]).map(|it| text(&it["fix"])).filter(|it| !it.is_empty()) {
        let output = ns.paste(&format!("{fix} --probation=0s"));
        assert_eq!(output.code, 0, "{fix}: {output:?}");
    }

    ns.wait_for(&["quorum"], NEW);
    assert_eq!(["quorum", "migration"].map(|it| ns.fewest_ready(it, start)), [2, 1], "{report}");
    assert_eq!(actions(&report), ["Job/migration inProgress", "StatefulSet/quorum manual"]);
}

pub(super) fn a_workload_that_lacks_another_secret_is_not_restarted(ns: &Namespace<'_>) {
    ["secrets/db", "secrets/smtp", "secrets/api", "configmaps/app"].iter().for_each(|it| ns.input(it));
    let recreate = json!({"spec": {"replicas": 2, "strategy": {"type": "Recreate"}}});
    for (name, other) in [("a", "secrets/smtp/a"), ("b", "secrets/api/b"), ("c", "configmaps/app/a")] {
        ns.workload(&format!("deployments/{name}"), &["secrets/db/a", other], recreate.clone());
    }
    ns.workload("deployments/d", DB, json!({}));
    let start = ns.settle();

    ns.delete("secrets/smtp");
    ns.patch("secrets/api", &json!({"data": {"b": null}}));
    ns.delete("configmaps/app");
    ns.rotate(NEW);

    assert_eq!(
        ns.actions("secret/db", 1),
        ["Deployment/a blocked", "Deployment/b blocked", "Deployment/c blocked", "Deployment/d restarted"]
    );
    ns.wait_for(&["d"], NEW);
    assert_eq!(ns.restarted(), ["d"]);
    assert_eq!(["a", "b", "c"].map(|it| ns.fewest_ready(it, start)), [2; 3]);
}

pub(super) fn a_rollout_past_its_progress_deadline_has_failed(ns: &Namespace<'_>) {
    deploy(ns, &["a"], &json!({}));

    ns.rotate(UNREADY);
    assert_eq!(ns.actions("secret/db", 0), ["Deployment/a restarted"]);
    assert_eq!(ns.actions("secret/db", 0), ["Deployment/a inProgress"]);

    // The deadline is shortened only once the new pod exists, because its creation counts as progress.
    until("the new pod", || (ns.pods("a").len() == 2).then_some(()));
    ns.patch("deployments/a", &json!({"spec": {"progressDeadlineSeconds": 5}}));
    // The Deployment controller does not always report the missed deadline, so this waits for the command's verdict.
    until("the deadline", || {
        let output = ns.paste(&format!("coffer restart -n {} secret/db --dry-run", ns.name));
        output.stdout.contains("no progress within").then_some(())
    });

    assert_eq!(ns.actions("secret/db", 1), ["Deployment/a failed"]);
}

pub(super) fn no_pod_is_evicted_until_its_disruption_budget_allows_it(ns: &Namespace<'_>) {
    ns.input("secrets/db");
    let partitioned = json!({"spec": {"replicas": 3, "updateStrategy": {"rollingUpdate": {"partition": 2}}}});
    ns.workload("statefulsets/canary", DB, partitioned);
    let budget = json!({"spec": {"minAvailable": 3, "selector": {"matchLabels": {"app": "canary"}}}});
    ns.add("poddisruptionbudgets/canary", budget);
    ns.workload("statefulsets/later", DB, json!({}));
    let start = ns.settle();
    let user = ns.restricted(&PERMISSIONS);

    ns.rotate(NEW);
    assert_eq!(
        user.actions("secret/db --dry-run", 1),
        ["StatefulSet/canary manual", "StatefulSet/later wouldRestart"]
    );

    // On a busy machine, the time can run out before the first eviction.
    until("a refused eviction", || {
        let report = user.restart("secret/db --evict --wait --timeout=8s", 1);
        let is_refused = text(&report["workloads"][0]["message"]).contains("disruption budget");
        (is_refused && ns.holds("later", NEW)).then_some(())
    });
    assert_eq!(ns.fewest_ready("canary", start), 3);

    ns.patch("poddisruptionbudgets/canary", &json!({"spec": {"minAvailable": 1}}));
    user.restart("secret/db --evict --wait", 0);
    ns.wait_for(&["canary"], NEW);
    assert_eq!(ns.fewest_ready("canary", start), 2, "one at a time, although the budget allows two");
}

pub(super) fn each_kind_is_restarted_in_its_wave_with_the_documented_permissions(ns: &Namespace<'_>) {
    ["secrets/db", "configmaps/app"].iter().for_each(|it| ns.input(it));
    for (object, wave) in [("daemonsets/agent", "10"), ("deployments/web", "2"), ("statefulsets/queue", "-1")]
    {
        let body = json!({"metadata": {"annotations": {"coffer.dev/restart-wave": wave}}});
        ns.workload(object, &["secrets/db/a", "configmaps/app/a"], body);
    }
    let start = ns.settle();
    let user = ns.restricted(&PERMISSIONS);

    ns.change("configmaps/app", &[("a", NEW)]);
    ns.rotate(NEW);
    assert_eq!(
        user.actions("secret/db configmap/app --wait", 0),
        ["DaemonSet/agent restarted", "Deployment/web restarted", "StatefulSet/queue restarted"]
    );
    ns.wait_for(&["agent", "web", "queue"], NEW);
    assert_eq!(ns.turns(start), ["queue", "web", "agent"]);
}

pub(super) fn only_stale_workloads_are_restarted_and_a_dry_run_writes_nothing(ns: &Namespace<'_>) {
    ns.input("secrets/db");
    ns.workload("deployments/a", DB, json!({}));
    ns.workload("deployments/b", &["secrets/db/b"], json!({}));
    ns.workload("deployments/files", &[], mount(json!({})));
    ns.settle();

    // This user may not patch, so any attempt to write would be reported as a failure.
    let reader = ns.restricted(&[
        ("get list", "secrets configmaps"),
        ("list", "pods replicasets deployments statefulsets daemonsets rollouts"),
    ]);

    let _history = ns.cluster.history.read();
    ns.rotate(NEW);
    for user in [ns, &reader] {
        assert_eq!(
            user.actions("secret/db --dry-run", 0),
            ["Deployment/a wouldRestart", "Deployment/b notNeeded", "Deployment/files wouldRestart"]
        );
    }

    assert_eq!(reader.actions("secret/db", 1)[0], "Deployment/a failed");
    // A new annotation would raise the generation too.
    assert!(items(&ns.get("deployments")["items"]).all(|it| it["metadata"]["generation"] == 1));

    ns.patch("deployments/files", &json!({"metadata": {"annotations": {"coffer.dev/files-reread": "true"}}}));
    assert_eq!(
        ns.actions("secret/db", 0),
        ["Deployment/a restarted", "Deployment/b notNeeded", "Deployment/files notNeeded"]
    );
    assert_eq!(ns.restarted(), ["a"]);
}

pub(super) fn a_selector_and_exclusions_choose_workloads_and_a_typo_restarts_nothing(ns: &Namespace<'_>) {
    deploy(ns, &["a", "b", "c"], &json!({"metadata": {"labels": {"tier": "web"}}}));
    ns.patch("deployments/a", &json!({"metadata": {"labels": {"tier": "data"}}}));

    ns.rotate(NEW);
    for (typo, problem) in
        [("--exclude=deployment/bb", "does not exist"), ("-l tier=wbe", "matches no workload")]
    {
        let report = ns.restart(&format!("secret/db {typo}"), 1);
        assert!(text(&report["problems"][0]).contains(problem), "{report}");
        assert!(ns.restarted().is_empty());
    }

    let advice = ns.restart("-l tier=web --exclude=deployment/b --dry-run", 0);
    assert_eq!(actions(&advice), ["Deployment/c wouldRestart"]);
    let output = ns.paste(&format!("{} --probation=0s", text(&advice["workloads"][0]["fix"])));
    assert_eq!(output.code, 0, "{advice}: {output:?}");
    ns.wait_for(&["c"], NEW);
    assert_eq!(ns.restarted(), ["c"]);
}

pub(super) fn all_namespaces_are_one_rollout(ns: &Namespace<'_>) {
    let other = Namespace::create(ns.cluster, "everywhere-else");
    for namespace in [ns, &other] {
        namespace.input("secrets/shared");
        namespace.workload("deployments/a", &["secrets/shared/a"], json!({}));
    }
    let rotate = |word| [ns, &other].map(|it| it.change("secrets/shared", &[("a", word)]));
    ns.settle();
    other.settle();

    rotate(UNREADY);
    ns.restart("-A secret/shared --timeout=5s", 1);
    assert_eq!([ns.restarted(), other.restarted()], [vec!["a"], vec![]]);
    // A pod that starts later gets the next value.
    ns.wait_for_unready("a", "running");

    rotate(NEW);
    let reports = ns.restart("-A secret/shared --wait", 0);
    assert_eq!(Vec::from_iter(items(&reports["items"]).flat_map(actions)), ["Deployment/a restarted"; 2]);
    ns.wait_for(&["a"], NEW);
    other.wait_for(&["a"], NEW);

    other.patch("deployments/a", &json!({"metadata": accepts_downtime(), "spec": {"paused": true}}));
    rotate(OLD);
    let reports = ns.restart("-A secret/shared --dry-run", 1);
    let fix = text(&reports["items"][1]["workloads"][0]["fix"]);
    assert!(fix.starts_with("coffer restart -A secret/shared --evict"), "{fix}");
}

pub(super) fn a_rollout_keeps_to_its_parallelism_and_its_timeout(ns: &Namespace<'_>) {
    deploy(ns, &["a", "b", "c", "d"], &json!({}));
    ns.rotate(UNREADY);
    let report = ns.restart("secret/db --max-parallel=2 --wait --timeout=5s", 1);
    assert_eq!(
        actions(&report),
        [
            "Deployment/a inProgress",
            "Deployment/b inProgress",
            "Deployment/c blocked",
            "Deployment/d blocked"
        ]
    );
    assert!(text(&report["problems"][0]).contains("the time ran out"), "{report}");
    assert_eq!(ns.restarted(), ["a", "b"]);
}

pub(super) fn a_rollout_without_a_limit_starts_all_workloads_before_one_works(ns: &Namespace<'_>) {
    deploy(ns, &["a", "b", "c"], &json!({}));
    ns.rotate(UNREADY);
    ns.restart("secret/db --max-parallel=0 --timeout=1m", 0);
    assert_eq!(ns.restarted(), ["a", "b", "c"]);
}

pub(super) fn an_argo_rollout_is_restarted_through_its_own_field(ns: &Namespace<'_>) {
    ns.input("secrets/db");
    let kind = json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "Rollout", "spec": {"replicas": 1}});
    let rollout = ns.workload("rollouts/web", DB, kind);

    // Argo's controller would write the status and the ReplicaSet.
    let status =
        json!({"observedGeneration": "1", "replicas": 1, "updatedReplicas": 1, "availableReplicas": 1});
    ns.patch("rollouts/web/status", &json!({"status": status}));
    let owner = json!({"apiVersion": rollout["apiVersion"], "kind": "Rollout", "name": "web",
        "uid": rollout["metadata"]["uid"], "controller": true});
    ns.add("replicasets/web-1", json!({"metadata": {"ownerReferences": [owner]}, "spec": rollout["spec"]}));
    ns.wait_for(&["web"], OLD);

    ns.rotate(NEW);
    assert_eq!(
        ns.actions("secret/db", 1),
        ["Rollout.argoproj.io/web manual"],
        "Argo would evict its only pod"
    );

    ns.patch("rollouts/web", &json!({"metadata": accepts_downtime()}));
    assert_eq!(ns.actions("secret/db", 0), ["Rollout.argoproj.io/web restarted"]);
    let spec = &ns.get("rollouts/web")["spec"];
    assert!(text(&spec["restartAt"]).parse::<jiff::Timestamp>().is_ok(), "{spec}");
    assert_eq!(spec["template"], rollout["spec"]["template"]);
    assert_eq!(ns.actions("secret/db", 0), ["Rollout.argoproj.io/web inProgress"]);

    ns.delete("pods");
    ns.restart("secret/db --wait", 0);
    ns.wait_for(&["web"], NEW);
    assert_eq!(ns.get("rollouts/web")["spec"], *spec);
}

pub(super) fn another_secret_does_not_deliver_one_that_has_failed(ns: &Namespace<'_>) {
    ns.input("secrets/other");
    deploy(ns, &["a"], &json!({}));
    ns.workload("deployments/b", &["secrets/db/a", "secrets/other/a"], json!({}));
    ns.settle();

    ns.rotate(BAD);
    ns.restart("secret/db --wait", 1);

    ns.change("secrets/other", &[("a", NEW)]);
    assert_eq!(ns.actions("secret/other --wait", 1), ["Deployment/b blocked"]);
    assert_eq!(ns.restarted(), ["a"]);
}

pub(super) fn a_pod_that_fails_on_the_value_without_a_restart_stops_the_rollout(ns: &Namespace<'_>) {
    deploy(ns, &["a", "c"], &json!({}));
    ns.rotate(BAD);
    ns.delete("pods?labelSelector=app=c");
    ns.wait_for_unready("c", "CrashLoopBackOff");
    assert_eq!(ns.actions("secret/db --wait", 1), ["Deployment/a blocked", "Deployment/c failed"]);
    assert_eq!(ns.actions("secret/db --wait --exclude=deployment/a", 1), ["Deployment/c failed"]);
    assert_eq!(ns.restarted(), [""; 0]);
}

pub(super) fn a_failure_that_is_rolled_back_still_holds_its_value(ns: &Namespace<'_>) {
    ns.input("secrets/other");
    deploy(ns, &["z"], &json!({}));
    ns.workload("deployments/b", &["secrets/db/a", "secrets/other/a"], json!({}));
    ns.workload("deployments/c", &["secrets/db/b", "secrets/other/a"], json!({}));
    ns.settle();

    ns.rotate(BAD);
    ns.restart("secret/db --wait --exclude=deployment/b --exclude=deployment/c", 1);

    let output = ns.paste(&format!("kubectl -n {} rollout undo deployment/z", ns.name));
    assert_eq!(output.code, 0, "{output:?}");
    until("the rollback", || ns.holds("z", OLD).then_some(()));
    ns.settle();

    ns.change("secrets/other", &[("a", NEW)]);
    assert_eq!(ns.actions("secret/other --wait", 1), ["Deployment/b blocked", "Deployment/c restarted"]);
    let again = ns.actions("secret/db --wait --exclude=deployment/c", 1);
    assert_eq!(again, ["Deployment/b blocked", "Deployment/z failed"]);

    assert_eq!(ns.paste(&format!("kubectl -n {} rollout undo deployment/z", ns.name)).code, 0);
    until("the rollback", || ns.holds("z", OLD).then_some(()));

    let _history = ns.cluster.history.read();
    ns.rotate(NEW);
    ns.restart("secret/other --wait", 0);
    ns.wait_for(&["b"], NEW);
}

/// Writes a pod status which says that the workload's containers have just been restarted and have crashed.
pub(super) fn crash(ns: &Namespace<'_>, workload: &str, restarts: u32) {
    let now = format!("{:.0}", jiff::Timestamp::now());
    let container = json!({"name": "c", "ready": false, "restartCount": restarts,
        "state": {"waiting": {"reason": "CrashLoopBackOff"}},
        "lastState": {"terminated": {"exitCode": 1, "startedAt": now, "finishedAt": now}}});

    let ready = json!({"type": "Ready", "status": "False", "lastTransitionTime": now});
    for pod in items(&ns.get(&format!("pods?labelSelector=app={workload}"))["items"]) {
        let status = json!({"status": {"conditions": [ready], "containerStatuses": [container]}});
        ns.patch(&format!("pods/{}/status", text(&pod["metadata"]["name"])), &status);
    }
}

pub(super) fn a_container_that_restarts_and_fails_on_the_value_stops_the_rollout(ns: &Namespace<'_>) {
    ns.input("secrets/other");
    deploy(ns, &["c"], &json!({}));
    ns.workload("deployments/a", &["secrets/db/a", "secrets/other/a"], json!({}));
    ns.settle();

    ns.rotate(BAD);
    crash(ns, "c", 1);
    assert_eq!(ns.actions("secret/db --wait", 1), ["Deployment/a blocked", "Deployment/c failed"]);
    assert_eq!(ns.actions("secret/db --wait --exclude=deployment/a", 1), ["Deployment/c failed"]);

    ns.change("secrets/other", &[("a", NEW)]);
    assert_eq!(ns.actions("secret/other --wait", 1), ["Deployment/a blocked"]);
    assert_eq!(ns.restarted(), [""; 0]);
}

pub(super) fn a_pod_that_was_crashing_before_stops_nothing_but_is_no_success(ns: &Namespace<'_>) {
    deploy(ns, &["a", "c"], &json!({}));
    crash(ns, "c", 5);

    ns.rotate(NEW);
    crash(ns, "c", 20);
    let report = ns.restart("secret/db --wait", 4);
    assert_eq!(actions(&report), ["Deployment/a restarted", "Deployment/c unknown"]);
    assert!(text(&report["workloads"][1]["message"]).contains("CrashLoopBackOff"), "{report}");
}

pub(super) fn removing_a_key_repairs_the_restart_that_it_broke(ns: &Namespace<'_>) {
    ns.input("secrets/db");
    for name in ["a", "b"] {
        ns.whole(&format!("deployments/{name}"), json!({"metadata": {"labels": {"app": name}}}));
    }
    ns.settle();

    ns.change("secrets/db", &[("a", NEW), ("z", UNREADY)]);
    ns.restart("secret/db -l=app=a", 0);
    // A pod that starts after the removal would need no repair.
    ns.wait_for_unready("a", "running");

    until("a slow pod", || {
        let output = ns.paste(&format!("coffer restart -n {} secret/db -l app=b --dry-run", ns.name));
        output.stdout.contains("with which Deployment/a has not worked").then_some(())
    });

    ns.patch("secrets/db", &json!({"data": {"z": null}}));
    assert_eq!(ns.actions("secret/db --wait", 0), ["Deployment/a restarted", "Deployment/b restarted"]);
}

pub(super) fn a_failed_workload_that_is_paused_still_stops_the_rollout(ns: &Namespace<'_>) {
    ns.input("secrets/db");
    ["a", "b"].into_iter().for_each(|name| ns.whole(&format!("deployments/{name}"), json!({})));
    ns.settle();

    ns.rotate(BAD);
    ns.restart("secret/db --wait", 1);

    ns.patch("deployments/a", &json!({"spec": {"paused": true}}));
    ns.change("secrets/db", &[("b", NEW)]);
    assert_eq!(ns.actions("secret/db --wait", 1), ["Deployment/a manual", "Deployment/b blocked"]);
}

pub(super) fn a_second_command_waits_for_the_restart_of_the_first(ns: &Namespace<'_>) {
    ns.input("secrets/other");
    deploy(ns, &["a"], &json!({}));
    ns.workload("deployments/b", &["secrets/db/a", "secrets/other/a"], json!({}));
    ns.settle();

    ns.change("secrets/other", &[("a", NEW)]);
    ns.rotate(UNREADY);
    ns.restart("secret/db --exclude=deployment/b", 0);
    assert_eq!(ns.actions("secret/other --wait", 1), ["Deployment/b blocked"]);
    assert_eq!(ns.restarted(), ["a"]);
}

/// The metadata with which a workload allows the eviction of its only pod.
fn accepts_downtime() -> Value {
    json!({"annotations": {"coffer.dev/evict-only-pod": "true"}})
}

pub(super) fn an_only_pod_is_evicted_only_if_its_workload_accepts_that(ns: &Namespace<'_>) {
    ns.input("secrets/db");
    ns.workload("statefulsets/single", DB, json!({"spec": {"updateStrategy": {"type": "OnDelete"}}}));
    let start = ns.settle();

    ns.rotate(NEW);
    let advice = ns.paste(&format!("coffer trace -n {} secret/db", ns.name)).stdout;
    assert!(advice.contains("its only pod") && !advice.contains("--evict"), "{advice}");
    assert_eq!(ns.actions("secret/db --evict --wait", 1), ["StatefulSet/single manual"]);
    assert_eq!(ns.fewest_ready("single", start), 1);

    ns.patch("statefulsets/single", &json!({"metadata": accepts_downtime()}));
    ns.restart("secret/db --evict --wait", 0);
    ns.wait_for(&["single"], NEW);
}

pub(super) fn a_wait_lasts_until_the_old_pods_have_terminated(ns: &Namespace<'_>) {
    deploy(ns, &["a", "b"], &json!({}));
    let old = format!("pods/{}", text(&ns.get("pods?labelSelector=app=a")["items"][0]["metadata"]["name"]));
    ns.patch(&old, &json!({"metadata": {"finalizers": ["example.com/slow"]}}));

    ns.rotate(NEW);
    let report = ns.restart("secret/db --wait", 4);
    assert_eq!(actions(&report), ["Deployment/a unknown", "Deployment/b restarted"], "{report}");

    ns.patch(&old, &json!({"metadata": {"finalizers": null}}));
    ns.restart("secret/db --wait", 0);
}

pub(super) fn a_pod_that_is_ready_before_it_crashes_exposes_no_other_workload(ns: &Namespace<'_>) {
    deploy(ns, &["a", "b"], &json!({}));
    ns.rotate(NEW);

    std::thread::scope(|scope| {
        let command = scope.spawn(|| ns.actions("secret/db --wait --probation=10m", 1));
        ns.wait_for(&["a"], NEW);
        (0..3).for_each(|_| next_second());
        for pod in items(&ns.get("pods?labelSelector=app=a")["items"]) {
            let container =
                json!({"name": "c", "ready": false, "state": {"waiting": {"reason": "CrashLoopBackOff"}}});
            let path =
                format!("/api/v1/namespaces/{}/pods/{}/status", ns.name, text(&pod["metadata"]["name"]));
            ns.cluster.send(
                http::Method::PATCH,
                &path,
                &json!({"status": {"containerStatuses": [container]}}),
            );
        }
        assert_eq!(command.join().expect("a report"), ["Deployment/a failed", "Deployment/b blocked"]);
    });
}

pub(super) fn a_repair_that_needs_an_eviction_fails_instead_of_being_in_progress(ns: &Namespace<'_>) {
    ns.input("secrets/db");
    ns.workload("statefulsets/a", DB, json!({}));
    ns.settle();

    ns.rotate(UNREADY);
    ns.restart("secret/db", 0);

    let hung = |pod: &super::kubelet::Sighting| pod.is_live && !pod.is_ready;
    until("the new pod", || {
        let is_running = ns.get("pods")["items"][0]["status"]["containerStatuses"][0]["ready"] == false;
        (is_running && ns.pods("a").values().any(hung)).then_some(())
    });

    ns.rotate(NEW);
    for arguments in ["secret/db", "secret/db --wait"] {
        let report = ns.restart(arguments, 1);
        assert!(text(&report["workloads"][0]["message"]).ends_with("with --evict"), "{report}");
    }

    ns.restart("secret/db --wait --evict", 0);
    ns.wait_for(&["a"], NEW);
}

pub(super) fn a_workload_with_downtime_does_not_try_a_value_first(ns: &Namespace<'_>) {
    ns.input("secrets/db");
    ns.workload("deployments/a", DB, json!({"spec": {"strategy": {"type": "Recreate"}}}));
    ns.workload("deployments/b", DB, json!({}));
    ns.workload("deployments/c", DB, json!({}));
    let start = ns.settle();

    ns.rotate(NEW);
    ns.restart("secret/db --wait", 0);
    assert_eq!(ns.turns(start), ["b", "a", "c"]);
}

pub(super) fn a_failed_workload_that_is_scaled_to_zero_still_stops_the_same_command(ns: &Namespace<'_>) {
    deploy(ns, &["a", "b"], &json!({}));

    ns.rotate(BAD);
    assert_eq!(ns.actions("secret/db --wait", 1), ["Deployment/a failed", "Deployment/b blocked"]);

    ns.patch("deployments/a", &json!({"spec": {"replicas": 0}}));
    until("the end of its pods", || ns.pods("a").is_empty().then_some(()));
    assert!(ns.actions("secret/db", 1).contains(&"Deployment/b blocked".to_owned()));
    assert_eq!(ns.restarted(), ["a"]);

    let _history = ns.cluster.history.read();
    ns.rotate(NEW);
    ns.restart("secret/db --wait", 0);
    ns.wait_for(&["b"], NEW);
}

pub(super) fn a_secret_that_is_created_again_ends_a_failure_only_with_another_value(ns: &Namespace<'_>) {
    deploy(ns, &["a", "b"], &json!({}));

    ns.rotate(BAD);
    ns.restart("secret/db --wait", 1);
    ns.remove("a");

    let assert_blocked = || {
        let report = ns.restart("secret/db --wait", 1);
        assert!(text(&report["workloads"][0]["message"]).ends_with("--exclude Deployment/a"), "{report}");
    };

    ns.delete("secrets/db");
    ns.restart("secret/db", 1);
    ns.add("secrets/db", content("secrets/db", &[("a", BAD)]));
    assert_blocked();

    ns.cluster.compact();
    assert_blocked();
    assert!(ns.restarted().is_empty());

    ns.rotate(NEW);
    // After the compaction, the history no longer shows that the first Secret was mutable.
    assert_eq!(ns.actions("secret/db", 4), ["Deployment/b unknown"]);
    ns.wait_for(&["b"], NEW);
}

pub(super) fn no_eviction_is_advised_after_a_failure(ns: &Namespace<'_>) {
    deploy(ns, &["a"], &json!({}));
    ns.quorum(json!({}));
    ns.settle();

    ns.rotate(BAD);
    let report = ns.restart("secret/db --wait", 1);
    assert_eq!(actions(&report), ["Deployment/a failed", "StatefulSet/quorum manual"]);
    assert!(!report.to_string().contains("--evict"), "{report}");
}

pub(super) fn an_immutable_secret_that_was_created_again_restarts_nothing(ns: &Namespace<'_>) {
    deploy(ns, &["a"], &json!({}));
    ns.patch("secrets/db", &json!({"immutable": true}));
    next_second();
    ns.delete("secrets/db");

    ns.add("secrets/db", json!({"immutable": true, "stringData": {"a": NEW}}));
    assert_eq!(ns.actions("secret/db --wait", 1), ["Deployment/a blocked"]);
    assert!(ns.restarted().is_empty());
}

/// Sets `immutable` on the Secret `db`, deletes it, and creates it again as a mutable one with [`NEW`].
pub(super) fn create_again(ns: &Namespace<'_>, was_immutable: bool) {
    ns.patch("secrets/db", &json!({"immutable": was_immutable}));
    // The pods must be older than the new Secret by more than the tolerated clock skew of a node.
    (0..3).for_each(|_| next_second());
    ns.delete("secrets/db");
    ns.add("secrets/db", content("secrets/db", &[("a", NEW)]));
}

pub(super) fn a_mutable_successor_of_an_immutable_secret_is_no_success(ns: &Namespace<'_>) {
    deploy(ns, &["a"], &json!({}));
    {
        let _history = ns.cluster.history.read();
        create_again(ns, true);
        assert_eq!(ns.actions("secret/db --wait", 1), ["Deployment/a blocked"]);
        assert!(ns.restarted().is_empty());
    }

    ns.cluster.compact();
    assert_eq!(ns.actions("secret/db --wait", 4), ["Deployment/a unknown"]);
    ns.wait_for(&["a"], NEW);
    assert_eq!(ns.actions("secret/db", 4), ["Deployment/a unknown"]);

    // This user may not run anything in a container.
    assert_eq!(ns.restricted(&PERMISSIONS).actions("secret/db --verify", 4), ["Deployment/a unknown"]);

    ns.patch("deployments/a", &json!({"metadata": {"annotations": {"coffer.dev/unverified": null}}}));
    assert_eq!(ns.actions("secret/db", 0), ["Deployment/a notNeeded"]);
}

pub(super) fn a_successor_of_a_mutable_secret_is_rolled_out(ns: &Namespace<'_>) {
    deploy(ns, &["a"], &json!({}));
    let _history = ns.cluster.history.read();
    create_again(ns, false);
    assert_eq!(ns.actions("secret/db --wait", 0), ["Deployment/a restarted"]);
}

pub(super) fn a_workload_that_ignores_a_secret_is_neither_restarted_nor_awaited(ns: &Namespace<'_>) {
    deploy(ns, &["a"], &json!({}));
    let ignoring = json!({"metadata": {"annotations": {"coffer.dev/ignored-secrets": "other, db"}}});
    ns.workload("deployments/server", &["secrets/db/a"], ignoring);
    ns.settle();

    ns.rotate(NEW);
    ns.restart("secret/db --wait", 0);
    assert!(ns.holds("a", NEW) && !ns.holds("server", NEW));
}

pub(super) fn a_failure_outlasts_its_workload(ns: &Namespace<'_>) {
    ns.input("secrets/other");
    deploy(ns, &["a", "b"], &json!({}));
    ns.workload("deployments/c", &["secrets/db/a", "secrets/other/a"], json!({}));
    ns.settle();

    ns.rotate(BAD);
    ns.restart("secret/db --wait", 1);
    ns.remove("a");
    assert_eq!(ns.actions("secret/db --wait", 1), ["Deployment/b blocked", "Deployment/c blocked"]);

    ns.change("secrets/other", &[("a", NEW)]);
    assert_eq!(ns.actions("secret/other --wait", 1), ["Deployment/c blocked"]);
    assert!(ns.restarted().is_empty());

    let overruled = ns.actions("secret/db --wait --exclude=deployment/a", 1);
    assert_eq!(overruled, ["Deployment/b failed", "Deployment/c blocked"]);
    ns.remove("b");
    assert_eq!(ns.actions("secret/db --wait", 1), ["Deployment/c blocked"]);

    let _history = ns.cluster.history.read();
    ns.rotate(NEW);
    assert_eq!(ns.actions("secret/db --wait", 0), ["Deployment/c restarted"]);
    assert!(ns.get("deployments/c")["metadata"]["annotations"]["coffer.dev/restart"].is_null());
}

pub(super) fn a_failure_outlasts_its_workload_in_another_namespace(ns: &Namespace<'_>) {
    let other = Namespace::create(ns.cluster, "far-away");
    for namespace in [ns, &other] {
        namespace.input("secrets/far");
        namespace.workload("deployments/a", &["secrets/far/a"], json!({}));
        namespace.settle();
    }
    let rotate = |word| [ns, &other].map(|it| it.change("secrets/far", &[("a", word)]));

    rotate(BAD);
    ns.restart("-A secret/far --wait", 1);

    ns.remove("a");
    ns.restart("-A secret/far --wait", 1);
    assert!(other.restarted().is_empty());

    let _history = ns.cluster.history.read();
    rotate(NEW);
    ns.restart("-A secret/far --wait", 0);
    other.wait_for(&["a"], NEW);
}

pub(super) fn a_second_bad_value_goes_to_the_workload_that_stopped_a_command(ns: &Namespace<'_>) {
    deploy(ns, &["a", "c"], &json!({}));

    ns.rotate(BAD);
    crash(ns, "c", 1);
    ns.restart("secret/db --wait", 1);

    ns.rotate(&format!("also-{BAD}"));
    ns.cluster.compact();
    assert_eq!(ns.actions("secret/db --wait", 1), ["Deployment/a blocked", "Deployment/c failed"]);
    assert_eq!(ns.restarted(), ["c"]);

    ns.rotate(NEW);
    ns.restart("secret/db --wait", 0);
    ns.wait_for(&["a", "c"], NEW);
}

pub(super) fn a_rollback_during_the_command_is_a_failure_and_no_case_for_evictions(ns: &Namespace<'_>) {
    deploy(ns, &["a", "b"], &json!({"spec": {"replicas": 2}}));
    ns.rotate(UNREADY);

    std::thread::scope(|scope| {
        let command = scope.spawn(|| ns.restart("secret/db --wait", 1));
        ns.wait_for_attempt("a", |it| it["trouble"].is_string());
        assert_eq!(ns.paste(&format!("kubectl -n {} rollout undo deployment/a", ns.name)).code, 0);
        let report = command.join().expect("a report");
        assert!(!report.to_string().contains("--evict"), "{report}");
        assert_eq!(actions(&report), ["Deployment/a failed", "Deployment/b blocked"]);
    });
}

pub(super) fn evictions_that_a_command_continues_count_as_its_restart(ns: &Namespace<'_>) {
    ns.input("secrets/db");
    ns.quorum(json!({}));
    ns.settle();

    ns.rotate(NEW);
    until("the first eviction", || {
        ns.restart("secret/db --evict --probation=10m --timeout=5s", 1);
        ns.get("statefulsets/quorum").to_string().contains("attempt").then_some(())
    });
    assert_eq!(ns.actions("secret/db --evict --wait", 0), ["StatefulSet/quorum restarted"]);
}

pub(super) fn a_key_that_has_worked_proves_no_other(ns: &Namespace<'_>) {
    ns.input("secrets/other");
    deploy(ns, &["a"], &json!({}));
    let recreate = json!({"spec": {"strategy": {"type": "Recreate"}}});
    for (first, second, key) in [("b", "d", "secrets/db/b"), ("c", "e", "secrets/other/a")] {
        ns.workload(&format!("deployments/{first}"), &["secrets/db/a", key], recreate.clone());
        ns.workload(&format!("deployments/{second}"), &[key], json!({}));
    }
    let start = ns.settle();

    ns.change("secrets/db", &[("a", NEW), ("b", NEW)]);
    ns.change("secrets/other", &[("a", NEW)]);
    ns.restart("secret/db secret/other --wait", 0);
    assert_eq!(ns.turns(start), ["a", "d", "b", "e", "c"]);
}

/// Writes a status which says that one pod of the workload `a` cannot pull its image.
fn break_one_pod(ns: &Namespace<'_>) {
    let container = json!({"name": "c", "ready": false, "state": {"waiting": {"reason": "ErrImagePull"}}});
    let ready = json!({"type": "Ready", "status": "False"});
    let status = json!({"status": {"conditions": [ready], "containerStatuses": [container]}});
    let pods = ns.get("pods?labelSelector=app=a");
    ns.patch(&format!("pods/{}/status", text(&pods["items"][0]["metadata"]["name"])), &status);
}

pub(super) fn a_workload_whose_release_is_stuck_goes_last(ns: &Namespace<'_>) {
    let start = deploy(ns, &["a", "b"], &json!({"spec": {"replicas": 2}}));
    break_one_pod(ns);
    ns.rotate(NEW);
    ns.restart("secret/db --wait", 0);
    assert_eq!(ns.turns(start), ["b", "a"]);
}

pub(super) fn a_rolling_workload_in_trouble_goes_before_one_with_downtime(ns: &Namespace<'_>) {
    deploy(ns, &["a"], &json!({"spec": {"replicas": 2}}));
    ns.workload("deployments/b", DB, json!({"spec": {"strategy": {"type": "Recreate"}}}));
    let start = ns.settle();

    break_one_pod(ns);
    ns.rotate(NEW);
    ns.restart("secret/db --wait", 0);
    assert_eq!(ns.turns(start), ["a", "b"]);
}

pub(super) fn a_restart_in_probation_is_no_progress_for_a_newer_value(ns: &Namespace<'_>) {
    deploy(ns, &["a"], &json!({}));

    ns.rotate(NEW);
    ns.restart("secret/db", 0);
    ns.wait_for(&["a"], NEW);
    ns.settle();

    ns.rotate(OLD);
    ns.restart("secret/db --probation=10m --timeout=5s", 1);
    assert_eq!(ns.actions("secret/db --probation=20s", 0), ["Deployment/a restarted"]);
    ns.wait_for(&["a"], OLD);
}

pub(super) fn an_external_secret_that_is_not_ready_is_no_success(ns: &Namespace<'_>) {
    deploy(ns, &["a"], &json!({}));

    // The `controller` field keeps the operators of other scenarios from reconciling this store.
    let store = json!({"controller": "other", "provider": {"fake": {"data": []}}});
    let spec =
        json!({"secretStoreRef": {"name": "s"}, "data": [{"secretKey": "a", "remoteRef": {"key": "a"}}]});
    for (object, kind, spec) in
        [("secretstores/s", "SecretStore", store), ("externalsecrets/db", "ExternalSecret", spec)]
    {
        ns.add(object, json!({"apiVersion": "external-secrets.io/v1", "kind": kind, "spec": spec}));
    }

    let report_ready = |status: &str| {
        let condition = json!({"type": "Ready", "status": status, "message": "its state"});
        ns.patch("externalsecrets/db/status", &json!({"status": {"conditions": [condition]}}));
    };
    report_ready("False");

    ns.rotate(NEW);
    let report = ns.restart("es/db --wait", 1);
    assert_eq!(actions(&report), ["Deployment/a restarted"]);
    assert!(text(&report["problems"][0]).ends_with("its state"), "{report}");

    report_ready("True");
    ns.restart("es/db --wait", 0);
}
