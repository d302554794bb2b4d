//! A manifest that is applied over a value that was generated once is no request for a new one.

use serde_json::{Value as Json, json};

use crate::target_world::{MISSING, SYNCED, message, once, password, reading, setting, state};
use crate::world::{ES, SECRETS, World, seconds};

/// What `kubectl apply` does with an empty key, and `kubectl replace` with and without one.
const WIPES: [fn(&mut Json); 3] = [
    |secret| secret["data"]["password"] = "".into(),
    |secret| *secret = json!({"data": {"password": ""}}),
    |secret| *secret = json!({}),
];

fn objects(creation: &str) -> [Json; 3] {
    let rendering = |text| json!({"creationPolicy": creation, "template": {"data": {"password": text}}});
    [
        password(json!({"creationPolicy": creation})),
        password(rendering("{{ b64enc .password }}")),
        once(reading(rendering("{{ randAlphaNum 16 }}"))),
    ]
}

/// Merges the password of `object` into a placeholder, and returns it. No operator runs afterwards.
async fn merged(object: &Json) -> (World, String) {
    let world = setting();
    world.api.put(SECRETS, "ns", "es", json!({"data": {"password": ""}}));
    world.api.put(ES, "ns", "es", object.clone());
    world.start("first", |_| {}).await.end().await;
    world.pass(seconds(60)).await;
    let value = value(&world);
    assert!(!value.is_empty());
    (world, value)
}

fn value(world: &World) -> String {
    world.secret("es").unwrap().remove("password").unwrap_or_default()
}

#[tokio::test]
async fn a_password_that_a_placeholder_wiped_is_put_back() {
    for object in ["Merge", "Owner", "Orphan"].into_iter().flat_map(objects) {
        for (index, wipe) in WIPES.into_iter().enumerate() {
            let (world, before) = merged(&object).await;
            world.api.edit(SECRETS, "ns", "es", wipe);
            world
                .api
                .edit(SECRETS, "ns", "es", |secret| secret["metadata"]["labels"]["later"] = "edit".into());
            let operator = world.start("second", |_| {}).await;
            for round in 0..2 {
                world.pass(seconds(5)).await;
                assert!(value(&world) == before, "{index} {round} {object}");
                assert_eq!(state(&world, "es"), SYNCED, "{index} {round} {object}");
                world.api.edit(SECRETS, "ns", "es", wipe);
            }
            assert!(world.events("es").contains("put back"), "{}", world.events("es"));
            operator.end().await;
        }
    }
}

#[tokio::test]
async fn a_wiped_password_that_cannot_be_put_back_is_replaced_only_on_request() {
    for object in objects("Merge") {
        for (index, wipe) in WIPES.into_iter().enumerate() {
            let (world, before) = merged(&object).await;
            world.api.edit(SECRETS, "ns", "es", wipe);
            world.api.compact();
            let operator = world.start("second", |_| {}).await;
            world.pass(seconds(60)).await;
            assert!(value(&world).is_empty(), "{index} {object}");
            assert!(message(&world, "es").contains("were emptied"), "{}", message(&world, "es"));
            world.api.delete_object(SECRETS, "ns", "es");
            world.api.put(SECRETS, "ns", "es", json!({"data": {"password": ""}}));
            world.pass(seconds(600)).await;
            assert!(value(&world).len() == before.len() && value(&world) != before, "{index} {object}");
            operator.end().await;
        }
    }
}

#[tokio::test]
async fn a_wiped_orphan_that_cannot_be_put_back_is_not_ready() {
    for object in objects("Orphan") {
        for (index, wipe) in WIPES.into_iter().enumerate() {
            let (world, _) = merged(&object).await;
            let backup = world.api.get(SECRETS, "ns", "es").unwrap();
            world.api.edit(SECRETS, "ns", "es", wipe);
            world.api.compact();
            let operator = world.start("second", |_| {}).await;
            world.pass(seconds(60)).await;
            assert_eq!(state(&world, "es"), MISSING, "{index} {object}");
            world.api.edit(SECRETS, "ns", "es", |secret| *secret = backup);
            world.pass(seconds(60)).await;
            assert_eq!(state(&world, "es"), SYNCED, "{index} {object}");
            operator.end().await;
        }
    }
}
