//! The Keeper provider against a mock.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_providers::contract::{Clients, FailureKind, Find, ProviderError, PushRef, RemoteRef};
use coffer_sim::mocks::keeper::Keeper;
use coffer_sim::mocks::{MockServer, Response};
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{Entry, World, push, push_ref, read, remote_ref, shown};

const HOST: &str = "keeper.test";

struct Vault {
    world: World,
    server: Arc<MockServer<Keeper>>,
    by_title: bool,
}

fn vault(by_title: bool) -> Vault {
    let (world, server) = (World::default(), Arc::new(MockServer::http(Keeper::default())));
    let routed = server.clone();
    world.network.route(HOST, move |request| routed.handle(request));
    world.secret("keeper", "config", BASE64_STANDARD.encode(Keeper::configuration(HOST).to_string()));
    Vault { world, server, by_title }
}

impl Vault {
    async fn open(&self) -> Clients {
        self.world.open(self.key(), &self.spec()).await.unwrap()
    }
}

impl Subject for Vault {
    fn key(&self) -> &'static str {
        "keepersecurity"
    }

    fn features(&self) -> &'static [Feature] {
        use Feature::*;
        if self.by_title {
            &[Read, Absent, Empty, Find, Push, Exists, Delete]
        } else {
            &[Read, Absent, Empty, Retract]
        }
    }

    fn spec(&self) -> Json {
        let auth = json!({"name": "keeper", "key": "config"});
        json!({"authRef": auth, "folderID": Keeper::FOLDER, "getByTitleFallback": self.by_title})
    }

    fn seed(&self, name: &str, value: &[u8]) {
        let field = json!({"type": "password", "value": [std::str::from_utf8(value).unwrap()]});
        let data = json!({"title": name, "type": "login", "fields": [field]});
        let mut mock = self.server.mock();
        let record = mock.insert(name, data);
        record.direct = !self.by_title;
        record.files.insert("file".to_owned(), b"canary-file".to_vec());
    }

    fn stored(&self, name: &str) -> Option<Vec<u8>> {
        let mock = self.server.mock();
        let record = mock.records.values().find(|record| record.data["title"] == name)?;
        Some(record.data["fields"][0]["value"][0].as_str()?.into())
    }

    fn reference(&self, name: &str) -> RemoteRef {
        remote_ref(&if self.by_title { name.to_owned() } else { Keeper::uid(name) }, "password")
    }

    fn destination(&self, name: &str) -> PushRef {
        push_ref(&format!("{name}/password"), "")
    }
}

#[tokio::test]
async fn passes_the_suite_with_uids_and_with_titles() {
    for vault in [vault(false), vault(true)] {
        suite::run(&vault.world, &vault).await;
        assert_eq!(vault.server.unknown(), [""; 0]);
    }
}

