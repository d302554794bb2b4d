//! The life of a pod's volumes, with one module for each topic.

mod restarts;
mod slow_responses;
mod sub_paths;
mod tokens;
mod updates;

use coffer_model::annotations::report::ConsumerState;
use serde_json::{Value, json};

use crate::world::World;

/// A pod spec with one container that mounts this Secret as the volume `v`.
pub(crate) fn with_volume(secret: &str) -> Value {
    json!({
        "containers": [{"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}],
        "volumes": [{"name": "v", "secret": {"secretName": secret, "defaultMode": 420}}],
    })
}

/// The state and version of a pod's only consumer.
fn only_consumer(world: &World, pod: &str) -> Option<(ConsumerState, String)> {
    let consumers = world.consumers(pod);
    assert!(consumers.len() < 2, "{consumers:?}");
    consumers.into_iter().next().map(|consumer| (consumer.state, consumer.resource_version))
}

/// The current resourceVersion of a Secret.
fn version(world: &World, secret: &str) -> String {
    let secret = world.api.get("secrets", "ns", secret).expect("a Secret");
    secret["metadata"]["resourceVersion"].as_str().expect("a version").to_owned()
}
