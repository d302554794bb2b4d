//! An object that is slow, huge or malformed fails alone.

use std::sync::Arc;

use coffer_runtime::api::{Api, ObjectKey, Preconditions, Resource};
use coffer_sim::random::SeededRandom;
use coffer_types::random::{Random, RandomError};
use serde_json::{Value as Json, json};

use crate::push_world::{PUSHES, Pushing, entries as push_entries, push_secret, whole_source};
use crate::world::{
    ES, STORES, World, contents, encode, external_secret, ready, rehearse, remote_key, seconds, with,
};

/// Returns a template that uses a quarter of the step budget in almost no time, because a range that is left
/// early is charged for its whole body.
fn expensive() -> String {
    format!("{{{{ range 1250 }}}}{}{{{{ end }}}}", "{{ continue }}".repeat(1000))
}

/// Waits for the message of an object's Ready condition. It polls, because [`World::settle`] does not wait for
/// other threads.
async fn message(world: &World, plural: &str, name: &str) -> String {
    loop {
        world.settle().await;
        let object = world.api.get(plural, "ns", name).unwrap();
        if let Some(message) = object["status"]["conditions"][0]["message"].as_str() {
            return message.to_owned();
        }
    }
}

async fn delete(world: &World, plural: &'static str, namespace: &str, name: &str) {
    let api = Api::new(world.api.client("user"));
    let resource = Resource::namespaced("any", "v1", plural, "");
    assert!(api.delete(&resource, &ObjectKey::new(namespace, name), Preconditions::default()).await.unwrap());
}

fn fake_store(world: &World, name: &str, values: impl IntoIterator<Item = (String, String)>) {
    let data: Json = values.into_iter().map(|(key, value)| json!({"key": key, "value": value})).collect();
    world.api.put(STORES, "ns", name, json!({"spec": {"provider": {"fake": {"data": data}}}}));
}

fn fake() -> Arc<dyn coffer_providers::contract::Provider> {
    coffer_providers::all().into_iter().find(|provider| provider.key() == "fake").unwrap()
}

/// Builds an ExternalSecret that finds the keys that start with `k`, and applies `rewrite` to them.
fn find(rewrite: Json) -> Json {
    let from = json!([{"find": {"name": {"regexp": "^k"}}, "rewrite": rewrite}]);
    with(external_secret("s", "1h", &[]), "dataFrom", from)
}

/// Gives `object` a template with `count` keys, which all have this `text`.
fn templated(object: Json, count: usize, text: &str) -> Json {
    let data: Json = (0..count).map(|index| (format!("t{index}"), text)).collect();
    with(object, "target", json!({"template": {"data": data}}))
}

/// Builds an ExternalSecret with `count` entries, which all read the key `remote`.
fn entries(count: usize, remote: &str) -> Json {
    let keys = Vec::from_iter((0..count).map(|index| format!("e{index}")));
    external_secret("s", "1h", &Vec::from_iter(keys.iter().map(|key| remote_key(remote).as_key(key))))
}

#[tokio::test]
async fn everything_that_a_reconcile_computes_shares_one_budget() {
    const STEPS: &str = "exceeded the limit of 5000000 steps";
    const DATA: &str = "exceeded the limit of 8 MiB of fetched and rendered data";
    let transform = json!([{"transform": {"template": expensive() + "{{ .value }}"}}]);
    let merges: Json = (0..40)
        .map(|index| json!({"merge": {"strategy": "JSON", "into": format!("m{index}"), "conflictPolicy": "Ignore"}}))
        .collect();
    let grow = json!({"regexp": {"source": "^", "target": "x".repeat(60_000)}});
    let many = json!([{"extract": {"key": "many"}, "rewrite": [grow]}]);
    let mut paths = entries(15, "big");
    for entry in paths["spec"]["data"].as_array_mut().unwrap() {
        entry["remoteRef"]["property"] = ("[@this,@this].0|".repeat(3) + "a").into();
    }

    let cases = [
        ("templates-fit", templated(entries(1, "k1"), 3, &expensive()), "secret synced"),
        ("rewrites-fit", find(transform.clone()), "secret synced"),
        ("templates", templated(entries(1, "k1"), 4, &expensive()), STEPS),
        ("both", templated(find(transform), 2, &expensive()), STEPS),
        ("paths", paths, STEPS),
        ("wide", entries(2000, "big"), DATA),
        (
            "merges",
            with(
                entries(0, ""),
                "dataFrom",
                json!([{"find": {"name": {"regexp": "big"}}, "rewrite": merges}]),
            ),
            STEPS,
        ),
        ("keys", with(entries(0, ""), "dataFrom", many), DATA),
        ("target", entries(7, "big"), "exceeded the limit of 3 MiB for the target"),
        (
            "memory",
            templated(entries(1, "k1"), 1, "{{ until 9000000 }}"),
            "exceeded the memory limit of 64 MiB",
        ),
    ];

    let world = World::new();
    let big = json!({"a": "x".repeat(500_000)}).to_string();
    let many = (0..200).map(|index| (index.to_string(), "v")).collect::<Json>().to_string();
    let values = [("k1", "v"), ("k2", "v"), ("big", &big), ("many", &many)];
    fake_store(&world, "s", values.map(|(key, value)| (key.to_owned(), value.to_owned())));
    let operator = world.start("operator", |config| config.providers = vec![fake()]).await;

    for (name, object, expected) in cases {
        world.api.put(ES, "ns", name, object);
        let message = message(&world, ES, name).await;
        assert!(message.ends_with(expected), "{name}: {message}\n{}", world.events(name));
        assert_eq!(world.secret(name).is_some(), expected == "secret synced", "{name}");
    }
    operator.end().await;
}

