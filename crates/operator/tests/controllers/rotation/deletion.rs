//! A credential ends properly in whatever order the objects around it are deleted.

use coffer_model::annotations::rotation::Stage;
use serde_json::json;

use super::LONG;
use super::outside::{SEARCH, SERVER, value};
use super::site::{COMPANION, NAME, Site, leased, rotated};
use crate::generators::STATES;
use crate::world::{ES, SECRETS, encode, seconds};

/// Creates a running site whose generator needs a Secret and a ConfigMap of the namespace to log in.
async fn administered() -> Site {
    let mut site = Site::new(rotated(leased("24h")), LONG, 0, None);
    let api = &site.world.api;
    api.put("namespaces", "", "ns", json!({"metadata": {"finalizers": ["kubernetes"]}}));
    api.put(SECRETS, "ns", "admin", json!({"data": {"password": encode("administrator")}}));
    api.put("configmaps", "ns", "admin", json!({"data": {"ca.crt": "certificate"}}));
    api.put(
        "tokens",
        "ns",
        "t",
        json!({"spec": {"admin": "admin", "caProvider": {"type": "ConfigMap", "name": "admin"}}}),
    );

    site.start().await;
    site.deploy(2);
    site.pass(60).await;
    site
}

fn delete_namespace(site: &Site) {
    site.world.api.delete_object("namespaces", "", "ns");
    site.world.api.delete_namespace("ns");
    site.services.show_again();
}

fn put_copy_elsewhere(site: &Site, value: &str) {
    site.world.api.put("configmaps", "other", "copy", json!({"data": {"token": value}}));
}

fn remaining_objects(site: &Site) -> usize {
    [ES, STATES, SECRETS].iter().map(|plural| site.world.api.count(plural, "ns")).sum()
}

#[tokio::test]
async fn a_namespace_that_is_deleted_without_an_operator_loses_its_credential_after_its_pods() {
    let mut site = administered().await;
    site.operator.take().unwrap().kill().await;

    delete_namespace(&site);
    site.world.api.take_requests();
    site.start().await;
    site.pass(600).await;
    assert_eq!(site.live(), [1]);

    site.outside().workloads.clear();
    site.pass(70).await;
    assert_eq!((site.live(), remaining_objects(&site)), (vec![], 0));
    crate::role::check(&site.world.api.take_requests()).unwrap();
}

#[tokio::test]
async fn a_namespace_waits_for_five_minutes_and_then_reports_what_is_left() {
    for (copy, outage) in [(Some(value(1)), None), (None, Some(SERVER))] {
        let mut site = administered().await;
        site.outside().workloads.clear();
        copy.into_iter().for_each(|it| put_copy_elsewhere(&site, &it));
        site.faults().outage = outage;

        delete_namespace(&site);
        site.pass(200).await;
        site.start().await;
        site.pass(90).await;
        assert_eq!(site.world.api.count(STATES, "ns"), 1);

        site.pass(20).await;
        assert_eq!((site.live(), remaining_objects(&site)), (vec![1], 0));
        let events = site.world.api.all("events");
        let event = events.iter().find(|it| it["reason"] == "CredentialAbandoned").unwrap();
        assert_eq!(event["metadata"]["namespace"], "kube-system");
        assert_eq!(site.metrics.values("coffer_credential_abandoned_timestamp_seconds").len(), 1);
    }
}

#[tokio::test]
async fn an_abandonment_waits_for_its_event_only_during_an_outage() {
    for (code, is_outage) in [(429, true), (403, false)] {
        let site = administered().await;
        site.outside().workloads.clear();
        put_copy_elsewhere(&site, &value(1));
        site.outside().rejects_events = Some(code);

        delete_namespace(&site);
        site.pass(320).await;
        assert_eq!(site.world.api.count(STATES, "ns"), usize::from(is_outage));
        assert_eq!(site.metrics.values("coffer_credential_abandoned_timestamp_seconds").len(), 1);

        site.outside().rejects_events = None;
        site.pass(100).await;
        let is_reported = site.world.api.all("events").iter().any(|it| it["reason"] == "CredentialAbandoned");
        assert_eq!((remaining_objects(&site), is_reported), (0, is_outage));
    }
}

