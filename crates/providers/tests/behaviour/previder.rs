//! The Previder provider against a mock API.

use coffer_providers::contract::{FailureKind, ProviderError};
use coffer_sim::mocks::previder::Previder;
use coffer_sim::mocks::{MockServer, Response};
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{World, remote_ref, shown};

struct Api {
    world: World,
    server: MockServer<Previder>,
}

impl Default for Api {
    fn default() -> Self {
        let (world, server) = (World::default(), MockServer::http(Previder::default()));
        world.secret("previder", "token", Previder::TOKEN);
        Self { world, server }
    }
}

impl Subject for Api {
    fn key(&self) -> &'static str {
        "previder"
    }

    fn features(&self) -> &'static [Feature] {
        &[Feature::Read, Feature::Empty]
    }

    fn spec(&self) -> Json {
        json!({"baseUri": self.server.url(), "auth": {"secretRef": {"accessToken": {"name": "previder", "key": "token"}}}})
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
async fn extract_returns_the_value_under_its_key() {
    let api = Api::default();
    api.seed("db", br#"{"a":1}"#);
    let reader = api.world.open("previder", &api.spec()).await.unwrap().reader;
    assert_eq!(
        shown(&reader.get_secret_map(&remote_ref("db", "")).await.unwrap()),
        json!({"db": r#"{"a":1}"#})
    );
}

#[tokio::test]
async fn a_wrong_token_fails_validation() {
    let api = Api::default();
    api.world.secret("previder", "token", "wrong");
    let reader = api.world.open("previder", &api.spec()).await.unwrap().reader;
    assert!(matches!(reader.validate().await, Err(ProviderError { kind: FailureKind::Auth, .. })));
}

#[tokio::test]
async fn the_response_of_another_service_fails_validation() {
    let api = Api::default();
    let reader = api.world.open("previder", &api.spec()).await.unwrap().reader;
    api.world.network.inject(0..1, Ok(Response::json(200, &json!({"status": "ok"}))));
    assert!(matches!(reader.validate().await, Err(ProviderError { kind: FailureKind::Retryable, .. })));
}
