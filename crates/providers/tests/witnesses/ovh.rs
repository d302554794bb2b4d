//! OVHcloud's Go SDK and Coffer, each against its own copy of the mock.

use std::process::Command;

use coffer_providers::contract::Find;
use coffer_sim::mocks::ovh::Ovh;
use coffer_sim::mocks::{Exchange, MockServer};
use coffer_sim::peers::{program, run};
use serde_json::json;

use crate::world::{World, push, push_ref, remote_ref};

#[tokio::test]
async fn the_sdk_and_coffer_send_the_same_requests() {
    let [witnessed, server] =
        [(); 2].map(|()| MockServer::http(Ovh { cas_required: true, ..Ovh::default() }));
    let output =
        run(Command::new(program("ovh-sdk")).env_clear().args([witnessed.url(), Ovh::ID, Ovh::TOKEN]));
    assert_eq!(
        output.stdout, "missing 17125377\nmap[value:old]\n[app/]\n[d b]\nmap[value:new]\n",
        "{}",
        output.stderr
    );

    let world = World::default();
    let auth = json!({"token": {"tokenSecretRef": world.secret("ovh", "token", Ovh::TOKEN)}});
    let spec = json!({"server": server.url(), "okmsid": Ovh::ID, "casRequired": true, "auth": auth});
    let (clients, remote) = (world.open("ovh", &spec).await.unwrap(), push_ref("app/d b", ""));
    clients.reader.validate().await.unwrap();
    push(&clients, &remote, b"old").await.unwrap();
    push(&clients, &remote, b"new").await.unwrap();
    let mut first = remote_ref(&remote.key, "");
    first.remote.version = "1".to_owned();
    clients.reader.get_secret(&first).await.unwrap();
    clients.reader.get_all_secrets(&Find::default()).await.unwrap();
    let writer = clients.writer.unwrap();
    assert_eq!(writer.exists(&remote).await, Ok(true));
    writer.delete(&remote).await.unwrap();

    let [expected, sent] = [witnessed, server].map(|server| {
        let describe = |Exchange { request, status, .. }| format!("{} {status}", request.summary());
        server.requests().into_iter().map(describe).collect::<Vec<_>>()
    });
    assert_eq!(sent, expected);
}
