//! The three change detection strategies, the volume types besides Secrets, and what the report says after a change.

use coffer_model::annotations::report::ConsumerState::{Current, Stale};
use serde_json::{Value, json};

use crate::pods::with_volume;
use crate::world::{NODE, Node, World, in_order};
use coffer_sim::api::Fault;

fn start(world: &World, strategy: &str) -> Node {
    world.start_with(&format!("syncFrequency: 4s\nconfigMapAndSecretChangeDetectionStrategy: {strategy}"))
}

/// Waits for the file `k` in the pod's volume `v`, and returns its content.
async fn first_value(world: &World, pod: &str) -> String {
    world.until("the file", || world.file(pod, "v", "k").is_some()).await;
    world.file(pod, "v", "k").expect("there")
}

/// A pod spec whose volume `v` has this source.
fn with_source(mut source: Value) -> Value {
    let mut pod = with_volume("");
    source["name"] = json!("v");
    pod["volumes"] = json!([source]);
    pod
}

#[test]
fn a_new_pod_gets_the_current_value_with_every_strategy() {
    for (strategy, immutable) in [("Watch", true), ("Watch", false), ("Cache", true), ("Get", false)] {
        in_order(async {
            let world = World::new();
            let node = start(&world, strategy);

            for (pod, encoded) in [("one", "b25l"), ("two", "dHdv")] {
                let metadata = json!({"namespace": "ns", "name": "db", "uid": pod});
                let secret = json!({"metadata": metadata, "immutable": immutable, "data": {"k": encoded}});
                world.api.without_events(|api| drop(api.put_verbatim("secrets", secret)));
                world.pod(pod, with_volume("db"));
                assert_eq!(first_value(&world, pod).await, pod, "{strategy}");
            }

            world.api.fail("/secrets", Fault::Disconnect);
            world.pod("three", with_volume("db"));
            world.pass(70).await;
            assert_eq!(world.file("three", "v", "k"), None, "{strategy}: an unconfirmed value was used");
            assert_eq!(first_value(&world, "two").await, "two");

            world.api.heal();
            world.pass(11).await;
            assert_eq!(first_value(&world, "three").await, "two");
            node.end().await;
        });
    }
}

#[test]
fn cache_and_get_refresh_after_their_ttl_without_a_watch() {
    for (strategy, annotation, ttl) in
        [("Cache", "x", 60), ("Cache", "20", 20), ("Cache", "0", 1), ("Get", "20", 1)]
    {
        in_order(async {
            let world = World::new();
            let annotations = json!({"node.alpha.kubernetes.io/ttl": annotation});
            world.api.put_verbatim("nodes", json!({"metadata": {"name": NODE, "annotations": annotations}}));
            world.secret("db", &[("k", "one")]);
            world.pod("web", with_volume("db"));
            let node = start(&world, strategy);
            first_value(&world, "web").await;
            world.settle().await;

            world.secret("db", &[("k", "two")]);
            for (seconds, expected) in [(ttl - 1, "one"), (8, "two")] {
                world.pass(seconds).await;
                world.settle().await;
                assert_eq!(first_value(&world, "web").await, expected, "{strategy} {annotation}");
            }
            assert_eq!(world.api.requests("/secrets?"), Vec::<String>::new());
            node.end().await;
        });
    }
}

