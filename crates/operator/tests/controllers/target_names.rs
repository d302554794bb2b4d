//! A new `target.name` loses nothing in the earlier Secret or in the new one.

use serde_json::{Value as Json, json};

use crate::target_world::{
    FAILED, SYNCED, adopt, delete_orphaning, fixture, hand_made, once, password, reading, rotating, state,
};
use crate::world::{ES, SECRETS, external_secret, generated, rehearse, remote_key, seconds, with};

#[tokio::test]
async fn a_renamed_target_does_not_replace_a_hand_made_password() {
    let world = fixture();
    let theirs = hand_made(&world, "theirs", &["password"]);
    world.api.put(ES, "ns", "es", password(json!({})));
    let operator = world.start("operator", |_| {}).await;
    let ours = world.secret("es");

    world.api.edit(ES, "ns", "es", |es| es["spec"]["target"]["name"] = "theirs".into());
    world.settle().await;
    assert_eq!((state(&world, "es").as_str(), world.api.get(SECRETS, "ns", "theirs")), (FAILED, theirs));
    assert!(world.secret("es") == ours);

    adopt(&world).await;
    assert!(world.secret("theirs") == ours);
    operator.end().await;
}

#[tokio::test]
async fn a_plan_reports_a_rename_that_upstream_ignored() {
    let world = fixture();
    world.api.put(ES, "ns", "es", once(reading(json!({"creationPolicy": "Orphan"}))));
    world.start("operator", |_| {}).await.end().await;
    world.api.edit(ES, "ns", "es", |es| es["spec"]["target"]["name"] = "new".into());
    let report = rehearse(world.config("plan")).await.unwrap();
    assert_eq!(report.items[0].verdict.to_string(), "would change");
}

#[tokio::test]
async fn the_password_of_an_immutable_target_moves_with_its_name() {
    let world = fixture();
    world.api.put(
        ES,
        "ns",
        "es",
        with(generated("Password", "p", "1h"), "target", json!({"immutable": true})),
    );
    let operator = world.start("operator", |_| {}).await;
    let before = world.secret("es");
    world.pass(seconds(4000)).await;

    world.api.edit(ES, "ns", "es", |es| es["spec"]["target"]["name"] = "new".into());
    world.pass(seconds(5)).await;
    assert!(world.secret("new") == before && world.secret("es").is_none());
    operator.end().await;
}

#[tokio::test]
async fn a_rename_onto_an_earlier_password_keeps_both() {
    for immutable in [true, false] {
        let world = fixture();
        let named = |name| password(json!({"name": name, "immutable": immutable}));
        world.api.put(ES, "ns", "es", named("right"));
        let operator = world.start("operator", |_| {}).await;

        delete_orphaning(&world, "es", "right").await;
        world.api.put(ES, "ns", "es", named("typo"));
        world.settle().await;
        let before = ["right", "typo"].map(|name| world.secret(name));

        world.api.edit(ES, "ns", "es", |es| es["spec"]["target"]["name"] = "right".into());
        world.pass_collecting(seconds(5)).await;
        assert!(["right", "typo.replaced"].map(|name| world.secret(name)) == before, "{immutable}");
        assert_eq!(state(&world, "es"), SYNCED);
        operator.end().await;
    }
}

#[tokio::test]
async fn leaving_the_owner_policy_also_releases_an_earlier_target() {
    let world = fixture();
    world.api.put(ES, "ns", "es", password(json!({})));
    let operator = world.start("operator", |_| {}).await;

    world
        .api
        .edit(ES, "ns", "es", |es| es["spec"]["target"] = json!({"name": "new", "creationPolicy": "None"}));
    world.settle().await;

    world.api.delete_object(ES, "ns", "es");
    world.pass_collecting(seconds(5)).await;
    assert!(world.secret("es").is_some());
    operator.end().await;
}

#[tokio::test]
async fn renaming_a_target_that_the_deletion_policy_removed_is_no_failure() {
    let world = fixture();
    world.api.put(ES, "ns", "es", reading(json!({"deletionPolicy": "Delete"})));
    let operator = world.start("operator", |_| {}).await;
    world.remote.remove("k");
    world.pass(seconds(4000)).await;
    assert!(world.secret("es").is_none());

    world.api.edit(ES, "ns", "es", |es| es["spec"]["target"]["name"] = "new".into());
    world.pass(seconds(5)).await;
    assert_eq!(state(&world, "es"), "True SecretDeleted");
    operator.end().await;
}

