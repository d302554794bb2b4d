//! A manifest that is applied over a value that was generated once is no request for a new one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use http::Method;
use serde_json::{Value as Json, json};

use crate::target_world::{SYNCED, fixture, message, once, password, reading, rotating, state};
use crate::world::{ES, SECRETS, World, seconds};
use coffer_sim::api::{Fault, Interceptor};

/// The ways in which a manifest wipes the password: `kubectl apply` without the key and with an empty one, and
/// `kubectl replace` with an empty one and without.
const WIPES: [fn(&mut Json); 4] = [
    |secret| drop(secret["data"].as_object_mut().unwrap().remove("password")),
    |secret| secret["data"]["password"] = "".into(),
    |secret| *secret = json!({"data": {"password": ""}}),
    |secret| *secret = json!({}),
];

/// Builds ExternalSecrets with this creation policy that each put a value that is generated once into the key
/// `password`.
fn objects(creation: &str) -> [Json; 3] {
    let rendering = |text| json!({"creationPolicy": creation, "template": {"data": {"password": text}}});
    [
        password(json!({"creationPolicy": creation})),
        password(rendering("{{ b64enc .password }}")),
        once(reading(rendering("{{ randAlphaNum 16 }}"))),
    ]
}

/// Lets `object` write its password into a Secret that has an empty placeholder. Returns the world, in which no
/// operator runs any more, and that password.
async fn merged(object: &Json) -> (World, String) {
    let world = fixture();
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
            world.api.compact();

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

/// Like [`merged`], with a second ExternalSecret that merges the key `k`. It also returns an interceptor that
/// gives each write of a password a conflict, and the flag that switches that on.
async fn shared(object: &Json) -> (World, String, Arc<AtomicBool>, Interceptor) {
    let (world, value) = merged(object).await;
    world.api.put(ES, "ns", "neighbour", reading(json!({"name": "es", "creationPolicy": "Merge"})));
    let loses = Arc::new(AtomicBool::new(false));
    let flag = loses.clone();
    let race: Interceptor = Arc::new(move |method, location, body| {
        let has_password = body["data"]["password"].as_str().is_some_and(|it| !it.is_empty());
        let is_late = method == Method::PUT && location.plural == SECRETS && has_password;
        if is_late && flag.load(Ordering::Relaxed) { Fault::Reject(409) } else { Fault::None }
    });
    (world, value, loses, race)
}

#[tokio::test]
async fn a_password_is_put_back_after_a_neighbour_has_repaired_its_own_key() {
    let periodic = rotating(json!({"creationPolicy": "Merge"}));
    for object in
        objects("Merge").into_iter().chain([password(json!({"creationPolicy": "CreateOrMerge"})), periodic])
    {
        let is_periodic = object["spec"]["refreshPolicy"].is_null();
        for (index, wipe) in WIPES.into_iter().enumerate().skip(is_periodic.into()) {
            for restarts in [false, true] {
                let (world, before, loses, race) = shared(&object).await;
                let start =
                    || world.start("", |it| it.client = world.api.intercepted_client("", race.clone()));
                let mut operator = start().await;

                loses.store(true, Ordering::Relaxed);
                world.api.edit(SECRETS, "ns", "es", |secret| {
                    secret["data"]["k"] = "".into();
                    wipe(secret);
                });
                world.pass(seconds(2)).await;
                assert_eq!(
                    world.secret("es").unwrap()["k"],
                    "v",
                    "{index} {object} {}",
                    message(&world, "neighbour")
                );

                if restarts {
                    operator.end().await;
                    operator = start().await;
                }
                loses.store(false, Ordering::Relaxed);
                world.pass(seconds(60)).await;
                assert!(value(&world) == before, "{index} {restarts} {object}");
                assert_eq!(
                    [state(&world, "es"), state(&world, "neighbour")],
                    [SYNCED; 2],
                    "{index} {object}"
                );
                operator.end().await;
            }
        }
    }
}

#[tokio::test]
async fn a_shared_secret_that_is_created_again_gets_a_new_password() {
    for data in [json!({}), json!({"password": ""})] {
        for is_missed in [false, true] {
            let (world, before, loses, race) = shared(&password(json!({"creationPolicy": "Merge"}))).await;
            let operator = world.start("", |it| it.client = world.api.intercepted_client("", race)).await;

            loses.store(true, Ordering::Relaxed);
            world.api.delete_object(SECRETS, "ns", "es");
            if is_missed {
                world.settle().await;
            }
            world.api.put(SECRETS, "ns", "es", json!({"data": data}));
            world.pass(seconds(2)).await;

            loses.store(false, Ordering::Relaxed);
            world.pass(seconds(60)).await;
            assert!(value(&world).len() == 24 && value(&world) != before, "{data} {is_missed}");
            operator.end().await;
        }
    }
}
