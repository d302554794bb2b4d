//! Which workload tries a value, and which ones wait for it.

use super::*;

/// Scenario `together`.
#[test]
fn secrets_that_change_within_the_delay_cause_one_restart() {
    let mut run = Scenario::with_controller(vec![rolling("a", "db api")]);
    run.rotate(NEW);
    run.assert_restarts("");
    run.run.write(&[key("api")], Effect::Works);
    run.pass(30);
    run.assert_restarts_stay("a");
}

/// Scenario `missed`.
#[test]
fn a_write_from_before_the_record_is_tried_before_a_downtime() {
    let mut run =
        Scenario::unrecorded(vec![recreated("a", "db api"), rolling("b", "db"), recreated("c", "db")]);
    run.rotate(BAD);
    run.start_controller();
    run.assert_restarts_stay("");
    run.change(&[("api", NEW)]);
    run.until_halted("a");
    run.assert_restarts("b");
}

/// Scenario `harmless`.
#[test]
fn a_write_from_before_the_record_neither_holds_a_restart_nor_causes_one() {
    let mut run = Scenario::unrecorded(vec![recreated("a", "db api"), quorum("b", "api")]);
    run.workload("a").close_window();
    run.change(&[("api", SECOND)]);
    run.start_controller();
    run.rotate(NEW);
    run.until_logged("RestartPostponed Deployment/a");
    run.rotate(OLD);
    run.workload("a").open_window();
    run.assert_restarts_stay("");
    run.assert_no_change_is_open();
    run.rotate(NEW);
    run.until_restarted("a");
}

/// Scenario `undated`.
#[test]
fn a_removal_that_no_controller_has_seen_is_tried_before_a_downtime() {
    let mut run = Scenario::with_controller(vec![
        recreated("a", "db db.user").importing(),
        rolling("b", "db db.user").importing(),
    ]);
    run.workload("a").close_window();
    run.rotate(NEW);
    run.assert_restarts_stay("b");
    run.stop_controller();
    run.workload("a").open_window();
    run.rotate(ABSENT);
    run.start_controller();
    run.until_restarted("bba");
}

/// Scenario `scout`.
#[test]
fn a_copy_is_tried_where_that_causes_no_downtime_even_if_it_arrives_later() {
    let mut run = Scenario::with_controller(vec![recreated("a", "far:db"), rolling("b", "db")]);
    run.change(&[("far:db", BAD)]);
    run.run.server.lock().write(key("db"), BAD, &json!({}));
    run.until_halted("a");
    run.assert_restarts("b");
}

/// Scenario `along`.
#[test]
fn a_rolling_workload_also_tries_the_other_objects_of_one_with_downtime() {
    let mut run = Scenario::new(vec![rolling("a", "db"), recreated("b", "db app"), rolling("c", "db app")]);
    run.change(&[("app", BAD), ("db", NEW)]);
    run.restart("db --wait", "a Restarted, b Blocked, c Failed");
}

/// Scenario `untried`.
#[test]
fn a_key_that_has_worked_proves_no_other() {
    let mut run =
        Scenario::new(vec![rolling("a", "db"), recreated("b", "db db.user"), rolling("c", "db.user")]);
    // The same bytes can be right for one key and wrong for another.
    run.change(&[("db", NEW), ("db.user", NEW)]);
    run.restart("db", "a Restarted, b Restarted, c Restarted");
    run.assert_restarts("acb");
}

/// Scenarios `release` and `troubled`.
#[test]
fn a_workload_in_trouble_goes_after_a_rolling_one_and_before_one_with_downtime() {
    for (other, expected) in [(rolling("b", "db"), "ba"), (recreated("b", "db"), "ab")] {
        let mut run = Scenario::new(vec![Workload { replicas: 2, ..rolling("a", "db") }, other]);
        let container = json!({"name": "c", "state": {"waiting": {"reason": "ErrImagePull"}}});
        run.workload("a").pods[0].patch = Some(json!({"status": {"containerStatuses": [container]}}));
        run.rotate(NEW);
        run.restart("db", "a Restarted, b Restarted");
        run.assert_restarts(expected);
    }
}

/// Scenario `lost`.
#[test]
fn a_lost_node_holds_no_neighbour() {
    let mut run = Scenario::with_controller(vec![recreated("a", "db"), recreated("b", "db")]);
    let conditions =
        json!([{"type": "Ready", "status": "False"}, {"type": "ContainersReady", "status": "True"}]);
    run.workload("a").pods[0].patch = Some(json!({"status": {"conditions": conditions}}));
    run.workload("a").pods[0].is_stuck = true;
    run.rotate(NEW);
    run.assert_restarts_stay("ab");
    assert!(!run.log().contains("RestartHalted"), "{}", run.log());
}

/// Scenario `vanished`.
#[test]
fn a_command_stops_no_pods_after_its_first_workload_has_gone_untried() {
    for (is_deleted, expected) in [(true, "b Blocked"), (false, "a NotNeeded, b Blocked")] {
        let mut run = Scenario::new(vec![rolling("a", "db"), recreated("b", "db")]);
        run.rotate(NEW);
        let command = run.spawn("db --wait");
        run.until_restarted("a");
        if is_deleted {
            run.delete("a")
        } else {
            run.scale("a", 0)
        }
        let report = run.join(command, expected);
        assert!(report.contains("ended before it had worked"), "{report}");
        let report = run.restart("db", "b Blocked");
        assert!(report.contains("--exclude Deployment/a"), "{report}");
    }
}

