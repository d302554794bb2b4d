//! Particular histories of the simulated cluster, with the default delays and probation.

use coffer_inventory::input::{Input, InputKind};
use coffer_inventory::target;
use coffer_inventory::workload::RESTART_ANNOTATION as ANNOTATION;
use coffer_restart::store::RECORD;
use coffer_restart::{Phase, Request, roll, status};
use serde_json::{Value as Json, json};

use super::cluster::Effect::{Crashes, Hangs, Works};
use super::cluster::Strategy::{Recreate, Rolling};
use super::cluster::{Password, REPLICAS};
use super::{API, COPY, DB, Driver, Run, server, workload};

impl Run {
    /// Three rolling Deployments that use one Secret.
    async fn of_three(driver: Driver) -> Self {
        let mut run = Self::new(&[driver], ["a", "b", "c"].map(|it| workload(it, Rolling, &[DB])).into());
        run.pass(10).await;
        run
    }

    /// Asserts the invariants, and the order of all restarts so far. Each letter of `expected` is a workload's
    /// name.
    #[track_caller]
    fn assert_restarts(&self, expected: &str) {
        self.assert_invariants(expected);
        let server = self.server.lock();
        assert_eq!(server.restarts.concat(), expected, "{}", server.log.join("\n"));
    }

    /// One round of `coffer restart secret/NAME`.
    async fn command(&self, name: &str, excluded: Vec<target::Target>) {
        let request = Request {
            namespace: "n".to_owned(),
            inputs: Some(vec![Input::new(InputKind::Secret, name)]),
            excluded,
            timeout: Some(std::time::Duration::ZERO),
            ..Request::default()
        };

        roll(&server::client(&self.server), &request, &self.options(), &mut |_| {}).await.unwrap();
    }

    fn has_logged(&self, text: &str) -> bool {
        self.server.lock().log.iter().any(|it| it.contains(text))
    }
}

#[tokio::test]
async fn a_kill_at_any_write_neither_loses_nor_repeats_a_restart() {
    for (driver, steps) in
        [Driver::Controller, Driver::Command].into_iter().flat_map(|it| (1..=10).map(move |n| (it, n)))
    {
        let mut run =
            Run::new(&[driver], vec![workload("a", Recreate, &[DB]), workload("b", Rolling, &[DB])]);
        run.pass(10).await;
        run.server.lock().steps_until_kill = Some(steps);
        run.write(&[DB], Works);
        run.converge(200).await;
        run.assert_restarts("ba");
        assert!(run.has_logged("killed") && !run.has_logged("evicted"), "{driver:?} {steps}");
    }
}

#[tokio::test]
async fn a_change_during_twenty_minutes_without_a_controller_arrives_and_a_label_is_none() {
    let mut run =
        Run::new(&[Driver::Controller], vec![workload("a", Rolling, &[DB]), workload("b", Rolling, &[API])]);
    run.pass(10).await;
    run.drivers.clear();
    run.kill();
    run.write(&[DB], Works);
    let same = run.server.lock().secrets[&API][0].1;
    run.server.lock().write(API, same, &json!({"chart": "2"}));
    run.pass(1200).await;
    run.drivers.push(Driver::Controller);
    run.converge(60).await;
    run.pass(90).await;
    run.assert_restarts("a");
    let requests = run.server.lock().requests;
    run.pass(600).await;
    assert_eq!(run.server.lock().requests, requests, "a finished change needs no further request");
}

#[tokio::test]
async fn only_the_first_workload_serves_the_probation() {
    let names = ["a", "b", "c", "d", "e", "f", "g", "h"];
    let mut run = Run::new(&[Driver::Controller], names.map(|it| workload(it, Recreate, &[DB])).into());
    run.pass(10).await;
    run.write(&[DB], Works);
    run.converge(120).await;
    run.assert_restarts("abcdefgh");
}

#[tokio::test]
async fn a_halt_is_shown_with_its_override_and_ends_when_the_database_returns() {
    let mut run = Run::of_three(Driver::Controller).await;
    let client = server::client(&run.server);
    let options = run.options();
    run.server.lock().is_database_away = true;
    run.write(&[DB], Works);
    run.pass(90).await;
    run.assert_restarts("a");

    let [change] = &status(&client, "", &options).await.unwrap()[..] else { panic!("not one change") };
    assert_eq!(
        Vec::from_iter(change.workloads.iter().map(|it| it.phase)),
        [Phase::Failed, Phase::Halted, Phase::Halted]
    );
    assert_eq!(change.fix, "coffer restart -n n secret/db --exclude Deployment/a --wait");

    let metrics = run.settings.metrics.render();
    for sample in [
        r#"restarts_total{namespace="n",workload="Deployment/a"} 1"#,
        r#"workload="Deployment/b",phase="halted"} 1"#,
    ] {
        assert!(metrics.contains(sample), "{metrics}");
    }

    run.server.lock().is_database_away = false;
    run.converge(200).await;
    run.assert_restarts("abc");
    assert!(status(&client, "n", &options).await.unwrap().is_empty());
}

