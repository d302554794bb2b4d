//! The resolver, the retry policy and the token cache.

use std::time::Duration;

use coffer_http::Options;
use coffer_providers::client::Request;
use coffer_providers::credentials::TokenCache;
use coffer_providers::registry;
use coffer_sim::mocks::{self, Fault, MockServer, Response};
use coffer_types::time::Clock as _;
use serde_json::json;

use crate::world::{NAMESPACE, World, scope};

#[tokio::test]
async fn a_shared_client_cannot_reach_its_first_callers_namespace() {
    let world = World::default();
    world.secret("token", "key", "value");
    let context = world.context_for(scope(true, NAMESPACE));
    assert!(context.try_share());
    assert!(context.secret_data(Some(NAMESPACE), "token").await.is_ok());
    assert!(!context.is_per_namespace());
    assert!(context.secret_data(None, "token").await.is_err());
    assert!(context.is_per_namespace(), "the next connection is made per namespace");
}

#[tokio::test]
async fn requests_are_retried_only_after_short_waits() {
    let url = "https://store.test/";
    let wait = |value| Response::new(429, "").header("retry-after", value);
    for (request, response, attempts, milliseconds) in [
        (Request::get(url), Response::new(503, ""), 3, 600..=1200),
        (Request::post(url), Response::new(503, ""), 1, 0..=0),
        (Request::post(url).idempotent(true), wait("10"), 3, 20_000..=20_000),
        (Request::get(url), wait("11"), 1, 0..=0),
        (Request::get(url), wait("Fri, 01 Jan 2100 00:00:00 GMT"), 1, 0..=0),
        (Request::get(url), Response::new(403, ""), 1, 0..=0),
    ] {
        let world = World::default();
        world.network.inject(0..usize::MAX, Ok(response));
        world.context().http("Test", Options::default()).unwrap().send("Call", request).await.unwrap();
        assert_eq!(*world.cluster.calls.lock(), vec![("Call", false); attempts]);
        assert!(milliseconds.contains(&world.clock.monotonic().as_millis()));
    }
}

#[tokio::test]
async fn oversized_and_missing_responses_end_the_request() {
    let server = MockServer::http(|_: &mocks::Request| Some(Response::new(200, "12345")));
    let send = async |body_limit, timeout| {
        let mut options = Options::default();
        (options.body_limit, options.timeout) = (body_limit, timeout);
        let client = World::default().context().http("Test", options).unwrap();
        client.send("Call", Request::get(server.url())).await.map(drop).map_err(|error| error.to_string())
    };
    assert_eq!(send(5, Duration::from_secs(60)).await, Ok(()));
    assert!(send(4, Duration::from_secs(60)).await.unwrap_err().contains("size limit"));
    server.inject(Some(Fault::Hang));
    assert!(send(5, Duration::from_millis(50)).await.unwrap_err().contains("no response"));
}

#[tokio::test]
async fn concurrent_callers_share_a_login() {
    let world = World::default();
    let cache = TokenCache::new(world.clock.clone());
    let get = |token: u8| {
        cache.get(async move {
            tokio::task::yield_now().await;
            Ok((token, Some(Duration::from_secs(10))))
        })
    };
    assert_eq!(tokio::join!(get(1), get(2)), (Ok(1), Ok(1)));
    world.clock.advance(Duration::from_secs(5));
    assert_eq!(get(3).await, Ok(3));
    cache.invalidate(&1).await;
    assert_eq!(get(4).await, Ok(3), "rejecting an older token keeps the new one");
}

#[test]
fn a_stores_address_has_no_user_password_or_query() {
    let (url, shown) = ("https://ann:hunter2@store.test:8200/a?token=hunter2", "https://store.test:8200/a");
    for (key, spec, expected) in [
        ("vault", json!({"server": url}), Some(shown)),
        ("azurekv", json!({"vaultUrl": url}), Some(shown)),
        ("kubernetes", json!({"server": {"url": url}}), Some(shown)),
        ("webhook", json!({"url": url, "result": {}}), Some("https://store.test:8200")),
        ("gcpsm", json!({}), Some("https://secretmanager.googleapis.com")),
        ("vault", json!({"server": ""}), None),
        ("vault", json!({"server": 1}), None),
        ("fake", json!({"data": []}), None),
        ("acme", json!({"server": url}), None),
    ] {
        assert_eq!(registry::address(key, &spec).as_deref(), expected, "{key}: {spec}");
    }
}
