//! Cloudsmith's CLI and the generator use the same mock.

use std::process::Command;

use coffer_providers::registry;
use coffer_sim::mocks::MockServer;
use coffer_sim::mocks::cloudsmith::Cloudsmith;
use coffer_sim::mocks::quay::trusted_token;
use coffer_sim::peers::{program, run};
use serde_json::json;

use crate::world::{WithSpec as _, World};

#[tokio::test]
async fn the_generator_sends_the_same_request_as_the_cli() {
    let server = MockServer::http(Cloudsmith);
    let output = run(Command::new(program("cloudsmith-sdk"))
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../../peers/providers/test_cloudsmith.py"))
        .args([server.url(), &trusted_token(), &Cloudsmith::token()])
        .env_clear());
    assert_eq!(output.code, 0, "{}", output.stderr);

    let world = World::default();
    let account = world.service_account("app", &[], &trusted_token());
    let spec = json!({"apiUrl": server.url(), "orgSlug": "acme", "serviceSlug": "pull", "serviceAccountRef": account});
    registry::generator("CloudsmithAccessToken").unwrap().issue(&spec, &world.context()).await.unwrap();
    let requests: Vec<_> = server.requests().iter().map(|exchange| exchange.request.summary()).collect();
    assert_eq!(requests.len(), 2);
    assert_eq!(requests[0], requests[1]);
}
