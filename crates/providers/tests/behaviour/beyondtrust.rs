//! The BeyondTrust Password Safe provider against a mock API.

use std::sync::Arc;

use coffer_providers::contract::{Clients, ProviderError, Push, RemoteRef, SecretMap, SourceSecret};
use coffer_sim::mocks::beyondtrust::BeyondTrust;
use coffer_sim::mocks::{MockServer, Response};
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{Entry, World, push_ref, read, remote_ref};

struct Api {
    world: World,
    server: Arc<MockServer<BeyondTrust>>,
    spec: Json,
}

fn api(retrieval: &str, version: &str) -> Api {
    let (world, server) = (World::default(), Arc::new(MockServer::http(BeyondTrust::default())));
    let routed = server.clone();
    world.network.route("safe.test", move |request| routed.handle(request));
    let url = format!("https://safe.test{}", BeyondTrust::PATH);
    let spec = json!({
        "auth": {"apiKey": {"secretRef": world.secret("safe", "key", BeyondTrust::api_key())}},
        "server": {"apiUrl": url, "verifyCA": true, "retrievalType": retrieval, "apiVersion": version},
    });
    Api { world, server, spec }
}

impl Api {
    async fn open(&self) -> Clients {
        self.world.open("beyondtrust", &self.spec).await.unwrap()
    }
}

impl Subject for Api {
    fn key(&self) -> &'static str {
        "beyondtrust"
    }

    fn features(&self) -> &'static [Feature] {
        &[Feature::Read, Feature::Absent, Feature::Empty, Feature::Login, Feature::Opaque]
    }

    fn spec(&self) -> Json {
        self.spec.clone()
    }

    fn seed(&self, name: &str, value: &[u8]) {
        let mut mock = self.server.mock();
        mock.secrets.insert(format!("db/{name}"), ("Text", value.to_vec()));
        mock.accounts.insert(name.to_owned(), String::from_utf8_lossy(value).into_owned());
    }

    fn stored(&self, name: &str) -> Option<Vec<u8>> {
        let mock = self.server.mock();
        ["apps", "db"]
            .iter()
            .find_map(|folder| Some(mock.secrets.get(&format!("{folder}/{name}"))?.1.clone()))
    }

    fn metadata(&self, name: &str) -> Option<Json> {
        Some(json!({"secret_type": "text", "title": name, "folder_name": "apps"}))
    }

    fn reference(&self, name: &str) -> RemoteRef {
        remote_ref(&format!("db/{name}"), "")
    }

    fn expire_tokens(&self) {
        self.server.mock().epoch += 1;
    }
}

async fn create(clients: &Clients, metadata: &Json) -> Result<(), ProviderError> {
    let data = SecretMap::from([("value".to_owned(), b"pushed".to_vec().into())]);
    let (secret, remote) = (SourceSecret { data, ..SourceSecret::default() }, push_ref("ignored", ""));
    let push = Push { secret: &secret, secret_key: "value", remote: &remote, metadata: Some(metadata) };
    clients.writer.as_ref().unwrap().push(&push).await
}

#[tokio::test]
async fn passes_the_suite_for_secrets_with_an_api_key() {
    let api = api("SECRET", "3.2");
    suite::run(&api.world, &api).await;
    assert_eq!(api.server.unknown(), [""; 0]);
}

#[tokio::test]
async fn passes_the_suite_for_managed_accounts_with_oauth() {
    let mut api = api("MANAGED_ACCOUNT", "3.1");
    let secret = api.world.secret("safe", "secret", BeyondTrust::SECRET);
    api.spec["auth"] = json!({"clientId": {"value": BeyondTrust::ID}, "clientSecret": {"secretRef": secret}});
    suite::run(&api.world, &api).await;
    assert_eq!(api.server.unknown(), [""; 0]);
}

#[tokio::test]
async fn a_failed_read_checks_the_password_in_and_closing_signs_out() {
    let api = api("", "");
    api.seed("root", b"word");
    let clients = api.open().await;
    clients.reader.validate().await.unwrap();
    api.world.network.inject(2..3, Ok(Response::new(403, "")));
    assert!(read(&clients, "db/root", "").await.unwrap_err().to_string().contains("/Credentials/"));
    assert!(api.server.mock().checkouts.is_empty());
    clients.reader.close().await;
    assert!(api.server.requests().last().unwrap().request.path.ends_with("/Signout"));
}

