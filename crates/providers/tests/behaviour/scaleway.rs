//! The Scaleway provider against a mock API.

use coffer_providers::contract::{FailureKind, Find, Found, ProviderError, RemoteRef};
use coffer_sim::mocks::scaleway::Scaleway;
use coffer_sim::mocks::{MockServer, Response};
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{Entry, World, push, push_ref, read, remote_ref, shown};

struct Project {
    world: World,
    server: MockServer<Scaleway>,
}

fn project() -> Project {
    Project { world: World::default(), server: MockServer::http(Scaleway::default()) }
}

impl Subject for Project {
    fn key(&self) -> &'static str {
        "scaleway"
    }

    fn features(&self) -> &'static [Feature] {
        use Feature::*;
        &[Read, Absent, Empty, Binary, Find, Push, Exists, Delete]
    }

    fn spec(&self) -> Json {
        json!({
            "apiUrl": self.server.url(), "region": "fr-par", "projectId": Scaleway::PROJECT,
            "accessKey": {"value": "SCWXXXXXXXXXXXXXXXXX"},
            "secretKey": {"secretRef": self.world.secret("scaleway", "key", Scaleway::SECRET_KEY)},
        })
    }

    fn seed(&self, name: &str, value: &[u8]) {
        self.server.mock().put("/app", name, value);
    }

    fn stored(&self, name: &str) -> Option<Vec<u8>> {
        Some(
            self.server.mock().secrets.get(&(name.to_owned(), "/app".to_owned()))?.versions.last()?.0.clone(),
        )
    }

    fn reference(&self, name: &str) -> RemoteRef {
        remote_ref(&format!("path:/app/{name}"), "")
    }
}

#[tokio::test]
async fn passes_the_suite() {
    let project = project();
    suite::run(&project.world, &project).await;
    assert_eq!(project.server.unknown(), [""; 0]);
}

#[tokio::test]
async fn keys_select_by_id_name_or_path() {
    let project = project();
    project.seed("db", br#"{"number": 1.50, "text": "1.50"}"#);
    let clients = project.world.open("scaleway", &project.spec()).await.unwrap();
    for key in [&format!("id:{}", Scaleway::id("/app", "db")), "name:db", "path:/app/db"] {
        assert_eq!(read(&clients, key, "number").await.unwrap(), "1.50");
        assert_eq!(read(&clients, key, "text").await.unwrap(), "1.50");
        assert_eq!(read(&clients, key, "missing").await, Err(ProviderError::not_found()));
    }
    assert_eq!(read(&clients, "path:/db", "").await, Err(ProviderError::not_found()));
    for key in ["db", "name:", "path:db", "path:/app/", "id:..", "other:db"] {
        assert!(
            matches!(read(&clients, key, "").await, Err(ProviderError { kind: FailureKind::Config, .. })),
            "{key}"
        );
    }
}

#[tokio::test]
async fn a_push_disables_the_previous_version() {
    let project = project();
    let clients = project.world.open("scaleway", &project.spec()).await.unwrap();
    for value in [b"a", b"b", b"b"] {
        push(&clients, &push_ref("name:db", ""), value).await.unwrap();
    }
    let key = ("db".to_owned(), "/".to_owned());
    assert_eq!(project.server.mock().secrets[&key].versions, [(b"a".to_vec(), false), (b"b".to_vec(), true)]);
}

#[tokio::test]
async fn a_listed_secret_with_another_name_is_not_deleted() {
    let project = project();
    project.seed("db2", b"kept");
    let clients = project.world.open("scaleway", &project.spec()).await.unwrap();
    let page = json!({"secrets": [{"id": Scaleway::id("/app", "db2"), "name": "db2"}], "total_count": 1});
    project.world.network.inject(0..1, Ok(Response::json(200, &page)));
    clients.writer.unwrap().delete(&push_ref("name:db", "")).await.unwrap();
    assert!(project.stored("db2").is_some());
}

#[tokio::test]
async fn find_reads_all_pages_and_skips_secrets_without_an_enabled_version() {
    let project = project();
    (0..60).for_each(|index| project.seed(&format!("name{index:02}"), b"x"));
    project.server.mock().put("/app", "name58off", b"x").versions[0].1 = false;
    let reader = project.world.open("scaleway", &project.spec()).await.unwrap().reader;
    let find = Find { name: Some("00|5[89]".to_owned()), ..Find::default() };
    let expected = json!({"name00": "x", "name58": "x", "name59": "x"});
    assert_eq!(shown(&reader.get_all_secrets(&find).await.unwrap()), expected);
    project.world.network.inject(1..2, Ok(Response::json(200, &json!({"secrets": [], "total_count": 61}))));
    reader.get_all_secrets(&find).await.unwrap_err();
}

#[tokio::test]
async fn a_property_is_merged_and_removed_alone() {
    let project = project();
    project.seed("db", br#"{"user":"ada","port":1.50}"#);
    project.seed("plain", b"text");
    let clients = project.world.open("scaleway", &project.spec()).await.unwrap();
    let entry = Entry::new(&clients, "name:db", "tls.key");
    let receipt = entry.deliver(b"v").await.unwrap();
    assert_eq!(project.stored("db").unwrap(), br#"{"user":"ada","port":1.50,"tls":{"key":"v"}}"#);
    assert_eq!(Entry::new(&clients, "path:/app/db", r"tls.\key").address().await.unwrap(), receipt.address);
    entry.writer.retract(&receipt).await.unwrap();
    assert_eq!(project.stored("db").unwrap(), br#"{"user":"ada","port":1.50}"#);
    for (key, property) in [("name:plain", "a"), ("name:db", "port"), ("name:db", "user.first")] {
        assert_eq!(Entry::new(&clients, key, property).inspect(b"v").await, Ok(Found::Foreign), "{property}");
        let entry = Entry::new(&clients, key, property);
        assert_eq!(entry.writer.lacks_value(&entry.destination).await, Ok(key == "name:plain"));
    }
}

#[tokio::test]
async fn a_name_that_two_folders_have_is_neither_read_nor_written() {
    let project = project();
    for folder in ["/production", "/staging"] {
        project.server.mock().put(folder, "db", folder.as_bytes());
    }
    let clients = project.world.open("scaleway", &project.spec()).await.unwrap();
    let find = Find { name: Some("db".to_owned()), ..Find::default() };
    for result in [
        read(&clients, "name:db", "").await.map(drop),
        push(&clients, &push_ref("name:db", ""), b"new").await,
        clients.reader.get_all_secrets(&find).await.map(drop),
    ] {
        assert!(result.unwrap_err().message.contains("several folders"));
    }
    assert_eq!(read(&clients, "path:/production/db", "").await.unwrap(), "/production");
}
