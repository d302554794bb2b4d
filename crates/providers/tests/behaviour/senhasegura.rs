//! The senhasegura provider against a mock API.

use std::sync::Arc;

use coffer_providers::contract::{FailureKind, ProviderError, RemoteRef};
use coffer_sim::mocks::senhasegura::Senhasegura;
use coffer_sim::mocks::{MockServer, Response};
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{World, read, remote_ref, shown};

struct Api(World, Arc<MockServer<Senhasegura>>);

fn api() -> Api {
    let (world, server) = (World::default(), Arc::new(MockServer::http(Senhasegura::default())));
    let routed = server.clone();
    world.network.route("dsm.test", move |request| routed.handle(request));
    Api(world, server)
}

impl Subject for Api {
    fn key(&self) -> &'static str {
        "senhasegura"
    }

    fn features(&self) -> &'static [Feature] {
        &[Feature::Read, Feature::Absent, Feature::Empty, Feature::Login]
    }

    fn spec(&self) -> Json {
        let secret = self.0.secret("dsm", "secret", Senhasegura::SECRET);
        let auth = json!({"clientId": Senhasegura::ID, "clientSecretSecretRef": secret});
        json!({"url": "https://dsm.test/ignored", "module": "DSM", "auth": auth})
    }

    fn seed(&self, name: &str, value: &[u8]) {
        self.1.mock().secrets.insert(name.to_owned(), json!([{"value": String::from_utf8_lossy(value)}]));
    }

    fn reference(&self, name: &str) -> RemoteRef {
        remote_ref(name, "value")
    }

    fn expire_tokens(&self) {
        self.1.mock().epoch += 1;
    }
}

#[tokio::test]
async fn passes_the_suite() {
    let api = api();
    suite::run(&api.0, &api).await;
    assert_eq!(api.1.unknown(), [""; 0]);
}

#[tokio::test]
async fn a_secret_is_a_list_that_extract_flattens() {
    let api = api();
    api.1.mock().secrets.insert("db".to_owned(), json!([{"a": "<"}, {"b": "2"}]));
    let clients = api.0.open("senhasegura", &api.spec()).await.unwrap();
    assert_eq!(read(&clients, "db", "").await.unwrap(), "[{\"a\":\"\\u003c\"},{\"b\":\"2\"}]");
    let extract = async |key| clients.reader.get_secret_map(&remote_ref(key, "")).await.map(|it| shown(&it));
    assert_eq!(extract("db").await, Ok(json!({"a": "<", "b": "2"})));
    assert_eq!(extract("missing").await, Err(ProviderError::not_found()));
}

#[tokio::test]
async fn a_response_without_a_valid_list_is_not_absence() {
    let api = api();
    let clients = api.0.open("senhasegura", &api.spec()).await.unwrap();
    for body in [
        json!({}),
        json!({"response": {"error": true}, "application": {"secrets": []}}),
        json!({"response": {"error": 1}, "application": {"secrets": []}}),
        json!({"application": {"secrets": [{"identity": "db"}]}}),
    ] {
        api.0.network.inject(0..1, Ok(Response::json(200, &body)));
        assert!(matches!(
            read(&clients, "db", "").await,
            Err(ProviderError { kind: FailureKind::Retryable, .. })
        ));
    }
}

#[tokio::test]
async fn an_untrusted_certificate_is_rejected_and_the_error_names_the_ignored_option() {
    let (api, server) = (api(), MockServer::https(Senhasegura::default()));
    for is_set in [false, true] {
        let mut spec = api.spec();
        spec["url"] = server.url().into();
        spec["ignoreSslCertificate"] = is_set.into();
        let error = api.0.open("senhasegura", &spec).await.err().unwrap().to_string();
        assert!(error.contains("invalid peer certificate"), "{error}");
        assert_eq!(error.contains("ignoreSslCertificate is not honoured"), is_set, "{error}");
    }
    assert!(server.requests().is_empty());
}