#[tokio::test]
async fn config_maps_and_pod_fields_become_files_and_other_types_an_event() {
    let world = World::new();
    world.api.put_verbatim(
        "configmaps",
        json!({"metadata": {"namespace": "ns", "name": "m"}, "data": {"k": "text"}}),
    );
    world.pod("configmap", with_source(json!({"configMap": {"name": "m", "defaultMode": 420}})));
    let items = json!([{"path": "k", "fieldRef": {"fieldPath": "metadata.labels"}}]);
    world.pod("downward-api", with_source(json!({"downwardAPI": {"items": items, "defaultMode": 420}})));
    world.pod("nfs", with_source(json!({"nfs": {"server": "s", "path": "/"}})));

    let node = world.start();
    let holds = |pod: &str, value: &str| {
        let file = world.pod_directory(pod).join(format!("volumes/kubernetes.io~{pod}/v/k"));
        std::fs::read_to_string(file).is_ok_and(|text| text == value)
    };
    world.until("the files", || holds("configmap", "text") && holds("downward-api", "")).await;

    let mut pod = world.api.get("pods", "ns", "downward-api").expect("a pod");
    pod["metadata"]["labels"] = json!({"a": "b"});
    world.api.put_verbatim("pods", pod);
    world.until("the label", || holds("downward-api", "a=\"b\"")).await;
    world
        .until("the event", || {
            world.events().concat().contains("UnsupportedVolume: volume \"v\" has type nfs")
        })
        .await;
    node.end().await;
}

#[tokio::test]
async fn one_pod_cannot_fill_the_shared_tmpfs() {
    let world = World::new();
    world.secret("db", &[("k", &"x".repeat(1 << 20))]);
    // The first pod's copies of the key would take 4 GiB, and the second pod's paths need 10,000 directories.
    let greedy = [("copies", 4096, 0), ("deep", 10, 1000)];
    for (name, count, depth) in greedy {
        let mut pod = with_volume("db");
        pod["volumes"][0]["secret"]["items"] =
            (0..count).map(|n| json!({"key": "k", "path": format!("{n}{}", "/d".repeat(depth))})).collect();
        world.pod(name, pod);
    }
    world.pod("web", with_volume("db"));

    let node = world.start();
    for (name, ..) in greedy {
        world.until("the limit", || world.message(name).contains("limit of 32 MiB")).await;
        assert!(!world.pod_directory(name).join("volumes").exists(), "{name}");
    }
    assert_eq!(first_value(&world, "web").await.len(), 1 << 20);
    node.end().await;
}

#[test]
fn an_environment_is_stale_only_when_a_key_that_it_uses_changes() {
    in_order(async {
        let world = World::new();
        world.secret("db", &[("k", "one")]);
        let variable = |name, optional| json!({"name": name, "valueFrom": {"secretKeyRef": {"name": name, "key": "k", "optional": optional}}});
        world.pod(
            "web",
            json!({"containers": [{"name": "c", "env": [variable("db", false), variable("none", true)]}]}),
        );

        let node = world.start();
        world.until("the report", || world.consumers("web").len() == 2).await;
        node.end().await;
        let node = world.start();
        world.settle().await;

        for (data, state, message) in [
            (&[("k", "one"), ("unused", "x")][..], Current, ""),
            (&[("k", "two")], Stale, ""),
            (&[], Stale, "couldn't find key k in Secret ns/db"),
            (&[("k", "one")], Current, ""),
        ] {
            world.secret("db", data);
            world.settle().await;
            world.pass(1).await;
            let all = world.consumers("web");
            assert_eq!((all[0].state, all[0].message.as_str(), all[1].state), (state, message, Current));
            assert_eq!(world.metrics.render().contains("coffer_node_stale_consumers{"), state == Stale);
        }
        node.end().await;
    });
}

#[test]
fn a_sub_path_of_a_dot_is_the_whole_volume_and_data_is_its_current_version() {
    for (sub_path, after_change) in [(".", Current), ("./", Current), ("..data", Stale), ("..data/k", Stale)]
    {
        in_order(async {
            let world = World::new();
            world.secret("db", &[("k", "one")]);
            let mut pod = with_volume("db");
            pod["containers"][0]["volumeMounts"][0]["subPath"] = json!(sub_path);
            world.pod("web", pod);
            let node = world.start();
            let states = || Vec::from_iter(world.consumers("web").iter().map(|consumer| consumer.state));
            world.until("the report", || !states().is_empty()).await;
            assert_eq!(states(), [Current], "{sub_path}");

            world.secret("db", &[("k", "two")]);
            world.settle().await;
            assert_eq!(states(), [after_change], "{sub_path}");
            node.end().await;
        });
    }
}
