//! A start while the CRDs are missing, and a restart with many Secrets.

use std::sync::Arc;

use coffer_runtime::metrics::Registry;
use serde_json::json;

use crate::push_world::{PUSHES, Pushing, push_secret, source_key};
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

#[tokio::test]
async fn an_operator_without_cluster_stores_neither_pushes_nor_deletes_through_one() {
    let test = Pushing::new();
    let world = &test.world;
    let start = |is_enabled| {
        let providers = test.config("operator").providers;
        world.start("operator", move |config| {
            (config.providers, config.enable_cluster_store_reconciler) = (providers, is_enabled);
        })
    };
    world.api.put(CLUSTER_STORES, "", "shared", json!({"spec": {"provider": {"memory": {}}}}));
    let stores = json!([{"name": "shared", "kind": "ClusterSecretStore"}]);
    let push = with(push_secret(&[source_key("a").to("k")]), "secretStoreRefs", stores);
    world.api.put(PUSHES, "ns", "p", with(push, "deletionPolicy", "Delete".into()));
    let operator = start(true).await;
    world.pass(seconds(10)).await;
    operator.end().await;
    let pushed = test.backends.contents();
    assert!(pushed.contains("=1"), "{pushed}");

    let operator = start(false).await;
    test.source("3");
    test.force("p").await;
    world.pass(seconds(60)).await;
    test.delete("p").await;
    world.pass(seconds(60)).await;
    assert_eq!(test.backends.contents(), pushed);
    assert!(world.api.get(PUSHES, "ns", "p").is_some());
    operator.end().await;
}

#[tokio::test]
async fn namespaces_lose_the_finalizers_of_earlier_releases_and_get_none() {
    let world = World::new();
    let finalizers = |name| world.api.get("namespaces", "", name).unwrap()["metadata"]["finalizers"].clone();
    let held = json!(["example.com/own", "externalsecrets.external-secrets.io/ces-deleted"]);
    world.api.put("namespaces", "", "old", json!({"metadata": {"finalizers": held}}));
    let operator = world.start("operator", |_| {}).await;
    world.pass(seconds(10)).await;
    assert_eq!(finalizers("old"), json!(["example.com/own"]));

    let spec = json!({"namespaces": ["ns"], "externalSecretSpec": generated("UUID", "u", "1h")["spec"]});
    world.api.put("clusterexternalsecrets", "", "app", json!({"spec": spec}));
    world.pass(seconds(10)).await;
    assert!(world.api.get(ES, "ns", "app").is_some());
    assert!(finalizers("ns").is_null());
    operator.end().await;
}
