//! What holds a rotation and what ends the hold: a pod that nobody restarts, a deadline, and a pause.

use coffer_model::annotations::rotation::{PAUSED, RETIRE_AFTER, Stage};
use coffer_types::time::Clock as _;
use serde_json::Value as Json;

use super::outside::value;
use super::site::{NAME, Site, leased, rotated};
use super::{LONG, READY};

#[tokio::test]
async fn a_forgotten_pod_keeps_only_its_own_credential() {
    let mut site = Site::checking(rotated(leased("24h"))).await;
    site.pause_workload(true);
    site.pass(400).await;

    for current in 2..7 {
        site.rotate_and_pass(120).await;
        assert_eq!((site.live(), site.ready().as_str()), (vec![1, current], READY));
    }

    site.pause_workload(false);
    site.pass(100).await;
    assert_eq!(site.state(), (6, vec![6], Stage::Finished));
}

#[tokio::test]
async fn a_deadline_revokes_a_held_credential_after_a_warning() {
    let mut site = Site::checking(rotated(leased("24h"))).await;
    site.pin(true);
    site.rotate_and_pass(1000).await;

    site.annotate(RETIRE_AFTER, "10m".into());
    site.pass(200).await;
    assert!(site.world.events(NAME).contains("revokes generation 1 at"));
    let deadline = site.record().previous()[0].deadline.unwrap();
    assert_eq!(deadline.as_second() - site.world.clock.now().as_second(), 100);

    site.start().await;
    site.pass(90).await;
    assert_eq!(site.live(), [1, 2]);

    site.outside().leaked.insert(value(1));
    site.pass(20).await;
    assert_eq!(site.live(), [2]);
}

#[tokio::test]
async fn a_deadline_needs_a_successor_that_has_worked() {
    for has_check in [false, true] {
        let mut site = Site::running(rotated(leased("24h")), LONG).await;
        site.outside().has_login_check = has_check;
        site.outside().workloads[0].is_broken = has_check;
        site.pin(true);
        site.annotate(RETIRE_AFTER, "2m".into());
        site.rotate_and_pass(400).await;
        assert_eq!(site.live(), [1, 2]);
    }
}

#[tokio::test]
async fn a_pause_stops_everything_but_renewals() {
    let mut site = Site::running(rotated(leased("10m")), (150, 36_000)).await;
    site.pin(true);
    site.rotate_and_pass(30).await;

    site.annotate(PAUSED, "true".into());
    site.pass(1).await;
    site.pin(false);
    site.pass(1500).await;
    assert_eq!((site.state(), site.record().stuck), ((2, vec![1, 2], Stage::Rolling), false));
    assert_eq!(site.outside().holder(&value(1)), Some("a pod"));

    site.annotate(PAUSED, Json::Null);
    site.pass(100).await;
    assert_eq!(site.state(), (3, vec![3], Stage::Finished));
}

#[tokio::test]
async fn a_pause_requests_no_value_and_holds_no_emergency() {
    let mut site = Site::checking(rotated(leased("24h"))).await;
    for setting in ["true", "false", "true"] {
        site.annotate(PAUSED, setting.into());
        site.pass(10).await;
        assert_eq!(site.live(), [1]);
    }

    site.emergency();
    site.pass(100).await;
    assert_eq!(site.state(), (2, vec![2], Stage::Finished));
}

#[tokio::test]
async fn an_invalid_deadline_or_pause_is_named() {
    for (name, text) in [(RETIRE_AFTER, "3w"), (RETIRE_AFTER, "59s"), (PAUSED, "yes")] {
        let site = Site::running(rotated(leased("24h")), LONG).await;
        site.annotate(name, text.into());
        site.pass(1).await;
        assert!(site.message().contains(name), "{}", site.message());
    }
}
