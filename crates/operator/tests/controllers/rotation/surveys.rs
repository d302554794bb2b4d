//! What the periodic surveys and login checks find, and what they cost. A survey lists the server's valid
//! credentials.

use coffer_model::annotations::history::Trigger;
use coffer_model::annotations::login::CHECK_INTERVAL;
use coffer_model::annotations::rotation::PAUSED;
use coffer_operator::rotation_requests::NotRevocable;

use super::*;

const IMPOSSIBLE: &str = "Stalled EmergencyImpossible";
const ROTATED: &str = "Ready Rotated";

#[tokio::test]
async fn a_restore_of_the_server_undoes_no_revocation() {
    let mut site = Site::surveyed(leased("24h")).await;
    site.rotate_and_pass(100).await;
    site.emergency();
    site.pass(100).await;
    site.annotate(PAUSED, "true".into());

    site.outside().leases.iter_mut().for_each(|it| it.is_revoked = false);
    site.pass(430).await;
    assert_eq!((site.live(), &*site.condition()), (vec![1, 3], "Stalled RevocationFailed"));

    site.annotate(PAUSED, Json::Null);
    site.pass(5).await;
    assert_eq!((site.live(), &*site.condition()), (vec![3], ROTATED));
}

#[tokio::test]
async fn a_rejected_administrator_is_stalled_and_not_locked_out() {
    let site = Site::surveyed(leased("24h")).await;
    site.outside().rejects_administrator = true;
    site.outside().surveys.clear();
    site.pass(300).await;
    assert_eq!((&*site.condition(), &*site.ready()), (IMPOSSIBLE, READY));
    site.pass(1500).await;
    assert_eq!(site.outside().surveys.len(), 4);

    site.outside().rejects_administrator = false;
    site.world.api.put("tokens", "ns", "t", json!({"spec": {"isCorrected": true}}));
    site.pass(20).await;
    assert_eq!((site.live(), &*site.condition()), (vec![1], ROTATED));
}

#[tokio::test]
async fn a_survey_logs_in_once() {
    let site = Site::surveyed(leased("24h")).await;
    site.outside().surveys.clear();
    site.pass(300).await;
    let outside = site.outside();
    assert_eq!((outside.surveys.len(), outside.separate_checks), (1, 0));
}

#[tokio::test]
async fn an_edited_generator_is_stalled_only_if_it_cannot_issue() {
    let site = Site::surveyed(leased("24h")).await;
    for (role, expected) in [(WRONG, IMPOSSIBLE), ("other", ROTATED)] {
        site.world.api.put("tokens", "ns", "t", json!({"spec": {"role": role}}));
        site.pass(20).await;
        assert_eq!((site.live(), &*site.condition()), (vec![1], expected));
    }
}

#[tokio::test]
async fn the_obstacle_is_the_cause_that_the_last_survey_has_found() {
    let site = Site::surveyed(leased("24h")).await;
    site.world.api.put("tokens", "ns", "t", json!({"spec": {"role": WRONG}}));
    for (is_rejected, expected) in [(false, "no such role"), (true, "wrong password")] {
        site.outside().rejects_administrator = is_rejected;
        site.pass(300).await;
        let obstacle = site.record().emergency_obstacle.unwrap().to_string();
        assert!(obstacle.contains(expected), "{obstacle}");
    }
}

#[tokio::test]
async fn a_credential_that_a_store_delivers_needs_its_administrator_but_no_generator() {
    let site = Site::surveyed(leased("24h")).await;
    site.read_from_store(&value(1));
    site.world.api.delete_object("tokens", "ns", "t");
    for (is_rejected, expected) in [(false, ROTATED), (true, IMPOSSIBLE)] {
        site.outside().rejects_administrator = is_rejected;
        site.pass(300).await;
        assert_eq!((site.live(), &*site.condition()), (vec![1], expected));
    }
}

