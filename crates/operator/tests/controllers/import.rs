//! Generated values that have no record: those of ESO, of earlier releases and of backups.

use coffer_model::annotations::HASH_ANNOTATION;
use serde_json::{Value as Json, json};

use crate::target_world::{
    FAILED, SYNCED, adopt, apply, fixture, message, owners, state, strip_records, yearly,
};
use crate::world::{ES, SECRETS, World, encode, seconds};

/// Syncs `object`, and leaves its Secret without a record of generated values, as ESO or an earlier release
/// would.
async fn without_record(object: &Json, is_from_eso: bool) -> World {
    let world = fixture();
    world.api.put(ES, "ns", "es", object.clone());
    world.start("earlier", |_| {}).await.end().await;
    match is_from_eso {
        true => strip_records(&world, "t"),
        false => world.api.delete_object(SECRETS, "ns", "t.generated"),
    }
    world.pass(seconds(60)).await;
    world
}

#[tokio::test]
async fn a_password_that_a_key_holds_unchanged_is_imported_without_a_write() {
    for (data, key, prefix) in
        [(Json::Null, "password", ""), (json!({"url": "db://app:{{ .password }}"}), "url", "db://app:")]
    {
        for is_from_eso in [false, true] {
            let world = without_record(&yearly(data.clone()), is_from_eso).await;
            let before = world.api.get(SECRETS, "ns", "t");
            let password = world.secret("t").unwrap()[key][prefix.len()..].to_owned();

            let operator = world.start("operator", |_| {}).await;
            assert!(world.api.get(SECRETS, "ns", "t") == before);

            apply(&world, "es", &yearly(json!({"auth": "{{ b64enc .password }}"}))).await;
            assert!(world.secret("t").unwrap()["auth"] == encode(&password), "{data} {is_from_eso}");
            operator.end().await;
        }
    }
}

#[tokio::test]
async fn an_opaque_key_outlasts_every_edit_but_its_own() {
    for text in [
        "{{ b64enc .password }}",
        r#"{{ index . "password" | sha256sum }}"#,
        "{{ toJson . | b64enc }}",
        "{{ .password }}{{ randAlphaNum 8 }}",
    ] {
        for is_from_eso in [false, true] {
            let world = without_record(&yearly(json!({"auth": text})), is_from_eso).await;
            let case = format!("{text} {is_from_eso}");
            let before = world.secret("t").unwrap()["auth"].clone();
            let operator = world.start("operator", |_| {}).await;

            let mut edited = yearly(json!({"auth": text, "user": "app"}));
            edited["spec"]["target"]["name"] = "new".into();
            apply(&world, "es", &edited).await;

            world.api.edit(SECRETS, "ns", "new", |it| it["data"] = json!({}));
            world.pass(seconds(5)).await;
            let data = world.secret("new").unwrap();
            assert!(data["auth"] == before && data["user"] == "app", "{case}");
            assert!(message(&world, "es").ends_with("until new values are generated: auth"), "{case}");

            edited["spec"]["target"]["template"]["data"]["auth"] = format!("Basic {text}").into();
            apply(&world, "es", &edited).await;
            assert!(world.secret("new").unwrap() == data && state(&world, "es") == FAILED, "{case}");
            assert!(message(&world, "es").contains("the key auth needs a generated value"), "{case}");

            adopt(&world).await;
            assert!(world.secret("new.replaced").unwrap() == data && state(&world, "es") == SYNCED, "{case}");
            operator.end().await;
        }
    }
}

#[tokio::test]
async fn an_edit_during_an_upgrade_replaces_a_password_only_if_it_is_a_request() {
    for is_from_eso in [false, true] {
        for (field, name) in [("labels", "chart"), ("annotations", "force-sync")] {
            let world = without_record(&yearly(Json::Null), is_from_eso).await;
            let before = world.secret("t");

            world.api.edit(ES, "ns", "es", |it| it["metadata"][field][name] = "2".into());
            world.start("operator", |_| {}).await.end().await;
            assert_eq!(world.secret("t") == before, field == "labels", "{is_from_eso}");
        }
    }
}

#[tokio::test]
async fn a_password_from_a_turn_of_eso_takes_the_place_of_the_recorded_one() {
    let world = fixture();
    world.api.put(ES, "ns", "es", yearly(Json::Null));
    world.start("operator", |_| {}).await.end().await;

    coffer_operator::hand_back::run(world.config("hand-back"), false).await.unwrap();
    assert_eq!(owners(&world, "t.generated"), ["t"]);

    world.api.edit(SECRETS, "ns", "t", |it| {
        let hash =
            coffer_model::hash::data_hash(&[("password".to_owned(), "of ESO".to_owned().into())].into());
        (it["data"]["password"], it["metadata"]["annotations"]) =
            (encode("of ESO").into(), json!({HASH_ANNOTATION: hash}));
    });

    let operator = world.start("operator", |_| {}).await;
    assert!(owners(&world, "t.generated").is_empty());

    apply(&world, "es", &yearly(json!({"url": "db://{{ .password }}"}))).await;
    assert_eq!(world.secret("t").unwrap()["url"], "db://of ESO");
    operator.end().await;
}

#[tokio::test]
async fn the_second_owner_of_an_earlier_release_goes_after_the_import() {
    let world = without_record(&yearly(Json::Null), false).await;
    let anchor = json!({"apiVersion": "v1", "kind": "Namespace", "name": "ns", "uid": "u", "controller": false, "blockOwnerDeletion": false});
    world.api.edit(SECRETS, "ns", "t", |it| {
        it["metadata"]["ownerReferences"].as_array_mut().unwrap().push(anchor)
    });

    world.start("operator", |_| {}).await.end().await;
    assert!(world.secret("t.generated").is_some());
    assert_eq!(owners(&world, "t"), ["es"]);
}

#[tokio::test]
async fn a_damaged_record_changes_nothing_and_is_imported_again_after_its_deletion() {
    let world = fixture();
    world.api.put(ES, "ns", "es", yearly(Json::Null));
    world.start("operator", |_| {}).await.end().await;
    let before = world.secret("t");

    world.api.edit(SECRETS, "ns", "t.generated", |it| {
        it["data"]["v1.json"] = encode(r#"{"es": "hunter2"}"#).into()
    });
    let operator = world.start("operator", |_| {}).await;
    assert!(
        message(&world, "es").contains("t.generated is damaged") && !world.events("es").contains("hunter2")
    );

    world.api.delete_object(SECRETS, "ns", "t.generated");
    world.pass(seconds(5)).await;
    assert!(world.secret("t") == before && state(&world, "es") == SYNCED);
    operator.end().await;
}

#[tokio::test]
async fn a_password_that_eso_merged_is_imported_from_a_backup() {
    for data in [Json::Null, json!({"auth": "{{ b64enc .password }}"})] {
        let mut object = yearly(data);
        object["spec"]["target"]["creationPolicy"] = "CreateOrMerge".into();
        let lost = without_record(&object, true).await;
        let world = fixture();

        world.api.put(SECRETS, "ns", "t", lost.api.get(SECRETS, "ns", "t").unwrap());
        world.api.put(ES, "ns", "es", object);
        world.start("operator", |_| {}).await.end().await;
        assert!(world.secret("t") == lost.secret("t") && state(&world, "es") == SYNCED);
    }
}
