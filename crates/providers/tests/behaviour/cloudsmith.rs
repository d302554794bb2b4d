//! The CloudsmithAccessToken generator against a mock API.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_providers::contract::{FailureKind, ProviderContext, ProviderError};
use coffer_providers::registry;
use coffer_sim::mocks::cloudsmith::Cloudsmith;
use coffer_sim::mocks::quay::trusted_token;
use coffer_sim::mocks::{MockServer, Response};
use serde_json::{Value as Json, json};

use crate::world::{NAMESPACE, WithSpec as _, World, scope, shown};

fn setup() -> (World, MockServer<Cloudsmith>, Json) {
    let (world, server) = (World::default(), MockServer::http(Cloudsmith));
    world.service_account("app", &[], &trusted_token());
    let spec = json!({
        "apiUrl": format!("{}/", server.url()), "orgSlug": "acme", "serviceSlug": "pull",
        "serviceAccountRef": {"name": "app", "namespace": NAMESPACE, "audiences": ["registry"]},
    });
    (world, server, spec)
}

async fn generate(spec: &Json, context: ProviderContext) -> Result<Json, ProviderError> {
    Ok(shown(&registry::generator("CloudsmithAccessToken").unwrap().issue(spec, &context).await?.data))
}

#[tokio::test]
async fn exchanges_a_service_account_token_for_a_registry_login() {
    let (world, _server, spec) = setup();
    let auth = BASE64_STANDARD.encode(format!("token:{}", Cloudsmith::token()));
    assert_eq!(
        generate(&spec, world.context()).await.unwrap(),
        json!({"auth": auth, "expiry": "4000000000"})
    );
    assert_eq!(*world.cluster.token_requests.lock(), [(vec!["registry".to_owned()], 3600)]);
}

#[tokio::test]
async fn needs_a_known_organization_and_a_trusted_account_of_its_own_namespace() {
    let (world, server, mut spec) = setup();
    assert!(generate(&spec, world.context_for(scope(false, "other"))).await.is_err());
    spec["serviceSlug"] = "other".into();
    assert!(matches!(
        generate(&spec, world.context()).await,
        Err(ProviderError { kind: FailureKind::Auth, .. })
    ));
    spec["orgSlug"] = "acme/?".into();
    assert!(matches!(
        generate(&spec, world.context()).await,
        Err(ProviderError { kind: FailureKind::Retryable, .. })
    ));
    let paths: Vec<_> = server.requests().into_iter().map(|exchange| exchange.request.path).collect();
    assert_eq!(paths, ["/openid/acme/", "/openid/acme%2F%3F/"]);
}

#[tokio::test]
async fn faulty_responses_fail_without_a_leak() {
    let (world, _server, spec) = setup();
    for (status, body) in
        [(503, "canary"), (201, "canary"), (201, r#"{"token":"canary"}"#), (401, &trusted_token())]
    {
        world.network.inject(0..usize::MAX, Ok(Response::new(status, body)));
        let message = generate(&spec, world.context()).await.unwrap_err().to_string();
        assert!(!message.contains("canary") && !message.contains("e30."), "{message}");
    }
}
