//! A `Recreate` Deployment whose neighbour was to try a value, and has gone or was reverted.

use serde_json::Value;

use super::cluster::{Strategy, Symptom, Version};
use super::{Run, TICK, copied, failing, sharing, side_by_side};
use crate::{Input, InputKind};

/// `a` and `e` use `db`. `e` stops all its pods, and also uses `tls`.
fn pair(reloads: Option<&'static str>) -> Run {
    let mut run = sharing(&["e"], &[]);
    run.evicts = false;
    run.elect();
    if let Some(it) = run.cluster.lock().workloads.get_mut("e") {
        (it.strategy, it.reloads, it.uses) = (Strategy::Recreate, reloads, vec!["db", "tls"]);
        for (_, values) in it.pods.iter_mut().filter_map(|pod| pod.started.as_mut()) {
            values.insert("tls", Version { written: 0, is_bad: false });
        }
    }
    run
}

#[tokio::test]
async fn a_halt_outlasts_the_failed_workload_for_one_that_restarts_for_another_object() {
    // After one round, the halt is still provisional.
    for (rounds, is_waiting, is_deleted) in
        [(1, false, true), (10, false, true), (10, true, true), (10, true, false)]
    {
        let mut run = failing(pair(Some("tls"))).await;
        if is_waiting {
            run.write("tls", false);
        }
        run.rounds(rounds).await;
        match is_deleted {
            true => drop(run.cluster.lock().workloads.remove("a")),
            false => {
                let mut cluster = run.cluster.lock();
                let moved = cluster.workloads.get_mut("a").unwrap();
                (moved.uses, moved.pods) = (vec!["api"], Vec::new());
            }
        }
        run.rounds(20).await;
        run.elect();
        run.write("tls", false);
        run.rounds(20).await;
        run.check(!run.has_restarted("e") && run.has_halt(), "the halt has ended");
        run.write("db", false);
        run.settle(Run::is_finished, "the correction did not release e").await;
    }
}

#[tokio::test]
async fn a_bad_value_that_returns_after_a_revert_stops_no_workload() {
    let run = pair(None);
    let first = run.cluster.lock().secrets["db"];
    let mut run = failing(run).await;
    run.rounds(10).await;
    let bad = run.cluster.lock().secrets["db"];
    run.cluster.lock().workloads.remove("a");
    run.write("db", false);
    run.cluster.lock().secrets.insert("db", first);
    // The model's pods cannot show that they have had this value all along.
    run.cluster.lock().workloads.get_mut("e").unwrap().pods.clear();
    (0..10).for_each(|_| run.cluster.lock().tick(TICK));
    run.rounds(10).await;
    run.check(!run.has_halt() && !run.has_restarted("e"), "the revert has not ended the halt");
    run.write("db", true);
    run.cluster.lock().secrets.insert("db", bad);
    run.rounds(20).await;
    run.check(!run.has_restarted("e"), "e has tried the value");
    run.elect();
    run.rounds(20).await;
    run.check(!run.has_restarted("e"), "a new leader has let e try the value");
    run.write("db", false);
    run.settle(Run::is_finished, "the correction did not release e").await;
}

#[tokio::test]
async fn a_repair_removes_the_halt_from_a_workload_without_restarting_it() {
    let mut run = failing(pair(Some("tls"))).await;
    run.rounds(10).await;
    run.check(run.cluster.lock().workloads["e"].record.is_string(), "e has no halt");
    run.write("db", false);
    run.rounds(40).await;
    let is_clean = run.cluster.lock().workloads.values().all(|it| it.record.is_null());
    run.check(is_clean && !run.has_restarted("e"), "e was restarted, or a record is left");
}

#[tokio::test]
async fn no_workload_is_reported_as_skipped_during_a_repair() {
    // With long steps, the first new pod has worked well before the repair ends.
    for step in [TICK, 40] {
        for mut runs in [vec![pair(None)], copied().into()] {
            // Without a probe, the last new pod has to run for a while.
            runs[0].cluster.lock().workloads.get_mut("a").unwrap().symptom = Symptom::Flaps;
            runs.iter_mut().for_each(|run| run.write("db", true));
            side_by_side(&mut runs, 10).await;
            runs.iter_mut().for_each(|run| run.write("db", false));
            for _ in 0..30 {
                for run in &mut runs {
                    run.round_after(step).await;
                }
            }
            for run in &runs {
                run.check(run.is_finished(), "the correction did not reach every pod");
                run.check(
                    run.skipped.is_empty(),
                    &format!("{:?} skipped with steps of {step} s", run.skipped),
                );
            }
        }
    }
}

