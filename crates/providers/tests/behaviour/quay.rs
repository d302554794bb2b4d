//! The QuayAccessToken generator against a mock API.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_providers::contract::{FailureKind, ProviderContext, ProviderError};
use coffer_providers::registry;
use coffer_sim::mocks::quay::{Quay, trusted_token, unsigned_jwt};
use coffer_sim::mocks::{MockServer, Response};
use serde_json::{Value as Json, json};

use crate::world::{NAMESPACE, WithSpec as _, World, scope, shown};

fn setup() -> (World, Json) {
    let (world, server) = (World::default(), MockServer::http(Quay::default()));
    world.network.route("quay.io", move |request| server.handle(request));
    world.service_account("app", &[], &trusted_token());
    let account = json!({"name": "app", "namespace": NAMESPACE, "audiences": ["registry"]});
    (world, json!({"robotAccount": Quay::ROBOT, "serviceAccountRef": account}))
}

async fn generate(spec: &Json, context: ProviderContext) -> Result<Json, ProviderError> {
    Ok(shown(&registry::generator("QuayAccessToken").unwrap().issue(spec, &context).await?.data))
}

#[tokio::test]
async fn exchanges_a_service_account_token_for_a_registry_login() {
    let (world, mut spec) = setup();
    let auth = BASE64_STANDARD.encode(format!("acme+pull:{}", Quay::default().token()));
    for url in ["", "quay.io", "https://quay.io"] {
        spec["url"] = url.into();
        let data = generate(&spec, world.context()).await.unwrap();
        assert_eq!(data, json!({"registry": "quay.io", "auth": auth, "expiry": "4000000000"}));
    }
    assert_eq!(world.cluster.token_requests.lock()[0], (vec!["registry".to_owned()], 3600));
}

#[tokio::test]
async fn needs_https_and_a_trusted_account_of_its_own_namespace() {
    let (world, mut spec) = setup();
    assert!(generate(&spec, world.context_for(scope(false, "other"))).await.is_err());
    spec["robotAccount"] = "acme+other".into();
    assert!(matches!(
        generate(&spec, world.context()).await,
        Err(ProviderError { kind: FailureKind::Auth, .. })
    ));
    spec["url"] = "http://quay.io".into();
    assert!(matches!(
        generate(&spec, world.context()).await,
        Err(ProviderError { kind: FailureKind::Config, .. })
    ));
    assert_eq!(world.network.reset().len(), 1);
}

#[tokio::test]
async fn faulty_responses_fail_without_a_leak() {
    let (world, spec) = setup();
    let endless = json!({"token": unsigned_jwt(&json!({}))}).to_string();
    for (status, body) in
        [(503, "canary"), (200, "<html>canary"), (200, r#"{"token":"canary"}"#), (200, &endless)]
    {
        world.network.inject(0..usize::MAX, Ok(Response::new(status, body)));
        let message = generate(&spec, world.context()).await.unwrap_err().to_string();
        assert!(!message.contains("canary") && !message.contains("e30."), "{message}");
    }
}
