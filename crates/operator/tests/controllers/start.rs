//! A start while the CRDs are missing, and a restart with many Secrets.

use std::sync::Arc;

use coffer_runtime::metrics::Registry;
use serde_json::json;

use crate::world::{
    CLUSTER_STORES, ES, SECRETS, STORES, World, contents, encode, external_secret, generated, remote_key,
    seconds, with,
};

#[tokio::test]
async fn crds_that_are_absent_at_start_are_waited_for() {
    let world = World::new();
    for plural in [ES, STORES, CLUSTER_STORES] {
        world.api.install(plural, false);
    }

    let operator = world.start("operator", |_| {}).await;
    world.pass(seconds(300)).await;
    assert!(!operator.has_ended() && !operator.synced.is_cancelled(), "it waits");
    let tries = world.api.take_requests().iter().filter(|request| request.location.plural == ES).count();
    assert!((5..=20).contains(&tries), "{tries} tries in five minutes");

    for plural in [ES, STORES, CLUSTER_STORES] {
        world.api.install(plural, true);
    }
    world.remote.set("k", "v");
    world.store("s", json!({}));
    world.api.put(ES, "ns", "es", external_secret("s", "1h", &[remote_key("k")]));
    world.pass(seconds(31)).await;
    assert!(operator.synced.is_cancelled(), "healthy after they were applied");
    assert_eq!(contents(world.secret("es")), "k=v");
    operator.end().await;
}

/// Creates a world with 100 synced ExternalSecrets and one with a password, whose operator has stopped.
async fn stopped() -> World {
    let world = World::new();
    world.store("s", json!({}));
    world.remote.set("k", "v");
    for index in 0..100 {
        world.api.put(ES, "ns", &format!("es-{index}"), external_secret("s", "1h", &[remote_key("k")]));
    }
    world.api.put("passwords", "ns", "p", json!({"spec": {"length": 24}}));
    world.api.put(ES, "ns", "password", generated("Password", "p", "0s"));
    world.start("first", |_| {}).await.end().await;
    world.api.take_requests();
    world
}

#[tokio::test]
async fn a_restart_checks_the_secrets_with_lists_and_repairs_those_that_changed() {
    let world = stopped().await;
    let password = world.secret("password").unwrap();
    world.api.edit(SECRETS, "ns", "es-1", |secret| secret["data"]["k"] = encode("edited").into());
    world.api.delete_object(SECRETS, "ns", "es-2");

    let operator = world.start("second", |_| {}).await;
    let requests =
        world.api.take_requests().into_iter().filter(|request| request.location.plural == SECRETS).count();
    assert!(requests < 25, "{requests} requests for 101 Secrets");
    assert_eq!([contents(world.secret("es-1")), contents(world.secret("es-2"))], ["k=v", "k=v"]);
    assert_eq!(world.secret("password"), Some(password));

    world.remote.set("k", "new");
    world.pass(seconds(3601)).await;
    assert!((0..100).all(|index| contents(world.secret(&format!("es-{index}"))) == "k=new"));
    operator.end().await;
}

#[tokio::test]
async fn a_list_that_hangs_delays_no_new_or_edited_object_and_the_others_by_ten_seconds() {
    let world = stopped().await;
    world.api.delete_object(SECRETS, "ns", "es-2");
    world.api.put(ES, "ns", "new", external_secret("s", "1h", &[remote_key("k")]));
    world.remote.set("k", "rotated");
    world.api.edit(ES, "ns", "es-3", |object| object["metadata"]["annotations"]["force-sync"] = "1".into());

    let inner = world.api.client("second");
    let service = tower::service_fn(move |request: http::Request<kube::client::Body>| {
        let inner = inner.clone();
        async move {
            if request.uri().query().is_some_and(|query| query.contains("managed")) {
                std::future::pending::<()>().await;
            }
            inner.send(request).await
        }
    });

    let operator =
        world.start("second", |config| config.client = kube::Client::new(service, "default")).await;
    assert_eq!((contents(world.secret("new")).as_str(), world.secret("es-2")), ("k=rotated", None));
    assert_eq!(contents(world.secret("es-3")), "k=rotated");

    world.pass(seconds(10)).await;
    assert_eq!(contents(world.secret("es-2")), "k=rotated");
    operator.end().await;
}

#[tokio::test]
async fn a_restart_exports_the_conditions_of_objects_that_are_not_due_or_wait_for_a_store() {
    let world = stopped().await;
    let orphan =
        with(external_secret("s", "1h", &[remote_key("k")]), "target", json!({"creationPolicy": "Orphan"}));
    world.api.put(ES, "ns", "lost", orphan);
    world.store("dead", json!({"hangs": true}));

    let operator = world.start("second", |_| {}).await;
    world.api.delete_object(SECRETS, "ns", "lost");
    world.settle().await;
    operator.end().await;
    world.api.edit(ES, "ns", "es-1", |object| object["spec"]["secretStoreRef"]["name"] = "dead".into());

    let registry = Arc::new(Registry::default());
    let operator = world.start("third", |config| config.metrics = registry.clone()).await;
    let text = registry.render();

    let holding = |status: &str| {
        let conditions = text.lines().filter(|line| line.starts_with("externalsecret_status_condition{"));
        conditions.filter(|line| line.ends_with(&format!("status=\"{status}\"}} 1"))).count()
    };
    assert_eq!([holding("True"), holding("False")], [101, 1]);
    operator.end().await;
}

#[tokio::test]
async fn an_operator_for_one_namespace_says_that_it_ignores_cluster_stores() {
    for is_enabled in [true, false] {
        let world = World::new();
        let store = json!({"name": "s", "kind": "ClusterSecretStore"});
        world.api.put(
            ES,
            "ns",
            "es",
            with(external_secret("s", "1h", &[remote_key("k")]), "secretStoreRef", store),
        );
        let operator = world.start("operator", |config| {
            (config.namespace, config.enable_cluster_store_reconciler) = ("ns".to_owned(), is_enabled);
        });
        let operator = operator.await;
        assert_eq!(world.events("es").contains("uses no ClusterSecretStore"), is_enabled);
        operator.end().await;
    }
}
