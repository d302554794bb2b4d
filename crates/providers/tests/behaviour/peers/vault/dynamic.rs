//! The VaultDynamicSecret generator.

use coffer_providers::registry;
use coffer_sim::mocks::Response;
use serde_json::{Value as Json, json};

use super::Server;
use crate::world::{WithSpec as _, World, shown};

async fn generate(world: &World, provider: &Json, mut spec: Json) -> Result<Json, String> {
    spec["provider"] = provider.clone();
    let generated = registry::generator("VaultDynamicSecret").unwrap().issue(&spec, &world.context()).await;
    generated.map(|generated| shown(&generated.data)).map_err(|error| error.to_string())
}

#[tokio::test]
async fn a_credential_outlives_the_run_that_created_it() {
    let (world, server) = (World::default(), Server::shared());
    let provider = server.login_spec(server.app_role(&world, "dynamic", json!({})));
    let spec = json!({"path": "/auth/token/create", "method": "POST", "parameters": {"ttl": "1h"}, "resultType": "Auth"});
    let auth = generate(&world, &provider, spec).await.unwrap();
    assert_eq!((&auth["lease_duration"], &auth["metadata"]), (&json!("3600"), &json!("")));
    assert_eq!(auth.get("token_type"), None, "Vault's Go client drops this field");
    assert!(server.call("PUT", "auth/token/lookup", &json!({"token": auth["client_token"]})).is_ok());
}

#[tokio::test]
async fn methods_and_result_types_select_the_values() {
    let (world, server) = (World::default(), Server::shared());
    let provider = server.spec(&world, "", 2);
    let run = async |spec| generate(&world, &provider, spec).await;
    let listed = json!({"keys": r#"["proof"]"#});
    for (spec, expected) in [
        (json!({"path": "login/proof"}), json!({"value": "logged in"})),
        (json!({"path": "login", "method": "LIST"}), listed.clone()),
        (json!({"path": "login", "getParameters": {"list": ["true"]}}), listed),
        (json!({"path": "login/none", "method": "DELETE", "allowEmptyResponse": true}), json!({})),
    ] {
        assert_eq!(run(spec).await, Ok(expected));
    }
    let raw = run(json!({"path": "login/proof", "resultType": "Raw"})).await.unwrap();
    assert_eq!((&raw["data"], raw.get("auth")), (&json!(r#"{"value":"logged in"}"#), None));
    assert!(run(json!({"path": "login/none"})).await.unwrap_err().ends_with("empty response from Vault"));

    for (status, retries, requests) in [(404, 0, 1), (503, 0, 1), (503, 3, 4)] {
        world.network.inject(0..usize::MAX, Ok(Response::new(status, "<html>")));
        let retry = json!({"maxRetries": retries});
        run(json!({"path": "login/proof", "allowEmptyResponse": true, "retrySettings": retry}))
            .await
            .unwrap_err();
        assert_eq!(world.network.reset().len(), requests);
    }
}

#[tokio::test]
async fn a_secret_id_and_a_token_that_is_looked_up_have_a_lifetime() {
    let (world, server) = (World::default(), Server::shared());
    let login = server.app_role(&world, "expiring", json!({"secret_id_ttl": 900, "token_ttl": 300}));
    for (provider, method, path, seconds) in [
        (server.spec(&world, "kv", 1), "POST", "auth/expiring/role/app/secret-id", 900),
        (server.login_spec(login), "GET", "auth/token/lookup-self", 300),
    ] {
        let (spec, context) =
            (json!({"provider": provider, "method": method, "path": path}), world.context());
        let start = context.clock().now();
        let issued = registry::generator("VaultDynamicSecret").unwrap().issue(&spec, &context).await.unwrap();
        let lifetime = issued.lifetime.unwrap().expires.duration_since(start).as_secs();
        assert!((seconds / 2..seconds * 2).contains(&lifetime), "{path}: {lifetime}");
    }
}
