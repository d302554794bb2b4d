//! The costliest manifests get their result with bounded work, and delay neither another namespace nor the Lease.

mod cases;

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use coffer_http::{Proxies, SystemNetwork};
use coffer_providers::contract::{Ambient, StaticEnvironment};
use coffer_sim::mocks::MockServer;
use futures::FutureExt as _;
use http::Method;
use serde_json::{Value as Json, json};

use self::cases::{CASES, Case};
use crate::lead::election;
use crate::world::{SECRETS, World, seconds};

/// The most requests to the API server for one subject, including those of its store and of the other namespace.
const API_REQUESTS: usize = 30;
/// Kubernetes' convention for the message of a condition.
const MESSAGE_BYTES: usize = 32_768;

fn plural(object: &Json) -> String {
    object["kind"].as_str().unwrap().to_lowercase() + "s"
}

fn name(object: &Json) -> &str {
    object["metadata"]["name"].as_str().unwrap()
}

fn put(world: &World, namespace: &str, objects: &[Json]) {
    for object in objects {
        world.api.put(&plural(object), namespace, name(object), object.clone());
    }
}

/// Waits for the message of an object's first condition. It polls in real time, because [`World::settle`] does
/// not wait for sockets or other threads.
async fn message(world: &World, namespace: &str, object: &Json) -> String {
    loop {
        world.settle().await;
        let stored = world.api.get(&plural(object), namespace, name(object)).unwrap();
        if let Some(message) = stored["status"]["conditions"][0]["message"].as_str() {
            return message.to_owned();
        }
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
}

/// Runs one case alongside an ordinary ExternalSecret in another namespace, and asserts its result and its
/// cost.
async fn check(build: fn(&str) -> Case) {
    let server = MockServer::http(cases::respond);
    let Case { field, setup, subjects, result, requests } = build(server.url());
    let mut world = World::new();
    let network = Arc::new(SystemNetwork::new(Proxies::default(), Arc::new(world.clock.clone())));
    world.options.ambient = Some(Ambient { network, environment: Arc::new(StaticEnvironment::default()) });
    world.namespace("other", json!({}));
    put(&world, "ns", &setup);

    let operator = world.start("operator", |config| {
        config.providers = coffer_providers::all();
        config.leader_election = election("operator");
    });
    let operator = operator.await;
    for store in setup.iter().filter(|it| it["kind"] == "SecretStore") {
        assert_eq!(message(&world, "ns", store).await, "store validated", "{field}");
    }

    // The renewal of the Lease falls due together with the work, and no retry does.
    world.api.take_requests();
    world.clock.advance(seconds(2));
    let ordinary = cases::ordinary();
    put(&world, "ns", &subjects);
    put(&world, "other", &ordinary[..1]);
    assert_eq!(message(&world, "other", &ordinary[0]).await, "store validated", "{field}");
    put(&world, "other", &ordinary[1..]);
    assert_eq!(message(&world, "other", &ordinary[1]).await, "secret synced", "{field}");
    assert_eq!(world.api.count(SECRETS, "other"), 1, "{field}");

    for subject in &subjects {
        let message = message(&world, "ns", subject).await;
        assert!(message.contains(result) && message.len() <= MESSAGE_BYTES, "{field}: {message:.2000}");
    }

    let api_requests = world.api.take_requests();
    assert!(
        api_requests.iter().any(|it| it.location.plural == "leases" && it.method == Method::PUT),
        "{field}"
    );
    assert!(
        api_requests.len() <= API_REQUESTS * subjects.len(),
        "{field}: {} API requests",
        api_requests.len()
    );
    let sent = server.requests().len();
    assert!(sent <= requests * subjects.len(), "{field}: {sent} requests to the store");
    assert!(!operator.has_ended(), "{field}");
    operator.kill().await;
}

#[test]
fn the_manual_has_a_row_for_each_case() {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/syncing/operator-limits.md");
    let page = std::fs::read_to_string(page).unwrap();
    let (_, table) = page.split_once("| Field | The costliest manifest | Result |\n|---|---|---|\n").unwrap();
    let rows = Vec::from_iter(table.lines().take_while(|line| line.starts_with('|')));
    assert_eq!(rows.len(), CASES.len());
    for (row, build) in rows.into_iter().zip(CASES) {
        let Case { field, result, .. } = build("http://store.invalid");
        assert!(row.starts_with(&format!("| {field} |")) && row.contains(result), "{field}: {row}");
    }
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn the_costliest_manifest_of_each_field_is_synced_or_rejected_with_bounded_work() {
        let mut failures = 0;
        for build in CASES {
            failures += usize::from(AssertUnwindSafe(check(build)).catch_unwind().await.is_err());
        }
        assert_eq!(failures, 0);
    }
}
