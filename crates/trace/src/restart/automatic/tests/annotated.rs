//! A workload that names `db` in an annotation, and does not receive it.

use super::cluster::{Strategy, Version};
use super::{Run, copied, failing, sharing, side_by_side};

/// Makes `name` such a workload.
fn annotate(run: &Run, name: &str) {
    let mut cluster = run.cluster.lock();
    let it = cluster.workloads.get_mut(name).unwrap();
    (it.uses, it.reloads) = (vec!["api"], Some("db"));
    for (_, values) in it.pods.iter_mut().filter_map(|pod| pod.started.as_mut()) {
        *values = [("api", Version { written: 0, is_bad: false })].into();
    }
}

#[tokio::test]
async fn its_success_puts_no_workload_with_downtime_before_a_rolling_one() {
    let mut run = sharing(&["b", "c"], &[]);
    annotate(&run, "a");
    run.cluster.lock().workloads.get_mut("b").unwrap().strategy = Strategy::Recreate;
    run.write("db", true);
    run.rounds(60).await;
    run.check(["a", "b", "c"].map(|it| run.has_restarted(it)) == [true, false, true], "c has to try it");
    run.write("db", false);
    run.settle(Run::is_finished, "the correction did not reach all").await;
}

#[tokio::test]
async fn its_success_proves_nothing_for_the_copies() {
    for is_bad in [true, false] {
        let mut runs = copied();
        for run in &mut runs {
            annotate(run, "b");
            run.cluster.lock().workloads.get_mut("a").unwrap().strategy = Strategy::Recreate;
            run.write("db", is_bad);
        }
        side_by_side(&mut runs, 80).await;
        let restarted = runs.iter().filter(|it| it.has_restarted("a")).count();
        runs[1].check(restarted == if is_bad { 1 } else { 2 }, "only a good value reaches both");
    }
}

#[tokio::test]
async fn a_failed_workload_that_keeps_only_the_annotation_does_not_end_its_halt() {
    let mut run = failing(sharing(&["e"], &[])).await;
    run.rounds(10).await;
    annotate(&run, "a");
    run.cluster.lock().workloads.get_mut("a").unwrap().pods.clear();
    run.rounds(40).await;
    run.check(!run.has_restarted("e"), "the halt has ended");
    run.write("db", false);
    run.settle(Run::is_finished, "the correction did not reach all").await;
}

#[tokio::test]
async fn its_failure_halts_the_change_until_it_works() {
    let mut run = sharing(&["e"], &[]);
    annotate(&run, "a");
    run.write("db", false);
    run.rounds(2).await;
    run.cluster.lock().workloads.get_mut("a").unwrap().pods.last_mut().unwrap().is_broken = true;
    run.rounds(30).await;
    run.check(run.has_halt() && !run.has_restarted("e"), "nothing is halted");
    run.cluster.lock().workloads.get_mut("a").unwrap().pods.retain(|it| !it.is_broken);
    run.settle(Run::is_finished, "its new pod did not end the halt").await;
}

#[tokio::test]
async fn its_success_lets_its_like_in_other_namespaces_go_on_side_by_side() {
    let mut runs = copied();
    for (run, names) in runs.iter_mut().zip(["abc", "a"]) {
        names.chars().for_each(|name| annotate(run, &name.to_string()));
        run.write("db", false);
    }
    for _ in 0..80 {
        side_by_side(&mut runs, 1).await;
        if runs[1].has_restarted("a") {
            break;
        }
    }
    runs[1].check(runs[1].has_restarted("a"), "the copy was not restarted");
    let restarted = ["a", "c"].map(|it| runs[0].has_restarted(it));
    runs[0].check(restarted == [true, false], "the copy has to wait for exactly one workload");
}
