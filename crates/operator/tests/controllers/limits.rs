//! The limits that keep one tenant's load from the others: retries, calls in flight, request rate and events.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coffer_runtime::api::Api;
use coffer_runtime::client::RateLimit;
use coffer_runtime::events::{self, Reference, Severity};
use coffer_runtime::metrics::Registry;
use http::Method;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::lead::election;
use crate::push_world::{PUSHES, Pushing, push_secret, source_key};
use crate::world::{
    CLUSTER_STORES, ES, SECRETS, STORES, World, contents, external_secret, remote_key, seconds, with,
};

/// Creates a namespace with a store and an ExternalSecret, both called `name`, that read the key `k`. `remote`
/// is the spec of the store's provider.
fn tenant(world: &World, namespace: &str, name: &str, remote: serde_json::Value) {
    world.namespace(namespace, json!({}));
    world.api.put(STORES, namespace, name, json!({"spec": {"provider": {"remote": remote}}}));
    world.api.put(ES, namespace, name, external_secret(name, "1h", &[remote_key("k")]));
}

#[tokio::test]
async fn a_thousand_failing_objects_delay_no_retry_of_another_store() {
    let world = World::new();
    world.store("broken", json!({}));
    for index in 0..1000 {
        world.api.put(
            ES,
            "ns",
            &format!("f{index}"),
            external_secret("broken", "1h", &[remote_key("missing").as_key("k")]),
        );
    }
    let operator = world.start("operator", |config| config.concurrent = 16).await;

    tenant(&world, "other", "late", json!({}));
    world.settle().await;
    assert_eq!(world.api.count(SECRETS, "other"), 0);

    world.remote.set("k", "v");
    world.pass(seconds(3)).await;
    assert_eq!(world.api.count(SECRETS, "other"), 1);
    operator.end().await;
}

#[tokio::test]
async fn calls_in_flight_are_limited_over_all_stores() {
    for (total, expected) in [(None, 128), (Some(10), 10)] {
        let mut world = World::new();
        world.options.concurrent_total = total.unwrap_or(world.options.concurrent_total);
        world.remote.set("k", "v");
        for index in 0..150 {
            tenant(&world, &format!("team-{index}"), "own", json!({"delay": 1}));
        }

        let operator = world.start("operator", |_| {}).await;
        assert_eq!(world.remote.calls(), expected);
        world.pass(seconds(15)).await;
        assert_eq!(world.api.all(SECRETS).len(), 150);
        operator.end().await;
    }
}

#[tokio::test]
async fn hundreds_of_dead_stores_in_a_few_namespaces_do_not_delay_another_namespace() {
    let world = World::new();
    world.remote.set("k", "v");
    for index in 0..300 {
        tenant(&world, &format!("dead-{}", index % 3), &format!("s{index}"), json!({"hangs": true}));
    }

    let operator = world.start("operator", |_| {}).await;
    assert_eq!(world.remote.calls(), 64 + 32 + 3);

    tenant(&world, "ns", "alive", json!({}));
    world.settle().await;
    assert_eq!(contents(world.secret("alive")), "k=v");
    operator.end().await;
}

#[tokio::test]
async fn stores_that_are_known_to_be_slow_do_not_delay_a_healthy_one_in_any_number_of_namespaces() {
    let world = World::new();
    for index in 0..200 {
        tenant(&world, &format!("team-{index}"), "slow", json!({"delay": 30}));
    }
    let operator = world.start("operator", |_| {}).await;
    world.pass(seconds(70)).await;

    world.store("alive", json!({}));
    world.remote.set("other", "v");
    world.api.put(ES, "ns", "alive", external_secret("alive", "1h", &[remote_key("other").as_key("k")]));
    world.settle().await;
    assert_eq!(contents(world.secret("alive")), "k=v");
    crate::lead::stop(&world, operator).await;
}

