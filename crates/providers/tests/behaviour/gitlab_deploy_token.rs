//! The GitlabDeployToken generator against a mock API.

use coffer_providers::contract::{FailureKind, GeneratorKind, OpenSessions, ProviderError};
use coffer_providers::registry;
use coffer_sim::mocks::gitlab::GitLab;
use coffer_sim::mocks::gitlab_deploy_token::DeployTokens;
use coffer_sim::mocks::{Mock as _, MockServer, Response};
use serde_json::{Value as Json, json};

use crate::world::{NAMESPACE, WithSpec as _, World, scope, shown};

fn setup() -> (World, MockServer<DeployTokens>, Json) {
    let (world, server) = (World::default(), MockServer::http(DeployTokens::default()));
    let auth = json!({"token": {"secretRef": world.secret("gitlab", "token", GitLab::TOKEN)}});
    let spec = json!({"url": server.url(), "projectID": "acme/shop", "name": "pull", "scopes": ["read_registry"], "auth": auth});
    (world, server, spec)
}

fn generator() -> GeneratorKind {
    registry::generator("GitlabDeployToken").unwrap()
}

#[tokio::test]
async fn revokes_a_token_where_it_was_created() {
    let (world, server, mut spec) = setup();
    let first = generator().issue(&spec, &world.context()).await.unwrap();
    assert_eq!(shown(&first.data), json!({"username": "gitlab+deploy-token-1", "token": "gldt-deploy-1"}));
    let state = first.state.unwrap();
    assert_eq!(state, json!({"url": server.url(), "projectID": "acme/shop", "tokenID": 1}));

    (spec["projectID"], spec["groupID"]) = (json!(""), json!("10"));
    (spec["username"], spec["expiresAt"]) = (json!("robot"), json!("2099-01-01T02:00:00.5+02:00"));
    let second = generator().issue(&spec, &world.context()).await.unwrap();
    assert_eq!(shown(&second.data)["username"], "robot");
    for state in [&state, &state, &Json::Null] {
        generator()
            .parse(&spec)
            .unwrap()
            .capabilities()
            .revoke
            .unwrap()
            .revoke(state, OpenSessions::Keep, &world.context())
            .await
            .unwrap();
    }
    let kept = json!({"name": "pull", "scopes": ["read_registry"], "username": "robot", "expires_at": "2099-01-01T00:00:00Z"});
    assert_eq!(server.mock().state(), json!({"groups/10/2": kept}));
    assert_eq!(server.unknown(), [""; 0]);
}

#[tokio::test]
async fn faulty_responses_fail_without_a_second_token_or_a_leak() {
    let (world, _server, spec) = setup();
    let state = generator().issue(&spec, &world.context()).await.unwrap().state.unwrap();
    let echo = json!({"message": format!("bad {}", GitLab::TOKEN)}).to_string();
    for (status, body) in
        [(503, "canary"), (404, "<html>canary"), (200, r#"{"token":"canary"}"#), (401, &echo)]
    {
        world.network.inject(0..usize::MAX, Ok(Response::new(status, body)));
        let cleanup = generator()
            .parse(&spec)
            .unwrap()
            .capabilities()
            .revoke
            .unwrap()
            .revoke(&state, OpenSessions::Keep, &world.context())
            .await
            .unwrap_err();
        world.network.inject(0..usize::MAX, Ok(Response::new(status, body)));
        let create = generator().issue(&spec, &world.context()).await.err().unwrap();
        assert_eq!(world.network.reset().len(), 1);
        let messages = format!("{create} {cleanup}");
        assert!(!messages.contains("canary") && !messages.contains(GitLab::TOKEN), "{messages}");
    }
}

#[tokio::test]
async fn needs_one_owner_and_a_valid_token_of_its_own_namespace() {
    let (world, server, mut spec) = setup();
    spec["auth"]["token"]["secretRef"]["namespace"] = NAMESPACE.into();
    assert!(generator().issue(&spec, &world.context_for(scope(false, "other"))).await.is_err());
    world.secret("gitlab", "token", "wrong");
    assert!(matches!(
        generator().issue(&spec, &world.context()).await,
        Err(ProviderError { kind: FailureKind::Auth, .. })
    ));
    spec["groupID"] = "10".into();
    assert!(matches!(
        generator().issue(&spec, &world.context()).await,
        Err(ProviderError { kind: FailureKind::Config, .. })
    ));
    assert_eq!(server.requests().len(), 1);
}
