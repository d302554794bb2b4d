//! The client cache follows the references that a provider resolved.

use std::sync::Arc;

use async_trait::async_trait;
use coffer_providers::contract::{
    Capabilities, Clients, Operation, Provider as _, ProviderContext, ProviderError, Scope, StoreBackend,
    Tested, Witness,
};
use coffer_providers::stores::fake::Fake;
use serde_json::{Value as Json, json};

use crate::world::{CLUSTER_STORES, ES, SECRETS, World, data, external_secret, remote_key, seconds};

/// A provider whose one value is the namespace that it has resolved. Nothing in its spec looks like a
/// reference.
struct Echo;

#[async_trait]
impl StoreBackend for Echo {
    const KEY: &'static str = "echo";
    const CAPABILITIES: Capabilities = Capabilities::ReadOnly;
    const OPERATIONS: &'static [Operation] = &[Operation::Read];
    const TESTED: Tested = Tested { witness: Witness::Local, details: "this test." };
    type Spec = Json;

    fn validate(_: &Json, _: &Scope) -> Result<Vec<String>, ProviderError> {
        Ok(Vec::new())
    }

    async fn build(spec: Json, context: &ProviderContext) -> Result<Clients, ProviderError> {
        let namespace = context.namespace(spec["from"].as_str())?;
        Fake.open(&json!({"data": [{"key": "k", "value": namespace}]}), context).await
    }
}

#[tokio::test]
async fn a_client_that_used_one_namespace_serves_no_other() {
    let world = World::new();
    let store = |spec| json!({"spec": {"provider": {"echo": spec}}});
    world.api.put(CLUSTER_STORES, "", "s", store(json!({"from": "fixed"})));
    for namespace in ["one", "two"] {
        world.namespace(namespace, json!({}));
        let mut object = external_secret("s", "10s", &[remote_key("k")]);
        object["spec"]["secretStoreRef"]["kind"] = "ClusterSecretStore".into();
        world.api.put(ES, namespace, "es", object);
    }
    let values = || {
        ["one", "two"].map(|namespace| data(&world.api.get(SECRETS, namespace, "es").unwrap())["k"].clone())
    };

    let operator = world.start("operator", |config| config.providers.push(Arc::new(Echo))).await;
    world.pass(seconds(15)).await;
    assert_eq!(values(), ["fixed", "fixed"]);

    world.api.put(CLUSTER_STORES, "", "s", store(json!({"from": ""})));
    world.pass(seconds(30)).await;
    assert_eq!(values(), ["one", "two"]);
    operator.end().await;
}
