//! The values of a plain process.

use std::sync::Arc;

use coffer_node::manager::table::Key;
use coffer_node::process::{Request, Subscription};
use serde_json::json;

use crate::world::{World, in_order};

#[test]
fn a_recreated_immutable_secret_arrives_without_time_passing() {
    in_order(async {
        let world = World::new();
        let create = |uid: &str, encoded: &str| {
            let metadata = json!({"namespace": "ns", "name": "db", "uid": uid});
            world.api.put_verbatim(
                "secrets",
                json!({"metadata": metadata, "immutable": true, "data": {"K": encoded}}),
            );
        };
        create("first", "b25l");

        let request = Request { env_from: vec![Key::secret("ns", "db")], watch: true, ..Request::default() };
        let clock = Arc::new(world.clock.clone());
        let mut subscription =
            Subscription::start(world.api.client("process"), clock, request).await.expect("started");
        world.settle().await;

        world.api.delete_object("secrets", "ns", "db");
        create("second", "dHdv");
        world.settle().await;

        let variables = subscription.values().0.variables().expect("valid");
        assert_eq!(variables[0].1.expose(), b"two");
    });
}