#[tokio::test]
async fn any_object_can_be_deleted_first() {
    for first in 0..6 {
        let mut site = administered().await;
        site.outside().workloads.clear();
        let state = site.record().generations[0].states[0].clone();
        let saved = format!("{state}.credential");
        let mut objects = [
            (SECRETS, "admin"),
            (SECRETS, COMPANION),
            (SECRETS, &saved),
            (STATES, &state),
            (SECRETS, NAME),
            (ES, NAME),
        ];
        objects.rotate_left(first);

        for (plural, name) in objects {
            if site.world.api.get(plural, "ns", name).is_some() {
                site.world.api.delete_object(plural, "ns", name);
            }
            site.pass(2).await;
            site.start().await;
        }

        site.world.pass_collecting(seconds(60)).await;
        site.pass(60).await;
        assert_eq!((site.live(), remaining_objects(&site)), (vec![], 0), "{objects:?}");
    }
}

#[tokio::test]
async fn a_copy_keeps_the_credential_of_a_deleted_external_secret_until_it_is_gone() {
    for has_successor in [false, true] {
        let mut site = Site::running(rotated(leased("24h")), (60, 6000)).await;
        site.pass(100).await;
        site.outside().workloads.clear();
        site.outside().copy = Some(value(1));

        site.delete().await;
        site.start().await;
        if has_successor {
            site.world.api.put(ES, "ns", NAME, rotated(leased("24h")));
        }
        site.pass(300).await;
        assert!(site.live().contains(&1));

        site.outside().copy = None;
        site.faults().outage = Some(SEARCH);
        site.pass(300).await;
        assert!(site.live().contains(&1));

        site.faults().outage = None;
        site.pass(310).await;
        assert_eq!(site.live(), Vec::from_iter(has_successor.then_some(2)));
        assert_eq!(site.record().stage == Stage::Finished, has_successor);
    }
}

#[tokio::test]
async fn the_values_of_an_earlier_release_are_saved_from_its_companion() {
    let mut site = administered().await;
    site.operator.take().unwrap().kill().await;
    let saved = format!("{}.credential", site.record().generations[0].states[0]);
    site.world.api.edit(SECRETS, "ns", &saved, |it| it["metadata"]["finalizers"] = json!([]));
    site.world.api.delete_object(SECRETS, "ns", &saved);

    site.start().await;
    site.pass(1).await;

    site.outside().workloads.clear();
    delete_namespace(&site);
    site.pass(30).await;
    assert_eq!((site.live(), remaining_objects(&site)), (vec![], 0));
}

#[tokio::test]
async fn a_kill_at_any_point_of_the_first_delivery_needs_no_person() {
    for calls in 0..16 {
        let mut site = Site::new(rotated(leased("24h")), LONG, 0, None);

        site.faults().calls_until_kill = Some(calls);
        site.start().await;
        site.faults().calls_until_kill = None;
        site.start().await;
        site.pass(60).await;

        let record = site.record();
        assert_eq!(
            (record.stage, site.world.api.count(STATES, "ns")),
            (Stage::Finished, 1),
            "{}",
            record.obstacle
        );
    }
}

#[tokio::test]
async fn a_deleted_administrator_delays_no_revocation_but_rules_out_an_emergency() {
    for resource in [SECRETS, "configmaps"] {
        let mut site = administered().await;
        site.outside().has_login_check = true;
        site.outside().lists_credentials = true;
        site.rotate_and_pass(5).await;

        site.world.api.delete_object(resource, "ns", "admin");
        site.pass(if resource == SECRETS { 100 } else { 310 }).await;
        assert_eq!((site.live(), &*site.condition()), (vec![2], "Stalled EmergencyImpossible"), "{resource}");
    }
}
