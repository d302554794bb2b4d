//! The Secret Server provider against a mock API.

use coffer_http::TransportError;
use coffer_providers::contract::{Clients, ProviderError, Push, RemoteRef, SecretMap, SourceSecret};
use coffer_sim::mocks::secret_server::SecretServer;
use coffer_sim::mocks::{MockServer, Response};
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{Entry, World, push, push_metadata, push_ref, read, remote_ref, shown};

struct Api {
    world: World,
    server: MockServer<SecretServer>,
    spec: Json,
}

fn api(path: &str) -> Api {
    let (world, server) = (World::default(), MockServer::http(SecretServer::default()));
    server.mock().vault_url = server.url().to_owned();
    let spec = json!({
        "serverURL": format!("{}{path}", server.url()), "domain": "corp", "username": {"value": SecretServer::USER},
        "password": {"secretRef": world.secret("tss", "password", SecretServer::PASSWORD)},
    });
    Api { world, server, spec }
}

impl Api {
    async fn open(&self) -> Clients {
        self.world.open("secretserver", &self.spec).await.unwrap()
    }
}

impl Subject for Api {
    fn key(&self) -> &'static str {
        "secretserver"
    }

    /// Creating a secret needs metadata, which the suite's pushes lack.
    fn features(&self) -> &'static [Feature] {
        use Feature::*;
        if self.spec["token"].is_null() { &[Read, Empty, Login, Retract] } else { &[Read, Empty, Retract] }
    }

    fn spec(&self) -> Json {
        self.spec.clone()
    }

    fn seed(&self, name: &str, value: &[u8]) {
        let mut mock = self.server.mock();
        mock.secrets.retain(|_, secret| secret.name != name);
        mock.add(1, name, [b"", value, b""]);
    }

    fn stored(&self, name: &str) -> Option<Vec<u8>> {
        Some(self.server.mock().secrets.values().find(|secret| secret.name == name)?.values[1].clone())
    }

    fn metadata(&self, _: &str) -> Option<Json> {
        Some(push_metadata(json!({"folderId": 1, "secretTemplateId": 6})))
    }

    fn reference(&self, name: &str) -> RemoteRef {
        remote_ref(name, "password")
    }

    fn expire_tokens(&self) {
        self.server.mock().epoch += 1;
    }
}

async fn create(clients: &Clients, key: &str, property: &str, value: &str) -> Result<(), ProviderError> {
    let data = SecretMap::from([("value".to_owned(), value.to_owned().into())]);
    let metadata = json!({
        "apiVersion": "kubernetes.external-secrets.io/v1alpha1", "kind": "PushSecretMetadata",
        "spec": {"folderId": 4, "secretTemplateId": 6},
    });
    let (secret, remote) = (SourceSecret { data, ..SourceSecret::default() }, push_ref(key, property));
    let push = Push { secret: &secret, secret_key: "value", remote: &remote, metadata: Some(&metadata) };
    clients.writer.as_ref().unwrap().push(&push).await
}

#[tokio::test]
async fn passes_the_suite_with_a_password_a_platform_and_a_token() {
    let mut with_token = api("");
    let token = with_token.world.secret("tss", "token", SecretServer::TOKEN);
    with_token.spec = json!({"serverURL": with_token.server.url(), "token": {"secretRef": token}});
    for api in [api(""), api("/platform"), with_token] {
        suite::run(&api.world, &api).await;
        assert_eq!(api.server.unknown(), [""; 0]);
    }
}