#[tokio::test]
async fn pushes_create_each_type_of_secret_once() {
    let api = api("SECRET", "3.1");
    let clients = api.open().await;
    let writer = clients.writer.as_ref().unwrap();
    for kind in ["credential", "text", "file"] {
        let metadata = json!({
            "secret_type": kind, "title": kind, "folder_name": "apps", "username": "u", "file_name": "f", "group_id": 1,
        });
        for exists in [false, true] {
            assert_eq!(writer.exists(&push_ref(kind, "")).await, Ok(exists));
            assert_eq!(create(&clients, &metadata).await.is_err(), exists, "{kind}");
        }
        assert_eq!(read(&clients, &format!("apps/{kind}"), "").await.unwrap(), "pushed");
    }
    let owner = json!({"GroupId": 1, "UserId": 3, "Name": "Ada", "Email": "ada@example.com"});
    let expected = json!({"Title": "credential", "Username": "u", "Password": "pushed", "Owners": [owner]});
    assert_eq!(api.server.mock().created[0], expected);
    api.world.network.inject(0..1, Ok(Response::new(403, "")));
    writer.exists(&push_ref("text", "")).await.unwrap_err();
    assert_eq!(api.server.unknown(), [""; 0]);
}

#[tokio::test]
async fn version_3_0_names_owners_by_their_own_ids() {
    let api = api("SECRET", "3.0");
    let metadata = json!({
        "title": "t", "folder_name": "apps", "username": "u", "owner_type": "User", "owners": [{"owner_id": 9}],
    });
    create(&api.open().await, &metadata).await.unwrap();
    let owners = json!([{"OwnerId": 3, "Owner": "ada", "Email": "ada@example.com"}, {"OwnerId": 9}]);
    assert_eq!(api.server.mock().created[0]["Owners"], owners);
}

/// The search returns no values, so the operator could not tell a stored empty value from another.
#[tokio::test]
async fn an_empty_value_is_never_stored() {
    let api = api("SECRET", "3.1");
    let mut entry = Entry::new(&api.open().await, "ignored", "");
    for kind in ["credential", "text", "file"] {
        entry.destination.metadata = Some(
            json!({"secret_type": kind, "title": "t", "folder_name": "apps", "username": "u", "file_name": "f"}),
        );
        let error = entry.deliver(b"").await.unwrap_err().to_string();
        assert!(error.contains("a push requires a value"), "{error}");
    }
    assert!(api.server.mock().created.is_empty());
}

#[tokio::test]
async fn faulty_pushes_are_errors() {
    let api = api("SECRET", "3.1");
    let clients = api.open().await;
    let prepare = || api.server.mock().secrets.clear();
    for kind in ["credential", "text", "file"] {
        let metadata = json!({"secret_type": kind, "title": "t", "folder_name": "apps", "username": "u", "file_name": "f"});
        suite::faulty_write(&api.world, &api, kind, prepare, async || create(&clients, &metadata).await)
            .await;
    }
    let exists = async || clients.writer.as_ref().unwrap().exists(&push_ref("t", "")).await.map(drop);
    suite::faulty_write(&api.world, &api, "exists", prepare, exists).await;
}

#[tokio::test]
async fn ids_of_urls_that_are_not_uuids_become_nil() {
    let api = api("SECRET", "3.1");
    let urls = json!([{"url": "https://a.test", "id": "454", "credential_id": BeyondTrust::ID}]);
    let metadata = json!({"title": "t", "folder_name": "apps", "username": "u", "urls": urls});
    create(&api.open().await, &metadata).await.unwrap();
    let nil = "00000000-0000-0000-0000-000000000000";
    let expected = json!([{"Url": "https://a.test", "Id": nil, "CredentialId": BeyondTrust::ID}]);
    assert_eq!(api.server.mock().created[0]["Urls"], expected);
}

#[tokio::test]
async fn a_file_name_cannot_add_a_header_to_the_form() {
    let api = api("SECRET", "3.1");
    let metadata =
        json!({"secret_type": "file", "title": "t", "folder_name": "apps", "file_name": "a\"\r\n\r\nb"});
    create(&api.open().await, &metadata).await.unwrap();
    assert_eq!(api.server.mock().secrets["apps/t"].1, b"pushed");
}

