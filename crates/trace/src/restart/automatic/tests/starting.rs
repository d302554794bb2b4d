//! A value that comes while the new pods of a workload are starting.

use serde_json::Value;

use super::cluster::{REPLICAS, Strategy, Symptom};
use super::{Run, TICK, copied, sharing, side_by_side};
use crate::text::time;

/// Keeps the pods of `name` that have not started yet from becoming ready, or lets all become so.
fn slow_down(run: &Run, name: &str, is_slow: bool) {
    let mut cluster = run.cluster.lock();
    let workload = cluster.workloads.get_mut(name).unwrap();
    workload.symptom = Symptom::Hangs;
    workload
        .pods
        .iter_mut()
        .for_each(|pod| pod.is_broken = is_slow && (pod.is_broken || pod.started.is_none()));
}

/// Goes on until all pods of `name` in the last namespace run without being ready. Returns the time of that restart.
async fn until_starting(runs: &mut [Run], name: &str) -> Value {
    for _ in 0..100 {
        side_by_side(runs, 1).await;
        let run = runs.last().unwrap();
        slow_down(run, name, true);
        if run.cluster.lock().workloads[name].pods.iter().filter(|it| it.fails()).count() == REPLICAS {
            return restart(run, name);
        }
    }
    panic!("{name} was not restarted");
}

fn restart(run: &Run, name: &str) -> Value {
    run.cluster.lock().workloads[name].restarted_at.clone()
}

/// `a`, `b` and, in a later wave, `others` use `db`. `b` stops all its pods, and also uses `tls`.
fn neighbours(others: &[&str]) -> [Run; 1] {
    let run = sharing(others, &[]);
    for (name, it) in &mut run.cluster.lock().workloads {
        it.wave = u64::from(others.contains(&&**name));
        if name == "b" {
            (it.strategy, it.uses) = (Strategy::Recreate, vec!["db", "tls"]);
        }
    }
    [run]
}

#[tokio::test]
async fn a_workload_with_downtime_that_is_starting_does_not_try_a_newer_value_first() {
    // `e` records that `b` is slow.
    for (first, others) in [("db", &[][..]), ("db", &["e"]), ("tls", &[])] {
        for is_bad in [true, false] {
            let mut runs = neighbours(others);
            runs[0].write(first, false);
            let started = until_starting(&mut runs, "b").await;
            let [mut run] = runs;
            run.write("db", is_bad);
            run.rounds(3).await;
            run.check(restart(&run, "b") == started, "b went first");
            if is_bad {
                slow_down(&run, "b", false);
            }
            run.rounds(20).await;
            // A pod that hangs on the earlier value is replaced long before its deadline.
            run.check((restart(&run, "b") == started) == is_bad, "the result of a decides");
        }
    }
}

#[tokio::test]
async fn a_workload_with_downtime_whose_containers_get_a_newer_value_anyway_tries_it_alone() {
    let [mut run] = neighbours(&[]);
    run.cluster.lock().workloads.get_mut("b").unwrap().symptom = Symptom::Hangs;
    run.write("db", false);
    let is_created = |run: &Run| run.cluster.lock().workloads["b"].pods.iter().all(|it| it.started.is_none());
    run.settle(is_created, "b was not restarted").await;
    let started = restart(&run, "a");
    run.write("db", true);
    run.rounds(10).await;
    run.check(restart(&run, "a") == started, "both have the value");
}

#[tokio::test]
async fn a_slow_start_that_has_ended_puts_no_workload_with_downtime_first() {
    let mut runs = neighbours(&["e"]);
    runs[0].write("db", false);
    let started = until_starting(&mut runs, "b").await;
    let [mut run] = runs;
    run.check(run.has_halt(), "e does not know that b is slow");
    slow_down(&run, "b", false);
    run.write("db", true);
    run.rounds(30).await;
    run.check(restart(&run, "b") == started, "b went first");
}

#[tokio::test]
async fn a_starting_workload_tries_a_newer_value_at_once_if_no_other_can() {
    let mut runs = neighbours(&[]);
    runs[0].write("tls", false);
    let started = until_starting(&mut runs, "b").await;
    let [mut run] = runs;
    run.write("tls", false);
    run.round().await;
    run.check(restart(&run, "b") != started, "b waits");
}

#[tokio::test]
async fn a_starting_workload_with_downtime_waits_for_a_copy() {
    let mut runs = copied();
    runs.iter_mut().for_each(|run| run.write("db", false));
    let started = until_starting(&mut runs, "a").await;
    runs.iter_mut().for_each(|run| run.write("db", true));
    side_by_side(&mut runs, 20).await;
    runs[1].check(restart(&runs[1], "a") == started, "the copy was tried with downtime");
}

#[tokio::test]
async fn a_workload_that_rolls_its_own_release_tries_the_value() {
    let mut run = sharing(&["e"], &[]);
    run.cluster.lock().workloads.get_mut("e").unwrap().restarted_at = time(1).into();
    for _ in 0..3 {
        run.cluster.lock().tick(TICK);
        slow_down(&run, "e", true);
    }
    run.write("db", true);
    run.round().await;
    slow_down(&run, "e", false);
    run.rounds(20).await;
    run.check(!run.has_restarted("a"), "both have the value");
}

