//! ngrok's Python SDK and the provider share one mock.

use std::process::Command;

use coffer_sim::mocks::MockServer;
use coffer_sim::mocks::ngrok::Ngrok;
use coffer_sim::peers::{program, run};
use serde_json::json;

use crate::world::{World, push, push_ref};

#[tokio::test]
async fn the_sdk_and_the_provider_see_what_the_other_wrote() {
    let (world, server) = (World::default(), MockServer::http(Ngrok::default()));
    let auth = json!({"apiKey": {"secretRef": world.secret("ngrok", "key", Ngrok::API_KEY)}});
    let spec = json!({"apiUrl": server.url(), "vault": {"name": "shop"}, "auth": auth});
    let clients = world.open("ngrok", &spec).await.unwrap();
    push(&clients, &push_ref("pushed", ""), b"value").await.unwrap();
    let output = run(Command::new(program("ngrok-sdk"))
        .env_clear()
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../../peers/providers/test_ngrok.py"))
        .args([server.url(), Ngrok::API_KEY]));
    assert_eq!(output.code, 0, "{}", output.stderr);
    assert_eq!(server.mock().secrets[&("shop".to_owned(), "pushed".to_owned())]["value"], "updated");
    for (name, exists) in [("created", true), ("deleted", false)] {
        assert_eq!(clients.writer.as_ref().unwrap().exists(&push_ref(name, "")).await, Ok(exists), "{name}");
    }
    assert_eq!(server.unknown(), [""; 0]);
}
