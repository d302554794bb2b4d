//! What halts a value, and what does and does not end the halt.

use super::*;
use crate::ADDED;

/// Scenarios `early` and `keys`.
#[test]
fn a_halt_outlasts_an_early_scale_down_and_a_newer_value_of_only_one_key() {
    let mut run = Scenario::with_controller(vec![rolling("a", "db db.user"), rolling("b", "db db.user")]);
    run.change(&[("db", BAD), ("db.user", SECOND)]);
    run.until_restarted("a");
    run.pass(20);
    assert!(!run.log().contains("RestartHalted"));
    run.scale("a", 0);
    run.until_halted("b");
    run.change(&[("db.user", THIRD)]);
    run.assert_restarts_stay("a");
    run.rotate(NEW);
    run.until_restarted("ab");
}

/// Scenarios `brief` and `copies`.
#[test]
fn a_failure_that_is_ended_early_halts_a_later_copy() {
    let mut run = Scenario::with_controller(vec![rolling("a", "db"), rolling("b", "far:db")]);
    run.rotate(BAD);
    run.until_restarted("a");
    run.pass(20);
    run.scale("a", 0);
    run.pass(30);
    run.change(&[("far:db", BAD)]);
    run.until_logged("because n:Deployment/a failed");
    run.assert_restarts("a");
    run.change(&[("far:db", NEW)]);
    run.until_restarted("ab");
}

/// Scenarios `keyless` and `restored`.
#[test]
fn the_removal_of_a_key_is_halted_until_the_key_is_back() {
    let mut run = Scenario::with_controller(vec![
        rolling("a", "db db.user").importing(),
        rolling("b", "db db.user").importing(),
    ]);
    run.rotate(MISSING);
    run.until_halted("b");
    run.delete("a");
    run.restart("db --wait", "b Blocked");
    run.change(&[("db.user", SECOND)]);
    run.assert_restarts_stay("a");
    run.stop_controller();
    run.rotate(OLD);
    run.restart("db", "b Restarted");
}

/// Scenario `readded`.
#[test]
fn a_bad_value_that_is_removed_and_added_again_stays_halted() {
    let mut run = Scenario::with_controller(vec![
        rolling("a", "db db.user").importing(),
        rolling("b", "db db.user").importing(),
    ]);
    run.rotate(BAD);
    run.until_halted("b");
    run.scale("a", 0);
    run.workload("b").close_window();
    run.rotate(MISSING);
    run.until_logged("RestartPostponed Deployment/b");
    run.rotate(BAD);
    run.workload("b").open_window();
    run.assert_restarts_stay("a");
    run.rotate(NEW);
    run.until_restarted("ab");
}

/// Scenario `added`.
#[test]
fn a_key_that_is_added_and_removed_restarts_only_its_holder() {
    let mut run =
        Scenario::with_controller(vec![rolling("a", ADDED).importing(), rolling("b", ADDED).importing()]);
    run.change(&[(ADDED, BAD)]);
    run.until_halted("b");
    // After its next crash, the container cannot read the correction by itself in time.
    run.pass(15);
    run.change(&[(ADDED, ABSENT)]);
    run.assert_restarts_stay("aa");
    run.assert_no_change_is_open();
}

/// Scenario `removed`.
#[test]
fn removing_a_key_repairs_the_restart_that_it_broke() {
    let mut run =
        Scenario::new(vec![rolling("a", "db db.added").importing(), rolling("b", "db db.added").importing()]);
    run.change(&[("db", NEW), (ADDED, UNREADY)]);
    run.restart("db -l=app=a", "a Restarted");
    run.pass(20);
    let report = run.restart("db -l=app=b --dry-run", "b Blocked");
    assert!(report.contains("with which Deployment/a has not worked"), "{report}");
    run.change(&[(ADDED, ABSENT)]);
    run.restart("db", "a Restarted, b Restarted");
}

/// Scenario `moved`.
#[test]
fn moving_the_failed_workload_to_another_key_keeps_the_halt() {
    let mut run = Scenario::with_controller(vec![recreated("a", "db"), recreated("b", "db")]);
    run.rotate(BAD);
    run.until_halted("b");
    run.change(&[("db.user", SECOND)]);
    run.workload("a").pod_spec = recreated("a", "db.user").pod_spec;
    run.workload("a").uses = vec!["db.user"];
    run.assert_restarts_stay("a");
    run.rotate(NEW);
    run.until_restarted("ab");
}

