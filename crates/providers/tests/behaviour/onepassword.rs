//! The 1Password provider against a mock Connect server.

use coffer_providers::contract::{Clients, FailureKind, Find, ProviderError, RemoteRef};
use coffer_sim::mocks::{MockServer, OnePassword, Response};
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{Entry, World, push, push_ref, read, remote_ref, shown};

const FIRST: &str = OnePassword::VAULTS[0];
const SECOND: &str = OnePassword::VAULTS[1];

struct Connect {
    world: World,
    server: MockServer<OnePassword>,
}

async fn start() -> (Connect, Clients) {
    let connect = Connect { world: World::default(), server: MockServer::http(OnePassword::default()) };
    let clients = connect.world.open(connect.key(), &connect.spec()).await.unwrap();
    (connect, clients)
}

impl Subject for Connect {
    fn key(&self) -> &'static str {
        "onepassword"
    }

    fn features(&self) -> &'static [Feature] {
        &[Feature::Read, Feature::Empty, Feature::Find, Feature::Push, Feature::Exists, Feature::Delete]
    }

    fn spec(&self) -> Json {
        json!({
            "connectHost": self.server.url(),
            "vaults": {FIRST: 1, OnePassword::id(SECOND): 2},
            "auth": {"secretRef": {"connectTokenSecretRef": self.world.secret("connect", "token", OnePassword::TOKEN)}},
        })
    }

    fn seed(&self, name: &str, value: &[u8]) {
        self.server.mock().remove(name);
        self.server.mock().add(SECOND, name, &[(name, str::from_utf8(value).unwrap())]);
    }

    fn stored(&self, name: &str) -> Option<Vec<u8>> {
        Some(self.server.mock().item(name)?["fields"][0]["value"].as_str().unwrap().into())
    }

    /// A search without a title reads every item, which would multiply the injected faults.
    fn find(&self, part: &str) -> Find {
        let path = self.server.mock().item(part).map(|_| part.to_owned());
        Find { name: Some(part.to_owned()), path, ..Find::default() }
    }

    fn reference(&self, name: &str) -> RemoteRef {
        remote_ref(name, if name.starts_with("existin") { "existing" } else { name })
    }
}

#[tokio::test]
async fn passes_the_suite() {
    let (connect, _) = start().await;
    suite::run(&connect.world, &connect).await;
    assert_eq!(connect.server.unknown(), [""; 0]);
}

#[tokio::test]
async fn items_are_found_by_id_or_title_in_vault_order() {
    let (Connect { server, .. }, clients) = start().await;
    let shadowed = server.mock().add(SECOND, "db", &[("password", "second")]);
    server.mock().add(FIRST, "db", &[("password", "first")]);
    server.mock().add(SECOND, &"a".repeat(26), &[("password", "titled")]);
    assert_eq!(read(&clients, "db", "").await.unwrap(), "first");
    assert_eq!(read(&clients, &shadowed, "field/password").await.unwrap(), "second");
    assert_eq!(read(&clients, &"a".repeat(26), "").await.unwrap(), "titled");
    server.mock().add(FIRST, "db", &[]);
    let error = read(&clients, "db", "").await.unwrap_err();
    assert_eq!(error.to_string(), "expected one 1Password Item matching: 'db', got 2");
}

#[tokio::test]
async fn files_come_only_from_connect() {
    let (Connect { world, server }, clients) = start().await;
    server.mock().add(FIRST, "tls", &[]);
    server.mock().attach("tls", "tls.key", b"key");
    assert_eq!(read(&clients, "tls", "file/tls.key").await.unwrap(), "key");
    server.mock().item("tls").unwrap()["category"] = json!("DOCUMENT");
    assert_eq!(
        shown(&clients.reader.get_secret_map(&remote_ref("tls", "")).await.unwrap()),
        json!({"tls.key": "key"})
    );
    world.network.inject(3..4, Ok(Response::new(200, "a proxy's page")));
    assert!(read(&clients, "tls", "").await.unwrap_err().to_string().contains("not a response of 1Password"));
    server.mock().item("tls").unwrap()["files"][0]["content_path"] = json!("relative");
    assert!(read(&clients, "tls", "").await.unwrap_err().to_string().contains("invalid content path"));
}

#[tokio::test]
async fn a_transient_denial_is_retried() {
    let (Connect { server, .. }, clients) = start().await;
    server.mock().transient_denials = 2;
    clients.reader.validate().await.unwrap();
    server.mock().transient_denials = 3;
    assert!(matches!(clients.reader.validate().await, Err(ProviderError { kind: FailureKind::Auth, .. })));
}

#[tokio::test]
async fn concurrent_pushes_keep_the_rest_of_an_item() {
    let (Connect { server, .. }, clients) = start().await;
    server.mock().add(FIRST, "db", &[("user", "ada")]);
    server.mock().item("db").unwrap()["unknown"] = json!("kept");
    let (host, password) = (push_ref("db", "host"), push_ref("db", ""));
    tokio::try_join!(push(&clients, &host, b"h"), push(&clients, &password, b"p")).unwrap();
    push(&clients, &host, b"\xff").await.unwrap_err();
    let fields = async || shown(&clients.reader.get_secret_map(&remote_ref("db", "")).await.unwrap());
    assert_eq!(fields().await, json!({"user": "ada", "host": "h", "password": "p"}));
    clients.writer.as_ref().unwrap().delete(&password).await.unwrap();
    assert_eq!(fields().await, json!({"user": "ada", "host": "h"}));
    assert_eq!(server.mock().item("db").unwrap()["unknown"], "kept");
}

#[tokio::test]
async fn the_address_follows_the_item_and_an_item_with_a_url_is_kept() {
    let (Connect { server, .. }, clients) = start().await;
    let entry = Entry::new(&clients, "db", "").with_metadata(json!({"vault": OnePassword::id(SECOND)}));
    let receipt = entry.deliver(b"v").await.unwrap();
    assert!(receipt.address.backend.ends_with(&OnePassword::id(SECOND)));
    let id = server.mock().item("db").unwrap()["id"].as_str().unwrap().to_owned();
    let by_id = Entry::new(&clients, &id, "password").deliver(b"v").await.unwrap();
    assert_eq!(by_id.address, receipt.address);

    let shadow = server.mock().add(FIRST, "db", &[("password", "theirs")]);
    entry.writer.retract(&receipt).await.unwrap_err();
    for _ in 0..2 {
        entry.writer.retract(&by_id).await.unwrap();
    }
    assert_eq!(read(&clients, &shadow, "").await.unwrap(), "theirs");

    let receipt = Entry::new(&clients, "site", "").deliver(b"v").await.unwrap();
    server.mock().item("site").unwrap()["urls"] = json!([{"href": "https://shop.test"}]);
    entry.writer.retract(&receipt).await.unwrap();
    assert_eq!(server.mock().item("site").unwrap()["fields"], json!([]));
}
