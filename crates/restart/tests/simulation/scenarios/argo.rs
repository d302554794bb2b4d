//! An Argo Rollout that takes its template from a Deployment.

use super::*;

/// The Rollout `r` without annotations, and the Deployment `d` without pods, which has its template.
fn borrowing() -> [Workload; 2] {
    let rollout = Workload { lender: Some("d"), replicas: 2, ..rolling("r", "db") };
    [rollout.unannotated(), Workload { replicas: 0, ..rolling("d", "db") }]
}

#[test]
fn a_rollout_inherits_the_annotations_of_its_deployment_unless_it_has_its_own() {
    let auto = |value: &str| json!({"metadata": {"annotations": {"reloader.stakater.com/auto": value}}});
    for (on_rollout, on_deployment, expected) in [
        (json!({}), json!({}), ""),
        (json!({}), auto("true"), "r"),
        (json!({}), json!({"spec": {"template": auto("true")}}), "r"),
        (auto("false"), auto("true"), ""),
        (auto("true"), auto("false"), "r"),
    ] {
        let mut run = Scenario::with_controller(borrowing().map(Workload::unannotated).into());
        run.workload("r").edit(&on_rollout);
        run.workload("d").edit(&on_deployment);
        run.pass(4 * TICK);
        run.rotate(NEW);
        run.assert_restarts_stay(expected);
    }
}

#[test]
fn a_rollout_waits_for_the_window_of_its_deployment() {
    let [rollout, mut deployment] = borrowing();
    deployment.close_window();
    let mut run = Scenario::with_controller(vec![rollout, deployment]);
    run.rotate(NEW);
    run.assert_restarts_stay("");
    run.workload("d").open_window();
    run.until_restarted("r");
}
