//! The operator neither downloads nor keeps the values of Secrets that do not concern it.

use http::Method;
use serde_json::json;

use crate::world::{ES, SECRETS, STORES, World, contents, encode, external_secret, remote_key, seconds};

const SIZE: usize = 150 * 1024;

#[tokio::test]
async fn the_values_of_unrelated_secrets_are_never_downloaded() {
    let world = World::new();
    world.api.serve_only_pages();
    let value = encode(&"x".repeat(SIZE));
    for index in 0..1000 {
        world.namespace(&format!("team-{}", index % 10), json!({}));
        let secret = json!({"type": "Opaque", "data": {"k": value}});
        world.api.put(SECRETS, &format!("team-{}", index % 10), &format!("s-{index}"), secret);
    }

    let operator = world.start("operator", |_| {}).await;

    // Change each Secret, so that the watch reports all of them.
    let listed: usize = world.api.take_requests().iter().map(|request| request.response_bytes).sum();
    for index in 0..1000 {
        world.api.edit(SECRETS, &format!("team-{}", index % 10), &format!("s-{index}"), |secret| {
            secret["metadata"]["labels"]["touched"] = "yes".into();
        });
    }
    world.pass(seconds(60)).await;

    // 150 MB are stored; the names and versions of 1,000 Secrets are less than half a megabyte.
    assert!(0 < listed && listed < 512 * 1024, "{listed} bytes in answers");
    assert!(world.api.watched_bytes() < 512 * 1024, "{} bytes in watches", world.api.watched_bytes());
    operator.end().await;
}

/// `kubectl apply` copies the whole object into an annotation, so even metadata can be large. The operator
/// therefore lists it in small pages.
#[tokio::test]
async fn a_page_of_metadata_is_bounded() {
    let world = World::new();
    world.api.serve_only_pages();
    let copy = "x".repeat(SIZE);
    for index in 0..200 {
        let annotations = json!({"kubectl.kubernetes.io/last-applied-configuration": copy});
        let secret = json!({"metadata": {"annotations": annotations}, "type": "Opaque"});
        world.api.put(SECRETS, "ns", &format!("s-{index}"), secret);
    }

    let operator = world.start("operator", |_| {}).await;
    let largest = world.api.take_requests().iter().map(|request| request.response_bytes).max().unwrap();
    assert!(largest < 8 * 1024 * 1024, "{largest} bytes in one answer");
    operator.end().await;
}

/// Of all Secrets, the operator reads the values only of a store's credentials and of its own targets.
#[tokio::test]
async fn only_credentials_and_own_secrets_are_read_whole() {
    let world = World::new();
    for index in 0..100 {
        world.api.put(SECRETS, "ns", &format!("foreign-{index}"), json!({"data": {"k": encode("x")}}));
    }
    world.api.put(SECRETS, "ns", "token", json!({"data": {"token": encode("t")}}));
    world.remote.set("k", "v");
    world.store("s", json!({"token": "token"}));
    world.api.put(ES, "ns", "es", external_secret("s", "10s", &[remote_key("k")]));

    let operator = world.start("operator", |_| {}).await;
    world.pass(seconds(60)).await;
    assert_eq!(contents(world.secret("es")), "k=v");

    let mut whole = Vec::new();
    for request in world.api.take_requests() {
        let location = &request.location;
        if location.plural == SECRETS && request.method == Method::GET {
            if request.accept.contains("as=PartialObjectMetadata") {
                assert_eq!(location.name, "", "lists and watches: {request:?}");
            } else {
                whole.push(location.name.clone());
            }
        }
        assert!(
            request.method != Method::GET || location.plural != STORES || location.name.is_empty(),
            "from the cache: {request:?}"
        );
    }

    whole.sort();
    whole.dedup();
    assert!(whole.iter().all(|name| name == "token" || name == "es"), "{whole:?}");
    operator.end().await;
}