#[tokio::test]
async fn a_renamed_target_that_lacks_entries_leaves_the_earlier_secret() {
    for entries in [&[remote_key("k")][..], &[remote_key("k"), remote_key("other")]] {
        let world = fixture();
        world.remote.set("other", "o");
        let target = json!({"name": "t", "deletionPolicy": "Merge"});
        world.api.put(ES, "ns", "es", with(external_secret("s", "1h", entries), "target", target));
        let operator = world.start("operator", |_| {}).await;
        let before = world.secret("t");

        world.api.edit(ES, "ns", "es", |es| {
            es["spec"]["target"]["name"] = "new".into();
            es["spec"]["data"][0]["remoteRef"]["key"] = "typo".into();
        });
        world.pass(seconds(60)).await;
        assert!(world.secret("t") == before && state(&world, "es") == FAILED);

        world.api.edit(ES, "ns", "es", |es| es["spec"]["data"][0]["remoteRef"]["key"] = "k".into());
        world.pass(seconds(60)).await;
        assert!(world.secret("new") == before && world.secret("t").is_none());
        operator.end().await;
    }
}

#[tokio::test]
async fn a_rename_that_also_starts_a_rotation_keeps_a_lasting_password() {
    let world = fixture();
    world.api.put(ES, "ns", "es", password(json!({"name": "t"})));
    let operator = world.start("operator", |_| {}).await;
    let before = world.secret("t");

    world.api.edit(ES, "ns", "es", |es| es["spec"] = rotating(json!({"name": "new"}))["spec"].take());
    world.pass(seconds(60)).await;
    assert!(world.secret("new") == before);
    operator.end().await;
}

#[tokio::test]
async fn a_password_with_an_interval_of_a_year_moves_with_its_target() {
    let world = crate::target_world::fixture();
    world.api.put(ES, "ns", "es", crate::world::generated("Password", "p", "8760h"));
    let operator = world.start("operator", |_| {}).await;
    let before = world.secret("es");

    for name in ["typo", "es"] {
        world.api.edit(ES, "ns", "es", |it| it["spec"]["target"] = json!({"name": name}));
        world.settle().await;
        assert!(before.is_some() && world.secret(name) == before, "{name}");
    }
    operator.end().await;
}

#[tokio::test]
async fn a_rename_does_not_hide_a_request_for_a_new_password() {
    let yearly = generated("Password", "p", "8760h");
    for object in [yearly.clone(), with(yearly, "refreshPolicy", json!("OnChange"))] {
        let world = fixture();
        world.api.put(ES, "ns", "es", object.clone());
        let operator = world.start("operator", |_| {}).await;
        let before = world.secret("es");

        world.api.edit(ES, "ns", "es", |it| {
            it["spec"]["target"] = json!({"name": "renamed"});
            it["metadata"]["annotations"]["force-sync"] = "1".into();
        });
        world.settle().await;
        assert!(world.secret("renamed").is_some() && world.secret("renamed") != before, "{object}");
        operator.end().await;
    }
}

#[tokio::test]
async fn the_settings_among_coffers_annotations_replace_no_password() {
    let yearly = generated("Password", "p", "8760h");
    for object in [yearly.clone(), with(yearly, "refreshPolicy", json!("OnChange"))] {
        let world = fixture();
        world.api.put(ES, "ns", "es", object.clone());
        let operator = world.start("operator", |_| {}).await;
        let before = world.secret("es");

        for (name, value) in [
            ("adopt", json!("true")),
            ("refresh-at", json!("50%")),
            ("files-reread", json!("true")),
            ("adopt", Json::Null),
        ] {
            world.api.edit(ES, "ns", "es", |it| {
                let name = format!("coffer.dev/{name}");
                it["metadata"]["annotations"][&name] = value;
                it["metadata"]["annotations"].as_object_mut().unwrap().retain(|_, it| !it.is_null());
            });
            world.settle().await;
            assert!(world.secret("es") == before && state(&world, "es") == SYNCED, "{name} {object}");
        }
        operator.end().await;
    }
}

#[tokio::test]
async fn a_forgotten_annotation_replaces_no_password_after_a_failed_read() {
    let world = fixture();
    let object = with(
        generated("Password", "p", "8760h"),
        "data",
        external_secret("s", "1h", &[remote_key("k")])["spec"]["data"].take(),
    );
    world.api.put(ES, "ns", "es", with(object, "secretStoreRef", json!({"name": "s"})));
    let operator = world.start("operator", |_| {}).await;
    adopt(&world).await;
    let before = world.secret("es");

    world.api.delete_object(crate::world::STORES, "ns", "s");
    world.api.edit(ES, "ns", "es", |it| it["metadata"]["labels"]["team"] = "a".into());
    world.settle().await;
    assert_eq!(state(&world, "es"), FAILED);

    world.store("s", json!({}));
    world.pass(seconds(600)).await;
    assert!(world.secret("es") == before && state(&world, "es") == SYNCED);
    operator.end().await;
}