#[tokio::test]
async fn a_reverted_restart_leaves_the_first_try_to_no_workload_that_stops_all_its_pods() {
    for is_bad in [true, false] {
        let mut run = pair(None);
        run.write("db", is_bad);
        run.round().await;
        run.check(run.has_restarted("a"), "a is not the first");
        run.cluster.lock().workloads.get_mut("a").unwrap().restarted_at = Value::Null;
        run.rounds(10).await;
        run.elect();
        run.rounds(100).await;
        let is_told = run.log.last().is_some_and(|it| it.contains("--exclude Deployment/a"));
        run.check(!run.has_restarted("e") && is_told, "e has tried the value");
        run.cluster.lock().workloads.get_mut("a").unwrap().pods.remove(0);
        run.rounds(20).await;
        run.check(run.has_restarted("e") != is_bad, "the new pod of a decides");
    }
}

#[tokio::test]
async fn a_rolling_workload_tries_the_value_after_a_reverted_restart() {
    let mut run = pair(None);
    run.cluster.lock().workloads.get_mut("e").unwrap().strategy = Strategy::Rolling;
    run.write("db", false);
    run.round().await;
    run.cluster.lock().workloads.get_mut("a").unwrap().restarted_at = Value::Null;
    run.settle(|run| run.has_restarted("e"), "e waits").await;
}

#[tokio::test]
async fn a_new_pod_of_a_reverted_workload_decides_for_the_copies() {
    for is_bad in [true, false] {
        let mut runs = copied();
        runs.iter_mut().for_each(|run| run.write("db", is_bad));
        side_by_side(&mut runs, 1).await;
        runs[0].cluster.lock().workloads.get_mut("a").unwrap().restarted_at = Value::Null;
        side_by_side(&mut runs, 20).await;
        runs[1].check(!runs[1].has_restarted("a"), "the copy was tried with downtime");
        runs[0].cluster.lock().workloads.get_mut("a").unwrap().pods.remove(0);
        side_by_side(&mut runs, 20).await;
        runs[1].check(runs[1].has_restarted("a") != is_bad, "the new pod decides");
    }
}

#[tokio::test]
async fn a_halt_that_a_bystander_keeps_holds_no_workload_that_has_the_value() {
    for reloads in ["api", "tls"] {
        let run = pair(Some(reloads));
        if let Some(it) = run.cluster.lock().workloads.get_mut("b") {
            (it.uses, it.reloads) = (vec!["db", "tls"], None);
        }
        let mut run = failing(run).await;
        run.rounds(10).await;
        // The value works in `b`, whose pods are replaced as by a command that excludes `a`.
        {
            let cluster = &mut *run.cluster.lock();
            cluster.secrets.get_mut("db").unwrap().is_bad = false;
            let failed = cluster.workloads.get_mut("a").unwrap();
            failed.pods.iter_mut().for_each(|pod| pod.is_broken = pod.fails());
            cluster.workloads.get_mut("b").unwrap().pods.clear();
            (0..10).for_each(|_| cluster.tick(TICK));
        }
        run.rounds(10).await;
        run.check(!run.has_restarted("b") && run.has_halt(), "e has no halt");
        run.write("tls", false);
        run.rounds(30).await;
        run.check(run.has_restarted("b") && !run.has_restarted("e"), "only e lacks the value");
    }
}

#[tokio::test]
async fn a_copy_that_arrives_during_the_delay_is_tried_without_downtime() {
    let [mut rolling, mut recreated] = copied();
    recreated.write("db", true);
    recreated.is_early = true;
    recreated.round_after(1).await;
    let (namespace, copies) = rolling.copies.clone();
    let now = std::time::Duration::from_secs(recreated.cluster.lock().now.unsigned_abs() + 1);
    rolling.write("db", true);
    copies.lock().announce(namespace, &Input::new(InputKind::Secret, "db"), now);
    recreated.is_early = false;
    recreated.round_after(10).await;
    recreated.check(!recreated.has_restarted("a"), "the copy was tried with downtime");
}

#[tokio::test]
async fn a_restart_that_ends_unseen_with_its_workload_stops_no_other() {
    for has_new_leader in [false, true] {
        let mut run = pair(None);
        run.write("db", true);
        run.rounds(2).await;
        run.check(run.has_restarted("a") && !run.has_halt(), "a is not starting");
        run.cluster.lock().workloads.remove("a");
        if has_new_leader {
            run.elect();
        }
        run.rounds(20).await;
        run.check(!run.has_restarted("e"), "e has tried the value");
        run.check(run.skipped.contains("e"), "nobody learns that e needs help");
        run.write("db", false);
        run.settle(Run::is_finished, "the correction did not release e").await;
    }
}
