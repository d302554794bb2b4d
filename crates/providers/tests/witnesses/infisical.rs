//! Infisical's Python SDK and the provider share one mock.

use std::process::Command;

use coffer_sim::mocks::MockServer;
use coffer_sim::mocks::infisical::{AWS_KEY, Infisical};
use coffer_sim::peers::{program, run};
use serde_json::json;

use crate::world::{World, push, push_ref, read};

#[tokio::test]
async fn the_sdk_and_the_provider_read_what_the_other_wrote() {
    let (world, server) = (World::default(), MockServer::http(Infisical::default()));
    let (id, secret) =
        (world.secret("login", "id", Infisical::IDENTITY), world.secret("login", "secret", Infisical::PROOF));
    let spec = json!({
        "hostAPI": server.url(),
        "auth": {"universalAuthCredentials": {"clientId": id, "clientSecret": secret}},
        "secretsScope": {"projectSlug": "shop", "environmentSlug": "prod"},
    });
    let clients = world.open("infisical", &spec).await.unwrap();
    push(&clients, &push_ref("FROM_COFFER", ""), b"pushed").await.unwrap();
    let output = run(Command::new(program("infisical-sdk"))
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../../peers/providers/test_infisical.py"))
        .args([server.url(), Infisical::IDENTITY, Infisical::PROOF])
        .env_clear()
        .envs([("AWS_ACCESS_KEY_ID", AWS_KEY.0), ("AWS_SECRET_ACCESS_KEY", AWS_KEY.1)])
        .envs([("AWS_REGION", "eu-west-1"), ("AWS_EC2_METADATA_DISABLED", "true")]));
    assert_eq!(output.code, 0, "{}", output.stderr);
    assert_eq!(read(&clients, "FROM_SDK", "").await.unwrap(), "second");
    assert_eq!(server.unknown(), [""; 0]);
}