/// A source of randomness that blocks every thread except the test's own while the gate is locked.
struct Gated {
    own: std::thread::ThreadId,
    gate: Arc<tokio::sync::RwLock<()>>,
    source: Arc<SeededRandom>,
}

impl Random for Gated {
    fn fill(&self, buffer: &mut [u8]) -> Result<(), RandomError> {
        if std::thread::current().id() != self.own {
            drop(self.gate.blocking_read());
        }
        self.source.fill(buffer)
    }
}

#[tokio::test]
async fn a_slow_template_delays_no_other_object_and_ends_with_its_deletion_or_the_operator() {
    let world = World::new();
    world.remote.set("k", "v");
    for name in ["deleted", "stopped", "other"] {
        world.store(name, json!({}));
    }
    let slow = "{{ bcrypt .k }}";
    for name in ["deleted", "stopped"] {
        let mut object = templated(external_secret(name, "1h", &[remote_key("k")]), 1, slow);
        object["metadata"]["finalizers"] =
            json!(["externalsecrets.external-secrets.io/externalsecret-cleanup"]);
        world.api.put(ES, "ns", name, object);
    }

    let random =
        Gated { own: std::thread::current().id(), gate: Arc::default(), source: SeededRandom::of_test() };
    let _closed = random.gate.clone().write_owned().await;
    let operator = world.start("operator", |config| config.random = Arc::new(random)).await;

    world.api.put(ES, "ns", "other", external_secret("other", "1h", &[remote_key("k")]));
    delete(&world, ES, "ns", "deleted").await;
    world.settle().await;

    assert_eq!(contents(world.secret("other")), "k=v");
    assert_eq!(world.api.get(ES, "ns", "deleted"), None);

    operator.end().await;
    assert_eq!([world.secret("deleted"), world.secret("stopped")], [None, None]);
    assert!(!world.events("stopped").contains("template"), "a cancellation is not a failure");
}

#[tokio::test]
async fn a_fetched_value_leaves_memory_without_a_further_read() {
    let world = World::new();
    world.remote.set("k", "v");
    world.store("s", json!({}));
    world.api.put(ES, "ns", "es", external_secret("s", "1h", &[remote_key("k")]));

    let operator = world.start("operator", |_| {}).await;
    assert_eq!(world.remote.in_memory(), 1);

    world.pass(seconds(6)).await;
    assert_eq!((world.remote.in_memory(), world.remote.calls()), (0, 1));
    operator.end().await;
}

/// Builds a value that is nested more deeply than the operator decodes.
fn deep() -> Json {
    (0..130).fold(json!(1), |inner, _| json!({"a": inner}))
}

fn push(name: &str, metadata: Json) -> Json {
    json!({"spec": {
        "secretStoreRefs": [{"name": "s"}],
        "selector": {"secret": {"name": "source"}},
        "deletionPolicy": "Delete",
        "data": [{"match": {"secretKey": "k", "remoteRef": {"remoteKey": format!("budget-{name}")}}, "metadata": metadata}],
    }})
}

#[tokio::test]
async fn an_undecodable_object_of_any_kind_fails_alone_and_can_be_deleted() {
    let spec = json!({"spec": {"free": deep()}});
    let wide: Json = (0..30_000).map(|_| json!({"a": 0})).collect();
    let objects = [
        ("pushsecrets", "ns", push("deep", deep())),
        ("pushsecrets", "ns", push("wide", wide)),
        (ES, "ns", spec.clone()),
        (STORES, "ns", spec.clone()),
        ("generatorstates", "ns", spec.clone()),
        ("clustersecretstores", "", spec.clone()),
        ("clusterexternalsecrets", "", spec),
        ("clusterpushsecrets", "", json!({"spec": {"pushSecretSpec": push("cluster", deep())["spec"]}})),
    ];

    // Objects from before the start arrive in a list, and later ones in a watch.
    for listed in [true, false] {
        let world = World::new();
        fake_store(&world, "s", [("k".to_owned(), "v".to_owned())]);
        world.api.put("secrets", "ns", "source", json!({"data": {"k": encode("v")}}));
        let put = || {
            for (index, (plural, namespace, object)) in objects.iter().enumerate() {
                world.api.put(plural, namespace, &format!("bad-{index}"), object.clone());
            }
        };

        if listed {
            put();
        }
        let operator = world.start("operator", |config| config.providers = vec![fake()]).await;
        if !listed {
            put();
        }
        world.api.put(ES, "ns", "good", external_secret("s", "1h", &[remote_key("k")]));
        world.api.put("pushsecrets", "ns", "good", push(&format!("good-{listed}"), Json::Null));
        world.pass(seconds(5)).await;

        assert_eq!(contents(world.secret("good")), "k=v");
        assert_eq!(ready(&world.api.get("pushsecrets", "ns", "good").unwrap()), "True Synced");
        assert!(message(&world, "pushsecrets", "bad-0").await.contains("limit of 100 levels"));
        assert!(message(&world, "pushsecrets", "bad-1").await.contains("limit of 16 MiB"));
        assert!(message(&world, ES, "bad-2").await.contains("limit of 100 levels"));

        for (index, (plural, namespace, _)) in objects.iter().enumerate() {
            let name = format!("bad-{index}");
            assert!(world.events(&name).contains("the limit of"), "{plural}");
            // The cleanup of the GeneratorState fails for its unknown generator, as it would at any depth.
            if *plural != "generatorstates" {
                delete(&world, plural, namespace, &name).await;
                world.settle().await;
                assert!(world.api.get(plural, namespace, &name).is_none(), "{plural}");
            }
        }
        operator.end().await;
    }
}

