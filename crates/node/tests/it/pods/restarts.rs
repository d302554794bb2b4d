//! What a node keeps, removes and reports after a restart or an outage.

use coffer_model::annotations::report::ConsumerState;
use coffer_node::NodeError;
use serde_json::{Value, json};

use super::{only_consumer, version, with_volume};
use crate::world::{HANG, World, in_order};
use coffer_sim::api::Fault;

/// The Secret is deleted while the node is down. The pod's deletion still completes, and its volume is removed.
#[tokio::test]
async fn a_pod_ends_although_its_secret_was_deleted_while_the_node_was_down() {
    for (how, deleted_while_down) in [("killed", true), ("killed", false), ("stopped", true)] {
        let world = World::new();
        world.secret("db", &[("password", "one")]);
        world.pod("web", with_volume("db"));
        let node = world.start();
        world.until("the file", || world.file("web", "v", "password").is_some()).await;
        world.until("the report", || !world.consumers("web").is_empty()).await;
        let held = version(&world, "db");

        if how == "killed" {
            node.kill().await
        } else {
            node.end().await
        }

        world.api.delete_object("secrets", "ns", "db");
        if deleted_while_down {
            world.delete_pod("web");
        }
        let node = world.start();
        if !deleted_while_down {
            // The files stay, and the node still knows their version although the Secret is gone.
            world
                .until("the report", || {
                    only_consumer(&world, "web") == Some((ConsumerState::Stale, held.clone()))
                })
                .await;
            assert_eq!(world.file("web", "v", "password").as_deref(), Some("one"));
            world.delete_pod("web");
        }

        world.until("the pod is gone", || world.api.get("pods", "ns", "web").is_none()).await;
        world.until("the volume is gone", || !world.pod_directory("web").exists()).await;
        node.end().await;
    }
}

/// Completing a pod's deletion needs no response about Secrets at all.
#[tokio::test]
async fn a_pod_ends_while_secrets_cannot_be_read() {
    let world = World::new();
    world.secret("db", &[("password", "one")]);
    world.pod("web", with_volume("db"));
    let node = world.start();
    world.until("the file", || world.file("web", "v", "password").is_some()).await;
    node.kill().await;

    world.api.fail("/secrets", HANG);
    world.api.take_requests();
    let node = world.start();
    world.until("the pod is known", || !world.api.requests("/namespaces/ns/secrets?").is_empty()).await;
    world.delete_pod("web");
    world.until("the pod is gone", || world.api.get("pods", "ns", "web").is_none()).await;
    world.until("the volume is gone", || !world.pod_directory("web").exists()).await;
    node.end().await;
}

/// After a restart, the node removes no volume until it has the complete list of its pods, whichever request fails.
#[test]
fn no_volume_is_removed_until_the_list_of_pods_is_complete() {
    in_order(async {
        let pods = "GET /api/v1/pods";
        let faults: [&[(&str, Fault)]; 6] = [
            &[("", Fault::Disconnect)],
            &[("/api/v1/nodes", Fault::Disconnect)],
            &[("/api/v1/nodes", Fault::Reject(500))],
            &[(pods, Fault::Reject(500))],
            &[(pods, HANG)],
            // The first page arrives, and the second fails.
            &[("continue=1", Fault::Reject(500))],
        ];
        for faults in faults {
            let world = World::new();
            world.secret("db", &[("password", "one")]);
            for pod in ["a", "b", "gone"] {
                world.pod(pod, with_volume("db"));
            }

            let node = world.start();
            for pod in ["a", "b", "gone"] {
                world.until("the file", || world.file(pod, "v", "password").is_some()).await;
                world
                    .until("the checkpoint", || world.pod_directory(pod).join("secrets.json").exists())
                    .await;
            }
            node.kill().await;

            // This pod is removed from the API while the node is down.
            world.api.delete_object("pods", "ns", "gone");
            world.api.limit_pages(1);
            for (text, fault) in faults {
                world.api.fail(text, fault.clone());
            }

            let before = world.api.requests("").len();
            let node = world.start();
            world.until("the node's first request", || world.api.requests("").len() > before).await;
            world.settle().await;
            world.pass(30).await;
            for pod in ["a", "b", "gone"] {
                assert_eq!(world.file(pod, "v", "password").as_deref(), Some("one"), "{faults:?}: {pod}");
            }

            world.api.heal();
            world.pass(10).await;
            if faults[0].1 == HANG {
                // Only a connection's timeout would end the hanging request, and this server has no connections.
                node.kill().await;
                continue;
            }
            world
                .until("the volume of the deleted pod is removed", || !world.pod_directory("gone").exists())
                .await;
            for pod in ["a", "b"] {
                assert_eq!(world.file(pod, "v", "password").as_deref(), Some("one"), "{faults:?}: {pod}");
            }
            node.end().await;
        }
    });
}