#[tokio::test]
async fn a_wrong_image_holds_nobody() {
    for driver in [Driver::Controller, Driver::Command] {
        let mut run = Run::of_three(driver).await;
        run.server.lock().workload("a").has_wrong_image = true;
        for _ in 0..2 {
            run.pass(90).await;
            run.write(&[DB], Works);
            run.converge(120).await;
        }
        run.assert_invariants("a wrong image");
        assert!(!run.has_logged("RestartHalted"));
        assert_eq!(run.has_logged("RestartFailed Deployment/a"), driver == Driver::Controller);
    }
}

#[tokio::test]
async fn a_pod_that_hangs_is_announced_and_repaired_outside_its_window() {
    let mut run = Run::of_three(Driver::Controller).await;
    run.write(&[DB], Hangs);
    run.pass(150).await;
    assert!(run.has_logged("RestartSlow Deployment/a"));
    for name in ["a", "b"] {
        run.server
            .lock()
            .workload(name)
            .annotations
            .insert("coffer.dev/restart-window".to_owned(), "0 12 * * * 1h".into());
    }
    run.write(&[DB], Works);
    run.pass(120).await;
    run.assert_restarts("aac");
}

#[tokio::test]
async fn a_secret_can_ask_for_all_restarts_at_once() {
    let mut run = Run::of_three(Driver::Controller).await;
    run.server.lock().write(DB, Password(Works, 99), &json!({"coffer.dev/restart-all-at-once": "true"}));
    run.pass(10).await;
    run.assert_restarts("abc");
}

#[tokio::test]
async fn an_exclusion_lets_the_controller_go_on_after_the_failed_workload_is_gone() {
    let mut run = Run::of_three(Driver::Controller).await;
    run.server.lock().is_database_away = true;
    run.write(&[DB], Works);
    run.pass(30).await;
    run.server.lock().delete("a");
    run.server.lock().is_database_away = false;
    run.pass(120).await;
    run.assert_restarts("a");
    let excluded = target::parse(&["deployment/a".to_owned()]).unwrap();
    run.command("api", excluded.clone()).await;
    run.pass(60).await;
    run.assert_restarts("a");
    run.command("db", excluded).await;
    run.converge(90).await;
    run.assert_restarts("abc");
}

#[tokio::test]
async fn an_exclusion_lifts_a_failure_only_for_the_objects_that_the_command_names() {
    for (pause, failed) in [(90, "secret/db"), (0, "secret/api secret/db")] {
        let workloads = ["a", "b", "c"].map(|it| workload(it, Rolling, &[DB, API]));
        let mut run = Run::new(&[Driver::Controller], workloads.into());
        let client = server::client(&run.server);
        let options = run.options();
        run.pass(10).await;
        run.write(&[DB], Crashes);
        run.pass(pause).await;
        run.write(&[API], Works);
        run.pass(90).await;

        let before = status(&client, "n", &options).await.unwrap();
        let excluded = target::parse(&["deployment/a".to_owned()]).unwrap();
        run.command("api", excluded.clone()).await;
        run.pass(60).await;
        run.assert_restarts("a");

        let after = status(&client, "n", &options).await.unwrap();
        for (changes, failed) in [(before, failed), (after, "secret/db")] {
            let fix = format!("coffer restart -n n {failed} --exclude Deployment/a --wait");
            assert_eq!(Vec::from_iter(changes.iter().map(|it| &it.fix)), [&fix; 2]);
            assert!(changes[0].workloads[1].message.contains(failed), "{changes:?}");
        }
        run.command("db", excluded).await;
        assert_eq!(run.server.lock().restarts.concat(), "ab");
    }
}

#[tokio::test]
async fn the_status_advises_the_next_command_after_a_correction() {
    let mut run = Run::of_three(Driver::Command).await;
    run.write(&[DB], Crashes);
    run.pass(120).await;
    run.drivers.clear();
    run.kill();
    run.write(&[DB], Works);
    let changes = status(&server::client(&run.server), "n", &run.options()).await.unwrap();
    assert_eq!(Vec::from_iter(changes[0].workloads.iter().map(|it| it.phase)), [Phase::Waiting; 3]);
    assert_eq!(changes[0].fix, "coffer restart -n n secret/db --wait");
}

#[tokio::test]
async fn without_the_permission_for_the_record_a_halt_outlasts_a_kill_and_a_correction_arrives() {
    for driver in [Driver::Controller, Driver::Command] {
        let mut run = Run::new(&[driver], ["a", "b", "c"].map(|it| workload(it, Rolling, &[DB])).into());
        run.server.lock().forbids_record = true;
        for effect in [Crashes, Works] {
            run.pass(60).await;
            run.write(&[DB], effect);
            run.pass(60).await;
            run.kill();
        }
        run.converge(150).await;
        run.pass(10).await;
        run.assert_restarts("aabc");
        assert!(run.server.lock().workloads.iter().all(|it| !it.annotations.contains_key(ANNOTATION)));
    }
}

