//! The ACRAccessToken generator against a mock, with all hosts routed in process.

use std::sync::Arc;

use coffer_providers::contract::{FailureKind, ProviderError};
use coffer_providers::registry;
use coffer_sim::mocks::acr::Acr;
use coffer_sim::mocks::azure::Azure;
use coffer_sim::mocks::{MockServer, Response};
use serde_json::{Value as Json, json};

use crate::world::{NAMESPACE, WithSpec as _, World, scope, shown, strings};

fn setup() -> (World, Arc<MockServer<Acr>>) {
    let (mut world, server) = (World::default(), Arc::new(MockServer::http(Acr::default())));
    for host in [Acr::HOST, Azure::LOGIN, "identity.test"] {
        let server = server.clone();
        world.network.route(host, move |request| server.handle(request));
    }
    server.mock().azure.federated_token = Some("account-token".to_owned());
    world.environment.files.insert("/token".to_owned(), "account-token".to_owned().into());
    world.environment.variables = strings(&[
        ("AZURE_POD_IDENTITY_AUTHORITY_HOST", "http://identity.test"),
        ("AZURE_CLIENT_ID", Azure::CLIENT_ID),
        ("AZURE_TENANT_ID", Azure::TENANT),
        ("AZURE_FEDERATED_TOKEN_FILE", "/token"),
    ]);
    (world, server)
}

fn spec(auth: Json) -> Json {
    json!({"registry": Acr::HOST, "tenantId": Azure::TENANT, "auth": auth})
}

fn principal(world: &World, secret: &str) -> Json {
    let secrets = json!({"clientId": world.secret("azure", "id", Azure::CLIENT_ID), "clientSecret": world.secret("azure", "secret", secret)});
    spec(json!({"servicePrincipal": {"secretRef": secrets}}))
}

async fn generate(world: &World, spec: &Json) -> Result<Json, ProviderError> {
    Ok(shown(&registry::generator("ACRAccessToken").unwrap().issue(spec, &world.context()).await?.data))
}

#[tokio::test]
async fn every_method_yields_a_refresh_token_or_a_scoped_token() {
    let (world, server) = setup();
    let annotations = [
        ("azure.workload.identity/client-id", Azure::CLIENT_ID),
        ("azure.workload.identity/tenant-id", Azure::TENANT),
    ];
    let account = world.service_account("puller", &annotations, "account-token");
    for mut spec in [
        principal(&world, Azure::CLIENT_SECRET),
        spec(json!({"managedIdentity": {}})),
        spec(json!({"managedIdentity": {"identityId": Azure::CLIENT_ID}})),
        spec(json!({"managedIdentity": {"identityId": Azure::RESOURCE_ID}})),
        spec(json!({"workloadIdentity": {}})),
        spec(json!({"workloadIdentity": {"serviceAccountRef": account}})),
    ] {
        let login = json!({"username": "00000000-0000-0000-0000-000000000000", "password": "acr-refresh-1"});
        assert_eq!(generate(&world, &spec).await.unwrap(), login, "{spec}");
        spec["scope"] = json!("repository:app:pull");
        assert_eq!(generate(&world, &spec).await.unwrap()["password"], "acr-access-1-repository:app:pull");
    }
    assert_eq!(server.unknown(), [""; 0]);
}

#[tokio::test]
async fn wrong_credentials_are_rejected() {
    let (world, _server) = setup();
    for spec in [principal(&world, "wrong"), spec(json!({"managedIdentity": {"identityId": "/other"}}))] {
        assert!(
            matches!(generate(&world, &spec).await, Err(ProviderError { kind: FailureKind::Auth, .. })),
            "{spec}"
        );
    }
}

#[tokio::test]
async fn faults_are_errors_without_secrets() {
    let (world, _server) = setup();
    let mut spec = principal(&world, Azure::CLIENT_SECRET);
    spec["scope"] = json!("repository:app:pull");
    generate(&world, &spec).await.unwrap();
    for position in 0..world.network.reset().len() {
        for (status, body) in
            [(200, "<html>canary"), (200, "{}"), (401, "canary"), (404, "canary"), (503, "canary")]
        {
            world.network.inject(position..usize::MAX, Ok(Response::new(status, body)));
            let error = generate(&world, &spec).await.unwrap_err();
            assert!(error != ProviderError::not_found() && !error.to_string().contains("canary"), "{error}");
        }
    }
    world
        .network
        .inject(1..2, Ok(Response::json(401, &json!({"errors": [{"message": "azure-access-token-0"}]}))));
    assert!(generate(&world, &spec).await.unwrap_err().to_string().ends_with("[redacted]"));
}

#[tokio::test]
async fn the_token_of_the_operator_goes_only_to_azure_registries() {
    let (world, _server) = setup();
    for method in ["managedIdentity", "workloadIdentity"] {
        for registry in ["other.test", "other.test/.azurecr.io", "example.azurecr.io@other.test"] {
            let spec = json!({"registry": registry, "auth": {method: {}}});
            assert!(
                matches!(generate(&world, &spec).await, Err(ProviderError { kind: FailureKind::Config, .. })),
                "{spec}"
            );
        }
    }
    assert!(world.network.reset().is_empty());
}

#[tokio::test]
async fn credentials_stay_in_their_namespace() {
    let (world, _server) = setup();
    let mut spec = principal(&world, Azure::CLIENT_SECRET);
    for field in ["clientId", "clientSecret"] {
        spec["auth"]["servicePrincipal"]["secretRef"][field]["namespace"] = json!(NAMESPACE);
    }
    generate(&world, &spec).await.unwrap();
    let context = world.context_for(scope(false, "other"));
    assert!(registry::generator("ACRAccessToken").unwrap().issue(&spec, &context).await.is_err());
}
