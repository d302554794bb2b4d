//! Two changes whose workloads share an object that causes no restarts.

use super::cluster::{Symptom, Version};
use super::{Run, TICK, sharing};

/// `a` uses `db`, `b` uses `api`, and both use the unwatched `tls`. `c` uses only `api`, and goes after `b`.
fn neighbours() -> Run {
    let mut run = sharing(&[], &[]);
    run.unwatched = Some("tls");
    {
        let workloads = &mut run.cluster.lock().workloads;
        workloads.retain(|name, _| name.as_str() <= "c");
        for workload in workloads.values_mut().take(2) {
            workload.uses.push("tls");
            for (_, values) in workload.pods.iter_mut().filter_map(|pod| pod.started.as_mut()) {
                values.insert("tls", Version { written: 0, is_bad: false });
            }
        }
    }
    run
}

/// `a` has failed on `tls`, which its restart for `db` has delivered.
async fn failed() -> Run {
    let mut run = neighbours();
    run.write("tls", true);
    run.write("db", false);
    run.rounds(10).await;
    run.check(run.has_restarted("a"), "a did not get the value");
    run
}

/// Writes `tls` without changing its value.
fn touch(run: &Run) {
    let cluster = &mut *run.cluster.lock();
    cluster.touched.insert("tls", cluster.now + 1);
    cluster.tick(TICK);
}

#[tokio::test]
async fn a_failed_read_of_a_shared_object_releases_no_workload() {
    // Only a lasting failure lets the other workloads go on.
    for (reason, goes_on) in [("Timeout", false), ("StorageReadError", true)] {
        let mut run = failed().await;
        run.write("api", false);
        run.cluster.lock().unread = Some(("tls", reason));
        run.round().await;
        run.check(!run.has_restarted("b") && run.has_restarted("c") == goes_on, reason);
    }
}

#[tokio::test]
async fn a_new_leader_knows_a_failed_key_after_a_write_of_its_object() {
    let mut run = failed().await;
    touch(&run);
    run.elect();
    run.write("api", false);
    run.rounds(30).await;
    run.check(!run.has_restarted("b") && run.has_restarted("c"), "only b has to wait");
    run.write("tls", false);
    run.settle(|run| run.has_restarted("b"), "the correction did not release b").await;
}

#[tokio::test]
async fn a_failed_value_that_returns_is_kept_from_pods_that_started_in_between() {
    let mut run = failed().await;
    run.cluster.lock().workloads.get_mut("a").unwrap().symptom = Symptom::Hangs;
    run.write("tls", false);
    run.cluster.lock().workloads.get_mut("b").unwrap().pods.clear();
    run.rounds(4).await;
    run.write("tls", true);
    run.write("api", false);
    run.rounds(30).await;
    run.check(!run.has_restarted("b") && run.has_restarted("c"), "only b has to wait");
}

#[tokio::test]
async fn a_write_that_the_failed_restart_did_not_deliver_holds_no_workload() {
    let mut run = neighbours();
    run.write("db", true);
    run.rounds(10).await;
    touch(&run);
    run.elect();
    run.write("api", false);
    run.round().await;
    run.check(run.has_restarted("b"), "b waits");
}

#[tokio::test]
async fn two_restarts_of_one_round_do_not_both_try_a_shared_value() {
    for is_bad in [true, false] {
        let mut run = neighbours();
        run.write("tls", is_bad);
        run.write("db", false);
        run.write("api", false);
        run.round().await;
        run.check(run.has_restarted("a") && !run.has_restarted("b"), "only a may try it");
        run.rounds(40).await;
        run.check(run.has_restarted("b") != is_bad, "the result of a decides");
    }
}

#[tokio::test]
async fn a_shared_value_that_all_pods_have_delays_no_restart() {
    let mut run = neighbours();
    run.write("db", false);
    run.write("api", false);
    run.round().await;
    run.check(run.has_restarted("a") && run.has_restarted("b"), "one waits");
}

#[tokio::test]
async fn a_halted_workload_is_told_of_its_halt_and_not_of_a_shared_object() {
    let mut run = neighbours();
    run.cluster.lock().workloads.get_mut("b").unwrap().uses[0] = "db";
    run.write("tls", false);
    run.write("db", true);
    run.rounds(15).await;
    run.check(run.last_round().contains(r#"("b", Halted"#), "tls is blamed");
}

#[tokio::test]
async fn an_object_that_the_pods_have_waited_for_holds_no_workload() {
    let mut run = neighbours();
    {
        let cluster = &mut *run.cluster.lock();
        let pods = cluster.workloads.values_mut().flat_map(|it| &mut it.pods);
        pods.for_each(|pod| pod.created = 1);
        cluster.created.insert("tls", 2);
        cluster.touched.insert("tls", 2);
    }
    run.write("db", true);
    run.rounds(10).await;
    run.write("api", false);
    run.round().await;
    run.check(run.has_restarted("b"), "b waits");
}