#[tokio::test]
async fn the_template_and_the_rules_of_a_push_secret_share_one_budget() {
    let world = World::new();
    fake_store(&world, "s", [("k".to_owned(), "v".to_owned())]);
    world.api.put("secrets", "ns", "source", json!({"data": {"k": encode("v")}}));
    let operator = world.start("operator", |config| config.providers = vec![fake()]).await;

    for (name, rewrites, expected) in
        [("fits", 1, "synced successfully"), ("exceeds", 2, "limit of 5000000 steps")]
    {
        let mut object = push(name, Json::Null);
        let rewrite = vec![json!({"transform": {"template": expensive() + "budget-{{ .value }}"}}); rewrites];
        object["spec"]["template"] = json!({"data": {"a": expensive() + "a", "b": expensive() + "b"}});
        object["spec"]["dataTo"] =
            json!([{"storeRef": {"name": "s"}, "match": {"regexp": "a"}, "rewrite": rewrite}]);
        world.api.put("pushsecrets", "ns", name, object);
        let message = message(&world, "pushsecrets", name).await;
        assert!(message.contains(expected), "{name}: {message}");
    }
    operator.end().await;
}

#[tokio::test]
async fn bundles_without_receipts_are_compared_with_one_expansion_of_the_rules() {
    let pushing = Pushing::new();
    let _operator = pushing.start().await;
    let mut object = push_secret(&[]);
    let rule = |key: &str| json!({"storeRef": {"name": "s"}, "match": {"regexp": key}, "remoteKey": key});
    object["spec"]["dataTo"] = json!([rule("a"), rule("b")]);
    pushing.apply("earlier", with(object.clone(), "deletionPolicy", json!("None"))).await;
    assert_ne!(pushing.finalize("earlier").await, "");

    let recorded = push_entries(&[whole_source().to("a"), whole_source().to("b")]);
    object["status"]["syncedPushSecrets"]["SecretStore/s"] = json!({"a": recorded[0], "b": recorded[1]});
    object["metadata"]["finalizers"] = json!(["pushsecret.externalsecrets.io/finalizer"]);
    pushing.world.api.put(PUSHES, "ns", "legacy", with(object, "updatePolicy", json!("IfNotExists")));
    pushing.world.settle().await;

    assert_eq!(pushing.standings("legacy"), "a:uncertain b:uncertain");
    assert_eq!(pushing.finalize("legacy").await, "");
}

#[tokio::test]
async fn a_bundle_counts_only_while_its_store_is_written() {
    let pushing = Pushing::new();
    pushing.source(&"x".repeat(1_000_000));
    let names: Vec<_> = (0..10).map(|index| format!("s{index}")).collect();
    names.iter().for_each(|name| pushing.store(name, json!({})));
    let _operator = pushing.start().await;

    let mut object = push_secret(&[]);
    object["spec"]["secretStoreRefs"] = names.iter().map(|name| json!({"name": name})).collect();
    object["spec"]["dataTo"] =
        names.iter().map(|name| json!({"storeRef": {"name": name}, "remoteKey": name})).collect();

    pushing.apply("bundle", object).await;
    let message = message(&pushing.world, PUSHES, "bundle").await;
    assert!(message.contains("synced successfully"), "{message}");
}

#[tokio::test]
async fn a_plan_fetches_and_renders_with_one_budget() {
    let world = World::new();
    fake_store(&world, "s", ["k1", "k2"].map(|key| (key.to_owned(), "v".to_owned())));
    let transform = json!([{"transform": {"template": expensive() + "{{ .value }}"}}]);
    world.api.put(ES, "ns", "both", templated(find(transform), 2, &expensive()));

    let mut config = world.config("plan");
    config.providers = vec![fake()];
    let report = rehearse(config).await.unwrap();

    let text = json!(report).to_string();
    assert_eq!(report.items[0].verdict.to_string(), "unknown", "{text}");
    assert!(text.contains("exceeded the limit of 5000000 steps"), "{text}");
}
