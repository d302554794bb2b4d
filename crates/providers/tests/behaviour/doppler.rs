//! The Doppler provider against a mock API.

use coffer_providers::contract::{FailureKind, Find, ProviderError};
use coffer_sim::mocks::{Doppler, MockServer, Response};
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{Entry, World, read, shown};

struct Api {
    world: World,
    server: MockServer<Doppler>,
    auth: Json,
}

fn with_token(token: &str) -> Api {
    let (mut world, server) = (World::default(), MockServer::http(Doppler::default()));
    world.environment.variables.insert("DOPPLER_BASE_URL".to_owned(), server.url().to_owned());
    world.secret("doppler", "dopplerToken", token);
    Api { world, server, auth: json!({"secretRef": {"dopplerToken": {"name": "doppler"}}}) }
}

impl Subject for Api {
    fn key(&self) -> &'static str {
        "doppler"
    }

    fn features(&self) -> &'static [Feature] {
        use Feature::*;
        &[Read, Empty, Find, Push, Exists, Delete, Login]
    }

    fn spec(&self) -> Json {
        json!({"auth": self.auth, "project": "shop", "config": "prd"})
    }

    fn seed(&self, name: &str, value: &[u8]) {
        self.server.mock().secrets.insert(name.to_owned(), String::from_utf8(value.to_vec()).unwrap());
    }

    fn stored(&self, name: &str) -> Option<Vec<u8>> {
        self.server.mock().secrets.get(name).cloned().map(String::into_bytes)
    }

    fn expire_tokens(&self) {
        self.server.mock().sessions.clear();
    }
}

#[tokio::test]
async fn passes_the_suite_with_a_service_token() {
    let api = with_token(Doppler::TOKEN);
    suite::run(&api.world, &api).await;
    assert_eq!(api.server.unknown(), [""; 0]);
    assert!(api.server.requests().iter().any(|exchange| exchange.status == 304), "requests are conditional");
}

#[tokio::test]
async fn passes_the_suite_with_oidc() {
    let mut api = with_token("");
    api.server.mock().identities.insert("identity".to_owned(), "account-token".to_owned());
    let account = api.world.service_account("reader", &[], "account-token");
    api.auth = json!({"oidcConfig": {"identity": "identity", "serviceAccountRef": account}});
    suite::run(&api.world, &api).await;
    let requests = api.world.cluster.token_requests.lock();
    for store in ["secretStore:team:store", "clusterSecretStore:store"] {
        assert!(requests.contains(&(vec![api.server.url().to_owned(), store.to_owned()], 600)), "{store}");
    }
}

#[tokio::test]
async fn a_rejected_token_is_sent_once_and_never_shown() {
    let api = with_token("wrong-token");
    let clients = api.world.open("doppler", &api.spec()).await.unwrap();
    assert!(matches!(clients.reader.validate().await, Err(ProviderError { kind: FailureKind::Auth, .. })));
    assert_eq!(api.server.requests().len(), 1);
    api.world.network.inject(0..1, Ok(Response::json(401, &json!({"messages": ["bad: wrong-token"]}))));
    assert!(!read(&clients, "A", "").await.unwrap_err().to_string().contains("wrong-token"));
}

#[tokio::test]
async fn find_transforms_the_config_and_never_returns_it_empty() {
    let api = with_token(Doppler::TOKEN);
    api.seed("DB_USER", b"ada");
    for (field, value, expected, garbage) in [
        ("nameTransformer", "lower-kebab", json!({"db-user": "ada"}), "{}"),
        ("format", "env", json!({"DOPPLER_SECRETS_FILE": "DB_USER=\"ada\"\n"}), "<html>"),
    ] {
        let reader =
            api.world.open("doppler", &json!({"auth": api.auth, field: value})).await.unwrap().reader;
        api.world.network.inject(0..1, Ok(Response::new(200, garbage)));
        reader.get_all_secrets(&Find::default()).await.unwrap_err();
        assert_eq!(shown(&reader.get_all_secrets(&Find::default()).await.unwrap()), expected);
    }
}

#[tokio::test]
async fn a_service_token_resolves_to_its_config_once_per_connection() {
    let api = with_token(Doppler::TOKEN);
    let entry = async |spec| Entry::new(&api.world.open("doppler", &spec).await.unwrap(), "A", "ignored");
    let implicit = entry(json!({"auth": api.auth})).await;
    assert_eq!(implicit.address().await.unwrap(), entry(api.spec()).await.address().await.unwrap());
    api.world.network.reset();
    assert!(implicit.address().await.unwrap().backend.ends_with("workplace=acme project=shop config=prd"));
    assert!(api.world.network.reset().is_empty());
}

#[tokio::test]
async fn a_store_with_a_host_sends_its_token_only_there_and_only_over_https() {
    let api = with_token(Doppler::TOKEN);
    let open = async |host| api.world.open("doppler", &json!({"auth": api.auth, "host": host})).await;
    for host in [api.server.url(), "https://own.test/?x", "https://user@own.test", "https://"] {
        assert!(open(host).await.err().unwrap().message.contains("HTTPS"), "{host}");
    }
    for host in ["own.test", "https://own.test/"] {
        let clients = open(host).await.unwrap();
        api.world.network.inject(0..1, Ok(Response::json(200, &json!({"A": "own"}))));
        assert_eq!(read(&clients, "A", "").await.unwrap(), "own");
        let sent = api.world.network.reset().remove(0).uri().to_string();
        assert!(sent.starts_with("https://own.test/v3/"), "{sent}");
    }
    assert!(api.server.requests().is_empty());
}
