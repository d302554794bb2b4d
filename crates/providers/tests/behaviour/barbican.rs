//! The Barbican provider against a mock API.

use coffer_providers::contract::{FailureKind, ProviderError, RemoteRef};
use coffer_sim::mocks::barbican::Barbican;
use coffer_sim::mocks::{MockServer, Response};
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{World, read, remote_ref, shown};

struct Api {
    world: World,
    server: MockServer<Barbican>,
}

impl Default for Api {
    fn default() -> Self {
        let (world, server) = (World::default(), MockServer::http(Barbican::default()));
        world.secret("keystone", "password", Barbican::PASSWORD);
        Self { world, server }
    }
}

impl Subject for Api {
    fn key(&self) -> &'static str {
        "barbican"
    }

    fn features(&self) -> &'static [Feature] {
        &[Feature::Read, Feature::Binary, Feature::Find, Feature::Login]
    }

    fn spec(&self) -> Json {
        json!({
        "authURL": format!("{}/v3/", self.server.url()), "tenantName": "shop", "domainName": "Default", "region": "two",
        "auth": {"username": {"value": "ada"}, "password": {"secretRef": {"name": "keystone", "key": "password"}}},
        })
    }

    fn seed(&self, name: &str, value: &[u8]) {
        self.server.mock().secrets.insert(name.to_owned(), value.to_vec());
    }

    fn reference(&self, name: &str) -> RemoteRef {
        remote_ref(&format!("id-{name}"), "")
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
async fn a_selected_string_has_no_quotes() {
    let api = Api::default();
    api.seed("db", br#"{"a.b": "x", "pool": {"user": "ada"}}"#);
    let mut spec = api.spec();
    spec["auth"]["username"] = json!({"secretRef": api.world.secret("keystone", "user", "ada")});
    spec["authURL"] = json!(api.server.url());
    let clients = api.world.open("barbican", &spec).await.unwrap();
    assert_eq!(read(&clients, "id-db", "a.b").await.unwrap(), "x");
    let pool = clients.reader.get_secret_map(&remote_ref("id-db", "pool")).await.unwrap();
    assert_eq!(shown(&pool), json!({"user": "ada"}));
}

#[tokio::test]
async fn find_fails_if_nothing_matches_or_the_list_changes() {
    let api = Api::default();
    api.seed("db", b"value");
    let reader = api.world.open("barbican", &api.spec()).await.unwrap().reader;
    assert!(matches!(
        reader.get_all_secrets(&api.find("absent")).await,
        Err(ProviderError { kind: FailureKind::Retryable, .. })
    ));
    let page = json!({"secrets": [{"name": "db", "secret_ref": "/id-db"}], "total": 2});
    api.world.network.inject(0..1, Ok(Response::json(200, &page)));
    let error = reader.get_all_secrets(&api.find("db")).await.unwrap_err();
    assert_eq!(error.to_string(), "the secrets changed while they were listed");
}

#[tokio::test]
async fn find_fails_if_a_secret_is_replaced_between_pages() {
    let api = Api::default();
    for name in ["a", "b", "c", "d", "e", "f", "g"] {
        api.seed(name, b"value");
    }
    let reader = api.world.open("barbican", &api.spec()).await.unwrap().reader;
    // With `a` deleted and `h` added, the total is the same, but each secret has moved up.
    let moved = ["f", "g", "h"].map(|name| json!({"name": name, "secret_ref": format!("/id-{name}")}));
    api.world.network.inject(1..2, Ok(Response::json(200, &json!({"secrets": moved, "total": 7}))));
    let error = reader.get_all_secrets(&api.find("[b-g]")).await.unwrap_err();
    assert_eq!(error.to_string(), "the secrets changed while they were listed");
}

#[tokio::test]
async fn logs_in_with_an_application_credential_and_no_scope() {
    let api = Api::default();
    api.seed("db", b"value");
    let mut spec = api.spec();
    spec["auth"] = json!({
        "authType": "applicationCredential",
        "applicationCredentialID": {"secretRef": api.world.secret("keystone", "id", "app")},
        "applicationCredentialSecret": spec["auth"]["password"],
    });
    assert_eq!(read(&api.world.open("barbican", &spec).await.unwrap(), "id-db", "").await.unwrap(), "value");
    spec["auth"]["authType"] = "password".into();
    assert!(api.world.open("barbican", &spec).await.err().unwrap().message.contains("username and password"));
}