#[tokio::test]
async fn a_workload_with_downtime_that_has_long_been_down_is_repaired_first() {
    let mut runs = neighbours(&[]);
    runs[0].write("db", false);
    let started = until_starting(&mut runs, "b").await;
    let [mut run] = runs;
    run.rounds(20).await;
    run.write("db", false);
    run.round().await;
    run.check(restart(&run, "b") != started, "b waits");
}

#[tokio::test]
async fn a_workload_that_was_never_ready_is_not_spared_after_a_reverted_restart() {
    let [mut run] = neighbours(&[]);
    run.evicts = false;
    run.elect();
    run.cluster.lock().workloads.get_mut("b").unwrap().pods.clear();
    for _ in 0..20 {
        run.cluster.lock().tick(TICK);
        slow_down(&run, "b", true);
    }
    run.write("db", false);
    run.round().await;
    run.check(
        run.has_restarted("a") && !run.has_restarted("b"),
        "its failure would say little, so a goes first",
    );
    run.cluster.lock().workloads.get_mut("a").unwrap().restarted_at = Value::Null;
    run.rounds(5).await;
    run.check(run.has_restarted("b"), "b is spared");
}

#[tokio::test]
async fn a_rolling_workload_goes_first_if_all_are_down() {
    let mut run = sharing(&["e"], &[]);
    for (name, strategy) in [("a", Strategy::Recreate), ("e", Strategy::Rolling)] {
        let mut cluster = run.cluster.lock();
        let it = cluster.workloads.get_mut(name).unwrap();
        (it.strategy, it.symptom) = (strategy, Symptom::Hangs);
        it.pods.iter_mut().for_each(|pod| pod.is_broken = true);
    }
    run.write("db", true);
    run.rounds(5).await;
    run.check(!run.has_restarted("a") && run.has_restarted("e"), "a has lost pods that may recover");
}

#[tokio::test]
async fn a_workload_with_downtime_that_is_starting_is_not_stopped_for_a_failed_value_that_returns() {
    let mut runs = neighbours(&[]);
    runs[0].write("db", true);
    runs[0].rounds(20).await;
    runs[0].check(runs[0].has_halt() && !runs[0].has_restarted("b"), "a has not failed first");
    let bad = runs[0].cluster.lock().secrets["db"];
    runs[0].cluster.lock().workloads.remove("a");
    runs[0].write("db", false);
    let started = until_starting(&mut runs, "b").await;
    let [mut run] = runs;
    run.write("db", true);
    run.cluster.lock().secrets.insert("db", bad);
    run.rounds(3).await;
    slow_down(&run, "b", false);
    run.rounds(30).await;
    run.check(restart(&run, "b") == started, "b has tried the value");
}

#[tokio::test]
async fn a_workload_with_downtime_that_still_serves_is_repaired_only_with_a_tried_value() {
    for is_bad in [true, false] {
        let [mut run] = neighbours(&[]);
        run.write("db", true);
        run.kill("b", 1);
        run.cluster.lock().tick(TICK);
        run.rounds(30).await;
        run.check(run.has_halt() && !run.has_restarted("a"), "the pod of b has not failed first");
        run.write("db", is_bad);
        run.rounds(40).await;
        run.check(run.has_restarted("a"), "a has not tried the value");
        run.check(run.has_restarted("b") != is_bad, "the result of a decides");
        run.check(0 < run.cluster.lock().workloads["b"].ready(), "b is down");
        run.write("db", false);
        run.settle(Run::is_finished, "the correction did not resume the change").await;
    }
}

#[tokio::test]
async fn a_repair_waits_for_no_scout_that_waits_for_it() {
    let [mut run] = neighbours(&[]);
    run.cluster.lock().workloads.get_mut("a").unwrap().uses = vec!["db", "tls"];
    run.write("db", true);
    run.write("tls", false);
    run.kill("b", 1);
    run.cluster.lock().tick(TICK);
    run.rounds(30).await;
    run.check(run.has_halt() && !run.has_restarted("a"), "the pod of b has not failed first");
    run.write("db", false);
    run.rounds(60).await;
    run.check(run.has_restarted("a") && run.has_restarted("b"), "each waits for the other");
}

#[tokio::test]
async fn a_workload_with_downtime_is_spared_if_the_first_moves_to_another_secret() {
    let [mut run] = neighbours(&[]);
    run.write("db", true);
    run.round().await;
    run.check(run.has_restarted("a"), "a is not trying the value");
    run.cluster.lock().workloads.get_mut("a").unwrap().uses = vec!["api"];
    (0..20).for_each(|_| run.cluster.lock().tick(TICK));
    run.rounds(10).await;
    run.check(!run.has_restarted("b"), "b has tried the value");
    run.write("db", false);
    run.rounds(10).await;
    run.check(run.has_restarted("b"), "the correction did not release b");
}

#[tokio::test]
async fn a_failed_request_of_a_scout_does_not_let_a_workload_with_downtime_go_first() {
    let mut run = sharing(&["b"], &[]);
    for (name, it) in &mut run.cluster.lock().workloads {
        match &**name {
            "a" => it.uses.push("tls"),
            "b" => it.strategy = Strategy::Recreate,
            _ => {}
        }
    }
    run.write("db", true);
    for _ in 0..4 {
        run.cluster.lock().unread = Some(("tls", "Timeout"));
        run.round().await;
    }
    run.check(!run.has_restarted("a") && run.last_round().contains("cannot read"), "a says why it waits");
    run.rounds(20).await;
    run.check(run.has_restarted("a") && !run.has_restarted("b"), "b went first");
}
