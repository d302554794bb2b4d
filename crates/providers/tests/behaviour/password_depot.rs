//! The Password Depot provider against a mock API.

use std::sync::Arc;

use coffer_providers::contract::{FailureKind, ProviderError, RemoteRef};
use coffer_sim::mocks::password_depot::PasswordDepot;
use coffer_sim::mocks::{MockServer, Response};
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{World, read, remote_ref};

struct Api {
    world: World,
    server: Arc<MockServer<PasswordDepot>>,
}

impl Default for Api {
    fn default() -> Self {
        let (world, server) = (World::default(), Arc::new(MockServer::http(PasswordDepot::default())));
        let routed = server.clone();
        world.network.route("depot.test", move |request| routed.handle(request));
        world.secret("depot", "username", PasswordDepot::USER);
        world.secret("depot", "password", PasswordDepot::PASSWORD);
        Self { world, server }
    }
}

impl Subject for Api {
    fn key(&self) -> &'static str {
        "passworddepot"
    }

    fn features(&self) -> &'static [Feature] {
        &[Feature::Read, Feature::Empty, Feature::Login]
    }

    fn spec(&self) -> Json {
        json!({"host": "depot.test", "database": "shop", "auth": {"secretRef": {"credentials": {"name": "depot"}}}})
    }

    fn seed(&self, name: &str, value: &[u8]) {
        self.server.mock().entries.insert(name.to_owned(), String::from_utf8(value.to_vec()).unwrap());
    }

    fn reference(&self, name: &str) -> RemoteRef {
        remote_ref(name, "pass")
    }

    fn expire_tokens(&self) {
        self.server.mock().sessions.clear();
    }
}

#[tokio::test]
async fn passes_the_suite() {
    let api = Api::default();
    suite::run(&api.world, &api).await;
    assert_eq!(api.server.unknown(), [""; 0]);
}

#[tokio::test]
async fn a_name_matches_whole_or_up_to_its_first_dot() {
    let api = Api::default();
    api.seed("prod/backup-db", b"partial");
    api.seed("prod/db", b"exact");
    for name in ["db.old", "example.com", "twin.one", "twin.two"] {
        api.seed(&format!("prod/{name}"), name.as_bytes());
    }
    let clients = api.world.open("passworddepot", &api.spec()).await.unwrap();
    assert_eq!(read(&clients, "prod.db", "pass").await.unwrap(), "exact");
    assert_eq!(read(&clients, "prod.example", "pass").await.unwrap(), "example.com");
    for partial in ["pro.db", "prod.backup"] {
        let error = read(&clients, partial, "pass").await.unwrap_err();
        assert!(error.message.contains("not found among the entries"), "{error}");
    }
    for (key, property) in [("prod.", "pass"), ("prod.twin", "pass"), ("prod.db", ""), ("prod.db", "date")] {
        assert!(
            matches!(
                read(&clients, key, property).await,
                Err(ProviderError { kind: FailureKind::Config, .. })
            ),
            "{key} {property}"
        );
    }
}

#[tokio::test]
async fn the_host_cannot_carry_other_parts_of_a_url() {
    let api = Api::default();
    for host in ["https://depot.test", "depot.test:443", "depot.test/x", "user@depot.test", ""] {
        let mut spec = api.spec();
        spec["host"] = json!(host);
        assert!(
            matches!(
                api.world.open("passworddepot", &spec).await,
                Err(ProviderError { kind: FailureKind::Config, .. })
            ),
            "{host}"
        );
    }
}

#[tokio::test]
async fn a_folder_without_a_fingerprint_does_not_stand_for_the_root() {
    let api = Api::default();
    api.seed("db", b"in the root");
    let clients = api.world.open("passworddepot", &api.spec()).await.unwrap();
    let listing = json!({"entries": [{"name": "prod", "fingerprint": ""}]});
    api.world.network.inject(1..2, Ok(Response::json(200, &listing)));
    assert!(matches!(
        read(&clients, "prod.db", "pass").await,
        Err(ProviderError { kind: FailureKind::Retryable, .. })
    ));
}
