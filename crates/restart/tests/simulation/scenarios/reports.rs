//! When a command ends, and what it and the controller report.

use super::*;

/// Scenario `repairing`.
#[test]
fn the_others_only_wait_while_a_correction_is_tried() {
    let mut run = Scenario::with_controller(vec![rolling("a", "db db.user"), recreated("b", "db db.user")]);
    // The value of the second key stays, and has not worked either.
    run.change(&[("db", BAD), ("db.user", SECOND)]);
    run.until_halted("b");
    run.rotate(NEW);
    run.until_restarted("aa");
    let report = run.restart("db --timeout=5", "a InProgress, b Blocked");
    assert!(report.contains("it waits for Deployment/a"), "{report}");
    run.until_restarted("aab");
    assert!(!run.log().contains("RestartSkipped"), "{}", run.log());
}

/// Scenario `scaled`.
#[test]
fn a_new_pod_beside_stale_ones_does_not_end_the_command() {
    let mut run = Scenario::new(vec![rolling("a", "db")]);
    run.rotate(NEW);
    run.scale("a", 2);
    run.pass(5);
    run.restart("db", "a Restarted");
}

/// Scenario `overtaken`.
#[test]
fn a_restart_in_probation_is_no_progress_for_a_newer_value() {
    let mut run = Scenario::new(vec![rolling("a", "db")]);
    run.rotate(NEW);
    run.restart("db", "a Restarted");
    run.pass(5);
    run.rotate(OLD);
    let report = run.restart("db --timeout=5", "a InProgress");
    assert!(report.contains("the time ran out"), "{report}");
    run.restart("db", "a Restarted");
    run.assert_restarts("aa");
}

/// Scenario `futile`.
#[test]
fn no_eviction_is_advised_after_a_failure() {
    let mut run = Scenario::new(vec![rolling("a", "db"), quorum("b", "db")]);
    run.rotate(BAD);
    let report = run.restart("db --wait", "a Failed, b Manual");
    assert!(!report.contains("--evict"), "{report}");
}

/// Scenario `rollback`.
#[test]
fn a_rollback_during_the_command_is_a_failure_and_no_case_for_evictions() {
    let mut run = Scenario::new(vec![Workload { replicas: 2, ..rolling("a", "db") }, rolling("b", "db")]);
    run.rotate(UNREADY);
    let command = run.spawn("db --wait");
    run.pass(25);
    run.roll_back("a");
    let report = run.join(command, "a Failed, b Blocked");
    assert!(report.contains("rolled back") && !report.contains("--evict"), "{report}");
}

/// Scenario `stuck`.
#[test]
fn a_repair_that_needs_an_eviction_fails_instead_of_being_in_progress() {
    let mut run = Scenario::new(vec![Workload { replicas: 1, ..quorum("a", "db") }]);
    // A StatefulSet's rolling update replaces a ready pod, as the drain does here, but waits for any other.
    run.workload("a").edit(&json!({"spec": {"updateStrategy": {"type": "RollingUpdate"}}}));
    run.rotate(UNREADY);
    run.restart("db", "a Restarted");
    run.drain("a");
    run.rotate(NEW);
    let report = run.restart("db", "a Failed");
    assert!(report.contains("with --evict"), "{report}");
    run.restart("db --wait --evict", "a Restarted");
}

/// Scenario `continued`.
#[test]
fn evictions_that_a_command_continues_count_as_its_restart() {
    let mut run = Scenario::new(vec![quorum("a", "db")]);
    run.rotate(NEW);
    run.restart("db --evict --timeout=10", "a InProgress");
    run.restart("db --evict --wait", "a Restarted");
    run.assert_restarts("a");
}

/// Scenario `chronic`.
#[test]
fn a_pod_that_was_crashing_before_stops_nothing_but_is_no_success() {
    let mut run = Scenario::new(vec![rolling("a", "db"), rolling("c", "db")]);
    run.rotate(NEW);
    let now = time(run.now());
    let container = json!({"name": "c", "restartCount": 20, "state": {"waiting": {"reason": "CrashLoopBackOff"}},
        "lastState": {"terminated": {"exitCode": 1, "startedAt": now, "finishedAt": now}}});
    let ready = json!({"type": "Ready", "status": "False", "lastTransitionTime": now});
    run.workload("c").pods[0].patch =
        Some(json!({"status": {"conditions": [ready], "containerStatuses": [container]}}));
    let report = run.restart("db --wait", "a Restarted, c Unknown");
    assert!(report.contains("CrashLoopBackOff"), "{report}");
}

/// Scenarios `deadline` and `podless`.
#[test]
fn a_rollout_past_its_progress_deadline_has_failed_and_shows_why() {
    let mut run = Scenario::new(vec![rolling("a", "db")]);
    run.rotate(UNREADY);
    run.restart("db", "a Restarted");
    run.pass(150);
    run.restart("db", "a InProgress");
    let refusal = json!({"type": "ReplicaFailure", "message": "violates PodSecurity"});
    run.workload("a").edit(&json!({"status": {"conditions": [refusal]}}));
    run.pass(40);
    let report = run.restart("db", "a Failed");
    assert!(report.contains("no progress within") && report.contains("violates PodSecurity"), "{report}");
}

/// Scenario `going`.
#[test]
fn no_pod_is_stopped_whose_config_map_is_being_deleted() {
    let mut run = Scenario::new(vec![rolling("a", "db app")]);
    run.edit_object(
        "app",
        json!({"metadata": {"deletionTimestamp": time(run.now()), "finalizers": ["example.com/hold"]}}),
    );
    run.rotate(NEW);
    let report = run.restart("db", "a Blocked");
    assert!(report.contains("app is being deleted"), "{report}");
}

/// Scenario `thawed-seen`.
#[test]
fn a_mutable_successor_of_an_immutable_secret_restarts_nothing() {
    let mut run = Scenario::with_controller(vec![rolling("a", "api")]);
    run.edit_object("api", json!({"immutable": true}));
    run.delete("api");
    run.create_api(NEW);
    run.until_logged("RestartSkipped Deployment/a: secret/api is or was immutable");
    run.assert_restarts("");
}

/// Scenario `thawed`.
#[test]
fn a_restart_after_an_unknown_predecessor_is_no_success_until_somebody_has_checked() {
    let mut run = Scenario::unrecorded(vec![rolling("a", "api")]);
    run.delete("api");
    run.create_api(NEW);
    run.restart("api --wait", "a Unknown");
    run.restart("api", "a Unknown");
    run.assert_restarts("a");
    run.workload("a").annotations.remove("coffer.dev/unverified");
    run.pass(5);
    run.restart("api", "a NotNeeded");
}

/// Scenario `uncached`.
#[test]
fn the_files_of_an_immutable_successor_are_no_success() {
    let mut spec = pod_spec(&json!({"volumeMounts": [{"name": "v", "mountPath": "/v"}]})).unwrap();
    spec["volumes"] = json!([{"name": "v", "secret": {"secretName": "db"}}]);
    let mut run = Scenario::unrecorded(vec![Workload { pod_spec: Some(spec), ..rolling("a", "db") }]);
    run.rotate(NEW);
    run.restart("db --wait", "a NotNeeded");
    run.edit_object("db", json!({"immutable": true, "metadata": {"creationTimestamp": time(run.now())}}));
    run.restart("db --wait", "a Unknown");
}
