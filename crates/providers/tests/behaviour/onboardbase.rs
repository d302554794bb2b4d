//! The Onboardbase provider against a mock API.

use std::sync::Arc;

use coffer_providers::contract::{FailureKind, Find, ProviderError};
use coffer_sim::mocks::onboardbase::Onboardbase;
use coffer_sim::mocks::{MockServer, Response};
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{World, read};

struct Api {
    world: World,
    server: Arc<MockServer<Onboardbase>>,
}

impl Default for Api {
    fn default() -> Self {
        let (world, server) = (World::default(), Arc::new(MockServer::http(Onboardbase::default())));
        let routed = server.clone();
        world.network.route(Onboardbase::HOST, move |request| routed.handle(request));
        world.secret("api", "key", Onboardbase::API_KEY);
        world.secret("passcode", "key", Onboardbase::PASSCODE);
        Self { world, server }
    }
}

impl Subject for Api {
    fn key(&self) -> &'static str {
        "onboardbase"
    }

    fn features(&self) -> &'static [Feature] {
        &[Feature::Read, Feature::Find]
    }

    fn spec(&self) -> Json {
        let [key, passcode] = ["api", "passcode"].map(|name| json!({"name": name, "key": "key"}));
        json!({"project": "shop", "auth": {"apiKeyRef": key, "passcodeRef": passcode}})
    }

    fn seed(&self, name: &str, value: &[u8]) {
        self.server.mock().secrets.insert(name.to_owned(), String::from_utf8(value.to_vec()).unwrap());
    }
}

#[tokio::test]
async fn passes_the_suite() {
    let api = Api::default();
    suite::run(&api.world, &api).await;
    assert_eq!(api.server.unknown(), [""; 0]);
}

#[tokio::test]
async fn a_property_is_exact() {
    let api = Api::default();
    api.seed("DB", br#"{"user": "ada", "pool": {"size": 1.50}}"#);
    let clients = api.world.open("onboardbase", &api.spec()).await.unwrap();
    assert_eq!(read(&clients, "DB", "user").await.unwrap(), "ada");
    assert_eq!(read(&clients, "DB", "pool.size").await.unwrap(), "1.50");
    assert!(matches!(
        read(&clients, "DB", "absent").await,
        Err(ProviderError { kind: FailureKind::Config, .. })
    ));
}

#[tokio::test]
async fn a_wrong_passcode_fails_instead_of_finding_nothing() {
    let api = Api::default();
    api.seed("DB", b"value");
    api.world.secret("passcode", "key", "wrong");
    let reader = api.world.open("onboardbase", &api.spec()).await.unwrap().reader;
    assert!(matches!(
        reader.get_all_secrets(&Find::default()).await,
        Err(ProviderError { kind: FailureKind::Auth, .. })
    ));
}

#[tokio::test]
async fn the_response_of_another_service_fails_validation() {
    let api = Api::default();
    let reader = api.world.open("onboardbase", &api.spec()).await.unwrap().reader;
    api.world.network.inject(0..1, Ok(Response::json(200, &json!("ok"))));
    assert!(matches!(reader.validate().await, Err(ProviderError { kind: FailureKind::Retryable, .. })));
}

#[tokio::test]
async fn the_key_goes_only_to_the_api_host() {
    let api = Api::default();
    api.seed("DB", b"value");
    let server = api.server.clone();
    api.world.network.route("own.test", move |request| server.handle(request));
    let mut spec = api.spec();
    spec["apiHost"] = "https://own.test/api/v1/".into();
    assert_eq!(read(&api.world.open("onboardbase", &spec).await.unwrap(), "DB", "").await.unwrap(), "value");
    assert!(api.world.network.reset().iter().all(|request| request.uri().host() == Some("own.test")));
    spec["apiHost"] = "http://own.test/api/v1/".into();
    assert!(api.world.open("onboardbase", &spec).await.err().unwrap().message.contains("HTTPS"));
}
