//! The Node object: its taints, its capacity and its conditions.

use serde_json::{Value, json};

use crate::world::{NODE, World, in_order};

fn node_object(world: &World) -> Value {
    world.api.get("nodes", "", NODE).expect("registered")
}

#[test]
fn a_node_is_created_with_its_taints_and_an_existing_one_is_left_alone() {
    in_order(async {
        let world = World::new();
        let taints = json!([{"key": "example.com/secrets", "value": "only", "effect": "NoSchedule"}]);
        for expected in [taints.clone(), json!([])] {
            let mut node = world.start_with(&format!("registerWithTaints: {taints}"));
            node.place().await;
            node.end().await;

            let mut object = node_object(&world);
            assert_eq!(object["spec"]["taints"], expected);
            object["spec"]["taints"] = json!([]);
            world.api.put_verbatim("nodes", object);
        }
    });
}

#[test]
fn a_node_without_a_runtime_reports_its_capacity_but_offers_the_scheduler_no_pod() {
    in_order(async {
        let world = World::new();
        let mut node = world.start();
        node.place().await;
        node.end().await;

        let status = &node_object(&world)["status"];
        let cpus = std::thread::available_parallelism().expect("known").to_string();
        for (field, pods) in [("capacity", "110"), ("allocatable", "0")] {
            assert_eq!(status[field]["cpu"], cpus);
            assert_eq!(status[field]["pods"], pods);
            assert!(status[field]["memory"].as_str().is_some_and(|memory| memory.ends_with("Ki")));
        }
    });
}

#[test]
fn no_condition_stays_unknown_after_an_outage() {
    in_order(async {
        let world = World::new();
        let mut node = world.start();
        node.place().await;
        let since = "2026-01-01T00:00:00Z";
        let kinds = ["Ready", "MemoryPressure", "DiskPressure", "PIDPressure"];

        // An earlier version left the second state behind, because it corrected only Ready.
        for ready in ["Unknown", "True"] {
            let mut object = node_object(&world);
            let mut conditions = kinds.map(|kind| json!({"type": kind, "status": "Unknown"}));
            conditions[0] = object["status"]["conditions"][0].clone();
            conditions[0]["status"] = json!(ready);
            conditions[0]["lastTransitionTime"] = json!(since);
            object["status"]["conditions"] = json!(conditions);
            world.api.put_verbatim("nodes", object);
            world.pass(15).await;

            let conditions = &node_object(&world)["status"]["conditions"];
            assert_eq!([0, 1, 2, 3].map(|index| &conditions[index]["type"]), kinds);
            assert_eq!(
                [0, 1, 2, 3].map(|index| &conditions[index]["status"]),
                ["True", "False", "False", "False"]
            );
            assert_eq!(conditions[0]["lastTransitionTime"] == since, ready == "True");
        }

        let before = node_object(&world);
        world.pass(30).await;
        assert_eq!(node_object(&world), before, "a correct Node is not written");
        node.end().await;
    });
}
