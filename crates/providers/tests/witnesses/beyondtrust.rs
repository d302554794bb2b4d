//! BeyondTrust's Go SDK and Coffer, each against its own copy of the mock.

use std::collections::BTreeSet;
use std::process::Command;
use std::sync::Arc;

use coffer_providers::contract::{Push, SecretMap, SourceSecret};
use coffer_sim::mocks::beyondtrust::BeyondTrust;
use coffer_sim::mocks::{Exchange, MockServer};
use coffer_sim::peers::{program, run};
use serde_json::json;

use crate::world::{World, push_ref, read};

#[tokio::test]
async fn the_sdk_and_coffer_send_the_same_requests() {
    for version in ["3.0", "3.1", "3.2"] {
        let [witnessed, server] = [(); 2].map(|()| Arc::new(MockServer::http(BeyondTrust::default())));
        let mut metadata = json!({
            "folder_name": "apps", "username": "u", "file_name": "f", "notes": "n", "owner_type": "User", "group_id": 1,
            "owners": [{"owner_id": 9, "owner": "bo", "group_id": 2, "user_id": 9, "email": "bo@example.com"}],
            "urls": [{"url": "https://example.com", "id": "454", "credential_id": BeyondTrust::ID}],
        });
        let (url, key) = (format!("{}{}", witnessed.url(), BeyondTrust::PATH), BeyondTrust::api_key());
        let output = run(Command::new(program("beyondtrust-sdk")).env_clear().args([
            url,
            key.clone(),
            version.to_owned(),
            metadata.to_string(),
        ]));
        assert_eq!(output.stdout, "credential pushed\ntext pushed\nfile pushed\n", "{}", output.stderr);

        let (world, routed) = (World::default(), server.clone());
        world.network.route("safe.test", move |request| routed.handle(request));
        let url = format!("https://safe.test{}", BeyondTrust::PATH);
        let spec = json!({
            "auth": {"apiKey": {"value": key}},
            "server": {"apiUrl": url, "verifyCA": true, "retrievalType": "SECRET", "apiVersion": version},
        });
        let clients = world.open("beyondtrust", &spec).await.unwrap();
        let writer = clients.writer.as_ref().unwrap();
        let data = SecretMap::from([("value".to_owned(), b"pushed".to_vec().into())]);
        let secret = SourceSecret { data, ..SourceSecret::default() };
        for kind in ["credential", "text", "file"] {
            (metadata["secret_type"], metadata["title"]) = (kind.into(), kind.into());
            let remote = push_ref(kind, "");
            let push =
                Push { secret: &secret, secret_key: "value", remote: &remote, metadata: Some(&metadata) };
            writer.push(&push).await.unwrap();
            assert_eq!(writer.exists(&remote).await, Ok(true));
            assert_eq!(read(&clients, &format!("apps/{kind}"), "").await.unwrap(), "pushed");
        }

        let [expected, sent] = [witnessed, server].map(|server| {
            let describe = |Exchange { request, .. }| request.line().replace(&request.host, "");
            let lines: BTreeSet<_> = server.requests().into_iter().map(describe).collect();
            (lines, server.mock().created.clone())
        });
        assert_eq!(sent, expected, "{version}");
    }
}
