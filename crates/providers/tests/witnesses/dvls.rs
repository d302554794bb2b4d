//! Devolutions' Go SDK and Coffer, each against its own copy of the mock.

use std::collections::BTreeSet;
use std::process::Command;

use coffer_sim::mocks::dvls::Dvls;
use coffer_sim::mocks::{Exchange, MockServer};
use coffer_sim::peers::{program, run};
use serde_json::json;

use crate::world::{World, push, push_ref, read};

#[tokio::test]
async fn the_sdk_and_coffer_send_the_same_requests() {
    let [witnessed, server] = [(); 2].map(|()| {
        let mut mock = Dvls::default();
        mock.add("eu", "db", "Default", &json!({"username": "ada", "password": "old"}));
        MockServer::http(mock)
    });
    let output =
        run(Command::new(program("dvls-sdk")).env_clear().args([witnessed.url(), Dvls::KEY, Dvls::SECRET]));
    assert_eq!(output.stdout, "ada new\nmissing true\n", "{}", output.stderr);

    let world = World::default();
    let app = json!({"appId": world.secret("app", "id", Dvls::KEY), "appSecret": world.secret("app", "secret", Dvls::SECRET)});
    let spec =
        json!({"serverUrl": server.url(), "insecure": true, "vault": "shop", "auth": {"secretRef": app}});
    let (clients, remote) = (world.open("dvls", &spec).await.unwrap(), push_ref("eu/db", ""));
    push(&clients, &remote, b"new").await.unwrap();
    assert_eq!(read(&clients, "eu/db", "").await.unwrap(), "new");

    let [expected, sent] = [witnessed, server].map(|server| {
        let describe = |Exchange { request, .. }| request.summary();
        // Coffer deletes no entry.
        server
            .requests()
            .into_iter()
            .filter(|exchange| exchange.request.method != "DELETE")
            .map(describe)
            .collect::<BTreeSet<_>>()
    });
    assert_eq!(sent, expected);
}
