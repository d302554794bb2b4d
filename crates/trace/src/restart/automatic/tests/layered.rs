//! A workload whose later `envFrom` source overrides the key of `db`.

use super::cluster::{Strategy, Version};
use super::{Run, copied, failing, sharing, side_by_side};

/// Makes `name` such a workload.
fn layer(run: &Run, name: &str) {
    let mut cluster = run.cluster.lock();
    let it = cluster.workloads.get_mut(name).unwrap();
    (it.uses, it.overridden) = (vec!["tls"], Some("db"));
    for (_, values) in it.pods.iter_mut().filter_map(|pod| pod.started.as_mut()) {
        *values = [("tls", Version { written: 0, is_bad: false })].into();
    }
}

#[tokio::test]
async fn an_override_in_the_failed_workload_does_not_end_its_halt() {
    let mut run = failing(sharing(&["e"], &[])).await;
    run.rounds(10).await;
    layer(&run, "a");
    run.cluster.lock().workloads.get_mut("a").unwrap().pods.clear();
    run.rounds(40).await;
    run.check(!run.has_restarted("e"), "the halt has ended");
    run.write("db", false);
    run.settle(Run::is_finished, "the correction did not reach all").await;
}

#[tokio::test]
async fn its_success_puts_no_workload_with_downtime_before_a_rolling_one() {
    let mut run = sharing(&["b", "c"], &[]);
    layer(&run, "a");
    run.cluster.lock().workloads.get_mut("b").unwrap().strategy = Strategy::Recreate;
    run.write("db", true);
    run.rounds(60).await;
    run.check(["a", "b", "c"].map(|it| run.has_restarted(it)) == [true, false, true], "c has to try it");
}

#[tokio::test]
async fn its_success_proves_nothing_for_the_copies() {
    for is_bad in [true, false] {
        let mut runs = copied();
        for run in &mut runs {
            layer(run, "b");
            run.cluster.lock().workloads.get_mut("a").unwrap().strategy = Strategy::Recreate;
            run.write("db", is_bad);
        }
        side_by_side(&mut runs, 80).await;
        let restarted = runs.iter().filter(|it| it.has_restarted("a")).count();
        runs[1].check(restarted == if is_bad { 1 } else { 2 }, "only a good value reaches both");
    }
}

#[tokio::test]
async fn a_rollout_of_only_such_workloads_finishes_also_with_unknown_layers() {
    for is_unknown in [false, true] {
        let mut runs = copied();
        for run in &mut runs {
            ["a", "b"].into_iter().for_each(|name| layer(run, name));
            run.write("db", false);
        }
        for _ in 0..120 {
            for run in &mut runs {
                run.cluster.lock().unread = is_unknown.then_some(("tls", "StorageReadError"));
                run.round().await;
            }
            let rolling =
                |run: &Run| run.cluster.lock().workloads.values().filter(|it| it.ready() != 2).count();
            runs[1].check(!is_unknown || runs.iter().map(rolling).sum::<usize>() <= 1, "two roll at once");
        }
        for run in &runs {
            run.check(run.is_finished() && run.has_restarted("a") && run.has_restarted("b"), "it is stuck");
        }
    }
}

#[tokio::test]
async fn a_pod_that_started_under_an_override_proves_nothing_once_that_is_gone() {
    let mut run = sharing(&["e"], &[]);
    run.unwatched = Some("tls");
    let mut run = failing(run).await;
    run.rounds(10).await;
    layer(&run, "a");
    run.cluster.lock().workloads.get_mut("a").unwrap().pods.clear();
    run.rounds(20).await;
    let now = run.cluster.lock().now;
    run.cluster.lock().emptied.insert("tls", now);
    run.rounds(20).await;
    run.check(!run.has_restarted("e"), "the halt has ended");
    run.write("db", false);
    run.settle(|run| run.has_restarted("e"), "the correction did not reach e").await;
}
