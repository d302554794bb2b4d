//! An undo outlasts the faults of its companion.

use coffer_model::annotations::rotation::{RECORD, RETIRE};
use coffer_model::{Labels, hash};
use coffer_operator::plan;
use serde_json::{Value as Json, json};

use coffer_model::annotations::login::PASSWORD_ONLY_CONSUMERS;

use super::cluster::WORKLOADS;
use super::outside::WRONG;
use super::site::{COMPANION, NAME, Site, leased, rotated};
use super::{LONG, READY};
use crate::world::{ES, SECRETS, encode, external_secret, generated, rehearse, remote_key};

/// Creates a site that has rotated to a wrong value from a store, and requests an undo. The store still has
/// that value, and the operator has not seen the request yet.
async fn undoing() -> Site {
    let mut site = Site::new(
        rotated(external_secret("store", "5m", &[remote_key("key").as_key("token")])),
        LONG,
        0,
        None,
    );
    site.world.store("store", json!({}));
    site.world.remote.set("key", "old");
    site.start().await;
    site.pass(20).await;
    site.deploy(2);

    site.world.remote.set("key", WRONG);
    site.rotate_and_pass(20).await;
    site.undo(1);
    site
}

#[tokio::test]
async fn taking_over_a_hand_made_secret_is_a_rotation_that_can_be_undone() {
    let mut site = Site::new(rotated(leased("24h")), LONG, 0, None);
    site.world.api.put(SECRETS, "ns", NAME, json!({"data": {"token": encode("made-by-hand")}}));
    site.deploy(2);
    site.outside().copy = Some("made-by-hand".to_owned());

    site.start().await;
    site.pass(100).await;
    assert_eq!((site.record().current().unwrap().number, site.live()), (2, vec![1]));

    site.undo(1);
    site.pass(200).await;
    assert_eq!((site.services.delivered().as_deref(), site.live()), (Some("made-by-hand"), vec![]));
}

#[tokio::test]
async fn the_undo_of_a_takeover_leaves_the_key_that_it_has_added_with_the_earlier_user() {
    let mut site = Site::new(rotated(generated("DatabaseLogin", "db", "24h")), LONG, 0, None);
    site.world.api.put("databaselogins", "ns", "db", json!({"spec": {"role": "shop"}}));
    site.world.api.put(SECRETS, "ns", NAME, json!({"data": {"token": encode("made-by-hand")}}));
    site.outside().kind = Some("DatabaseLogin");
    site.annotate(PASSWORD_ONLY_CONSUMERS, WORKLOADS.into());
    site.outside().other_values = [("username", "shop_a"), ("host", "db")]
        .map(|(key, it)| (key.to_owned(), it.to_owned().into()))
        .into();
    site.deploy(2);
    site.outside().copy = Some("made-by-hand".to_owned());
    site.start().await;
    site.pass(100).await;
    assert_eq!(site.world.secret(NAME).unwrap()["username"], "shop_a");

    site.undo(1);
    site.pass(200).await;
    assert_eq!(crate::world::contents(site.world.secret(NAME)), "host=db token=made-by-hand username=shop");
    assert_eq!((site.record().current().unwrap().restores, site.live()), (Some(1), vec![]));
}

#[tokio::test]
async fn the_end_of_a_takeover_says_that_the_hand_made_value_stays_valid() {
    let mut site = Site::new(rotated(leased("24h")), LONG, 0, None);
    site.world.api.put(SECRETS, "ns", NAME, json!({"data": {"token": encode("made-by-hand")}}));
    site.deploy(2);
    site.start().await;
    site.pass(100).await;
    let says = |site: &Site| {
        site.world.api.get("rotations", "ns", NAME).unwrap().to_string().contains("nor revoked generation 1")
    };
    assert!(says(&site) && site.condition() == "Ready Rotated");
    assert!(site.world.events(NAME).contains("generation 1 stays valid until you end it"));

    site.rotate_and_pass(100).await;
    assert!(!says(&site) && site.record().left_valid().is_none());
}

#[tokio::test]
async fn an_emergency_reports_a_hand_made_value_that_it_cannot_test_once() {
    let mut site = Site::new(rotated(leased("24h")), LONG, 0, None);
    site.world.api.put(SECRETS, "ns", NAME, json!({"data": {"token": encode("made-by-hand")}}));
    site.start().await;
    site.pass(100).await;
    site.rotate_and_pass(100).await;

    site.emergency();
    site.pass(100).await;
    assert_eq!(site.condition(), "Stalled EmergencyIncomplete");

    // Removing the request says that a person has revoked the rest.
    site.annotate("coffer.dev/revoke", serde_json::Value::Null);
    site.pass(10).await;
    site.emergency();
    site.pass(100).await;
    assert_eq!(site.condition(), "Ready Rotated");
}

