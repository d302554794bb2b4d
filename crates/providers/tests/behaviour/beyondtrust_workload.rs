//! The BeyondTrust Workload Credentials provider against a mock API.

use std::sync::Arc;

use coffer_providers::contract::{Find, ProviderError, RemoteRef};
use coffer_sim::mocks::beyondtrust_workload::BeyondTrustWorkload;
use coffer_sim::mocks::{MockServer, Response};
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{World, read, remote_ref, shown, strings};

pub(crate) struct Api(pub(crate) World, pub(crate) Arc<MockServer<BeyondTrustWorkload>>);

pub(crate) fn api() -> Api {
    let (world, server) = (World::default(), Arc::new(MockServer::http(BeyondTrustWorkload::default())));
    let routed = server.clone();
    world.network.route("workload.test", move |request| routed.handle(request));
    Api(world, server)
}

impl Subject for Api {
    fn key(&self) -> &'static str {
        "beyondtrustworkloadcredentials"
    }

    fn features(&self) -> &'static [Feature] {
        &[Feature::Read, Feature::Absent, Feature::Empty, Feature::Find]
    }

    fn spec(&self) -> Json {
        json!({
            "auth": {"apikey": {"token": self.0.secret("workload", "token", BeyondTrustWorkload::TOKEN)}},
            "server": {"apiUrl": "https://workload.test/site/", "siteId": BeyondTrustWorkload::SITE},
            "folderPath": "shop",
        })
    }

    fn seed(&self, name: &str, value: &[u8]) {
        let values = json!({"value": String::from_utf8_lossy(value)});
        self.1.mock().secrets.insert(format!("shop/{name}"), (values, Json::Null));
    }

    fn reference(&self, name: &str) -> RemoteRef {
        remote_ref(name, "value")
    }
}

#[tokio::test]
async fn passes_the_suite() {
    let api = api();
    suite::run(&api.0, &api).await;
    assert_eq!(api.1.unknown(), [""; 0]);
}

#[tokio::test]
async fn find_filters_by_path_and_tags_and_names_each_value() {
    let api = api();
    for (path, team) in [("infra/eu/db", "a"), ("infra/cache", "b"), ("shop/db", "a")] {
        api.1
            .mock()
            .secrets
            .insert(path.to_owned(), (json!({"port": 1, "tls": null}), json!({"team": team})));
    }
    let reader = api.0.open(api.key(), &api.spec()).await.unwrap().reader;
    let find =
        |team| Find { path: Some("infra/".to_owned()), tags: strings(&[("team", team)]), ..Find::default() };
    let found = reader.get_all_secrets(&find("a")).await.unwrap();
    assert_eq!(shown(&found), json!({"infra/eu/db/port": "1", "infra/eu/db/tls": "null"}));
    assert_eq!(reader.get_all_secrets(&find("c")).await, Err(ProviderError::not_found()));
}

#[tokio::test]
async fn a_secret_is_absent_only_from_a_site_that_exists() {
    let api = api();
    let clients = api.0.open(api.key(), &api.spec()).await.unwrap();
    api.0.network.inject(0..usize::MAX, Ok(Response::json(404, &json!({"error": "Not Found"}))));
    let expected = ProviderError::config("cannot confirm that the secret is absent: the site was not found");
    assert_eq!(read(&clients, "db", "").await, Err(expected.clone()));
    assert_eq!(clients.reader.get_all_secrets(&Find::default()).await, Err(expected));
}

#[tokio::test]
async fn numbers_keep_their_digits() {
    let api = api();
    let clients = api.0.open(api.key(), &api.spec()).await.unwrap();
    api.0.network.inject(0..1, Ok(Response::new(200, r#"{"secret": {"n": 0.9452706955539223}}"#)));
    assert_eq!(read(&clients, "db", "n").await.unwrap(), "0.9452706955539223");
}
