//! An operator on the Standby of a disaster-recovery pair.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use coffer_runtime::health::Health;
use serde_json::json;

use crate::world::{ES, Operator, World, contents, external_secret, generated, remote_key, seconds};
use coffer_sim::api::Fault;

/// Creates a world with the ExternalSecret `es`, whose remote value is `1`. Its operators idle on a Standby.
fn world() -> World {
    let mut world = World::new();
    world.options.idle_on_standby = true;
    world.remote.set("k", "1");
    world.store("s", json!({}));
    world.api.put(ES, "ns", "es", external_secret("s", "5s", &[remote_key("k")]));
    world
}

/// Creates the ConfigMap that marks the cluster as a Standby.
fn mark(world: &World) {
    world.api.put("configmaps", "kube-public", "etcd-sync", json!({}));
}

/// Starts an operator whose reads of the marker fail with `status`, unless that is 0. The returned value
/// changes it.
async fn start_with_fault(world: &World, status: u16) -> (Operator, Arc<AtomicU16>) {
    let status = Arc::new(AtomicU16::new(status));
    let planted = status.clone();
    let client = world.api.intercepted_client(
        "operator",
        Arc::new(move |_, location, _| match planted.load(Ordering::SeqCst) {
            code @ 1.. if location.name == "etcd-sync" => Fault::Reject(code),
            _ => Fault::None,
        }),
    );
    (world.start("operator", |config| config.client = client).await, status)
}

#[tokio::test]
async fn no_controller_acts_on_a_standby_until_it_is_promoted() {
    let mut world = world();
    let health = Arc::<Health>::default();
    world.options.health = Some(health.clone());
    mark(&world);

    world.api.put("passwords", "ns", "g", json!({"spec": {"length": 12}}));
    world.api.put(ES, "ns", "password", generated("Password", "g", "5s"));
    let child = external_secret("s", "1h", &[remote_key("k")])["spec"].clone();
    let parent = json!({"spec": {"namespaces": ["ns"], "externalSecretSpec": child}});
    world.api.put("clusterexternalsecrets", "", "parent", parent);
    let push = json!({"spec": {"secretStoreRefs": [{"name": "s"}], "selector": {"secret": {"name": "es"}}}});
    world.api.put("pushsecrets", "ns", "push", push);
    let expired = json!({"spec": {"garbageCollectionDeadline": "2020-01-01T00:00:00Z", "resource": {"kind": "Password"}}});
    world.api.put("generatorstates", "ns", "expired", expired);

    let operator = world.start("operator", |_| {}).await;
    world.pass(seconds(200)).await;
    let requests = world.api.take_requests();
    assert_eq!(requests.iter().filter(|request| request.method != http::Method::GET).count(), 0);
    assert_eq!(world.remote.calls(), 0);
    assert!(operator.synced.is_cancelled() && health.failing().is_empty(), "{:?}", health.failing());

    world.api.delete_object("configmaps", "kube-public", "etcd-sync");
    world.pass(seconds(3)).await;
    let requests = world.api.take_requests();
    for plural in ["secrets", "secretstores", "clusterexternalsecrets", "pushsecrets", "generatorstates"] {
        assert!(
            requests.iter().any(|request| request.writes() && request.location.plural == plural),
            "{plural}"
        );
    }
    assert!(world.secret("password").is_some());
    operator.end().await;
}

#[tokio::test]
async fn a_running_operator_stops_as_soon_as_the_marker_appears() {
    let world = world();
    let operator = world.start("operator", |_| {}).await;

    mark(&world);
    world.settle().await;
    world.remote.set("k", "2");
    world.api.put(ES, "ns", "replicated", external_secret("s", "5s", &[remote_key("k")]));
    world.pass(seconds(100)).await;
    assert_eq!([contents(world.secret("es")), contents(world.secret("replicated"))], ["k=1", "-"]);
    operator.end().await;
}

#[tokio::test]
async fn a_marker_that_cannot_be_read_is_not_absent() {
    let world = world();
    let (operator, status) = start_with_fault(&world, 500).await;
    world.pass(seconds(100)).await;
    assert_eq!(contents(world.secret("es")), "-");

    status.store(0, Ordering::SeqCst);
    world.pass(seconds(3)).await;
    assert_eq!(contents(world.secret("es")), "k=1");
    operator.end().await;
}

#[tokio::test]
async fn a_forbidden_marker_stops_only_an_operator_that_has_seen_it() {
    let world = world();
    let (operator, status) = start_with_fault(&world, 403).await;
    assert_eq!(contents(world.secret("es")), "k=1");

    mark(&world);
    status.store(0, Ordering::SeqCst);
    world.pass(seconds(31)).await;

    status.store(403, Ordering::SeqCst);
    world.remote.set("k", "2");
    world.pass(seconds(100)).await;
    assert_eq!(contents(world.secret("es")), "k=1");
    operator.end().await;
}

#[tokio::test]
async fn the_denial_of_a_server_that_is_starting_is_no_missing_permission() {
    for (denied, expected) in [(&["/readyz", "/apis"][..], "-"), (&["/readyz"], "k=1")] {
        let world = world();
        denied.iter().for_each(|path| world.api.forbid(path));
        let (operator, _) = start_with_fault(&world, 403).await;
        world.pass(seconds(10)).await;
        assert_eq!(contents(world.secret("es")), expected);
        operator.end().await;
    }
}