#[tokio::test]
async fn keys_are_ids_paths_or_names_on_any_page() {
    let api = api("");
    for folder in 1..=31 {
        api.server.mock().add(folder, "a b", [format!(r#"{{"n":{folder}}}"#).as_bytes(), b"", b""]);
    }
    api.server.mock().add(1, "99", [b"text", b"word", b"\xff"]);
    let clients = api.open().await;
    for (key, expected) in [("2", "2"), ("/3/a b", "3"), ("folderId:31/a b", "31")] {
        assert_eq!(read(&clients, key, "n").await.unwrap(), expected, "{key}");
    }
    assert_eq!(read(&clients, "99", "none").await, Err(ProviderError::not_found()));
    assert_eq!(clients.reader.get_secret(&remote_ref("99", "Key File")).await.unwrap().expose(), b"\xff");
    let error = clients.reader.get_secret(&remote_ref("99", "")).await.unwrap_err();
    assert!(error.to_string().contains("has a binary file"), "{error}");
    let whole = read(&clients, "2", "").await.unwrap();
    assert!(whole.starts_with(r#"{"Name":"a b","FolderID":2,"ID":2,"SiteID":1,"#), "{whole}");
    for (key, property, expected) in [
        ("2", "", json!({"n": "2"})),
        ("99", "password", json!({"password": "word"})),
        ("99", "", json!({"data": "text", "password": "word", "key-file": "\u{fffd}"})),
    ] {
        assert_eq!(
            shown(&clients.reader.get_secret_map(&remote_ref(key, property)).await.unwrap()),
            expected
        );
    }
}

#[tokio::test]
async fn pushes_and_deletes_change_one_field_and_the_last_takes_the_secret() {
    let api = api("");
    let (clients, remote) = (api.open().await, push_ref("db", ""));
    push(&clients, &remote, b"needs metadata").await.unwrap_err();
    for (property, value) in [("Password", "old"), ("key-file", "pem"), ("", "first"), ("password", "new")] {
        create(&clients, "db", property, value).await.unwrap();
    }
    assert_eq!(api.server.mock().secrets[&1].values, ["first", "new", "pem"].map(str::as_bytes));
    create(&clients, "db", "key-file", "").await.unwrap();
    assert_eq!(api.server.mock().secrets[&1].values[2], b"");
    create(&clients, "folderId:5/file", "key-file", "pem").await.unwrap();
    assert_eq!(read(&clients, "/5/file", "key-file").await.unwrap(), "pem");
    let writer = clients.writer.unwrap();
    writer.delete(&remote).await.unwrap();
    assert_eq!(api.server.mock().secrets[&1].values, ["", "new", ""].map(str::as_bytes));
    for exists in [true, false] {
        assert_eq!(writer.exists(&remote).await, Ok(exists));
        writer.delete(&push_ref("db", "password")).await.unwrap();
    }
    assert_eq!(api.server.unknown(), [""; 0]);
}

#[tokio::test]
async fn ambiguous_names_and_unclear_responses_change_nothing() {
    let api = api("");
    for folder in [1, 2] {
        api.server.mock().add(folder, "db", [b"kept", b"", b""]);
    }
    let (clients, remote) = (api.open().await, push_ref("db", ""));
    let error = read(&clients, "db", "password").await.unwrap_err();
    assert!(error.message.contains("multiple secrets"), "{error}");
    push(&clients, &remote, b"new").await.unwrap_err();
    clients.writer.as_ref().unwrap().delete(&remote).await.unwrap_err();
    for (key, status, body) in [
        ("/1/db", 404, "<html>"),
        ("/1/db", 404, "{}"),
        ("db", 200, "{}"),
        ("db", 200, r#"{"records":[{"id":1}]}"#),
        ("db", 200, r#"{"records":[{"id":1,"name":"db"}]}"#),
    ] {
        api.world.network.inject(0..1, Ok(Response::new(status, body)));
        create(&clients, key, "", "new").await.unwrap_err();
    }
    assert!(api.server.mock().secrets.values().map(|secret| &secret.values[0]).eq([b"kept"; 2]));
}

#[tokio::test]
async fn faulty_writes_are_errors() {
    let api = api("");
    let clients = api.open().await;
    let prepare = || {
        let mut mock = api.server.mock();
        mock.secrets.clear();
        mock.add(4, "db", [b"", b"canary-old", b"canary-file"]);
    };
    for (key, property, value) in [
        ("new", "password", "canary-new"),
        ("/4/new", "key-file", "canary-new"),
        ("db", "password", "canary-new"),
        ("1", "key-file", "canary-new"),
        ("/4/db", "key-file", ""),
    ] {
        let write = async || create(&clients, key, property, value).await;
        suite::faulty_write(&api.world, &api, &format!("{key} {property}"), prepare, write).await;
    }
    let (writer, remote) = (clients.writer.as_ref().unwrap(), push_ref("db", ""));
    suite::faulty_write(&api.world, &api, "exists", prepare, async || writer.exists(&remote).await.map(drop))
        .await;
    suite::faulty_write(&api.world, &api, "delete", prepare, async || writer.delete(&remote).await).await;
    assert_eq!(api.server.unknown(), [""; 0]);
}

#[tokio::test]
async fn a_gateways_404_does_not_make_a_path_absent() {
    let api = api("");
    let clients = api.open().await;
    clients.reader.validate().await.unwrap();
    let (writer, remote) = (clients.writer.unwrap(), push_ref("/4/db", ""));
    assert_eq!(writer.exists(&remote).await, Ok(false));
    api.world.network.inject(0..usize::MAX, Ok(Response::json(404, &json!({"message": "no route"}))));
    writer.exists(&remote).await.unwrap_err();
    writer.delete(&remote).await.unwrap_err();
}

#[tokio::test]
async fn a_path_outside_the_metadatas_folder_creates_no_duplicates() {
    let api = api("");
    let clients = api.open().await;
    create(&clients, "/5/db", "", "one").await.unwrap();
    let error = create(&clients, "/5/db", "", "two").await.unwrap_err().to_string();
    assert!(error.contains("correct the key or folderId"), "{error}");
    assert_eq!(api.server.mock().secrets.len(), 1);
}

#[tokio::test]
async fn a_platform_may_redirect_the_health_check_of_a_server() {
    let api = api("/platform");
    api.world.network.inject(0..1, Err(TransportError::redirect(302)));
    api.seed("db", b"word");
    assert_eq!(read(&api.open().await, "db", "password").await.unwrap(), "word");
}

#[tokio::test]
async fn a_new_secret_is_on_the_site_of_the_metadata_or_of_the_store() {
    let api = api("");
    for (name, store_site, is_unchecked, site, expected) in [
        ("default", None, false, 0, 1),
        ("chosen", Some(2), false, 3, 3),
        ("store", Some(2), true, 0, 2),
        ("unchecked", None, true, 0, 0),
    ] {
        let mut store = api.spec();
        (store["siteId"], store["disableSiteIDValidation"]) = (json!(store_site), json!(is_unchecked));
        let clients = api.world.open("secretserver", &store).await.unwrap();
        let mut spec = json!({"folderId": 4, "secretTemplateId": 6});
        if site > 0 {
            spec["siteId"] = site.into();
        }
        Entry::new(&clients, name, "").with_metadata(spec).deliver(b"v").await.unwrap();
        let created = api.server.requests().into_iter().rfind(|exchange| exchange.request.method == "POST");
        assert_eq!(created.unwrap().request.json()["SiteID"], expected);
    }
}

#[tokio::test]
async fn the_folder_of_the_metadata_selects_what_is_deleted() {
    let api = api("");
    api.server.mock().add(5, "db", [b"", b"theirs", b""]);
    let clients = api.open().await;
    let entry =
        Entry::new(&clients, "db", "Password").with_metadata(json!({"folderId": 4, "secretTemplateId": 6}));
    let receipt = entry.deliver(b"ours").await.unwrap();
    for key in ["2", "/4/db", "folderId:4/db"] {
        assert_eq!(Entry::new(&clients, key, "password").address().await.unwrap(), receipt.address, "{key}");
    }
    for _ in 0..2 {
        entry.writer.retract(&receipt).await.unwrap();
        assert_eq!(Vec::from_iter(api.server.mock().secrets.values().map(|secret| secret.folder)), [5]);
    }
}
