//! Only the server can confirm that a credential works or is revoked.

use coffer_model::annotations::rotation::{Fate, RETIRE_AFTER, Stage};
use coffer_types::time::Clock as _;
use serde_json::json;

use super::outside::{LOGIN, SERVER, Workload, value};
use super::site::{NAME, Site, leased, rotated};
use super::{LONG, READY};
use crate::generators::STATES;

const REJECTED: &str = "False LoginRejected";

/// Creates a running site that rotates a lease with a login check.
async fn site() -> Site {
    Site::checking(rotated(leased("24h"))).await
}

#[tokio::test]
async fn a_credential_that_still_works_is_not_reported_as_revoked() {
    let mut site = site().await;
    site.outside().ignores_revocations = true;
    site.rotate_and_pass(300).await;
    let record = site.record();
    assert_eq!((record.previous()[0].fate, record.stuck), (Fate::Retiring, true));
    assert!(record.obstacle.contains("still passes its check"), "{}", record.obstacle);

    site.outside().ignores_revocations = false;
    site.pass(70).await;
    assert_eq!(site.state(), (2, vec![2], Stage::Finished));
}

#[tokio::test]
async fn a_failing_revocation_gets_stuck_although_the_clock_went_back() {
    let mut site = site().await;
    site.outside().ignores_revocations = true;
    site.rotate_and_pass(100).await;
    let record = site.record();
    assert_eq!((record.previous()[0].fate, record.stuck), (Fate::Retiring, false));

    site.turn_clock_back(90_000);
    site.pass(300).await;
    assert!(site.record().stuck, "{}", site.record().obstacle);
}

#[tokio::test]
async fn a_refusal_confirms_a_failed_revocation_only_while_the_successor_passes() {
    let mut site = site().await;
    site.outside().leases[0].is_revoked = true;
    site.rotate_and_pass(20).await;
    site.faults().outage = Some(SERVER);
    site.outside().leases[1].works = false;
    site.pass(100).await;
    assert_eq!(site.record().previous()[0].fate, Fate::Retiring);

    site.outside().leases[1].works = true;
    site.pass(100).await;
    assert_eq!(site.record().previous()[0].fate, Fate::Revoked);
}

#[tokio::test]
async fn an_outage_of_the_check_does_not_confirm_the_end_of_an_undelivered_token() {
    for (outage, is_abandoned) in [(30, false), (600, true)] {
        let mut site = site().await;
        site.faults().outage = Some(LOGIN);
        site.outside().ignores_revocations = true;
        site.rotate_and_pass(5).await;
        // This request discards token 2, which is waiting for its check.
        site.rotate_and_pass(outage).await;

        site.faults().outage = None;
        site.outside().ignores_revocations = false;
        site.pass(1200).await;
        let events = site.world.api.all("events");
        let is_reported = events.iter().any(|it| it.to_string().contains("the Token 2 of namespace"));
        assert_eq!((site.live().contains(&2), is_reported), (is_abandoned, is_abandoned), "{outage} s");
    }
}

#[tokio::test]
async fn an_undelivered_token_does_not_wait_for_a_repeated_request_to_succeed() {
    for later_outage in [None, Some(LOGIN)] {
        let mut site = site().await;
        site.faults().outage = Some(LOGIN);
        site.rotate_and_pass(5).await;
        site.rotate_and_pass(30).await;
        let has_record = || site.world.api.all(STATES).iter().any(|it| it["spec"]["state"] == 2);
        assert!(has_record() && !site.live().contains(&2));

        site.faults().outage = later_outage;
        site.outside().rejects_administrator = true;
        site.pass(300).await;
        assert!(!has_record(), "{later_outage:?}");
    }
}

#[tokio::test]
async fn a_revocation_that_cannot_be_checked_ends_as_unconfirmed() {
    let mut site = site().await;
    site.rotate_and_pass(5).await;
    site.faults().outage = Some(LOGIN);
    site.pass(600).await;
    let record = site.record();
    assert_eq!(
        (record.stage, record.previous()[0].fate, record.unconfirmed.len()),
        (Stage::Finished, Fate::Unused, 1)
    );
}

#[tokio::test]
async fn a_failing_refresh_does_not_hide_a_rejection() {
    let mut site = site().await;
    site.faults().outage = Some(SERVER);
    site.rotate_and_pass(10).await;
    assert_eq!(site.ready(), "False SecretSyncedError");

    site.outside().leases[0].works = false;
    site.pass(1200).await;
    assert_eq!(site.ready(), REJECTED);
}

