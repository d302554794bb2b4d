//! python-gitlab and the generator use the same mock.

use std::collections::BTreeSet;
use std::process::Command;

use coffer_providers::contract::OpenSessions;
use coffer_providers::registry;
use coffer_sim::mocks::MockServer;
use coffer_sim::mocks::gitlab::GitLab;
use coffer_sim::mocks::gitlab_deploy_token::DeployTokens;
use coffer_sim::peers::{program, run};
use serde_json::json;

use crate::world::{WithSpec as _, World};

#[tokio::test]
async fn the_generator_sends_the_same_requests_as_the_sdk() {
    let [theirs, ours] = [(); 2].map(|()| MockServer::http(DeployTokens::default()));
    let output = run(Command::new(program("gitlab-sdk"))
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../../peers/providers/test_gitlab_deploy_token.py"))
        .args([theirs.url(), GitLab::TOKEN])
        .env_clear());
    assert_eq!(output.code, 0, "{}", output.stderr);

    let (world, generator) = (World::default(), registry::generator("GitlabDeployToken").unwrap());
    for (field, id) in [("projectID", "acme/shop"), ("groupID", "10")] {
        let spec = json!({
            "url": ours.url(), field: id, "auth": {"token": {"secretRef": world.secret("gitlab", "token", GitLab::TOKEN)}},
            "name": "pull", "scopes": ["read_registry"], "username": "robot", "expiresAt": "2099-01-01T00:00:00Z",
        });
        let state = generator.issue(&spec, &world.context()).await.unwrap().state.unwrap();
        generator
            .parse(&spec)
            .unwrap()
            .capabilities()
            .revoke
            .unwrap()
            .revoke(&state, OpenSessions::Keep, &world.context())
            .await
            .unwrap();
    }
    let [theirs, ours] = [theirs, ours].map(|server| {
        server.requests().iter().map(|exchange| exchange.request.summary()).collect::<BTreeSet<_>>()
    });
    assert_eq!(ours, theirs);
}
