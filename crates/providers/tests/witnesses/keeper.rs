//! Keeper's Python SDK and Coffer exchange records through the mock.

use std::process::Command;
use std::sync::Arc;

use coffer_sim::mocks::MockServer;
use coffer_sim::mocks::keeper::Keeper;
use coffer_sim::peers::{program, run};
use serde_json::json;

use crate::world::{World, push, push_ref, read};

#[tokio::test]
async fn the_sdk_and_coffer_read_each_others_records() {
    let (world, server) = (World::default(), Arc::new(MockServer::https(Keeper::default())));
    {
        let mut mock = server.mock();
        let record = mock.insert("direct", json!({"title": "direct", "type": "file", "fields": []}));
        record.files.insert("file".to_owned(), vec![0xff, 0]);
        record.direct = true;
    }
    let routed = server.clone();
    world.network.route("keeper.test", move |request| routed.handle(request));
    let auth = world.secret("keeper", "config", Keeper::configuration("keeper.test").to_string());
    let spec = json!({"authRef": auth, "folderID": Keeper::FOLDER, "getByTitleFallback": true});
    let clients = world.open("keepersecurity", &spec).await.unwrap();
    push(&clients, &push_ref("pushed/password", ""), b"from Coffer").await.unwrap();

    let authority = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&authority, server.ca_pem()).unwrap();
    let output = run(Command::new(program("keeper-sdk"))
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../../peers/providers/test_keeper.py"))
        .args([&Keeper::configuration(server.url()).to_string(), Keeper::FOLDER])
        .env_clear()
        .env("REQUESTS_CA_BUNDLE", authority.path()));
    assert_eq!(output.code, 0, "{}", output.stderr);

    assert_eq!(read(&clients, "pushed", "password").await.unwrap(), "updated by the SDK");
    assert_eq!(read(&clients, "created", "password").await.unwrap(), "created by the SDK");
    assert!(!server.mock().records.contains_key(&Keeper::uid("direct")));
    assert_eq!(server.unknown(), [""; 0]);
}
