//! The BeyondtrustWorkloadCredentialsDynamicSecret generator against a mock API.

use coffer_providers::contract::{FailureKind, ProviderContext, ProviderError};
use coffer_providers::registry;
use coffer_sim::mocks::Response;
use serde_json::{Value as Json, json};

use crate::beyondtrust_workload::{Api, api};
use crate::subject::Subject as _;
use crate::world::{NAMESPACE, WithSpec as _, scope, shown};

fn spec(api: &Api, path: &str) -> Json {
    let mut spec = json!({"provider": api.spec()});
    spec["provider"]["folderPath"] = path.into();
    spec
}

async fn generate(spec: &Json, context: &ProviderContext) -> Result<Json, ProviderError> {
    let generator = registry::generator("BeyondtrustWorkloadCredentialsDynamicSecret").unwrap();
    Ok(shown(&generator.issue(spec, context).await?.data))
}

#[tokio::test]
async fn each_run_returns_a_new_lease() {
    let api = api();
    for lease in ["lease-1", "lease-2"] {
        let expected = json!({
            "accessKeyId": "key-id", "secretAccessKey": "access-key", "sessionToken": "session",
            "leaseId": lease, "expiration": "2100-01-01T00:00:00Z",
        });
        assert_eq!(generate(&spec(&api, "aws/deploy"), &api.0.context()).await.unwrap(), expected);
    }
    assert_eq!(api.1.unknown(), [""; 0]);
}

#[tokio::test]
async fn wrong_paths_and_keys_report_the_reason() {
    let api = api();
    for (path, reason) in [("aws/", "missing secret name"), ("aws/other", "404")] {
        assert!(
            generate(&spec(&api, path), &api.0.context()).await.unwrap_err().to_string().contains(reason)
        );
    }
    let spec = spec(&api, "aws/deploy");
    api.0.secret("workload", "token", "wrong");
    assert!(matches!(
        generate(&spec, &api.0.context()).await,
        Err(ProviderError { kind: FailureKind::Auth, .. })
    ));
}

#[tokio::test]
async fn faulty_responses_are_neither_retried_nor_quoted() {
    let api = api();
    for (status, body) in
        [(503, "canary"), (200, "<html>canary"), (201, r#"{"secret":{"leaseId":"canary"}}"#)]
    {
        api.0.network.inject(0..1, Ok(Response::new(status, body)));
        let error = generate(&spec(&api, "aws/deploy"), &api.0.context()).await.unwrap_err();
        assert!(!error.to_string().contains("canary"));
    }
    assert_eq!(api.1.mock().leases, 0);
}

#[tokio::test]
async fn the_key_of_another_namespace_is_not_read() {
    let api = api();
    let mut spec = spec(&api, "aws/deploy");
    spec["provider"]["auth"]["apikey"]["token"]["namespace"] = NAMESPACE.into();
    generate(&spec, &api.0.context_for(scope(false, "other"))).await.unwrap_err();
    assert!(api.1.requests().is_empty());
}