#[tokio::test]
async fn presents_fields_and_files_as_upstream_does() {
    let (vault, uid) = (vault(false), Keeper::uid("db"));
    let fields = json!([
        {"type": "login", "value": ["<ada>"], "required": true},
        {"type": "host", "label": "server", "value": [{"port": 1, "hostName": "db"}]},
        {"type": "oneTimeCode", "value": ["seed"]},
        {"type": "url", "value": []},
    ]);
    let custom = json!([{"type": "text", "label": "list", "value": ["a", "b"]}]);
    let data =
        json!({"title": "db", "type": "login", "notes": "omitted", "fields": fields, "custom": custom});
    vault.server.mock().insert("db", data).files.insert("key".to_owned(), b"<".to_vec());
    let clients = vault.open().await;
    assert_eq!(
        read(&clients, &uid, "").await.unwrap(),
        concat!(
            r#"{"title":"db","type":"login","fields":[{"type":"login","value":["\u003cada\u003e"]},"#,
            r#"{"type":"host","label":"server","value":[{"hostName":"db","port":1}]},"#,
            r#"{"type":"oneTimeCode","value":["seed"]},{"type":"url","value":[]}],"#,
            r#""custom":[{"type":"text","label":"list","value":["a","b"]}],"#,
            r#""files":[{"type":"key","content":"\u003c"}]}"#,
        )
    );
    vault.server.mock().records.get_mut(&uid).unwrap().files.insert("key".to_owned(), vec![0xff]);
    assert!(read(&clients, &uid, "").await.unwrap_err().message.contains("not UTF-8"));
    let map = clients.reader.get_secret_map(&remote_ref(&uid, "")).await.unwrap();
    assert_eq!(map.keys().collect::<Vec<_>>(), ["key", "list", "login", "oneTimeCode", "server"]);
    assert_eq!(map["key"].expose(), [0xff]);
    let one = clients.reader.get_secret_map(&remote_ref(&uid, "list")).await.unwrap();
    assert_eq!(shown(&one), json!({"list": r#"["a","b"]"#}));
    for (key, property) in [(&*uid, "oneTimeCode"), (&uid, "url"), ("db", "login")] {
        assert_ne!(read(&clients, key, property).await.unwrap_err(), ProviderError::not_found());
    }
    vault.server.mock().records.get_mut(&uid).unwrap().files.insert("login".to_owned(), Vec::new());
    read(&clients, &uid, "login").await.expect_err("the name is ambiguous");
}

#[tokio::test]
async fn pushes_add_fields_and_leave_other_record_types_alone() {
    let vault = vault(true);
    vault.seed("app", b"foreign");
    let clients = vault.open().await;
    for (field, value) in [("Username", "ada"), ("token", "old"), ("token", "new"), ("token", "new")] {
        push(&clients, &push_ref(&format!("app/{field}"), ""), value.as_bytes()).await.unwrap();
    }
    let expected = json!({
        "title": "app", "type": "externalSecrets",
        "fields": [{"type": "login", "value": ["ada"]}],
        "custom": [{"type": "secret", "label": "token", "value": ["new"]}],
    });
    assert!(
        vault.server.mock().records.values().any(|record| record.data == expected && record.revision == 3)
    );
    read(&clients, "app", "").await.expect_err("the title is ambiguous");
    push(&clients, &push_ref("app", ""), b"x").await.expect_err("no field");

    let (writer, remote) = (clients.writer.as_ref().unwrap(), push_ref("app/token", ""));
    vault.server.mock().read_only = true;
    push(&clients, &remote, b"denied").await.unwrap_err();
    writer.delete(&remote).await.unwrap_err();
    vault.server.mock().read_only = false;
    for remote in [&remote, &remote, &push_ref("app/login", "")] {
        writer.delete(remote).await.unwrap();
    }
    assert_eq!(read(&clients, "app", "password").await.unwrap(), "foreign");
}

#[tokio::test]
async fn throttling_is_temporary_and_key_switches_end() {
    let vault = vault(true);
    let clients = vault.open().await;
    vault.world.network.inject(0..1, Ok(Response::json(403, &json!({"error": "throttled"}))));
    assert!(
        matches!(read(&clients, "a", "").await, Err(ProviderError { kind: FailureKind::Retryable, message: text, .. }) if text.contains("throttled"))
    );
    vault.world.network.inject(0..9, Ok(Response::json(401, &json!({"error": "key", "key_id": 7}))));
    read(&clients, "a", "").await.unwrap_err();
    assert_eq!(vault.world.network.reset().len(), 2);
}

#[tokio::test]
async fn a_wrong_configuration_fails() {
    let vault = vault(true);
    vault.seed("a", b"value");
    for (name, value, expected) in [
        ("appKey", json!(BASE64_STANDARD.encode([9; 32])), "cannot decrypt"),
        ("appKey", Json::Null, "no valid appKey"),
        ("privateKey", json!("AAAA"), "no valid privateKey"),
        ("hostname", json!("user@keeper.test"), "no valid hostname"),
        // With a published key, the request is encrypted for Keeper and the mock cannot read it.
        ("serverPublicKey", Json::Null, "access_denied"),
    ] {
        let mut configuration = Keeper::configuration(HOST);
        configuration[name] = value;
        vault.world.secret("keeper", "config", configuration.to_string());
        let result = async { read(&vault.world.open(vault.key(), &vault.spec()).await?, "a", "").await };
        let error = result.await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn a_record_is_deleted_only_with_the_last_of_its_content() {
    let vault = vault(true);
    let clients = vault.open().await;
    let mut receipts = Vec::new();
    for key in ["app/password", "app/token", "noted/token"] {
        receipts.push(Entry::new(&clients, key, "").deliver(b"v").await.unwrap());
    }
    vault.server.mock().records.values_mut().find(|record| record.data["title"] == "noted").unwrap().data["notes"] =
        "kept".into();
    let writer = clients.writer.as_ref().unwrap();
    writer.retract(&receipts[1]).await.unwrap();
    assert_eq!(
        shown(&clients.reader.get_secret_map(&remote_ref("app", "")).await.unwrap()),
        json!({"password": "v"})
    );
    writer.retract(&receipts[0]).await.unwrap();
    writer.retract(&receipts[2]).await.unwrap();
    let rest = Json::from_iter(vault.server.mock().records.values().map(|record| record.data.clone()));
    assert_eq!(
        rest,
        json!([{"title": "noted", "type": "externalSecrets", "notes": "kept", "fields": [], "custom": []}])
    );
}

#[tokio::test]
async fn a_folders_key_decrypts_a_flat_record_and_a_bad_record_fails_alone() {
    let vault = vault(true);
    for name in ["good", "flat", "bad"] {
        vault.seed(name, name.as_bytes());
    }
    vault.server.mock().records.get_mut(&Keeper::uid("flat")).unwrap().flatten();
    vault.server.mock().records.get_mut(&Keeper::uid("bad")).unwrap().corrupt();
    let clients = vault.open().await;
    for (key, value) in [("good", "good"), ("flat", "flat"), (Keeper::uid("flat").as_str(), "flat")] {
        assert_eq!(read(&clients, key, "password").await.unwrap(), value);
    }
    for key in ["bad", Keeper::uid("bad").as_str()] {
        assert!(read(&clients, key, "password").await.unwrap_err().to_string().contains("cannot decrypt"));
    }
    let find = Find { name: Some(".".to_owned()), ..Find::default() };
    let error = clients.reader.get_all_secrets(&find).await.unwrap_err();
    assert!(error.to_string().contains("may match"), "{error}");
    push(&clients, &push_ref("new/password", ""), b"v").await.unwrap();
}

#[tokio::test]
async fn a_record_that_cannot_be_read_does_not_count_as_deleted() {
    let vault = vault(true);
    let clients = vault.open().await;
    let entry = Entry::new(&clients, "app/password", "");
    let receipt = entry.deliver(b"v").await.unwrap();
    vault.server.mock().records.values_mut().find(|record| record.data["title"] == "app").unwrap().corrupt();
    assert!(entry.writer.retract(&receipt).await.unwrap_err().to_string().contains("may still exist"));
}

#[tokio::test]
async fn a_throttled_push_is_retried() {
    let vault = vault(true);
    crate::retries::assert_throttled_pushes_are_retried(&vault.world, &vault).await;
}

#[tokio::test]
async fn only_a_new_record_needs_a_folder() {
    let vault = vault(true);
    vault.seed("other", b"value");
    push(&vault.open().await, &vault.destination("app"), b"old").await.unwrap();
    let mut spec = vault.spec();
    spec.as_object_mut().unwrap().remove("folderID");
    let clients = vault.world.open(vault.key(), &spec).await.unwrap();
    push(&clients, &vault.destination("app"), b"new").await.unwrap();
    assert_eq!(read(&clients, "app", "password").await.unwrap(), "new");
    assert!(push(&clients, &vault.destination("new"), b"v").await.unwrap_err().message.contains("folderID"));
}
