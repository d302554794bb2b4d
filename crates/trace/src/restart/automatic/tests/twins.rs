//! One value in the Secrets `api` and `db`. `a` uses `db`, and the other workloads use `api`.

use super::cluster::Strategy;
use super::{Run, TICK, copied, failing, sharing, side_by_side};

fn twins() -> Run {
    let mut run = sharing(&[], &[]);
    run.evicts = false;
    run.elect();
    run.cluster.lock().twins = vec!["api", "db"];
    run
}

fn restarted(run: &Run) -> Vec<String> {
    let cluster = run.cluster.lock();
    cluster.workloads.iter().filter(|it| it.1.restarted_at.is_string()).map(|it| it.0.clone()).collect()
}

#[tokio::test]
async fn a_bad_value_in_two_secrets_reaches_one_workload_and_one_that_rolls() {
    for (strategy, first) in [(Strategy::Rolling, "a"), (Strategy::Recreate, "b")] {
        let mut run = twins();
        run.cluster.lock().workloads.get_mut("a").unwrap().strategy = strategy;
        run.write("db", true);
        for _ in 0..30 {
            run.round().await;
            run.round().await;
            run.elect();
        }
        run.check(restarted(&run) == [first], "only one may try it");
        run.write("db", false);
        run.settle(Run::is_finished, "the correction did not reach all").await;
    }
}

#[tokio::test]
async fn the_halt_of_a_twin_outlasts_the_failed_workload_and_the_leader() {
    let mut run = failing(twins()).await;
    run.rounds(10).await;
    run.cluster.lock().workloads.remove("a");
    run.elect();
    run.rounds(30).await;
    run.check(restarted(&run).is_empty(), "the halt has ended");
    run.write("db", false);
    run.settle(Run::is_finished, "the correction did not reach all").await;
}

#[tokio::test]
async fn a_twin_whose_workloads_cannot_move_holds_no_other() {
    for stuck in ["a", "b"] {
        let mut run = twins();
        run.cluster.lock().workloads.retain(|name, _| name.as_str() <= "b");
        run.cluster.lock().workloads.get_mut(stuck).unwrap().strategy = Strategy::OnDelete;
        run.write("db", false);
        run.rounds(5).await;
        run.check(restarted(&run).len() == 1, "the other waits");
    }
}

#[tokio::test]
async fn a_release_that_fails_on_the_value_halts_its_twin() {
    let mut run = twins();
    run.write("db", true);
    run.cluster.lock().workloads.get_mut("a").unwrap().pods.clear();
    (0..3).for_each(|_| run.cluster.lock().tick(TICK));
    run.rounds(30).await;
    run.check(restarted(&run).is_empty(), "another has tried it");
}

#[tokio::test]
async fn a_value_is_tried_once_under_different_names_in_different_namespaces() {
    for is_bad in [true, false] {
        let mut runs = copied();
        for (run, name) in runs.iter_mut().zip(["db", "api"]) {
            run.cluster.lock().twins = vec![name];
            run.write(name, is_bad);
        }
        side_by_side(&mut runs, 80).await;
        runs[1].check(restarted(&runs[1]).len() == if is_bad { 0 } else { 4 }, "the result of a decides");
    }
}

#[tokio::test]
async fn a_value_that_is_corrected_in_one_secret_before_it_has_worked_stops_no_pod_of_the_other() {
    let mut run = twins();
    run.cluster.lock().workloads.retain(|name, _| name.as_str() <= "b");
    run.cluster.lock().workloads.get_mut("b").unwrap().strategy = Strategy::Recreate;
    run.write("db", true);
    run.rounds(2).await;
    run.check(restarted(&run) == ["a"] && !run.has_halt(), "a is not trying the value");
    // It has its own value from now on.
    run.cluster.lock().twins = vec!["api"];
    run.write("db", false);
    run.rounds(30).await;
    run.check(restarted(&run) == ["a"], "b has tried the value");
    run.write("api", false);
    run.settle(Run::is_finished, "the correction did not release b").await;
}

#[tokio::test]
async fn that_workload_goes_on_when_the_value_has_worked_in_the_first_secret_after_all() {
    let mut run = twins();
    run.cluster.lock().workloads.retain(|name, _| name.as_str() <= "b");
    run.cluster.lock().workloads.get_mut("b").unwrap().strategy = Strategy::Recreate;
    run.write("db", false);
    run.rounds(2).await;
    run.cluster.lock().twins = vec!["api"];
    run.write("db", false);
    run.rounds(30).await;
    run.check(restarted(&run) == ["a"], "b has tried the value");
    run.write("db", false);
    {
        let cluster = &mut *run.cluster.lock();
        cluster.twins = vec!["api", "db"];
        cluster.secrets.insert("db", cluster.secrets["api"]);
        cluster.workloads.get_mut("a").unwrap().pods.clear();
        (0..10).for_each(|_| cluster.tick(TICK));
    }
    run.rounds(30).await;
    run.check(restarted(&run) == ["a", "b"], "b still waits");
}
