//! The Chef provider against a mock API.

use coffer_providers::contract::{FailureKind, ProviderError, RemoteRef};
use coffer_sim::mocks::chef::Chef;
use coffer_sim::mocks::{MockServer, Response, SigningKey};
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{World, read, remote_ref, shown};

struct Api {
    world: World,
    server: MockServer<Chef>,
}

impl Default for Api {
    fn default() -> Self {
        let (world, server) = (World::default(), MockServer::http(Chef::default()));
        world.secret("chef", "key", &SigningKey::shared().private_pem);
        Self { world, server }
    }
}

impl Subject for Api {
    fn key(&self) -> &'static str {
        "chef"
    }

    fn features(&self) -> &'static [Feature] {
        &[Feature::Read, Feature::Empty]
    }

    fn spec(&self) -> Json {
        let auth = json!({"secretRef": {"privateKeySecretRef": {"name": "chef", "key": "key"}}});
        json!({"serverUrl": format!("{}/organizations/shop/", self.server.url()), "username": "ada", "auth": auth})
    }

    fn seed(&self, name: &str, value: &[u8]) {
        let item = json!({"id": name, "value": String::from_utf8(value.to_vec()).unwrap()});
        self.server.mock().items.insert(name.to_owned(), item.to_string());
    }

    fn reference(&self, name: &str) -> RemoteRef {
        remote_ref(&format!("app/{name}"), "value")
    }
}

#[tokio::test]
async fn passes_the_suite() {
    let api = Api::default();
    suite::run(&api.world, &api).await;
    assert_eq!(api.server.unknown(), [""; 0]);
}

#[tokio::test]
async fn extract_reads_every_item_of_a_bag_or_fails() {
    let api = Api::default();
    api.server.mock().items.insert("db".to_owned(), r#"{"port": 5432, "id": "<db>"}"#.to_owned());
    api.seed("web", b"x");
    let (clients, bag) = (api.world.open("chef", &api.spec()).await.unwrap(), remote_ref("app", ""));
    let expected =
        json!({"db": r#"{"id":"\u003cdb\u003e","port":5432}"#, "web": r#"{"id":"web","value":"x"}"#});
    assert_eq!(shown(&clients.reader.get_secret_map(&bag).await.unwrap()), expected);
    assert_eq!(read(&clients, "app/db", "port").await.unwrap(), "5432");
    api.server.mock().items.insert("web".to_owned(), "[]".to_owned());
    clients.reader.get_secret_map(&bag).await.unwrap_err();
}

#[tokio::test]
async fn an_unknown_user_fails_validation() {
    let api = Api::default();
    let mut spec = api.spec();
    spec["username"] = json!("bob");
    let reader = api.world.open("chef", &spec).await.unwrap().reader;
    assert!(matches!(reader.validate().await, Err(ProviderError { kind: FailureKind::Auth, .. })));
}

#[tokio::test]
async fn the_object_of_another_service_is_neither_an_item_nor_a_user() {
    let api = Api::default();
    let clients = api.world.open("chef", &api.spec()).await.unwrap();
    api.world.network.inject(0..2, Ok(Response::json(200, &json!({"status": "ok"}))));
    assert!(matches!(
        read(&clients, "app/db", "").await,
        Err(ProviderError { kind: FailureKind::Retryable, .. })
    ));
    assert!(matches!(
        clients.reader.validate().await,
        Err(ProviderError { kind: FailureKind::Retryable, .. })
    ));
}

#[tokio::test]
async fn the_server_url_cannot_swallow_the_path() {
    let api = Api::default();
    for suffix in ["/#/", "/?a=/"] {
        let mut spec = api.spec();
        spec["serverUrl"] = json!(format!("{}{suffix}", api.server.url()));
        assert!(
            matches!(
                api.world.open("chef", &spec).await,
                Err(ProviderError { kind: FailureKind::Config, .. })
            ),
            "{suffix}"
        );
    }
}