/// Scenario `override`.
#[test]
fn an_override_ends_no_failure_even_after_it_is_removed() {
    let mut run = Scenario::new(vec![rolling("a", "db").importing(), rolling("b", "db").importing()]);
    run.rotate(BAD);
    run.restart("db", "a Failed, b Blocked");
    run.workload("a").pod_spec = rolling("a", "db twin").importing().pod_spec;
    run.workload("a").uses = vec!["twin"];
    run.pass(60);
    run.restart("db --wait", "a NotNeeded, b Blocked");
    run.change(&[("twin", ABSENT)]);
    run.restart("db --wait", "a NotNeeded, b Blocked");
    run.rotate(NEW);
    run.restart("db", "a Restarted, b Restarted");
}

/// Scenario `returned`.
#[test]
fn a_value_that_returns_with_a_new_secret_restarts_only_the_failed_workload() {
    let mut run = Scenario::with_controller(vec![rolling("a", "api"), rolling("b", "api")]);
    let first = run.workload("a").pods[0].values[0];
    run.change(&[("api", BAD)]);
    run.until_halted("b");
    // After its next crash, the container cannot read the correction by itself in time.
    run.pass(15);
    run.delete("api");
    run.create_api(first);
    run.assert_restarts_stay("aa");
    run.assert_no_change_is_open();
}

/// Scenarios `again` and `unseen`.
#[test]
fn a_secret_that_is_created_again_ends_a_failure_only_with_another_value() {
    let mut run = Scenario::new(vec![rolling("a", "api"), rolling("b", "api")]);
    run.change(&[("api", BAD)]);
    run.restart("api", "a Failed, b Blocked");
    run.delete("a");
    run.delete("api");
    run.restart("api", "b Blocked");
    run.create_api(BAD);
    let report = run.restart("api", "b Blocked");
    assert!(report.contains("--exclude Deployment/a"), "{report}");
    run.delete("api");
    run.create_api(NEW);
    run.start_controller();
    run.until_restarted("ab");
}

/// Scenario `resumed`.
#[test]
fn a_halt_holds_the_other_keys_of_its_change_until_a_command_resumes_it() {
    let mut run = Scenario::with_controller(vec![rolling("a", "db"), rolling("b", "db.user")]);
    run.change(&[("db", BAD), ("db.user", SECOND)]);
    run.until_halted("b");
    run.restart("db", "a Failed, b Blocked");
    run.restart("db --exclude=a", "b Restarted");
    run.pass(10);
    run.change(&[("db.user", THIRD)]);
    run.until_restarted("abb");
}

/// Scenario `at-once`.
#[test]
fn asking_for_all_restarts_at_once_ends_a_halt() {
    let mut run = Scenario::with_controller(vec![rolling("a", "db"), recreated("b", "db.user")]);
    run.change(&[("db", BAD), ("db.user", SECOND)]);
    run.until_halted("b");
    run.edit_object("db", json!({"metadata": {"annotations": {"coffer.dev/restart-all-at-once": "true"}}}));
    run.pass(10);
    run.assert_restarts("ab");
}

/// Scenario `independent`.
#[test]
fn a_halted_change_delays_no_other() {
    let mut run =
        Scenario::with_controller(vec![rolling("a", "db"), rolling("b", "db"), rolling("c", "db.user api")]);
    run.rotate(BAD);
    run.until_halted("b");
    run.change(&[("api", NEW)]);
    run.until_restarted("ac");
}

/// Scenario `incidental`.
#[test]
fn a_restart_for_another_secret_counts_for_the_one_that_it_delivers() {
    let mut run =
        Scenario::with_controller(vec![rolling("a", "db api").reloading_only("api"), rolling("b", "db")]);
    run.change(&[("api", NEW), ("db", BAD)]);
    run.until_halted("b");
    run.assert_restarts("a");
}

/// Scenario `unwatched`.
#[test]
fn an_object_that_causes_no_restarts_reaches_one_workload_with_a_bad_value() {
    let mut run = Scenario::with_controller(vec![rolling("a", "db app"), recreated("b", "api app")]);
    run.change(&[("app", BAD), ("db", NEW)]);
    run.until_restarted("a");
    run.change(&[("api", SECOND)]);
    run.until_logged("Deployment/a failed with configmap/app");
    run.change(&[("app.level", THIRD)]);
    run.assert_restarts_stay("a");
    run.change(&[("app", THIRD)]);
    run.until_logged("b is restarted");
}

