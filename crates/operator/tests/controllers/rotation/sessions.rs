//! A new session of a replaced login is a holder.

use coffer_model::annotations::rotation::{KEEP_FOR, RETIRE_AFTER};
use coffer_types::time::rfc3339;

use super::clients::{ADDRESS, HAND_MADE, SESSIONS};
use super::cluster::DEPLOYMENTS;
use super::*;
use crate::processes::PODS;

const STALLED: &str = "Stalled OldLoginInUse";

/// Creates a running site whose server lists sessions. The first login is in use.
async fn listing() -> Site {
    let site = Site::checking(rotated(leased("24h"))).await;
    site.outside().clients.are_listed = true;
    site
}

/// The pod of the Deployment `shop`, whose container starts now. With an `age` in seconds, it reads the target.
fn shop_pod(site: &Site, address: &str, age: Option<u64>) -> Json {
    let now = site.world.clock.now();
    let owner = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "shop", "controller": true});
    let sources = Json::from_iter(age.map(|_| json!({"secretRef": {"name": NAME}})));
    let container = json!({"name": "app", "state": {"running": {"startedAt": rfc3339(now)}}});
    json!({
        "metadata": {"name": "shop-1", "namespace": "ns", "ownerReferences": [owner],
            "creationTimestamp": rfc3339(now - seconds(age.unwrap_or_default()))},
        "spec": {"nodeName": "node", "containers": [{"name": "app", "envFrom": sources}]},
        "status": {"phase": "Running", "podIPs": [{"ip": address}], "containerStatuses": [container]},
    })
}

/// Creates a site whose rotation to the second login has stalled, because a program in a pod has saved the
/// first.
async fn stalled() -> Site {
    let mut site = listing().await;
    site.outside().clients.program = Some(value(1));
    site.world.api.put(DEPLOYMENTS, "ns", "shop", json!({}));
    site.world.api.put_verbatim(PODS, shop_pod(&site, ADDRESS, None));
    site.rotate_and_pass(100).await;
    assert_eq!((site.live(), site.condition().as_str()), (vec![1, 2], STALLED));
    site
}

#[tokio::test]
async fn a_saved_login_stays_valid_across_a_kill_and_its_client_is_named() {
    let mut site = stalled().await;
    let named = r#"pod shop-1 of Deployment/shop at 10.0.0.7 (application "shop")"#;
    assert!(site.record().obstacle.starts_with(named), "{}", site.record().obstacle);
    let rotation = site.world.api.get("rotations", "ns", NAME).unwrap();
    assert!(rotation["status"]["conditions"][0]["message"].as_str().unwrap().starts_with(named));

    // The new operator never sees a session.
    site.outside().clients.program = None;
    site.start().await;
    for time in [0, 1, 1000] {
        site.pass(time).await;
        assert_eq!((site.live(), site.condition().as_str()), (vec![1, 2], STALLED));
    }
}

#[tokio::test]
async fn the_hold_ends_with_the_new_login_the_workload_a_deadline_an_emergency_or_the_old_login() {
    for (ending, time) in
        [("new login", 60), ("workload", 80), ("deadline", 100), ("emergency", 1), ("disabled", 400)]
    {
        let site = stalled().await;
        match ending {
            "new login" => site.outside().clients.program = Some(value(2)),
            "workload" => {
                site.outside().clients.program = None;
                site.world.api.delete_object(PODS, "ns", "shop-1");
                site.world.api.delete_object(DEPLOYMENTS, "ns", "shop");
            }
            "deadline" => {
                site.outside().leaked.insert(value(1));
                site.annotate(RETIRE_AFTER, "2m".into());
            }
            "emergency" => {
                site.outside().leaked.extend([value(1), value(2)]);
                site.annotate(
                    ROTATE,
                    Vec::from_iter(site.emergency_scope().unwrap().revokes).join(",").into(),
                );
            }
            _ => site.outside().leases[0].works = false,
        }

        site.pass(time).await;
        assert!(!site.live().contains(&1), "{ending}: {}", site.record().obstacle);

        site.pass(100).await;
        assert_eq!(site.condition(), "Ready Rotated", "{ending}");
        let lists = site.outside().clients.lists;
        site.pass(10).await;
        assert_eq!(site.outside().clients.lists, lists, "the watch has outlasted the rotation");
    }
}