#[tokio::test]
async fn a_rejected_credential_is_not_ready_until_it_works_again() {
    let mut site = site().await;
    site.outside().leases[0].works = false;
    while site.outside().rejections == 0 {
        site.pass(10).await;
        assert!(site.world.clock.monotonic().as_secs() < 400 && site.ready() == READY);
    }
    site.pass(40).await;
    assert_eq!(site.ready(), REJECTED);
    assert!(site.message().contains("no such user"), "{}", site.message());

    site.faults().outage = Some(LOGIN);
    site.start().await;
    site.annotate("coffer.dev/refresh-at", "70%".into());
    site.pass(10).await;
    assert_eq!(site.ready(), REJECTED);

    site.faults().outage = None;
    site.pass(3600).await;
    assert!(site.outside().rejections < 9);

    site.outside().leases[0].works = true;
    site.pass(960).await;
    assert_eq!((site.ready().as_str(), site.live()), (READY, vec![1]));
}

#[tokio::test]
async fn a_rejection_but_no_outage_replaces_a_credential_at_most_hourly() {
    let site = site().await;
    site.world.api.put("tokens", "ns", "t", json!({"spec": {"replaceWhenRejected": true}}));
    site.faults().outage = Some(LOGIN);
    site.pass(3600).await;
    assert_eq!((site.state(), site.ready().as_str()), ((1, vec![1], Stage::Finished), READY));

    site.faults().outage = None;
    site.outside().leases[0].works = false;
    site.pass(450).await;
    assert_eq!((site.state(), site.ready().as_str()), ((2, vec![2], Stage::Finished), READY));

    site.outside().leases[1].works = false;
    site.pass(3000).await;
    assert_eq!((site.state().0, site.ready().as_str()), (2, REJECTED));

    site.pass(1600).await;
    assert_eq!((site.state().0, site.ready().as_str()), (3, READY));
}

#[tokio::test]
async fn the_ready_message_has_the_cause_at_once() {
    let mut site = site().await;
    site.faults().outage = Some(SERVER);
    site.rotate_and_pass(0).await;
    let message = site.message();
    assert!(
        message.starts_with("\"could not get secret data from provider: ") && message.contains("unavailable"),
        "{message}"
    );
}

#[tokio::test]
async fn a_corrected_generator_revokes_the_credential_of_a_deleted_external_secret() {
    let site = site().await;
    site.outside().ignores_revocations = true;
    site.outside().workloads.clear();
    site.delete().await;
    site.pass(300).await;
    assert_eq!(site.live(), [1]);

    site.world.api.put("tokens", "ns", "t", json!({"spec": {"isCorrected": true}}));
    site.pass(70).await;
    assert!(site.live().is_empty());
}

#[tokio::test]
async fn the_last_working_credential_stays_while_its_successor_is_rejected() {
    let mut site = site().await;
    site.pin(true);
    site.rotate_and_pass(30).await;
    site.outside().leases[1].works = false;
    site.pass(400).await;
    assert_eq!(site.ready(), REJECTED);

    site.annotate(RETIRE_AFTER, "1m".into());
    site.pass(100).await;
    site.pin(false);
    site.pass(300).await;
    assert_eq!(site.live(), [1, 2]);

    site.rotate_and_pass(200).await;
    assert_eq!(site.state(), (3, vec![3], Stage::Finished));
}

#[tokio::test]
async fn a_state_that_a_person_releases_is_not_reported_as_revoked() {
    let mut site = site().await;
    site.outside().ignores_revocations = true;
    site.rotate_and_pass(100).await;

    let state = site.record().generations[0].states[0].clone();
    site.world.api.edit(STATES, "ns", &state, |it| it["metadata"]["finalizers"] = json!([]));
    site.pass(5).await;

    let record = site.record();
    assert_eq!((record.previous()[0].fate, record.unconfirmed), (Fate::Unused, [state].into()));
}

#[tokio::test]
async fn a_credential_without_a_check_gets_a_warning_before_any_revocation() {
    for has_check in [false, true] {
        let mut site = Site::new(rotated(leased("24h")), LONG, 0, None);
        site.outside().has_login_check = has_check;
        site.start().await;
        site.pass(1).await;
        assert_eq!(site.world.events(NAME).contains("no login check has tested"), !has_check);
    }
}

#[tokio::test]
async fn copies_restart_beside_the_target_only_once_the_old_credential_has_ended() {
    let mut site = site().await;
    site.outside().workloads.push(Workload {
        running: Some(value(1)),
        reads_mirror: true,
        ..Workload::default()
    });
    site.pass(10).await;
    let running = |site: &Site| Vec::from_iter(site.outside().workloads.iter().map(|it| it.running.clone()));

    site.pin(true);
    site.rotate_and_pass(20).await;
    assert_eq!(running(&site), [2, 1, 1].map(|it| Some(value(it))));

    site.outside().leases.iter_mut().for_each(|it| it.works = false);
    site.outside().workloads[0].is_broken = true;
    site.rotate_and_pass(5).await;
    assert_eq!(running(&site), [2, 3, 3].map(|it| Some(value(it))));
}