#[tokio::test]
async fn an_emergency_reports_a_value_that_was_taken_over_without_the_annotation() {
    let mut site = Site::new(leased("24h"), LONG, 0, None);
    site.outside().issues_tokens = true;
    site.world.api.put(SECRETS, "ns", NAME, json!({"data": {"token": encode("made by hand")}}));
    site.start().await;
    site.pass(100).await;

    site.emergency();
    site.annotate(RETIRE, "when-unused".into());
    site.pass(100).await;
    assert_eq!((site.condition().as_str(), site.live()), ("Stalled EmergencyIncomplete", vec![2]));
}

#[tokio::test]
async fn the_plan_reports_the_hold_of_an_undo() {
    let site = undoing().await;
    site.pass(700).await;
    let report = rehearse(site.world.config("plan")).await.unwrap();
    assert_eq!(report.items[0].verdict, plan::Verdict::Unknown);
    assert!(report.items[0].detail.contains("the values that were undone"), "{:?}", report.items);
}

#[tokio::test]
async fn an_undo_outlasts_a_companion_that_cannot_be_written() {
    let site = undoing().await;
    site.pass(1).await;

    site.outside().rejects_companion = true;
    site.annotate(RETIRE, Json::Null);
    site.pass(700).await;
    assert!(site.world.events(NAME).contains("cannot be kept"), "{}", site.world.events(NAME));
    assert_eq!(site.services.delivered().as_deref(), Some("old"));

    site.world.remote.set("key", "new");
    site.pass(700).await;
    assert_eq!(site.services.delivered().as_deref(), Some("new"));
}

#[tokio::test]
async fn an_undo_outlasts_a_companion_that_cannot_be_read() {
    let site = undoing().await;
    site.pass(1).await;

    site.world.api.edit(SECRETS, "ns", COMPANION, |it| it["metadata"]["annotations"][RECORD] = "{".into());
    site.annotate(RETIRE, Json::Null);
    site.pass(700).await;
    assert_eq!(site.services.delivered().as_deref(), Some("old"));
    assert!(site.message().contains("restore that, or delete it"), "{}", site.message());

    site.world.remote.set("key", "new");
    site.world.api.delete_object(SECRETS, "ns", COMPANION);
    site.pass(700).await;
    assert_eq!((site.services.delivered().as_deref(), site.ready().as_str()), (Some("new"), READY));
}

#[tokio::test]
async fn an_undo_that_its_companion_has_not_recorded_yet_stays_in_force() {
    let site = undoing().await;
    site.outside().rejects_companion = true;
    site.pass(1).await;

    site.annotate(RETIRE, Json::Null);
    for _ in 0..2 {
        site.pass(700).await;
        assert_eq!(site.services.delivered().as_deref(), Some("old"));
        site.outside().rejects_companion = false;
    }
}

#[tokio::test]
async fn an_undo_outlasts_a_mistyped_annotation_also_if_0_1_1_has_recorded_that() {
    const MISTYPED: &str = "coffer.dev/pause";
    let mut site = undoing().await;
    site.pass(1).await;
    site.annotate(MISTYPED, "true".into());
    site.pass(700).await;
    assert_eq!(site.services.delivered().as_deref(), Some("old"));

    let generation = site.world.api.get(ES, "ns", NAME).unwrap()["metadata"]["generation"].as_i64().unwrap();
    let digest = |annotations: Labels| hash::synced_version(generation, &Labels::new(), &annotations);
    let earlier = digest([(MISTYPED.to_owned(), "true".to_owned())].into());
    site.world.api.edit(SECRETS, "ns", COMPANION, |companion| {
        let record = &mut companion["metadata"]["annotations"][RECORD];
        *record = record.as_str().unwrap().replace(&digest(Labels::new()), &earlier).into();
        assert!(record.as_str().unwrap().contains(&earlier));
    });

    site.start().await;
    site.pass(700).await;
    assert_eq!(site.services.delivered().as_deref(), Some("old"));
}

#[tokio::test]
async fn an_undo_that_0_1_2_has_recorded_outlasts_an_edit_of_another_annotation() {
    const OWNER: &str = "example.com/owner";
    let mut site = undoing().await;
    site.pass(1).await;
    site.annotate(OWNER, "shop".into());
    site.pass(700).await;

    let generation = site.world.api.get(ES, "ns", NAME).unwrap()["metadata"]["generation"].as_i64().unwrap();
    let digest = |annotations: Labels| hash::synced_version(generation, &Labels::new(), &annotations);
    let earlier = digest([(OWNER.to_owned(), "shop".to_owned())].into());
    site.world.api.edit(SECRETS, "ns", COMPANION, |companion| {
        let record = &mut companion["metadata"]["annotations"][RECORD];
        *record = record.as_str().unwrap().replace(&digest(Labels::new()), &earlier).into();
        assert!(record.as_str().unwrap().contains(&earlier));
    });

    site.start().await;
    site.pass(700).await;
    site.annotate(OWNER, "billing".into());
    site.pass(700).await;
    assert_eq!(site.services.delivered().as_deref(), Some("old"));
}
