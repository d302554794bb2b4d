//! The Bitwarden provider against a mock SDK server.

use coffer_providers::contract::{Clients, Find, Found};
use coffer_sim::mocks::{Bitwarden, MockServer, Response};
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{Entry, World, read, remote_ref, shown};

struct Sidecar {
    world: World,
    server: MockServer<Bitwarden>,
}

async fn start() -> (Sidecar, Clients) {
    let sidecar = Sidecar { world: World::default(), server: MockServer::https(Bitwarden::default()) };
    let clients = sidecar.world.open(sidecar.key(), &sidecar.spec()).await.unwrap();
    (sidecar, clients)
}

impl Subject for Sidecar {
    fn key(&self) -> &'static str {
        "bitwardensecretsmanager"
    }

    fn features(&self) -> &'static [Feature] {
        &[Feature::Read, Feature::Empty, Feature::Push, Feature::Exists, Feature::Delete]
    }

    fn spec(&self) -> Json {
        json!({
            "bitwardenServerSDKURL": self.server.url(), "caBundle": self.server.ca_pem(),
            "organizationID": Bitwarden::ORGANIZATION, "projectID": Bitwarden::PROJECT,
            "auth": {"secretRef": {"credentials": self.world.secret("machine", "token", Bitwarden::TOKEN)}},
        })
    }

    fn seed(&self, name: &str, value: &[u8]) {
        self.server.mock().set(name, str::from_utf8(value).unwrap());
    }

    fn stored(&self, name: &str) -> Option<Vec<u8>> {
        Some(
            self.server.mock().secrets.values().find(|secret| secret["key"] == name)?["value"]
                .as_str()?
                .into(),
        )
    }
}

#[tokio::test]
async fn passes_the_suite() {
    let (sidecar, _) = start().await;
    suite::run(&sidecar.world, &sidecar).await;
    assert_eq!(sidecar.server.unknown(), [""; 0]);
}

#[tokio::test]
async fn names_resolve_in_the_project_and_ids_anywhere() {
    let (Sidecar { server, .. }, clients) = start().await;
    server.mock().set("db", "ours");
    let other = server.mock().add("other", "db", "theirs");
    assert_eq!(read(&clients, "db", "").await.unwrap(), "ours");
    assert_eq!(read(&clients, &other, "").await.unwrap(), "theirs");
    server.mock().add(Bitwarden::PROJECT, "db", "twin");
    assert!(read(&clients, "db", "").await.unwrap_err().to_string().starts_with("more than one secret"));
}

#[tokio::test]
async fn find_returns_the_matching_names_by_id_or_fails() {
    let (Sidecar { world, server }, clients) = start().await;
    let [one, two] = ["1", "2"].map(|name| server.mock().set(name, name));
    server.mock().set("other", "other");
    let find = Find { name: Some("^[12]$".to_owned()), ..Find::default() };
    let by_path = Find { path: Some("team".to_owned()), ..find.clone() };
    let by_tags = Find { tags: [("team".to_owned(), "a".to_owned())].into(), ..Find::default() };
    for unsupported in [by_path, by_tags] {
        let error = clients.reader.get_all_secrets(&unsupported).await.unwrap_err();
        assert!(error.message.contains("find.name"), "{error}");
    }
    assert_eq!(shown(&clients.reader.get_all_secrets(&find).await.unwrap()), json!({one: "1", two: "2"}));
    for position in 0..3 {
        world.network.inject(position..position + 1, Ok(Response::new(200, "{}")));
        clients.reader.get_all_secrets(&find).await.unwrap_err();
    }
}

/// `cargo xtask conformance providers` runs the same cases on upstream. Null stands for an error.
#[tokio::test]
async fn extract_formats_values_as_upstream() {
    let (Sidecar { server, .. }, clients) = start().await;
    let mut cases: Vec<(String, Json)> =
        serde_json::from_str(include_str!("cases/bitwarden_extract.json")).unwrap();
    cases.push(("{a: ".repeat(20_000), Json::Null));
    for (text, expected) in cases {
        server.mock().set("document", &text);
        let members = clients.reader.get_secret_map(&remote_ref("document", "")).await;
        assert_eq!(members.map(|members| shown(&members)).unwrap_or_default(), expected, "{text}");
    }
}

#[tokio::test]
async fn a_push_to_an_id_changes_and_deletes_only_that_secret() {
    let (Sidecar { server, .. }, clients) = start().await;
    let id = server.mock().set("db", "old");
    let entry = Entry::new(&clients, &id, "");
    assert_eq!(entry.inspect(b"new").await, Ok(Found::Foreign));
    let receipt = entry.deliver(b"new").await.unwrap();
    assert_eq!(Entry::new(&clients, "db", "").address().await.unwrap(), receipt.address);
    assert_eq!((read(&clients, "db", "").await.unwrap().as_str(), server.mock().secrets.len()), ("new", 1));
    for _ in 0..2 {
        entry.writer.retract(&receipt).await.unwrap();
        assert!(server.mock().secrets.is_empty());
    }
}

#[tokio::test]
async fn the_note_selects_among_secrets_of_one_name() {
    let (Sidecar { server, .. }, clients) = start().await;
    server.mock().set("db", "theirs");
    let entry = Entry::new(&clients, "db", "").with_metadata(json!({"note": "pushed"}));
    assert_eq!(entry.inspect(b"ours").await, Ok(Found::Foreign));
    let receipt = entry.deliver(b"ours").await.unwrap();
    assert!(!receipt.address.overlaps(&Entry::new(&clients, "db", "").address().await.unwrap()));
    for _ in 0..2 {
        entry.writer.retract(&receipt).await.unwrap();
        assert_eq!(read(&clients, "db", "").await.unwrap(), "theirs");
    }
}

#[tokio::test]
async fn a_secret_that_an_earlier_push_named_after_an_id_stays_the_target() {
    let (Sidecar { server, .. }, clients) = start().await;
    let id = server.mock().set("db", "theirs");
    let pushed = server.mock().set(&id, "old");
    let entry = Entry::new(&clients, &id, "");
    let receipt = entry.deliver(b"new").await.unwrap();
    assert_eq!(read(&clients, &pushed, "").await.unwrap(), "new");
    entry.writer.retract(&receipt).await.unwrap();
    entry.writer.retract(&receipt).await.expect_err("the key now leads to the secret with that ID");
    assert_eq!((read(&clients, &id, "").await.unwrap().as_str(), server.mock().secrets.len()), ("theirs", 1));
}

#[tokio::test]
async fn throttling_with_status_400_is_retried_without_repeating_the_listing() {
    let (sidecar, clients) = start().await;
    sidecar.seed("db", b"v");
    let body = "API error: Received error message from server: [429 Too Many Requests] Slow down!";
    sidecar.world.network.inject(1..6, Ok(Response::new(400, body)));
    assert_eq!(read(&clients, "db", "").await.unwrap(), "v");
    assert_eq!(sidecar.world.network.reset().len(), 7);
}