#[tokio::test]
async fn the_hold_ends_after_a_day_of_watching_and_not_by_a_jump_of_the_clock() {
    let mut site = Site::surveyed(leased("1000h")).await;
    site.outside().clients.are_listed = true;
    site.outside().clients.program = Some(value(1));
    site.rotate_and_pass(100).await;
    site.outside().clients.program = None;
    site.skip_days(2);
    site.pass(400).await;
    assert_eq!(site.record().previous()[0].clients[0].quiet_seconds, 300);

    // The next operator finds all but five minutes of the day in the record.
    site.operator.take().unwrap().kill().await;
    site.world.api.edit(SECRETS, "ns", COMPANION, |companion| {
        let record = &mut companion["metadata"]["annotations"]["coffer.dev/rotation"];
        *record = record.as_str().unwrap().replace("\"quietSeconds\":300", "\"quietSeconds\":86100").into();
    });

    site.start().await;
    site.pass(295).await;
    assert_eq!(site.live(), [1, 2]);
    site.pass(50).await;
    assert_eq!(site.state(), (2, vec![2], Stage::Finished));
}

#[tokio::test]
async fn a_pool_from_before_the_watch_holds_only_in_a_consumer_that_is_younger_than_the_delivery() {
    // The pod is a restarted application, an older one, a restarted pooler, or a pooler that uses both logins.
    for (address, age, holds) in [
        (ADDRESS, Some(0), true),
        (ADDRESS, Some(20), false),
        (ADDRESS, None, false),
        ("10.0.0.9", Some(0), false),
    ] {
        let mut site = listing().await;
        site.outside().clients.program = Some(value(1));
        site.outside().clients.has_pool = true;
        site.outside().clients.has_bystanders = true;
        site.outside().leaked.extend((!holds).then(|| value(1)));

        site.pin(true);
        site.rotate_and_pass(10).await;
        site.world.api.put_verbatim(PODS, shop_pod(&site, address, age));
        site.pin(false);
        site.pass(100).await;
        assert_eq!(site.condition(), if holds { STALLED } else { "Ready Rotated" }, "{address}, {age:?}");
    }
}

#[tokio::test]
async fn a_client_holds_only_its_own_generation() {
    let mut site = stalled().await;
    for current in 3..8 {
        site.rotate_and_pass(1).await;
        assert!(!site.record().stuck, "a new rotation has work to do");
        site.pass(100).await;
        assert_eq!((site.live(), site.condition().as_str()), (vec![1, current], STALLED));
    }
}

#[tokio::test]
async fn sessions_that_prove_nothing_add_no_time_to_a_rotation() {
    let mut durations = Vec::new();
    for is_watched in [false, true] {
        let mut site = listing().await;
        site.outside().clients.are_listed = is_watched;
        site.outside().clients.has_bystanders = true;

        site.rotate_and_pass(0).await;
        let mut duration = 0;
        while site.live() != [2] && duration < 100 {
            site.pass(1).await;
            duration += 1;
        }

        assert_eq!(0 < site.outside().clients.lists, is_watched);
        durations.push(duration);
    }
    assert!(durations[0] < 100 && durations[1] <= durations[0] + 1, "{durations:?}");
}

#[tokio::test]
async fn a_server_that_cannot_be_watched_delays_a_rotation_by_five_minutes_and_no_emergency() {
    for (is_crowded, cause) in [(false, "unavailable"), (true, "take all connections")] {
        let mut site = listing().await;
        site.outside().clients.is_crowded = is_crowded;
        site.faults().outage = (!is_crowded).then_some(SESSIONS);
        site.rotate_and_pass(300).await;
        assert_eq!((site.live(), site.record().stuck), (vec![1, 2], false));
        assert!(site.record().obstacle.contains(cause), "{}", site.record().obstacle);
        site.pass(100).await;
        assert!(site.live() == [2] && site.world.events(NAME).contains("continues, although"));

        site.emergency();
        site.pass(1).await;
        assert_eq!(site.live(), [3]);
    }
}

#[tokio::test]
async fn a_login_that_is_kept_for_a_time_gets_a_warning_first_and_a_hold_when_it_is_due() {
    let mut site = listing().await;
    site.annotate(KEEP_FOR, "10m".into());
    site.outside().clients.program = Some(value(1));
    site.rotate_and_pass(100).await;
    assert_eq!(site.condition(), "Ready Keeping");
    assert!(site.world.events(NAME).contains("It will hold the revocation"));

    site.pass(600).await;
    assert_eq!((site.live(), site.condition().as_str()), (vec![1, 2], STALLED));
}

#[tokio::test]
async fn a_client_of_a_hand_made_login_causes_only_a_warning() {
    let mut site = Site::new(rotated(leased("24h")), LONG, 0, None);
    site.read_from_store(HAND_MADE);
    site.start().await;
    site.deploy(2);
    site.pass(60).await;
    site.outside().clients.are_listed = true;
    site.outside().clients.program = Some(HAND_MADE.to_owned());

    site.world.api.edit(ES, "ns", NAME, |it| it["spec"] = leased("24h")["spec"].take());
    site.pass(100).await;
    assert_eq!(site.condition(), "Ready Rotated");
    let events = site.world.events(NAME);
    assert!(
        events.contains("the client at 10.0.0.7") && events.contains("does not end that login"),
        "{events}"
    );
}