/// Scenarios `configured` and `unfit`.
#[test]
fn a_failure_on_a_write_from_before_the_record_halts_the_other_users() {
    for (keys, shared, input) in [("db app", "app", "configmap/app"), ("db api", "api", "secret/api")] {
        let mut run = Scenario::unrecorded(vec![recreated("a", keys), recreated("b", shared)]);
        run.change(&[(shared, BAD)]);
        run.drain("b");
        run.start_controller();
        run.rotate(NEW);
        run.until_logged(&format!("Deployment/b failed with {input}"));
        run.assert_restarts("");
        run.change(&[(shared, SECOND)]);
        run.until_logged("a is restarted");
    }
}

/// Scenario `named`.
#[test]
fn a_failure_on_a_secret_that_only_an_annotation_names_blocks_a_command() {
    let mut run =
        Scenario::with_controller(vec![rolling("a", "api").reloading_only("db"), recreated("b", "db")]);
    // This stands for a program that fails on what it reads from `db` through the API.
    run.change(&[("api", BAD), ("db", NEW)]);
    run.until_halted("b");
    run.stop_controller();
    run.roll_back("a");
    run.restart("db --wait", "a Failed, b Blocked");
    run.scale("a", 0);
    run.restart("db --wait", "b Blocked");
    run.restart("db --exclude=a", "b Restarted");
}

/// Scenario `hidden`.
#[test]
fn a_later_change_of_another_key_hides_no_failure() {
    let mut run = Scenario::new(vec![
        recreated("a", "db db.added").importing(),
        recreated("b", "db db.added").importing(),
    ]);
    run.rotate(BAD);
    run.drain("b");
    run.pass(45);
    run.change(&[(ADDED, SECOND)]);
    run.start_controller();
    run.until_halted("a");
    run.assert_restarts("b");
}

/// Scenarios `hung` and `unannotated`.
#[test]
fn a_hung_pod_without_annotations_halts_its_value_but_not_the_correction() {
    let mut run = Scenario::new(vec![rolling("a", "db"), rolling("b", "db").unannotated()]);
    run.workload("b").edit(&json!({"spec": {"progressDeadlineSeconds": 30}}));
    run.rotate(UNREADY);
    run.drain("b");
    run.start_controller();
    run.until_halted("a");
    run.assert_restarts("");
    run.rotate(NEW);
    run.until_restarted("a");
}

/// Scenarios `pulling` and `pulled`.
#[test]
fn a_pod_that_is_pulling_its_image_holds_the_others_and_can_halt_them() {
    for (value, event, restarts) in [(NEW, "a is restarted", "a"), (BAD, "a has the event RestartHalted", "")]
    {
        let mut run = Scenario::with_controller(vec![recreated("a", "db"), rolling("b", "db").unannotated()]);
        run.workload("b").is_pulling = true;
        run.drain("b");
        run.pass(30);
        run.rotate(value);
        run.restart("db -l=app=a --timeout=20", "a Blocked");
        run.assert_restarts("");
        run.workload("b").is_pulling = false;
        run.until_logged(event);
        run.assert_restarts(restarts);
    }
}

/// Scenario `url`.
#[test]
fn a_password_in_a_url_is_tried_once() {
    let mut run = Scenario::with_controller(vec![recreated("a", "api.url"), rolling("b", "db")]);
    run.change(&[("api.url", BAD), ("db", BAD)]);
    run.until_halted("a");
    run.assert_restarts("b");
}

/// Scenarios `each` and `pair`.
#[test]
fn each_shared_key_is_released_by_itself() {
    let mut run = Scenario::new(vec![rolling("a", "db db.user"), recreated("b", "twin twin.user")]);
    run.change(&[("db", BAD), ("twin", BAD), ("db.user", SECOND), ("twin.user", SECOND)]);
    run.restart("db twin", "a Failed, b Blocked");
    run.rotate(NEW);
    run.restart("db twin --wait", "a Restarted, b Blocked");
    run.change(&[("twin", THIRD)]);
    run.restart("db twin", "a NotNeeded, b Restarted");
}

