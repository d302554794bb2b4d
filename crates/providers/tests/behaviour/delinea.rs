//! The Delinea DevOps Secrets Vault provider against a mock API.

use coffer_providers::contract::{FailureKind, ProviderError, RemoteRef};
use coffer_providers::registry;
use coffer_sim::mocks::delinea::Delinea;
use coffer_sim::mocks::{MockServer, Response};
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{World, read, remote_ref, shown};

struct Api(World, MockServer<Delinea>);

fn api() -> Api {
    Api(World::default(), MockServer::http(Delinea::default()))
}

impl Subject for Api {
    fn key(&self) -> &'static str {
        "delinea"
    }

    fn features(&self) -> &'static [Feature] {
        &[Feature::Read, Feature::Empty, Feature::Login]
    }

    fn spec(&self) -> Json {
        json!({
            "tenant": "acme", "urlTemplate": format!("{}/%s/%s/v1/%s%s", self.1.url()),
            "clientId": {"value": Delinea::ID},
            "clientSecret": {"secretRef": self.0.secret("dsv", "secret", Delinea::SECRET)},
        })
    }

    fn seed(&self, name: &str, value: &[u8]) {
        self.1.mock().secrets.insert(name.to_owned(), json!({"value": String::from_utf8_lossy(value)}));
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
async fn properties_select_from_the_data_and_only_they_can_be_absent() {
    let api = api();
    api.1.mock().secrets.insert("app/db".to_owned(), json!({"port": 5432, "tls": {"on": true}}));
    let clients = api.0.open("delinea", &api.spec()).await.unwrap();
    assert_eq!(read(&clients, "/app/db", "").await.unwrap(), r#"{"port":5432,"tls":{"on":true}}"#);
    assert_eq!(read(&clients, "app:db", "tls.on").await.unwrap(), "true");
    assert_eq!(read(&clients, "app/db", "user").await, Err(ProviderError::not_found()));
    let map = clients.reader.get_secret_map(&remote_ref("app/db", "")).await.unwrap();
    assert_eq!(shown(&map), json!({"port": "5432", "tls": r#"{"on":true}"#}));
}

#[tokio::test]
async fn values_that_would_change_the_address_are_rejected() {
    let api = api();
    for (field, value) in [("tenant", "a.test/"), ("tld", "com@a.test"), ("urlTemplate", "https://%s.test")] {
        let mut spec = api.spec();
        spec[field] = value.into();
        assert!(
            matches!(
                api.0.open("delinea", &spec).await,
                Err(ProviderError { kind: FailureKind::Config, .. })
            ),
            "{field}"
        );
    }
}

#[test]
fn the_address_names_the_tenant() {
    let spec =
        json!({"tenant": "acme", "tld": "eu", "clientId": {"value": "a"}, "clientSecret": {"value": "b"}});
    let address = registry::store("delinea").unwrap().address(&spec).unwrap();
    assert!(address.starts_with("https://acme.secretsvaultcloud.eu/"), "{address}");
}

#[tokio::test]
async fn a_credential_is_one_value_or_one_complete_reference() {
    let api = api();
    for (credential, expected) in [
        (json!({}), "clientId must have exactly one of value and secretRef"),
        (
            json!({"value": "a", "secretRef": {"name": "b", "key": "c"}}),
            "clientId must have exactly one of value and secretRef",
        ),
        (json!({"secretRef": {"name": "b"}}), "clientId.secretRef requires a name and a key"),
    ] {
        let mut spec = api.spec();
        spec["clientId"] = credential;
        assert_eq!(
            api.0.open("delinea", &spec).await.err(),
            Some(ProviderError::config(expected.to_owned()))
        );
    }
}

#[tokio::test]
async fn numbers_keep_their_digits_and_only_a_secret_can_have_no_data() {
    let api = api();
    api.seed("db", b"");
    let clients = api.0.open("delinea", &api.spec()).await.unwrap();
    read(&clients, "db", "").await.unwrap();
    for (body, expected) in [
        (r#"{"path":"db","data":{"n":0.9452706955539223}}"#, Some("0.9452706955539223")),
        (r#"{"path":"db","data":null}"#, Some("")),
        (r#"{"data":null}"#, None),
    ] {
        api.0.network.inject(0..1, Ok(Response::new(200, body)));
        assert_eq!(read(&clients, "db", "n").await.ok().as_deref(), expected, "{body}");
    }
}