#[tokio::test]
async fn an_invalid_record_stops_restarts_and_somebody_elses_secret_is_left_alone() {
    for (kind, expected) in [("coffer.dev/restart-record", ""), ("Opaque", "a")] {
        let mut run = Run::new(&[Driver::Controller], vec![workload("a", Rolling, &[DB])]);
        let secret =
            json!({"metadata": {"name": RECORD, "namespace": "n"}, "type": kind, "data": {"record": "e30="}});
        let stored = run.server.lock().store("secrets", secret.clone());
        run.pass(10).await;
        run.write(&[DB], Works);
        run.pass(60).await;
        assert_eq!(run.server.lock().restarts.concat(), expected);
        assert_eq!(run.server.lock().store("secrets", secret), stored);
        let error = status(&server::client(&run.server), "n", &run.options()).await.unwrap_err();
        assert!(error.to_string().contains(RECORD), "{error}");
    }
}

#[tokio::test]
async fn a_command_that_has_not_waited_answers_for_no_later_crash_or_change() {
    let mut run = Run::new(&[], vec![workload("a", Rolling, &[DB])]);
    let client = server::client(&run.server);
    let options = run.options();
    run.write(&[DB], Works);
    run.pass(10).await;
    run.command("db", Vec::new()).await;
    run.converge(60).await;
    run.assert_restarts("a");

    // More than a day later, a pod is replaced and crashes.
    run.server.lock().tick(100_000);
    run.clock.advance(std::time::Duration::from_secs(100_000));
    run.server.lock().is_database_away = true;
    run.server.lock().workload("a").pods.pop();
    run.pass(60).await;
    assert!(status(&client, "n", &options).await.unwrap().is_empty());
    run.write(&[DB], Works);
    assert!(status(&client, "n", &options).await.unwrap().is_empty());
}

#[tokio::test]
async fn the_status_of_one_namespace_shows_the_trial_in_another_and_advises_nothing() {
    let mut run = Run::new(
        &[Driver::Controller],
        vec![workload("a", Recreate, &[DB]), workload("b", Rolling, &[COPY])],
    );
    run.pass(10).await;
    run.write(&[DB, COPY], Works);
    run.pass(25).await;
    let changes = status(&server::client(&run.server), "n", &run.options()).await.unwrap();
    assert!(
        changes[0].message.contains("it waits for far:Deployment/b") && changes[0].fix.is_empty(),
        "{changes:?}"
    );
}

/// The JSON file has the annotations that the release at commit 9a918bd9 wrote on three Deployments after `a` had
/// failed, and the times of the change and the restart.
#[tokio::test]
async fn a_halt_of_an_earlier_release_is_imported() {
    let recorded: Json = serde_json::from_str(include_str!("halts-9a918bd9.json")).unwrap();
    for (writer, is_deleted) in
        [("controller", false), ("controller", true), ("command", false), ("command", true)]
    {
        let recorded = &recorded[writer];
        let driver = if writer == "command" { Driver::Command } else { Driver::Controller };
        let second = |name: &str| coffer_inventory::object::second(&recorded[name]).unwrap();

        // Recreate the cluster as the earlier release has left it.
        let mut run = Run::new(&[], ["a", "b", "c"].map(|it| workload(it, Rolling, &[DB])).into());
        run.server.lock().now = second("changed");
        run.write(&[DB], Crashes);
        run.server.lock().now = second("restartedAt");
        run.clock.set_wall(coffer_types::time::Timestamp::from_second(second("restartedAt")).unwrap());
        run.server.lock().workload("a").restarted_at = recorded["restartedAt"].clone();
        for it in &mut run.server.lock().workloads {
            it.annotations.insert(ANNOTATION.to_owned(), recorded["annotations"][it.name].clone());
        }
        run.pass(900).await;
        if is_deleted {
            run.server.lock().delete("a");
        }

        // The halt holds, also after a kill.
        run.drivers.push(driver);
        for _ in 0..2 {
            run.pass(40).await;
            run.kill();
        }
        run.assert_restarts("");
        let record = run.server.lock().record("n").unwrap();
        assert_eq!(record.phase(&Input::new(InputKind::Secret, "db"), "Deployment/b"), Some(Phase::Halted));
        assert!(
            run.server
                .lock()
                .workloads
                .iter()
                .all(|it| it.ready() == REPLICAS && it.annotations.is_empty() == (it.name != "a"))
        );

        // A correction ends it.
        run.write(&[DB], Works);
        run.converge(200).await;
        run.assert_restarts(if is_deleted { "bc" } else { "abc" });
    }
}
