//! The GCRAccessToken generator against a mock, with all hosts routed in process.

use std::sync::Arc;

use coffer_providers::contract::ProviderError;
use coffer_providers::registry;
use coffer_sim::mocks::google::Google;
use coffer_sim::mocks::{MockServer, Response, SigningKey};
use coffer_types::time::Clock as _;
use serde_json::{Value as Json, json};

use crate::world::{NAMESPACE, WithSpec as _, World, scope, shown, strings};

fn setup() -> World {
    let public_key = SigningKey::shared().public_der.clone();
    let google = Google { public_key, subject_token: "subject".to_owned(), ..Google::default() };
    let (mut world, server) = (World::default(), Arc::new(MockServer::http(google)));
    for host in
        ["oauth2.googleapis.com", "securetoken.googleapis.com", "sts.googleapis.com", Google::METADATA]
    {
        let server = server.clone();
        world.network.route(host, move |request| server.handle(request));
    }
    world.environment.variables = strings(&[("GCE_METADATA_HOST", Google::METADATA)]);
    world
}

fn spec(auth: Json) -> Json {
    json!({"projectID": Google::PROJECT, "auth": auth})
}

fn with_key(world: &World, email: &str) -> Json {
    let file = json!({"type": "service_account", "client_email": email, "private_key": SigningKey::shared().private_pem});
    spec(
        json!({"secretRef": {"secretAccessKeySecretRef": world.secret("google", "key.json", file.to_string())}}),
    )
}

async fn generate(world: &World, spec: &Json) -> Result<Json, ProviderError> {
    Ok(shown(&registry::generator("GCRAccessToken").unwrap().issue(spec, &world.context()).await?.data))
}

#[tokio::test]
async fn every_method_yields_a_token_and_its_expiry() {
    let world = setup();
    let account = world.service_account("puller", &[], "subject");
    let gke = json!({"serviceAccountRef": account, "clusterLocation": "europe-west1", "clusterName": "main"});
    let federation = json!({"serviceAccountRef": account, "audience": Google::AUDIENCE});
    for (method, spec) in [
        ("key", with_key(&world, Google::EMAIL)),
        ("binding", spec(json!({"workloadIdentity": gke}))),
        ("federated", spec(json!({"workloadIdentityFederation": federation}))),
        ("instance", spec(json!({}))),
    ] {
        let login = generate(&world, &spec).await.unwrap();
        assert_eq!(login["username"], "oauth2accesstoken");
        assert_eq!(login["password"], format!("google-token-{method}"));
        let remaining =
            login["expiry"].as_str().unwrap().parse::<i64>().unwrap() - world.clock.now().as_second();
        assert!((3400..3600).contains(&remaining), "{method}: {remaining}");
    }
}

#[tokio::test]
async fn a_rejected_key_and_faults_are_errors_without_secrets() {
    let world = setup();
    let error = generate(&world, &with_key(&world, "other")).await.unwrap_err().to_string();
    assert!(error.contains("invalid_grant"), "{error}");
    let spec = with_key(&world, Google::EMAIL);
    world.network.reset();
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
}

#[tokio::test]
async fn credentials_stay_in_their_namespace() {
    let world = setup();
    let mut spec = with_key(&world, Google::EMAIL);
    spec["auth"]["secretRef"]["secretAccessKeySecretRef"]["namespace"] = json!(NAMESPACE);
    generate(&world, &spec).await.unwrap();
    let context = world.context_for(scope(false, "other"));
    assert!(registry::generator("GCRAccessToken").unwrap().issue(&spec, &context).await.is_err());
}