#[tokio::test]
async fn client_qps_limits_requests_but_not_watches_or_the_lease() {
    let mut world = World::new();
    world.options.rate_limit = RateLimit::new(5.0, 10);
    world.remote.set("k", "v");
    for index in 0..50 {
        tenant(&world, &format!("team-{index}"), "own", json!({}));
    }

    let operator = world.start("operator", |config| config.leader_election = election("one")).await;
    assert!(operator.synced.is_cancelled());
    world.pass(seconds(20)).await;

    let requests = world.api.take_requests().into_iter();
    let (lease, rest): (Vec<_>, Vec<_>) = requests.partition(|request| request.location.plural == "leases");
    let renewals =
        lease.iter().filter(|request| request.method == Method::PUT).map(|request| request.at.as_secs());
    assert!(renewals.eq((2..=20).step_by(2)));
    let limited =
        rest.iter().filter(|request| request.method != Method::GET || !request.location.name.is_empty());
    assert_eq!(limited.count(), 10 + 5 * 20);

    world.pass(seconds(120)).await;
    assert_eq!(world.api.all(SECRETS).len(), 50);
    operator.end().await;
}

#[tokio::test]
async fn intervals_below_a_second_count_as_a_second() {
    let world = World::new();
    world.remote.set("k", "v");
    let store = json!({"spec": {"refreshInterval": "1ms", "provider": {"remote": {}}}});
    world.api.put(STORES, "ns", "s", store);
    world.api.put(ES, "ns", "es", external_secret("s", "1ns", &[remote_key("k")]));

    let operator = world.start("operator", |_| {}).await;
    world.pass(Duration::from_millis(10_500)).await;

    assert_eq!(world.remote.calls(), 11);
    let events = world.api.all("events");
    let validated = events.iter().find(|event| event["message"] == "store validated").unwrap();
    assert_eq!(validated["count"], 11);
    operator.end().await;
}

#[tokio::test]
async fn objects_that_were_created_together_refresh_apart_and_a_restart_refreshes_none() {
    let world = World::new();
    world.store("s", json!({}));
    for index in 0..100 {
        world.remote.set(&format!("k{index}"), "v");
        let object = external_secret("s", "1000s", &[remote_key(&format!("k{index}")).as_key("k")]);
        world.api.put(ES, "ns", &format!("es-{index}"), object);
    }

    let first = world.start("first", |_| {}).await;
    world.remote.take_calls();
    world.pass(seconds(899)).await;
    first.end().await;
    let second = world.start("second", |_| {}).await;
    world.pass(seconds(1)).await;
    assert_eq!(world.remote.take_calls(), []);

    let mut reads = Vec::new();
    for _ in 0..10 {
        world.pass(Duration::from_millis(10_001)).await;
        reads.push(world.remote.take_calls().len());
    }
    assert!(reads.iter().sum::<usize>() == 100 && reads.iter().all(|count| *count < 25), "{reads:?}");
    second.end().await;
}

#[tokio::test]
async fn pushes_have_the_same_floor_and_spread() {
    let pushing = Pushing::new();
    let world = &pushing.world;
    let every = |interval: &str, key: &str| {
        with(push_secret(&[source_key("a").to(key)]), "refreshInterval", json!(interval))
    };
    for index in 0..20 {
        pushing.apply(&format!("p{index}"), every("1000s", &format!("k{index}"))).await;
    }
    pushing.apply("hot", every("1ns", "hot")).await;

    let (stop, task) = pushing.start().await;
    world.pass(Duration::from_millis(10_500)).await;
    let events = world.api.all("events");
    let synced =
        events.iter().find(|event| event["involvedObject"]["name"] == "hot" && event["reason"] == "Synced");
    assert_eq!(synced.unwrap()["count"], 11);

    pushing.delete("hot").await;
    let times = || -> BTreeSet<String> {
        world.api.all(PUSHES).iter().map(|object| object["status"]["refreshTime"].to_string()).collect()
    };
    world.pass(seconds(889)).await;
    let created = times();
    assert_eq!(created.len(), 1);
    world.pass(seconds(101)).await;
    assert!(10 < times().len() && times().is_disjoint(&created), "{:?}", times());
    stop.cancel();
    task.await.unwrap();
}