#[tokio::test]
async fn a_lost_record_rules_out_an_emergency() {
    let mut site = Site::surveyed(leased("24h")).await;
    let name = site.record().current().unwrap().states[0].clone();
    site.world.api.delete_object(STATES, "ns", &name);
    site.pass(5).await;
    assert!(site.emergency_scope().is_ok());

    site.world.api.edit(STATES, "ns", &name, |it| it["metadata"]["finalizers"] = json!([]));
    site.pass(5).await;
    assert_eq!(site.emergency_scope(), Err(NotRevocable::LostRecord));
    assert_eq!((site.live(), &*site.condition()), (vec![1], IMPOSSIBLE));

    site.rotate_and_pass(100).await;
    assert!(site.emergency_scope().is_ok());
    assert_eq!((site.live(), &*site.condition()), (vec![1, 2], "Stalled RevocationUnconfirmed"));

    site.outside().leases[0].is_revoked = true;
    site.rotate_and_pass(100).await;
    assert_eq!((site.live(), &*site.condition()), (vec![3], ROTATED));
}

#[tokio::test]
async fn only_a_long_outage_is_a_fault() {
    let site = Site::surveyed(leased("24h")).await;
    for (outage, time, expected) in
        [(Some(SERVER), 590, ROTATED), (Some(SERVER), 320, IMPOSSIBLE), (None, 300, ROTATED)]
    {
        site.faults().outage = outage;
        site.pass(time).await;
        assert_eq!(site.condition(), expected);
    }
}

#[tokio::test]
async fn an_address_at_which_a_refresh_fails_rules_out_an_emergency_at_once() {
    let site = Site::surveyed(leased("24h")).await;
    site.faults().outage = Some(SERVER);
    site.world.api.put("tokens", "ns", "t", json!({"spec": {"host": "wrong"}}));
    site.pass(60).await;
    assert!(site.record().emergency_obstacle.is_some());
}

#[tokio::test]
async fn a_leftover_is_a_fault_only_in_the_last_slot() {
    let site = Site::surveyed(leased("24h")).await;
    let foreign = outside::Lease { is_revoked: false, ..site.outside().leases[0] };
    site.outside().leases.push(foreign);
    for (has_two_slots, expected) in [(false, ROTATED), (true, IMPOSSIBLE)] {
        site.outside().has_two_slots = has_two_slots;
        site.pass(300).await;
        assert_eq!((site.live(), &*site.condition()), (vec![1, 2], expected));
    }
}

#[tokio::test]
async fn an_edit_of_the_address_refreshes_once_and_keeps_the_other_values() {
    let site = Site::surveyed(with_password(leased("24h"))).await;
    let password = site.world.secret(NAME).unwrap().remove("password");

    site.world.api.put("tokens", "ns", "t", json!({"spec": {"host": "replica"}}));
    site.pass(20).await;
    assert_eq!(site.state().0, 2);

    site.pass(400).await;
    assert_eq!(site.state(), (2, vec![2], Stage::Finished));
    assert!(site.world.secret(NAME).unwrap().remove("password") == password);
    assert_eq!(site.record().history.last().unwrap().trigger, Trigger::Request);
}

#[tokio::test]
async fn a_longer_interval_or_none_lets_the_server_sleep() {
    for has_checks in [false, true] {
        let mut site = Site::surveyed(leased("24h")).await;
        match has_checks {
            true => site.annotate(CHECK_INTERVAL, "6h".into()),
            false => site.world.options.login_check_interval = seconds(0),
        }
        site.start().await;
        site.pass(1).await;

        site.outside().surveys.clear();
        site.pass(1000).await;
        assert!(site.outside().surveys.len() <= 1);
        assert_eq!(site.live(), [1]);
    }
}

#[tokio::test]
async fn no_fifth_rejection_follows_within_a_quarter_of_an_hour() {
    for is_rotating in [false, true] {
        let mut site = Site::surveyed(leased("24h")).await;
        site.outside().leases[0].works = false;
        site.outside().issues_bad_ones = true;
        if is_rotating {
            site.rotate();
        }

        for _ in 0..100 {
            if site.outside().rejections < 4 {
                site.pass(10).await;
            }
        }

        site.pass(900).await;
        assert_eq!(site.outside().rejections, 4);
    }
}

#[tokio::test]
async fn an_undo_goes_back_to_the_former_address() {
    let site = Site::surveyed(leased("24h")).await;
    site.pin(true);
    site.world.api.put("tokens", "ns", "t", json!({"spec": {"host": "wrong"}}));
    site.pass(20).await;

    site.undo(1);
    site.pass(100).await;
    assert_eq!((site.state(), site.outside().leases.len()), ((1, vec![1], Stage::Finished), 2));
}