/// Scenarios `half` and `far`.
#[test]
fn a_copy_stays_halted_after_the_failure_is_corrected_or_deleted() {
    for is_deleted in [false, true] {
        let mut run = Scenario::new(vec![rolling("a", "far:db"), recreated("b", "db")]);
        run.change(&[("far:db", BAD), ("db", BAD)]);
        run.restart("-A db", "a Failed, b Blocked");
        let report = run.restart("db", "b Blocked");
        assert!(report.contains("--exclude far:Deployment/a"), "{report}");
        run.restart("db --dry-run --exclude=other:a", "");
        run.restart("db --dry-run --exclude=far:a", "b WouldRestart");
        if is_deleted {
            run.delete("a");
            run.restart("-A db --wait", "b Blocked");
        } else {
            run.change(&[("far:db", NEW)]);
            run.restart("-A db --wait", "a Restarted, b Blocked");
        }
        run.rotate(NEW);
        run.restart("db", "b Restarted");
    }
}

/// Scenario `undone`.
#[test]
fn a_failure_that_is_rolled_back_holds_its_value_and_is_tried_again_first() {
    let mut run =
        Scenario::new(vec![rolling("b", "db api"), rolling("c", "db.user api"), rolling("z", "db")]);
    run.rotate(BAD);
    run.restart("db --wait -l=app=z", "z Failed");
    run.roll_back("z");
    run.change(&[("api", SECOND)]);
    run.restart("api --wait", "b Blocked, c Restarted");
    run.restart("db --wait --exclude=c", "b Blocked, z Failed");
    run.assert_restarts("zcz");
    run.roll_back("z");
    run.rotate(NEW);
    run.restart("api", "b Restarted, c NotNeeded");
}

/// Scenarios `dormant`, `recurring` and `withheld`.
#[test]
fn a_withheld_value_holds_nobody_until_it_returns() {
    let mut run = Scenario::new(vec![rolling("a", "db"), rolling("b", "db")]);
    run.rotate(BAD);
    run.restart("db", "a Failed, b Blocked");
    run.roll_back("a");
    run.rotate(OLD);
    run.restart("db --wait", "a NotNeeded, b NotNeeded");
    run.assert_no_change_is_open();
    run.delete("a");
    run.start_controller();
    run.rotate(BAD);
    run.until_halted("b");
    run.assert_restarts("a");
}

/// Scenarios `in-place`, `drained` and `twice`.
#[test]
fn a_container_that_restarts_and_fails_halts_the_value_and_gets_the_next() {
    let mut run = Scenario::new(vec![rolling("a", "db api"), rolling("c", "db")]);
    run.rotate(BAD);
    run.workload("c").pods[0].is_running = false;
    run.pass(5);
    run.restart("db --wait", "a Blocked, c Failed");
    run.restart("db --wait --exclude=a", "c Failed");
    run.change(&[("api", SECOND)]);
    run.restart("api --wait", "a Blocked");
    run.assert_restarts("");
    run.rotate(ALSO_BAD);
    run.restart("db --wait", "a Blocked, c Failed");
    run.assert_restarts("c");
}

/// Scenario `paused`.
#[test]
fn a_failed_workload_that_is_paused_still_stops_the_rollout() {
    let mut run = Scenario::new(vec![rolling("a", "db db.user"), rolling("b", "db db.user")]);
    run.rotate(BAD);
    run.restart("db", "a Failed, b Blocked");
    run.workload("a").edit(&json!({"spec": {"paused": true}}));
    run.change(&[("db.user", SECOND)]);
    run.restart("db --wait", "a Manual, b Blocked");
}

/// Scenario `shrunk`.
#[test]
fn no_pod_is_evicted_after_a_scale_down_has_removed_the_failing_one() {
    let mut run = Scenario::new(vec![quorum("a", "db api")]);
    run.rotate(BAD);
    run.restart("db --evict --timeout=10", "a InProgress");
    run.scale("a", 2);
    run.change(&[("api", SECOND)]);
    run.restart("db --evict --wait", "a Failed");
    run.restart("api --evict --wait", "a Failed");
    assert_eq!(run.log().matches("is evicted").count(), 1);
    run.rotate(NEW);
    run.restart("db --evict --wait", "a Restarted");
}