#[tokio::test]
async fn deleted_objects_of_every_kind_leave_no_metric_series() {
    let world = World::new();
    world.remote.set("k", "v");
    let store = json!({"spec": {"provider": {"remote": {}}}});
    let push = json!({"secretStoreRefs": [{"name": "doomed"}], "selector": {"secret": {"name": "absent"}}});
    let nowhere = json!([{"matchLabels": {"no": "match"}}]);
    let objects = [
        (STORES, "gone", "doomed", store.clone()),
        (CLUSTER_STORES, "", "doomed", store),
        (ES, "gone", "doomed", external_secret("doomed", "1h", &[remote_key("k")])),
        (ES, "gone", "doomed-failing", external_secret("doomed", "1h", &[remote_key("missing").as_key("k")])),
        ("pushsecrets", "gone", "doomed", json!({"spec": push})),
        (
            "clusterexternalsecrets",
            "",
            "doomed",
            json!({"spec": {"namespaceSelectors": nowhere, "externalSecretSpec": {}}}),
        ),
        (
            "clusterpushsecrets",
            "",
            "doomed",
            json!({"spec": {"namespaceSelectors": nowhere, "pushSecretSpec": push}}),
        ),
    ];
    for (plural, namespace, name, object) in objects {
        world.api.put(plural, namespace, name, object);
    }

    let metrics = Arc::<Registry>::default();
    let operator = world.start("operator", |config| config.metrics = metrics.clone()).await;
    let families = || {
        let mut families = BTreeMap::<String, usize>::new();
        for line in metrics.render().lines().filter(|line| line.contains("doomed")) {
            *families.entry(line.split_once('{').unwrap().0.to_owned()).or_default() += 1;
        }
        families
    };
    assert_eq!(families().len(), 6 * 2 + 2, "{:?}", families());

    world.api.delete_namespace("gone");
    world.api.delete_namespace("");
    world.pass(seconds(5)).await;
    assert_eq!(families(), BTreeMap::new());
    operator.end().await;
}

/// Records `count` events before the writer starts, stops it at once, and returns the metrics.
async fn record_and_stop(world: &World, count: usize, message: &str) -> String {
    let api = Api::new(world.api.client("operator"));
    let (recorder, writer) = events::channel("test", api, Arc::new(world.clock.clone()));
    let metrics = Registry::default();
    writer.export(&metrics);
    for index in 0..count {
        let about =
            Reference { namespace: "ns".to_owned(), name: format!("es-{index}"), ..Reference::default() };
        recorder.record(&about, Severity::Normal, "Created", message);
    }

    let stop = CancellationToken::new();
    stop.cancel();
    let writer = tokio::spawn(writer.run(stop));
    world.pass(seconds(2)).await;
    assert!(writer.is_finished());
    metrics.render()
}

#[tokio::test]
async fn ten_thousand_events_at_once_are_all_written_even_at_shutdown() {
    let world = World::new();
    let metrics = record_and_stop(&world, 10_000, "secret created").await;
    assert_eq!((world.api.count("events", "ns"), metrics.as_str()), (10_000, ""));
}

#[tokio::test]
async fn every_dropped_event_is_counted_and_a_silent_server_does_not_hold_up_the_shutdown() {
    let world = World::new();
    world.api.silence("events", true);
    let metrics = record_and_stop(&world, 20_000, &"x".repeat(5000)).await;
    let count = |reason: &str| -> usize {
        let prefix = format!("coffer_events_dropped_total{{reason=\"{reason}\"}} ");
        metrics.lines().find_map(|line| line.strip_prefix(&prefix)).unwrap().parse().unwrap()
    };
    assert_eq!(count("backlog_full") + count("shutdown"), 20_000);
}
