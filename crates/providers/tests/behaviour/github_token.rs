//! The GithubAccessToken generator against a mock API.

use coffer_providers::contract::{ProviderContext, ProviderError};
use coffer_providers::registry;
use coffer_sim::mocks::github_token::GitHubTokens;
use coffer_sim::mocks::{MockServer, Response, SigningKey};
use serde_json::{Value as Json, json};

use crate::world::{NAMESPACE, WithSpec as _, World, scope, shown};

fn setup() -> (World, MockServer<GitHubTokens>, Json) {
    let (world, server) = (World::default(), MockServer::http(GitHubTokens::default()));
    let key = world.secret("app", "key", &SigningKey::shared().private_pem);
    let spec = json!({"url": server.url(), "appID": "11", "installID": "22", "auth": {"privateKey": {"secretRef": key}}});
    (world, server, spec)
}

async fn generate(spec: &Json, context: &ProviderContext) -> Result<Json, ProviderError> {
    Ok(shown(&registry::generator("GithubAccessToken").unwrap().issue(spec, context).await?.data))
}

#[tokio::test]
async fn requests_a_token_with_the_given_limits() {
    let (world, server, mut spec) = setup();
    let full = generate(&spec, &world.context()).await.unwrap();
    assert!(full["token"].as_str().unwrap().starts_with("ghs_"));
    (spec["repositories"], spec["permissions"]) = (json!(["shop"]), json!({"contents": "read"}));
    assert_ne!(generate(&spec, &world.context()).await.unwrap(), full);
    let bodies: Vec<Json> = server.requests().iter().map(|exchange| exchange.request.json()).collect();
    assert_eq!(bodies, [Json::Null, json!({"repositories": ["shop"], "permissions": {"contents": "read"}})]);
    assert_eq!(server.unknown(), [""; 0]);
}

#[tokio::test]
async fn rejected_requests_report_the_reason() {
    for (field, value, status) in [
        ("appID", json!("12"), "401"),
        ("installID", json!("22/access_tokens?"), "404"),
        ("repositories", json!(["hidden"]), "422"),
    ] {
        let (world, _server, mut spec) = setup();
        spec[field] = value;
        let error = generate(&spec, &world.context()).await.unwrap_err().to_string();
        assert!(error.contains(&format!("access_tokens: {status}")), "{error}");
    }
}

#[tokio::test]
async fn faulty_responses_are_errors_that_quote_nothing() {
    let (world, _server, spec) = setup();
    for (status, body) in
        [(503, "canary"), (200, "<html>canary"), (201, r#"{"token":["canary"]}"#), (201, "{}")]
    {
        world.network.inject(0..1, Ok(Response::new(status, body)));
        assert!(!generate(&spec, &world.context()).await.unwrap_err().to_string().contains("canary"));
    }
}

#[tokio::test]
async fn the_key_of_another_namespace_is_not_read() {
    let (world, server, mut spec) = setup();
    spec["auth"]["privateKey"]["secretRef"]["namespace"] = NAMESPACE.into();
    generate(&spec, &world.context_for(scope(false, "other"))).await.unwrap_err();
    assert!(server.requests().is_empty());
}

#[tokio::test]
async fn the_ids_can_come_from_a_secret_and_reach_no_error() {
    let (world, _server, mut spec) = setup();
    spec["appIDRef"] = world.secret("app", "id", "11\n");
    spec["installIDRef"] = world.secret("app", "installation", "22\n");
    assert!(generate(&spec, &world.context()).await.unwrap_err().message.contains("exactly one of appID"));
    (spec["appID"], spec["installID"]) = (json!(""), json!(""));
    assert!(generate(&spec, &world.context()).await.unwrap()["token"].is_string());
    world.secret("app", "installation", "canary");
    assert!(!generate(&spec, &world.context()).await.unwrap_err().message.contains("canary"));
}
