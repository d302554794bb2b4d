//! What a store reports when the operator was built without its provider.

use serde_json::json;

use crate::world::{STORES, World};

#[tokio::test]
async fn the_condition_of_a_store_names_the_feature_that_the_build_lacks() {
    let world = World::new();
    for (name, provider) in [("known", "vault"), ("unknown", "acme")] {
        world.api.put(STORES, "ns", name, json!({"spec": {"provider": {provider: {}}}}));
    }

    world.start("operator", |_| {}).await.end().await;

    let message =
        |name| world.api.get(STORES, "ns", name).unwrap()["status"]["conditions"][0]["message"].clone();
    assert_eq!(
        message("known"),
        "unable to create client: this build lacks the Cargo feature coffer-providers/vault"
    );
    let unknown = message("unknown").to_string();
    assert!(unknown.contains("unable to create client: ") && !unknown.contains("Cargo"), "{unknown}");
}
