//! The Devolutions Server provider against a mock API.

use coffer_providers::contract::{FailureKind, Found, ProviderError};
use coffer_sim::mocks::dvls::Dvls;
use coffer_sim::mocks::{MockServer, Response};
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{Entry, World, push, push_ref, read, remote_ref, shown};

struct Api(World, MockServer<Dvls>);

fn api() -> Api {
    Api(World::default(), MockServer::http(Dvls::default()))
}

impl Subject for Api {
    fn key(&self) -> &'static str {
        "dvls"
    }

    /// The suite's pushes create secrets, which this provider never does.
    fn features(&self) -> &'static [Feature] {
        &[Feature::Read, Feature::Absent, Feature::Login, Feature::Retract]
    }

    fn spec(&self) -> Json {
        let [id, secret] = [("id", Dvls::KEY), ("secret", Dvls::SECRET)]
            .map(|(key, value)| self.0.secret("app", key, value));
        let auth = json!({"secretRef": {"appId": id, "appSecret": secret}});
        json!({"serverUrl": self.1.url(), "insecure": true, "vault": "shop", "auth": auth})
    }

    fn seed(&self, name: &str, value: &[u8]) {
        self.1.mock().add("", name, "Default", &json!({"password": String::from_utf8_lossy(value)}));
    }

    fn stored(&self, name: &str) -> Option<Vec<u8>> {
        let mock = self.1.mock();
        let password =
            mock.entries.values().find(|entry| entry["name"] == name)?["data"]["password"].as_str();
        password.filter(|password| !password.is_empty()).map(Vec::from)
    }

    fn prepare_push(&self, name: &str) {
        self.seed(name, b"");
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
async fn a_name_must_select_exactly_one_entry() {
    let api = api();
    for (path, name) in [("eu\\prod", "db"), ("europe", "db"), ("", "cache-old")] {
        api.1.mock().add(path, name, "Default", &json!({"password": path}));
    }
    let clients = api.0.open("dvls", &api.spec()).await.unwrap();
    for key in ["eu/prod/db", "eu/db"] {
        assert_eq!(read(&clients, key, "").await.unwrap(), "eu\\prod");
    }
    for key in ["db", "cache"] {
        assert!(
            matches!(read(&clients, key, "").await, Err(ProviderError { kind: FailureKind::Config, .. })),
            "{key}"
        );
    }
}

#[tokio::test]
async fn an_entry_is_absent_only_from_a_vault_that_exists() {
    let (api, other) = (api(), "99999999-9999-9999-9999-999999999999");
    let id = api.1.mock().add("", "api", "ApiKey", &json!({"apiId": "", "apiKey": "k"}));
    let mut spec = api.spec();
    spec["vault"] = "".into();
    let clients = api.0.open("dvls", &spec).await.unwrap();
    let map = clients.reader.get_secret_map(&remote_ref(&format!("{}/{id}", Dvls::VAULT), "")).await.unwrap();
    assert_eq!(shown(&map), json!({"api-key": "k", "entry-id": id, "entry-name": "api"}));
    assert_eq!(
        read(&clients, &format!("{}/{other}", Dvls::VAULT), "").await,
        Err(ProviderError::not_found())
    );
    assert!(matches!(
        read(&clients, &format!("{other}/{id}"), "").await,
        Err(ProviderError { kind: FailureKind::Retryable, .. })
    ));
}

#[tokio::test]
async fn pushes_change_only_the_password_of_an_existing_entry() {
    let api = api();
    let id = api.1.mock().add("", "db", "Default", &json!({"username": "ada", "password": "old"}));
    let mut expected = api.1.mock().entries[&id].clone();
    let (clients, remote) = (api.0.open("dvls", &api.spec()).await.unwrap(), push_ref("db", ""));
    push(&clients, &remote, b"new").await.unwrap();
    expected["data"]["password"] = "new".into();
    assert_eq!(api.1.mock().entries[&id], expected);
    let writer = clients.writer.as_ref().unwrap();
    let receipt = Entry::new(&clients, "db", "").deliver(b"new").await.unwrap();
    assert_eq!(Entry::new(&clients, &id, "").address().await.unwrap(), receipt.address);
    writer.retract(&receipt).await.unwrap();
    expected["data"]["password"] = "".into();
    assert_eq!(api.1.mock().entries[&id], expected);
    api.1.mock().entries.clear();
    writer.retract(&receipt).await.unwrap();
    assert!(push(&clients, &remote, b"new").await.unwrap_err().to_string().contains("must exist"));
    assert_eq!(api.1.unknown(), [""; 0]);
}

#[tokio::test]
async fn faulty_writes_are_errors() {
    let api = api();
    let (clients, remote) = (api.0.open("dvls", &api.spec()).await.unwrap(), push_ref("db", ""));
    let (writer, prepare) = (clients.writer.as_ref().unwrap(), || api.seed("db", b"canary-old"));
    suite::faulty_write(&api.0, &api, "push", prepare, async || push(&clients, &remote, b"canary-new").await)
        .await;
    suite::faulty_write(&api.0, &api, "exists", prepare, async || writer.exists(&remote).await.map(drop))
        .await;
    suite::faulty_write(&api.0, &api, "delete", prepare, async || writer.delete(&remote).await).await;
    assert_eq!(api.1.unknown(), [""; 0]);
}

#[tokio::test]
async fn an_entry_with_a_similar_name_is_kept_and_does_not_block_a_deletion() {
    let api = api();
    api.seed("db-old", b"kept");
    let expected = api.1.mock().entries.clone();
    let (clients, remote) = (api.0.open("dvls", &api.spec()).await.unwrap(), push_ref("db", ""));
    let writer = clients.writer.as_ref().unwrap();
    assert_eq!(writer.exists(&remote).await, Ok(false));
    writer.delete(&remote).await.unwrap();
    assert!(push(&clients, &remote, b"new").await.unwrap_err().to_string().contains("must exist"));
    assert_eq!(api.1.mock().entries, expected);
}

#[tokio::test]
async fn incomplete_entries_are_neither_absent_nor_written_back() {
    let api = api();
    let clients = api.0.open("dvls", &api.spec()).await.unwrap();
    api.0.network.inject(1..2, Ok(Response::json(200, &json!({"data": [{"id": "1"}], "totalPage": 1}))));
    assert!(matches!(
        read(&clients, "db", "").await,
        Err(ProviderError { kind: FailureKind::Retryable, .. })
    ));
    let id = api.1.mock().add("", "db", "Default", &json!({"password": "old"}));
    let nameless = json!({"type": "Credential", "subType": "Default", "data": {}});
    api.0.network.inject(1..2, Ok(Response::json(200, &nameless)));
    push(&clients, &push_ref(&id, ""), b"new").await.unwrap_err();
    assert_eq!(api.1.mock().entries[&id]["name"], "db");
}

#[tokio::test]
async fn without_a_vault_a_key_starts_with_the_name_of_one() {
    let api = api();
    let id = api.1.mock().add("eu", "db", "Default", &json!({"password": "word"}));
    let mut spec = api.spec();
    spec["vault"] = "".into();
    let clients = api.0.open("dvls", &spec).await.unwrap();
    for key in ["shop/db", "shop\\eu\\db", &format!("shop/{id}"), &format!("{}/eu/db", Dvls::VAULT)] {
        assert_eq!(read(&clients, key, "").await.unwrap(), "word", "{key}");
    }
    for key in ["db", "none/db", "shop//db", &format!("shop/{id}/db")] {
        assert_eq!(read(&clients, key, "").await.unwrap_err().kind, FailureKind::Config, "{key}");
    }
    assert_eq!(read(&clients, "shop/cache", "").await, Err(ProviderError::not_found()));
}

#[tokio::test]
async fn a_password_that_the_server_withholds_is_not_absent() {
    let api = api();
    let clients = api.0.open("dvls", &api.spec()).await.unwrap();
    for (data, expected) in
        [(json!({"username": "ada"}), Found::Foreign), (json!({"password": ""}), Found::Absent)]
    {
        api.1.mock().add("", "db", "Default", &data);
        assert_eq!(Entry::new(&clients, "db", "").inspect(b"new").await, Ok(expected));
    }
}
