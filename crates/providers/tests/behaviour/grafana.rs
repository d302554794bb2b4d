//! The Grafana generator against a mock API.

use std::sync::Arc;

use coffer_providers::contract::{FailureKind, GeneratorKind, OpenSessions, ProviderError};
use coffer_providers::registry;
use coffer_sim::mocks::grafana::Grafana;
use coffer_sim::mocks::{Mock as _, MockServer, Response};
use serde_json::{Value as Json, json};

use crate::world::{WithSpec as _, World, scope, shown};

fn setup(accounts: &[&str]) -> (World, MockServer<Grafana>, Json) {
    let (world, server) = (World::default(), MockServer::http(Grafana::with_accounts(accounts)));
    let spec = json!({
        "url": format!("{}/grafana/", server.url()), "auth": {"token": world.secret("grafana", "token", Grafana::TOKEN)},
        "serviceAccount": {"name": "ci", "role": "Editor", "secondsToLive": 60},
    });
    (world, server, spec)
}

fn generator() -> GeneratorKind {
    registry::generator("Grafana").unwrap()
}

#[tokio::test]
async fn creates_the_account_once_and_deletes_only_the_released_token() {
    let (world, server, mut spec) = setup(&[]);
    let first = generator().issue(&spec, &world.context()).await.unwrap();
    assert_eq!(shown(&first.data), json!({"login": "sa-1-ci", "token": "glsa_ci_0"}));
    let state = first.state.unwrap();
    assert_eq!(state, json!({"serviceAccount": {"id": 1, "login": "sa-1-ci", "tokenID": 1}}));

    let password = world.secret("grafana", "password", Grafana::PASSWORD);
    spec["auth"] = json!({"basic": {"username": "admin", "password": password}});
    let second = generator().issue(&spec, &world.context()).await.unwrap().state.unwrap();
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
    assert_eq!(server.mock().state(), json!({"ci": "Editor"}));
    assert_eq!(server.mock().tokens.len(), 1);
    assert_eq!(server.mock().tokens[&(1, 2)]["secondsToLive"], 60);
    server.mock().accounts.clear();
    generator()
        .parse(&spec)
        .unwrap()
        .capabilities()
        .revoke
        .unwrap()
        .revoke(&second, OpenSessions::Keep, &world.context())
        .await
        .unwrap();
    assert_eq!(server.unknown(), [""; 0]);
}

#[tokio::test]
async fn finds_the_exact_name_on_a_later_page() {
    let (world, _server, spec) = setup(&["ci-1", "ci-2", "ci-3", "ci"]);
    let state = generator().issue(&spec, &world.context()).await.unwrap().state.unwrap();
    assert_eq!(state["serviceAccount"]["id"], 4);
}

#[tokio::test]
async fn faulty_responses_fail_without_a_token_or_a_leak() {
    let echo = json!({"message": format!("bad {}", Grafana::TOKEN)}).to_string();
    let state = json!({"serviceAccount": {"id": 1, "login": "sa-1-ci", "tokenID": 1}});
    let (world, server, spec) = setup(&[]);
    for (status, body) in [(503, "canary"), (404, "<html>canary"), (200, r#"{"key":"canary"}"#), (401, &echo)]
    {
        for position in 0..3 {
            server.mock().accounts.clear();
            world.network.inject(position..usize::MAX, Ok(Response::new(status, body)));
            let create = generator().issue(&spec, &world.context()).await.err().unwrap();
            let cleanup = generator()
                .parse(&spec)
                .unwrap()
                .capabilities()
                .revoke
                .unwrap()
                .revoke(&state, OpenSessions::Keep, &world.context())
                .await
                .unwrap_err();
            let messages = format!("{create} {cleanup}");
            assert!(!messages.contains("canary") && !messages.contains(Grafana::TOKEN), "{messages}");
        }
    }
    assert!(server.mock().tokens.is_empty());
}

#[tokio::test]
async fn needs_valid_credentials_of_its_own_namespace() {
    let (world, server, mut spec) = setup(&[]);
    assert!(generator().issue(&spec, &world.context_for(scope(false, "other"))).await.is_err());
    world.secret("grafana", "token", "wrong");
    assert!(matches!(
        generator().issue(&spec, &world.context()).await,
        Err(ProviderError { kind: FailureKind::Auth, .. })
    ));
    spec["auth"] = json!({});
    assert!(matches!(
        generator().issue(&spec, &world.context()).await,
        Err(ProviderError { kind: FailureKind::Config, .. })
    ));
    assert_eq!(server.requests().len(), 1);
}

#[tokio::test]
async fn a_token_whose_response_is_lost_is_deleted() {
    let (world, server, mut spec) = setup(&["ci"]);
    generator().issue(&spec, &world.context()).await.unwrap();
    spec["url"] = "https://grafana.test/grafana".into();
    let server = Arc::new(server);
    for lost in [Response::new(504, ""), Response::new(200, r#"{"id": 2, "ke"#)] {
        let routed = server.clone();
        world.network.route("grafana.test", move |request| {
            let (is_post, response) = (request.method() == "POST", routed.handle(request));
            if is_post { lost.clone() } else { response }
        });
        assert!(matches!(
            generator().issue(&spec, &world.context()).await,
            Err(ProviderError { kind: FailureKind::Retryable, .. })
        ));
        assert_eq!(Vec::from_iter(server.mock().tokens.keys().copied()), [(1, 1)]);
    }
    world.network.inject(2..usize::MAX, Ok(Response::new(504, "")));
    let error = generator().issue(&spec, &world.context()).await.err().unwrap().to_string();
    let name = server.mock().tokens[&(1, 4)]["name"].as_str().unwrap().to_owned();
    assert!(error.starts_with(&format!("the token {name} may remain in Grafana")), "{error}");
    assert_eq!(server.unknown(), [""; 0]);
}

#[tokio::test]
async fn cleanup_needs_grafanas_confirmation() {
    let (world, _server, spec) = setup(&[]);
    let state = generator().issue(&spec, &world.context()).await.unwrap().state.unwrap();
    world.network.inject(0..1, Ok(Response::json(200, &json!({"message": "Please sign in"}))));
    generator()
        .parse(&spec)
        .unwrap()
        .capabilities()
        .revoke
        .unwrap()
        .revoke(&state, OpenSessions::Keep, &world.context())
        .await
        .unwrap_err();
}

#[tokio::test]
async fn the_query_and_fragment_of_the_url_are_ignored() {
    let (world, server, mut spec) = setup(&[]);
    for suffix in ["/?orgId=1", "#home"] {
        spec["url"] = format!("{}/grafana{suffix}", server.url()).into();
        generator().issue(&spec, &world.context()).await.unwrap();
    }
    assert_eq!(server.mock().tokens.len(), 2);
}
