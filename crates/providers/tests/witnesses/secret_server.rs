//! Delinea's Go SDK and Coffer, each against its own copy of the mock.

use std::collections::BTreeSet;
use std::process::Command;

use coffer_providers::contract::{Push, SecretMap, SourceSecret};
use coffer_sim::mocks::secret_server::SecretServer;
use coffer_sim::mocks::{Exchange, MockServer};
use coffer_sim::peers::{program, run};
use serde_json::json;

use crate::world::{World, push_ref, read};

#[tokio::test]
async fn the_sdk_and_coffer_send_the_same_requests() {
    let [witnessed, server] = [(); 2].map(|()| MockServer::http(SecretServer::default()));
    let output = run(Command::new(program("secretserver-sdk"))
        .env_clear()
        .args([witnessed.url(), SecretServer::TOKEN]));
    assert_eq!(output.stdout, "found 0\nnew true\nnew false\n", "{}", output.stderr);

    let world = World::default();
    let spec = json!({"serverURL": server.url(), "token": {"value": SecretServer::TOKEN}});
    let clients = world.open("secretserver", &spec).await.unwrap();
    let writer = clients.writer.as_ref().unwrap();
    let metadata = json!({
        "apiVersion": "kubernetes.external-secrets.io/v1alpha1", "kind": "PushSecretMetadata",
        "spec": {"folderId": 4, "secretTemplateId": 6},
    });
    for (property, value) in [("password", "old"), ("password", "new"), ("key-file", "pem"), ("key-file", "")]
    {
        let data = SecretMap::from([("value".to_owned(), value.to_owned().into())]);
        let (secret, remote) =
            (SourceSecret { data, ..SourceSecret::default() }, push_ref("/4/db", property));
        let push = Push { secret: &secret, secret_key: "value", remote: &remote, metadata: Some(&metadata) };
        writer.push(&push).await.unwrap();
    }
    assert_eq!(read(&clients, "db", "password").await.unwrap(), "new");
    writer.delete(&push_ref("1", "password")).await.unwrap();

    let [expected, sent] = [witnessed, server].map(|server| {
        assert_eq!(server.unknown(), [""; 0]);
        assert!(server.mock().secrets.is_empty());
        let describe = |Exchange { request, .. }| match request.header("content-type").split_once("boundary=")
        {
            Some((_, boundary)) => request.summary().replace(boundary, "BOUNDARY"),
            // The SDK's program leaves the site at 0, which a real server rejects.
            None => request.summary().replace(r#""SiteID":0"#, r#""SiteID":1"#),
        };
        server.requests().into_iter().map(describe).collect::<BTreeSet<_>>()
    });
    assert_eq!(sent, expected);
}