#[tokio::test]
async fn only_the_password_of_the_requested_title_is_read() {
    let api = api("SECRET", "3.1");
    let clients = api.open().await;
    clients.reader.validate().await.unwrap();
    let other = json!({"Id": "1", "Title": "root-old", "Password": "old"});
    for (listing, expected, exists) in [
        (json!([other, {"Id": "2", "Title": "Root", "Password": "new"}]), Some("new"), Some(true)),
        (json!([other]), None, Some(false)),
        (json!([{"Id": "2", "Title": "root", "Password": null}]), None, Some(true)),
        (json!([{}]), None, None),
    ] {
        api.world.network.inject(0..2, Ok(Response::json(200, &listing)));
        assert_eq!(read(&clients, "db/root", "").await.ok().as_deref(), expected, "{listing}");
        assert_eq!(
            clients.writer.as_ref().unwrap().exists(&push_ref("root", "")).await.ok(),
            exists,
            "{listing}"
        );
    }
}

#[tokio::test]
async fn without_decryption_the_value_is_empty() {
    let mut api = api("SECRET", "3.1");
    api.spec["server"]["decrypt"] = false.into();
    api.seed("root", b"word");
    assert_eq!(read(&api.open().await, "db/root", "").await.unwrap(), "");
}

#[tokio::test]
async fn an_untrusted_certificate_is_rejected_and_the_error_names_the_ignored_option() {
    let (mut api, server) = (api("SECRET", ""), MockServer::https(BeyondTrust::default()));
    api.spec["server"]["apiUrl"] = format!("{}{}", server.url(), BeyondTrust::PATH).into();
    for verify in [true, false] {
        api.spec["server"]["verifyCA"] = verify.into();
        let error = api.open().await.reader.validate().await.unwrap_err().to_string();
        assert!(error.contains("invalid peer certificate"), "{error}");
        assert_eq!(error.contains("verifyCA: false is not honoured"), !verify, "{error}");
    }
    assert!(server.requests().is_empty());
}

#[tokio::test]
async fn a_prefix_selects_a_secret_or_a_managed_account() {
    for (retrieval, key, expected) in [
        ("ALL", "secret:db/root", Some("of the secret")),
        ("all", "managed:db/root", Some("of the account")),
        ("ALL", "db/root", None),
        ("SECRET", "secret:db/root", Some("of the secret")),
        ("SECRET", "managed:db/root", None),
        ("MANAGED_ACCOUNT", "secret:db/root", None),
    ] {
        let api = api(retrieval, "3.1");
        api.seed("root", b"of the secret");
        api.server.mock().accounts.insert("root".to_owned(), "of the account".to_owned());
        assert_eq!(read(&api.open().await, key, "").await.ok().as_deref(), expected, "{retrieval} {key}");
    }
    let api = api("SECRETS", "3.1");
    assert!(api.world.open("beyondtrust", &api.spec).await.err().unwrap().message.contains("retrievalType"));
}

#[tokio::test]
async fn a_push_does_not_choose_between_folders_of_one_name() {
    let api = api("SECRET", "3.1");
    let clients = api.open().await;
    clients.reader.validate().await.unwrap();
    let folders = json!([{"Id": "f2", "Name": "apps"}, {"Id": "f3", "Name": "apps"}]);
    api.world.network.inject(0..1, Ok(Response::json(200, &folders)));
    assert!(
        create(&clients, &api.metadata("new").unwrap())
            .await
            .unwrap_err()
            .message
            .contains("several folders")
    );
    assert_eq!(api.stored("new"), None);
}

#[tokio::test]
async fn a_report_checks_out_no_managed_account() {
    for (retrieval, is_skipped) in [("SECRET", false), ("MANAGED_ACCOUNT", true)] {
        let api = api(retrieval, "3.1");
        api.seed("root", b"word");
        assert_eq!(api.world.report_skips("beyondtrust", &api.spec, "db/root").await, is_skipped);
        assert!(api.server.requests().iter().all(|it| !it.request.path.contains("/Requests")));
    }
}