/// Scenario `interrupted`.
#[test]
fn an_interrupted_command_stops_no_pods_after_its_first_workload_has_gone() {
    for secret in ["db", "twin"] {
        let mut run = Scenario::new(vec![rolling("a", "db"), recreated("b", secret)]);
        run.change(&[("db", NEW), ("twin", NEW)]);
        run.restart("db twin --timeout=10", "a InProgress, b Blocked");
        run.delete("a");
        run.restart("db twin", "b Blocked");
        run.restart("db twin --exclude=a", "b Restarted");
    }
}

/// Scenario `corrected`.
#[test]
fn a_correction_whose_first_workload_has_gone_needs_another() {
    let mut run = Scenario::new(vec![rolling("a", "db"), recreated("b", "db")]);
    run.rotate(BAD);
    run.restart("db", "a Failed, b Blocked");
    // After its next crash, the container cannot read the correction by itself in time.
    run.pass(15);
    run.rotate(NEW);
    run.restart("db --timeout=20", "a InProgress, b Blocked");
    run.delete("a");
    let report = run.restart("db", "b Blocked");
    assert!(report.contains("Deployment/a did not finish trying"), "{report}");
}

/// Scenario `relieved`.
#[test]
fn a_rolling_workload_takes_over_the_trial_of_one_that_has_gone() {
    let mut run = Scenario::new(vec![rolling("a", "db"), recreated("b", "db"), rolling("c", "db")]);
    run.rotate(NEW);
    run.restart("db --timeout=10", "a InProgress, b Blocked, c Blocked");
    run.delete("a");
    run.restart("db", "b Restarted, c Restarted");
    run.assert_restarts("acb");
}

/// Scenario `between`.
#[test]
fn a_workload_whose_only_pod_is_terminating_tries_a_newer_value_alone() {
    let mut run = Scenario::new(vec![rolling("a", "db"), recreated("b", "db")]);
    run.workload("b").pods[0].is_stuck = true;
    run.rotate(NEW);
    run.restart("db", "a Restarted, b Restarted");
    let terminating = json!({"metadata": {"deletionTimestamp": time(run.now() + 3600)}});
    run.workload("b").pods[0].patch = Some(terminating);
    run.rotate(BAD);
    run.restart("db --timeout=10", "a Blocked, b InProgress");
    run.drain("b");
    run.restart("db", "a Blocked, b Failed");
}

/// Scenarios `besides` and `second`.
#[test]
fn a_second_command_waits_for_what_the_first_delivers_besides() {
    let mut run = Scenario::new(vec![rolling("a", "db app"), rolling("b", "api app")]);
    run.change(&[("app", UNREADY), ("api", SECOND), ("db", NEW)]);
    run.restart("db", "a Restarted");
    run.restart("api", "b Blocked");
}

/// Scenario `released`.
#[test]
fn a_narrower_command_waits_for_a_new_pod_that_tries_the_value() {
    let mut run = Scenario::new(vec![rolling("a", "db"), rolling("b", "db")]);
    run.rotate(UNREADY);
    run.drain("b");
    run.restart("db -l=app=a --timeout=20", "a Blocked");
}

/// Scenario `unlimited`.
#[test]
fn a_rollout_without_a_limit_starts_all_workloads_before_one_works() {
    let mut run = Scenario::new(vec![rolling("a", "db"), recreated("b", "db")]);
    run.rotate(NEW);
    run.restart("db --max-parallel=0 --timeout=5", "a Restarted, b Restarted");
}

#[test]
fn only_an_urgent_rotation_interrupts_the_probation_of_a_replaced_value() {
    for (arguments, expected) in
        [("db --wait", "a"), ("db --wait --rotation=paced", "a"), ("db --wait --rotation=urgent", "aa")]
    {
        let mut run = Scenario::new(vec![rolling("a", "db"), rolling("b", "db")]);
        run.rotate(NEW);
        run.restart("db --timeout=5", "a InProgress, b Blocked");
        run.rotate(SECOND);
        let command = run.spawn(arguments);
        run.pass(TICK);
        run.assert_restarts(expected);
        run.join(command, "a Restarted, b Restarted");
    }
}

#[test]
fn superseded_restarts_do_not_wait_for_each_other_in_an_urgent_rotation() {
    let mut run = Scenario::new(vec![rolling("a", "db"), rolling("b", "db")]);
    run.rotate(NEW);
    run.restart("db --max-parallel=0 --timeout=5", "a Restarted, b Restarted");
    run.rotate(SECOND);
    let command = run.spawn("db --wait --rotation=urgent");
    run.pass(TICK);
    run.assert_restarts("aba");
    run.join(command, "a Restarted, b Restarted");
    run.assert_restarts("abab");
}

#[test]
fn an_urgent_rotation_does_not_wait_for_a_drained_pod_with_a_replaced_value() {
    for (pace, expected) in [("paced", ""), ("urgent", "a")] {
        let mut run = Scenario::new(vec![rolling("a", "db db.user"), rolling("b", "db db.user")]);
        run.change(&[("db", NEW), ("db.user", THIRD)]);
        run.drain("a");
        run.rotate(SECOND);
        let command = run.spawn(&format!("db --wait --rotation={pace}"));
        run.pass(TICK);
        run.assert_restarts(expected);
        run.join(command, "a Restarted, b Restarted");
    }
}