/// After a restart, the node reports which versions its volumes hold before it can read any Secret.
#[test]
fn the_checkpoint_restores_the_versions_that_volumes_hold() {
    in_order(async {
        let world = World::new();
        world.secret("db", &[("password", "one")]);
        world.pod("web", with_volume("db"));
        let node = world.start();
        world
            .until("the report", || {
                only_consumer(&world, "web").is_some_and(|(state, _)| state == ConsumerState::Current)
            })
            .await;
        let held = version(&world, "db");
        node.kill().await;
        let checkpoint =
            std::fs::read_to_string(world.pod_directory("web").join("secrets.json")).expect("there");
        let expected = json!({"namespace": "ns", "pod": "web", "volumes": {"v": {"db": held}}});
        assert_eq!(serde_json::from_str::<Value>(&checkpoint).expect("JSON"), expected);

        world.secret("db", &[("password", "two")]);
        world.api.fail("/namespaces/ns/secrets", HANG);
        let node = world.start();
        world.until("the request", || world.api.requests("/namespaces/ns/secrets?").len() > 1).await;
        world.settle().await;
        world.pass(12).await;
        world
            .until("the report", || {
                only_consumer(&world, "web") == Some((ConsumerState::Stale, held.clone()))
            })
            .await;
        assert_eq!(world.file("web", "v", "password").as_deref(), Some("one"));
        node.kill().await;
    });
}

/// A node without volumes exits at the first failure to register. A node with volumes exits when the server
/// rejects it, and keeps them.
#[tokio::test]
async fn a_rejected_node_leaves_volumes_as_they_are() {
    let world = World::new();
    world.api.fail("/nodes", Fault::Disconnect);
    assert!(matches!(world.start().ended().await, Err(NodeError::Register { .. })));
    world.api.heal();

    world.secret("db", &[("password", "one")]);
    world.pod("web", with_volume("db"));
    let node = world.start();
    world.until("the file", || world.file("web", "v", "password").is_some()).await;
    node.kill().await;
    world.api.fail("/nodes", Fault::Reject(403));
    assert!(matches!(world.start().ended().await, Err(NodeError::Register { .. })));
    assert_eq!(world.file("web", "v", "password").as_deref(), Some("one"));
}

#[tokio::test]
async fn a_node_waits_for_a_server_that_cannot_write() {
    let world = World::new();
    world.api.fail("/nodes", Fault::Reject(500));
    world.secret("db", &[("password", "one")]);
    world.pod("web", with_volume("db"));
    let node = world.start();
    world.pass(30).await;

    world.api.heal();
    world.pass(30).await;

    world.until("the file", || world.file("web", "v", "password").is_some()).await;
    node.end().await;
}

/// When a controller has marked a silent node and its pods as Unknown, the node restores their conditions.
#[test]
fn a_node_restores_conditions_that_a_controller_has_overwritten() {
    in_order(async {
        let world = World::new();
        world.secret("db", &[("password", "one")]);
        world.pod("web", with_volume("db"));
        let node = world.start();
        world.until("the report", || !world.message("web").is_empty()).await;
        let original_message = world.message("web");
        let ready = |world: &World| {
            let node = world.api.get("nodes", "", crate::world::NODE).unwrap_or_default();
            node["status"]["conditions"][0]["status"] == "True"
        };
        assert!(ready(&world));

        let mut lost = world.api.get("nodes", "", crate::world::NODE).expect("a node");
        lost["status"]["conditions"][0]["status"] = json!("Unknown");
        world.api.put_verbatim("nodes", lost);
        let mut pod = world.api.get("pods", "ns", "web").expect("a pod");
        let unknown = json!([{"type": coffer_model::annotations::report::CONDITION, "status": "Unknown", "message": "stopped"}]);
        pod["status"]["conditions"] = unknown;
        world.api.put_verbatim("pods", pod);

        world.until("the pod is reported again", || world.message("web") == original_message).await;
        world.pass(11).await;
        world.until("the node is ready", || ready(&world)).await;

        // The node also registers again if its Node is deleted.
        world.api.delete_object("nodes", "", crate::world::NODE);
        world.pass(11).await;
        world.until("the node is registered", || ready(&world)).await;
        node.end().await;
    });
}
