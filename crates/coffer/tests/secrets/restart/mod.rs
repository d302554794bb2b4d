//! `coffer restart` and the operator's restarts, on kube-apiserver with upstream's workload controllers.
//! The module `kubelet` simulates the pods here. `cargo xtask conformance restart` uses a real kubelet.
//!
//! Each scenario runs in a [`Namespace`] of its own, whose methods are the scenarios' vocabulary. Most scenarios create
//! the Secret `db` and workloads named `a`, `b` and so on, and then change the Secret's key `a`. Its value is `OLD` or
//! `NEW`, which work, `BAD`, which crashes a container, or `UNREADY`, which keeps it from becoming ready. The number
//! that is passed to `restart` or `actions` is the expected exit code.

mod admission;
mod arrivals;
mod automatic;
mod cluster;
mod command;
mod database_login;
mod detach;
mod kubelet;
mod layers;
mod mixed;
mod namespace;
mod neighbours;
mod programs;
mod rotate;
mod twins;
mod witnesses;

use cluster::Cluster;
use namespace::Namespace;

type Scenario = fn(&Namespace<'_>);

/// Every scenario, with the name of its namespace. The longest come first, so that the workers finish together.
const SCENARIOS: &[(&str, Scenario)] = &[
    ("fleet", automatic::a_bad_value_reaches_one_workload_and_a_newer_value_resumes_the_change),
    ("recovered", arrivals::a_halt_ends_when_its_workload_recovers_and_a_later_edit_arrives_too),
    ("late-secret", arrivals::a_secret_that_has_arrived_after_its_pod_has_no_predecessor),
    ("image", arrivals::a_wrong_image_holds_no_neighbour),
    ("lost", arrivals::a_lost_node_holds_no_neighbour),
    ("at-once", arrivals::one_annotation_restarts_a_server_with_its_clients),
    ("cut-over", arrivals::a_cut_over_waits_for_nothing_but_a_later_edit_does),
    ("absent", arrivals::a_change_arrives_that_neither_a_controller_nor_the_history_has_seen),
    ("status", arrivals::the_status_names_the_command_that_goes_on),
    ("eight", arrivals::only_the_first_of_eight_workloads_serves_the_probation),
    ("unwatched", automatic::an_object_that_causes_no_restarts_reaches_one_workload_with_a_bad_value),
    ("named", automatic::the_command_delivers_no_halted_value_past_a_workload_that_it_sees_as_current),
    ("copies", automatic::a_bad_value_reaches_one_of_the_namespaces_that_have_a_copy),
    ("together", automatic::secrets_that_change_together_cause_one_restart),
    ("twins", automatic::a_bad_value_reaches_one_workload_of_the_secrets_that_have_it),
    ("scout", automatic::a_copy_is_tried_where_that_causes_no_downtime),
    ("cooling", automatic::a_workload_with_downtime_waits_for_a_cooldown_but_not_for_a_window),
    ("brief", automatic::a_failure_that_is_ended_early_halts_the_copies_too),
    ("repairing", automatic::no_workload_is_reported_as_skipped_while_a_correction_is_tried),
    ("unannotated", witnesses::a_workload_without_annotations_halts_the_value_that_it_fails_on),
    ("hidden", witnesses::a_later_change_of_another_key_hides_no_failure),
    ("hung", witnesses::a_hung_pod_without_annotations_does_not_hold_the_correction),
    ("missed", witnesses::a_change_that_no_controller_has_seen_is_tried_before_a_downtime),
    ("harmless", witnesses::an_unseen_write_neither_holds_a_restart_nor_causes_one),
    ("undated", witnesses::a_removal_that_no_controller_has_seen_is_tried_before_a_downtime),
    ("pulled", witnesses::a_pod_from_before_a_change_that_starts_after_it_can_halt_it),
    ("pulling", witnesses::a_release_that_pulls_its_image_holds_the_others),
    ("unfit", witnesses::a_workload_that_cannot_try_an_unseen_write_can_still_fail_on_it),
    ("scaled", witnesses::a_new_pod_beside_stale_ones_does_not_end_the_command),
    ("configured", witnesses::a_failure_on_an_object_that_causes_no_restarts_blocks_its_other_users),
    ("along", witnesses::a_rolling_workload_also_tries_the_other_objects_of_one_with_downtime),
    ("url", witnesses::a_password_in_a_url_is_tried_once),
    ("reverts", layers::an_earlier_bad_value_that_returns_stays_halted),
    ("reverts-asked", layers::an_earlier_bad_value_that_returns_still_blocks_a_command),
    ("withheld", mixed::the_controller_delivers_no_value_that_a_command_has_withheld),
    ("recurring", mixed::the_controller_delivers_no_withheld_value_that_returns),
    ("shrunk", admission::no_pod_is_evicted_after_a_scale_down_has_removed_the_failing_one),
    ("dormant", layers::a_command_drops_its_hold_once_the_old_value_is_back),
    ("keyless", layers::neither_another_key_nor_a_command_ends_the_halt_of_a_removed_key),
    ("readded", layers::a_bad_value_that_is_removed_and_added_again_stays_halted),
    ("pair", twins::correcting_one_secret_releases_no_other_with_its_value),
    ("each", twins::each_shared_key_is_released_by_itself),
    ("half", twins::correcting_one_namespace_releases_no_copy),
    ("deleted", command::a_failure_outlasts_its_workload),
    ("override", layers::an_override_ends_no_failure_even_after_it_is_removed),
    ("restored", layers::restoring_a_key_ends_the_failure_that_its_removal_has_caused),
    ("far", command::a_failure_outlasts_its_workload_in_another_namespace),
    ("again", command::a_secret_that_is_created_again_ends_a_failure_only_with_another_value),
    ("kept", automatic::a_command_that_a_halt_blocks_leaves_that_halt),
    ("futile", command::no_eviction_is_advised_after_a_failure),
    ("twice", command::a_second_bad_value_goes_to_the_workload_that_stopped_a_command),
    ("rollback", command::a_rollback_during_the_command_is_a_failure_and_no_case_for_evictions),
    ("probation", command::a_pod_that_is_ready_before_it_crashes_exposes_no_other_workload),
    ("stuck", command::a_repair_that_needs_an_eviction_fails_instead_of_being_in_progress),
    ("downtime", command::a_workload_with_downtime_does_not_try_a_value_first),
    ("untried", command::a_key_that_has_worked_proves_no_other),
    ("release", command::a_workload_whose_release_is_stuck_goes_last),
    ("troubled", command::a_rolling_workload_in_trouble_goes_before_one_with_downtime),
    ("claim", admission::no_restart_completes_the_deletion_of_a_claim),
    ("going", admission::no_pod_is_stopped_whose_config_map_is_being_deleted),
    ("unchecked", admission::a_restart_names_the_checks_that_it_may_not_run),
    ("quoted", admission::a_refusal_shows_no_value_from_the_spec_of_a_pod),
    ("overtaken", command::a_restart_in_probation_is_no_progress_for_a_newer_value),
    ("refused", admission::no_pod_is_stopped_whose_successor_would_be_refused),
    ("revision", admission::no_pod_is_evicted_whose_earlier_revision_would_be_refused),
    ("earlier", admission::pod_security_is_asked_about_the_revision_in_which_a_pod_returns),
    ("downgrade", admission::no_eviction_takes_a_pod_back_to_an_earlier_release),
    ("podless", admission::a_rollout_without_a_new_pod_shows_why),
    ("unsynced", command::an_external_secret_that_is_not_ready_is_no_success),
    ("keys", automatic::a_halt_outlasts_a_newer_value_of_only_one_of_its_keys),
    ("lasting", automatic::a_halt_outlasts_the_failed_workload_the_operator_and_the_history),
    ("early", automatic::ending_a_failing_restart_early_or_changing_another_key_exposes_no_other),
    ("incidental", automatic::a_restart_for_another_secret_counts_for_the_one_that_it_delivers),
    ("other", command::another_secret_does_not_deliver_one_that_has_failed),
    ("drained", command::a_pod_that_fails_on_the_value_without_a_restart_stops_the_rollout),
    ("undone", command::a_failure_that_is_rolled_back_still_holds_its_value),
    ("in-place", command::a_container_that_restarts_and_fails_on_the_value_stops_the_rollout),
    ("chronic", command::a_pod_that_was_crashing_before_stops_nothing_but_is_no_success),
    ("unseen", automatic::a_secret_that_is_created_again_while_no_operator_runs_resumes_the_change),
    ("parked", command::a_failed_workload_that_is_scaled_to_zero_still_stops_the_same_command),
    ("immutable", command::an_immutable_secret_that_was_created_again_restarts_nothing),
    ("thawed", command::a_mutable_successor_of_an_immutable_secret_is_no_success),
    ("thawed-seen", automatic::a_mutable_successor_of_an_immutable_secret_restarts_nothing),
    ("ignoring", command::a_workload_that_ignores_a_secret_is_neither_restarted_nor_awaited),
    ("successor", command::a_successor_of_a_mutable_secret_is_rolled_out),
    ("continued", command::evictions_that_a_command_continues_count_as_its_restart),
    ("removed", command::removing_a_key_repairs_the_restart_that_it_broke),
    ("added", automatic::a_key_that_is_added_and_removed_restarts_only_its_holder),
    ("returned", automatic::a_value_that_returns_with_a_new_secret_restarts_only_the_failed_workload),
    ("moved", automatic::moving_the_failed_workload_to_another_key_keeps_the_halt),
    ("vanished", witnesses::a_command_stops_no_pods_after_its_first_workload_has_gone_untried),
    ("interrupted", witnesses::an_interrupted_command_stops_no_pods_after_its_first_workload_has_gone),
    ("between", witnesses::a_workload_whose_only_pod_is_terminating_tries_a_newer_value_alone),
    ("corrected", witnesses::a_correction_whose_first_workload_has_gone_needs_another),
    ("relieved", witnesses::a_rolling_workload_takes_over_the_trial_of_one_that_has_gone),
    ("paused", command::a_failed_workload_that_is_paused_still_stops_the_rollout),
    ("second", command::a_second_command_waits_for_the_restart_of_the_first),
    ("besides", mixed::a_second_command_waits_for_what_the_first_delivers_besides),
    ("unplaced", admission::no_pod_is_stopped_whose_successor_no_node_would_take),
    ("uncached", mixed::the_files_of_an_immutable_successor_are_no_success),
    ("released", mixed::a_narrower_command_waits_for_a_release_that_tries_the_value),
    ("resumed", automatic::the_command_resumes_a_halted_change),
    ("independent", automatic::a_halted_change_delays_no_other),
    ("failure", command::the_command_stops_at_the_first_failure_and_repairs_that_workload_first),
    ("reverted", automatic::a_reverted_restart_is_reported_and_not_repeated),
    ("same", automatic::a_write_without_a_different_value_restarts_nothing),
    ("windows", automatic::a_closed_window_holds_its_workload_and_the_higher_waves),
    ("config-maps", automatic::config_maps_cause_restarts_only_with_their_flag),
    ("csi", automatic::a_new_version_in_a_csi_mount_restarts_each_workload_once),
    ("selectors", automatic::only_selected_namespaces_and_secrets_cause_restarts),
    ("annotations", automatic::only_annotated_workloads_with_a_changed_key_are_restarted),
    ("operator-role", automatic::the_operator_evicts_within_the_budget_with_the_documented_permissions),
    ("advice", command::pasted_advice_keeps_a_disruption_budget_and_lets_a_job_finish),
    ("missing", command::a_workload_that_lacks_another_secret_is_not_restarted),
    ("deadline", command::a_rollout_past_its_progress_deadline_has_failed),
    ("budget", command::no_pod_is_evicted_until_its_disruption_budget_allows_it),
    ("waves", command::each_kind_is_restarted_in_its_wave_with_the_documented_permissions),
    ("dry-run", command::only_stale_workloads_are_restarted_and_a_dry_run_writes_nothing),
    ("chosen", command::a_selector_and_exclusions_choose_workloads_and_a_typo_restarts_nothing),
    ("everywhere", command::all_namespaces_are_one_rollout),
    ("limits", command::a_rollout_keeps_to_its_parallelism_and_its_timeout),
    ("unlimited", command::a_rollout_without_a_limit_starts_all_workloads_before_one_works),
    ("only-pod", command::an_only_pod_is_evicted_only_if_its_workload_accepts_that),
    ("terminating", command::a_wait_lasts_until_the_old_pods_have_terminated),
    ("argo", command::an_argo_rollout_is_restarted_through_its_own_field),
];

/// The scenarios that CI runs: a few of each kind, and those about a request that the simulation does not model.
/// `cargo xtask conformance long` runs the others.
const IN_CI: &str = "fleet,cut-over,reverts,probation,downtime,refused,cooling,quoted,unsynced,lasting,immutable,\
    failure,reverted,same,windows,config-maps,csi,selectors,annotations,operator-role,advice,missing,budget,waves,\
    dry-run,chosen,everywhere,only-pod,terminating,argo,status,limits,ignoring";

/// How many scenarios run at once. More would only lengthen each step, and with it the risk of a timeout.
const AT_ONCE: usize = 8;

/// Returns the scenarios with these comma-separated names, or the first name that is unknown.
fn select(names: &str) -> Result<Vec<(&'static str, Scenario)>, &str> {
    match names.split(',').find(|name| SCENARIOS.iter().all(|it| it.0 != *name)) {
        Some(unknown) => Err(unknown),
        None => {
            Ok(SCENARIOS.iter().filter(|it| names.split(',').any(|name| name == it.0)).copied().collect())
        }
    }
}

#[test]
fn only_scenarios_that_exist_can_be_selected() {
    for (names, expected) in [("argo,fleet,argo", Ok(2)), ("argo,flee", Err("flee")), ("", Err(""))] {
        assert_eq!(select(names).map(|it| it.len()), expected, "{names:?}");
    }
}

/// `COFFER_SCENARIOS` selects other scenarios than those of CI.
#[test]
fn restarts_cause_no_outage_under_upstreams_controllers() {
    let names = std::env::var("COFFER_SCENARIOS").unwrap_or_else(|_| IN_CI.to_owned());
    let scenarios = select(&names).unwrap_or_else(|unknown| {
        let known = Vec::from_iter(SCENARIOS.iter().map(|it| it.0));
        panic!("no scenario is named {unknown:?}; choose from {}", known.join(", "))
    });
    run_scenarios(&scenarios);
}

/// Runs the scenarios on one shared server, each in its own namespace and on a thread with its name.
fn run_scenarios(scenarios: &[(&'static str, Scenario)]) {
    let cluster = Cluster::start();
    let next = std::sync::atomic::AtomicUsize::new(0);

    let fails = |(name, scenario): &&(&'static str, Scenario)| {
        let run = || {
            let namespace = Namespace::create(&cluster, name);
            scenario(&namespace);
            namespace.assert_no_value_is_stored_elsewhere();
        };
        let thread = std::thread::Builder::new().name((*name).to_owned());
        std::thread::scope(|scope| thread.spawn_scoped(scope, run).expect("a thread").join().is_err())
    };

    let work = || {
        let taken =
            std::iter::from_fn(|| scenarios.get(next.fetch_add(1, std::sync::atomic::Ordering::Relaxed)));
        Vec::from_iter(taken.filter(fails).map(|(name, _)| *name))
    };

    let failed = std::thread::scope(|scope| {
        let workers = Vec::from_iter((0..AT_ONCE).map(|_| scope.spawn(work)));
        Vec::from_iter(workers.into_iter().flat_map(|worker| worker.join().expect("a worker")))
    });
    assert!(failed.is_empty(), "these scenarios failed: {failed:?}");
}

/// CI has a few scenarios of each kind, and the simulation of restarts checks the rules.
mod long {
    use super::*;

    #[test]
    fn the_remaining_scenarios_cause_no_outage() {
        let mut scenarios = SCENARIOS.to_vec();
        scenarios.retain(|(name, _)| IN_CI.split(',').all(|it| it != *name));
        run_scenarios(&scenarios);
    }
}
