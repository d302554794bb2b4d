//! Many rotations at once in one namespace.

use super::*;

const NAMES: [&str; 12] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"];

#[test]
fn rotations_of_unrelated_secrets_share_the_lists_and_do_not_wait_for_each_other() {
    let mut run = Scenario::new(Vec::from_iter(NAMES.map(|it| rolling(it, it))));
    let values = NAMES.into_iter().zip(200..).map(|(name, serial)| (name, Password(Effect::Works, serial)));
    run.change(&Vec::from_iter(values));

    run.run.server.lock().pod_lists = 0;
    let began = run.now();
    let rotations = NAMES.map(|it| run.spawn(&format!("{it} --rotation=paced --wait")));
    run.pass(TICK);
    assert_eq!(run.run.server.lock().restarts.len(), NAMES.len(), "{}", run.log());

    for (name, rotation) in NAMES.into_iter().zip(rotations) {
        run.join(rotation, &format!("{name} Restarted"));
    }
    // Each step has a round of every rotation. The mock responds at once, so only some of them overlap.
    let rounds = usize::try_from((run.now() - began) / TICK).unwrap() + 1;
    let lists = run.run.server.lock().pod_lists;
    assert!(lists <= rounds * NAMES.len() * 2 / 3, "{lists} lists in {rounds} rounds");
    assert!(!run.log().contains("retrying"), "{}", run.log());
    run.run.assert_invariants("a crowd");
    run.assert_no_change_is_open();
}

#[test]
fn rotations_that_deliver_the_same_bad_value_try_it_once() {
    for is_recorded in [true, false] {
        let workloads = vec![rolling("a", "db"), rolling("b", "twin")];
        let mut run = if is_recorded { Scenario::new(workloads) } else { Scenario::unrecorded(workloads) };
        run.change(&[("db", BAD), ("twin", BAD)]);
        let rotations = ["db", "twin"].map(|it| run.spawn(&format!("{it} --rotation=paced --wait")));
        run.until("both rotations", &|_| rotations.iter().all(JoinHandle::is_finished));
        assert_eq!(run.run.server.lock().restarts.len(), 1, "{}", run.log());
        run.run.assert_invariants("twins");
    }
}

#[test]
fn a_command_leaves_the_failure_of_an_unrelated_workload_on_record() {
    let mut run = Scenario::new(vec![rolling("a", "db"), rolling("b", "db"), rolling("c", "api")]);
    run.change(&[("db", BAD), ("api", NEW)]);
    run.restart("db --wait", "a Failed, b Blocked");
    run.restart("api --wait", "c Restarted");
    run.roll_back("a");
    run.start_controller();
    run.assert_restarts_stay("ac");
}

#[test]
fn the_controller_restarts_a_deployment_that_has_adopted_a_replica_set() {
    let mut run = Scenario::with_controller(vec![rolling("a", "db")]);
    let owner = |kind, name| json!([{"kind": kind, "name": name, "controller": true}]);
    let metadata = json!({"name": "legacy", "namespace": "n", "uid": "legacy", "ownerReferences": owner("Deployment", "a")});
    run.run.server.lock().store("replicasets", json!({"metadata": metadata}));
    run.workload("a").pods[0].patch =
        Some(json!({"metadata": {"ownerReferences": owner("ReplicaSet", "legacy")}}));
    run.rotate(NEW);
    run.until_restarted("a");
}
