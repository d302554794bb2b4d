//! The 1Password SDK store on a mock core. The shared suite needs the real core, and runs among the witnesses.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use coffer_providers::contract::{
    Clients, Environment as _, FailureKind, Find, Found, ProcessEnvironment, ProviderError, Push, SecretMap,
    SourceSecret,
};
use coffer_providers::stores::onepassword_sdk::{Core, OnePasswordSdk, Reply};
use coffer_sim::mocks::onepassword_sdk::MockCore;
use coffer_types::SecretBytes;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{Entry, World, push, push_ref, read, remote_ref, shown, strings};

type Outcome = Result<Reply, ProviderError>;

#[derive(Clone, Default)]
struct TestCore {
    mock: Arc<Mutex<MockCore>>,
    /// Replaces the outcome of the next call of a method.
    fault: Arc<Mutex<Option<(&'static str, Outcome)>>>,
}

#[async_trait]
impl Core for TestCore {
    async fn call(&self, function: &'static str, input: SecretBytes) -> Outcome {
        let input: Json = serde_json::from_slice(input.expose()).unwrap();
        let fault =
            self.fault.lock().take_if(|(method, _)| input["invocation"]["parameters"]["name"] == *method);
        fault.map(|(_, outcome)| outcome).unwrap_or_else(|| match self.mock.lock().call(function, &input) {
            Ok(output) => Ok(Reply::Output(output.to_string().into())),
            Err(message) => failure(message),
        })
    }
}

impl TestCore {
    fn count(&self, method: &str) -> usize {
        self.mock.lock().calls.iter().filter(|call| *call == method).count()
    }
}

fn failure(message: &str) -> Outcome {
    Ok(Reply::Failure(json!({"name": "Error", "message": message}).to_string().into()))
}

fn with_token(world: &World, token: &str, mut spec: Json) -> Json {
    spec["auth"] = json!({"serviceAccountSecretRef": world.secret("onepassword", "token", token)});
    spec
}

async fn connect(world: &World, core: &TestCore, spec: Json) -> Result<Clients, ProviderError> {
    OnePasswordSdk::connect(serde_json::from_value(spec).unwrap(), &world.context(), Box::new(core.clone()))
        .await
}

async fn setup(spec: Json) -> (World, TestCore, Clients) {
    let (world, core) = (World::default(), TestCore::default());
    core.mock.lock().add("db", &[("user", "admin"), ("password", "hunter2")], &["ca"])["tags"] =
        json!(["prod"]);
    core.mock.lock().add("api", &[("user", "robot"), ("key", "k3y")], &[]);
    let clients = connect(&world, &core, with_token(&world, MockCore::TOKEN, spec)).await.unwrap();
    (world, core, clients)
}

async fn extract(clients: &Clients, key: &str, property: &str) -> Result<Json, ProviderError> {
    Ok(shown(&clients.reader.get_secret_map(&remote_ref(key, property)).await?))
}

#[tokio::test]
async fn reads_references_fields_and_files() {
    let (_world, core, clients) = setup(json!({"vault": "shop"})).await;
    assert_eq!(read(&clients, "/db/password", "ignored").await.unwrap(), "hunter2");
    let id = core.mock.lock().items[0]["id"].as_str().unwrap().to_owned();
    assert_eq!(extract(&clients, &id, "").await.unwrap(), json!({"user": "admin", "password": "hunter2"}));
    assert_eq!(core.count("ItemsList"), 0);
    assert_eq!(extract(&clients, "db", "field/user").await.unwrap(), json!({"user": "admin"}));
    let files = clients.reader.get_secret_map(&remote_ref("db", "file/ca")).await.unwrap();
    assert_eq!(files["ca"].expose(), b"ca\xff");

    assert!(matches!(
        read(&clients, "db/none", "").await,
        Err(ProviderError { kind: FailureKind::Retryable, .. })
    ));
    assert!(matches!(
        extract(&clients, "none", "").await,
        Err(ProviderError { kind: FailureKind::Retryable, .. })
    ));

    core.mock.lock().add("db", &[], &[]);
    assert!(matches!(
        extract(&clients, "db", "").await,
        Err(ProviderError { kind: FailureKind::Config, .. })
    ));
}

#[tokio::test]
async fn finds_by_tag_title_and_label_and_rejects_equal_labels() {
    let (_world, _core, clients) = setup(json!({"vault": MockCore::VAULT})).await;
    for (find, keys) in [
        (Find { tags: strings(&[("prod", "any")]), ..Find::default() }, "ca password user"),
        (Find { path: Some("api".to_owned()), ..Find::default() }, "key user"),
        (Find { name: Some("^(key|ca)$".to_owned()), ..Find::default() }, "ca key"),
    ] {
        let found = clients.reader.get_all_secrets(&find).await.unwrap();
        assert_eq!(Vec::from_iter(found.into_keys()).join(" "), keys);
    }
    assert!(matches!(
        clients.reader.get_all_secrets(&Find::default()).await,
        Err(ProviderError { kind: FailureKind::Config, .. })
    ));
}

#[tokio::test]
async fn an_environment_is_read_only() {
    let (_world, _core, clients) = setup(json!({"environment": "staging"})).await;
    assert_eq!(read(&clients, "A", "").await.unwrap(), "1");
    assert_eq!(extract(&clients, "any", "").await.unwrap(), json!({"A": "1", "B": "2"}));
    assert_eq!(extract(&clients, "any", "B").await.unwrap(), json!({"B": "2"}));
    assert!(read(&clients, "C", "").await.is_err() && extract(&clients, "any", "C").await.is_err());
    assert!(matches!(
        push(&clients, &push_ref("A", ""), b"2").await,
        Err(ProviderError { kind: FailureKind::Config, .. })
    ));
}

#[tokio::test]
async fn pushes_fields_and_deletes_an_item_only_when_it_is_empty() {
    let (_world, core, clients) = setup(json!({"vault": "shop"})).await;
    let writer = clients.writer.as_ref().unwrap();
    // A title that looks like an ID.
    let title = "a".repeat(26);
    for (property, value) in [("", "one"), ("", "two"), ("", "two"), ("extra", "three")] {
        push(&clients, &push_ref(&title, property), value.as_bytes()).await.unwrap();
    }
    assert_eq!((core.count("ItemsCreate"), core.count("ItemsPut")), (1, 2));
    assert_eq!(extract(&clients, &title, "").await.unwrap(), json!({"password": "two", "extra": "three"}));
    assert!(push(&clients, &push_ref(&title, ""), b"\xff").await.is_err());

    core.mock.lock().items[1]["notes"] = "keep".into();
    for (key, property) in [(&*title, "extra"), (&title, "password"), ("api", "user"), ("api", "key")] {
        let remote = push_ref(key, property);
        assert!(writer.exists(&remote).await.unwrap());
        writer.delete(&remote).await.unwrap();
        writer.delete(&remote).await.unwrap();
        assert!(!writer.exists(&remote).await.unwrap());
    }
    assert_eq!(
        Json::from_iter(core.mock.lock().items.iter().map(|item| item["title"].clone())),
        json!(["db", "api"])
    );
}

#[tokio::test]
async fn a_whole_secret_replaces_the_fields_and_keeps_the_files() {
    let (_world, core, clients) = setup(json!({"vault": "shop"})).await;
    let data = SecretMap::from([("user".to_owned(), b"root".to_vec().into())]);
    let metadata = json!({
        "apiVersion": "kubernetes.external-secrets.io/v1alpha1", "kind": "PushSecretMetadata",
        "spec": {"tags": ["new"], "fieldType": "String"},
    });
    let (secret, remote) = (&SourceSecret { data, ..SourceSecret::default() }, &push_ref("db", ""));
    clients
        .writer
        .unwrap()
        .push(&Push { secret, secret_key: "", remote, metadata: Some(&metadata) })
        .await
        .unwrap();
    let item = core.mock.lock().items[0].clone();
    assert_eq!(
        item["fields"],
        json!([{"id": "user", "title": "user", "value": "root", "fieldType": "Text"}])
    );
    assert_eq!((&item["tags"], &item["files"][0]["attributes"]["name"]), (&json!(["new"]), &json!("ca")));
}

#[tokio::test]
async fn the_cache_ends_with_its_lifetime_its_size_or_a_write() {
    let (world, core, clients) = setup(json!({"vault": "shop", "cache": {"ttl": "1m", "maxSize": 2}})).await;
    for (key, wait, calls) in [
        ("db/user", 0, 1),
        ("api/user", 0, 2),
        ("db/user", 59, 2),
        ("api/key", 0, 3),
        ("db/user", 0, 3),
        ("api/user", 0, 4),
        ("db/user", 1, 5),
    ] {
        world.clock.advance(Duration::from_secs(wait));
        read(&clients, key, "").await.unwrap();
        assert_eq!(core.count("SecretsResolve"), calls, "{key}");
    }
    let (_world, _core, clients) = setup(json!({"vault": "shop", "cache": {}})).await;
    assert_eq!(read(&clients, "db/user", "").await.unwrap(), "admin");
    push(&clients, &push_ref("db", "user"), b"root").await.unwrap();
    assert_eq!(read(&clients, "db/user", "").await.unwrap(), "root");
}

#[tokio::test]
async fn faults_change_nothing_and_leak_nothing() {
    let (_world, core, clients) = setup(json!({"vault": "shop"})).await;
    let before = core.mock.lock().items.clone();
    for (method, fault) in [
        ("ItemsList", failure("resource not found")),
        ("ItemsList", Ok(Reply::Output(r#"{"canary":1}"#.to_owned().into()))),
        ("ItemsGet", failure("resource not found")),
        ("ItemsGet", failure(r#"invalid type: string "canary""#)),
        ("ItemsPut", failure("cannot replace hunter2 with canary")),
    ] {
        *core.fault.lock() = Some((method, fault));
        let message = push(&clients, &push_ref("db", "user"), b"canary").await.unwrap_err().to_string();
        assert!(!message.contains("canary") && !message.contains("hunter2"), "{message}");
    }
    assert_eq!(core.mock.lock().items, before);
    assert_eq!(core.count("init_client"), 1);
}

#[tokio::test]
async fn logs_in_again_after_a_trap_or_a_rejected_session() {
    let (_world, core, clients) = setup(json!({"vault": "shop"})).await;
    for fault in [Err(ProviderError::retryable("trap")), failure("authentication error")] {
        *core.fault.lock() = Some(("SecretsResolve", fault));
        assert!(read(&clients, "db/user", "").await.is_err());
        assert_eq!(read(&clients, "db/user", "").await.unwrap(), "admin");
    }
    assert_eq!(core.count("init_client"), 3);
}

#[tokio::test]
async fn needs_a_valid_token_and_a_known_vault() {
    let (world, core) = (World::default(), TestCore::default());
    let rejected = connect(&world, &core, with_token(&world, "wrong", json!({"vault": "shop"}))).await;
    assert!(matches!(rejected, Err(ProviderError { kind: FailureKind::Auth, .. })));
    let unknown = connect(&world, &core, with_token(&world, MockCore::TOKEN, json!({"vault": "none"}))).await;
    assert_eq!(unknown.err().unwrap().to_string(), "vault none not found");
}

#[tokio::test]
async fn needs_one_source_a_token_of_its_own_namespace_and_the_pinned_core() {
    async fn assert_invalid(world: &World, spec: &Json, expected: &str) {
        let error = world.open("onepasswordSDK", spec).await.err().unwrap();
        assert!(
            matches!(&error, ProviderError { kind: FailureKind::Config, message: text, .. } if text.contains(expected)),
            "{error}"
        );
    }
    let mut world = World::default();
    for spec in [json!({}), json!({"vault": "shop", "environment": "staging"})] {
        assert_invalid(&world, &with_token(&world, MockCore::TOKEN, spec), "exactly one").await;
    }
    let mut spec = with_token(&world, MockCore::TOKEN, json!({"vault": "shop"}));
    assert_invalid(&world, &spec, "set the operator's COFFER_ONEPASSWORD_CORE").await;
    world.environment.variables = strings(&[("COFFER_ONEPASSWORD_CORE", "core.wasm")]);
    assert_invalid(&world, &spec, "cannot read core.wasm").await;
    world.environment.files.insert("core.wasm".to_owned(), b"\0asm\x01\0\0\0".to_vec().into());
    assert_invalid(&world, &spec, "SHA-256").await;
    spec["auth"]["serviceAccountSecretRef"]["namespace"] = "other".into();
    assert_invalid(&world, &spec, "namespace should").await;
}

#[tokio::test]
async fn only_a_large_read_may_exceed_the_limit_of_credentials() {
    let (file, size) = (tempfile::NamedTempFile::new().unwrap(), 2 << 20);
    file.as_file().set_len(size).unwrap();
    let (environment, path) = (ProcessEnvironment { variables: strings(&[]) }, file.path().to_str().unwrap());
    assert_eq!(environment.read_large_file(path, size).await.unwrap().len() as u64, size);
    assert!(environment.read_large_file(path, size - 1).await.is_err());
    assert!(environment.read_file(path).await.is_err());
}

impl Subject for TestCore {
    fn key(&self) -> &'static str {
        "onepasswordSDK"
    }

    fn features(&self) -> &'static [Feature] {
        &[Feature::Retract]
    }

    fn spec(&self) -> Json {
        json!({"vault": "shop"})
    }

    fn seed(&self, name: &str, value: &[u8]) {
        self.mock.lock().add(name, &[("password", str::from_utf8(value).unwrap())], &[]);
    }

    fn stored(&self, name: &str) -> Option<Vec<u8>> {
        let mock = self.mock.lock();
        Some(
            mock.items.iter().find(|item| item["title"] == name)?["fields"][0]["value"]
                .as_str()
                .unwrap()
                .into(),
        )
    }
}

#[tokio::test]
async fn passes_the_ownership_checks() {
    let (world, core, clients) = setup(json!({"vault": "shop"})).await;
    suite::ownership(&world, &core, clients).await;
}

#[tokio::test]
async fn a_whole_secret_is_retracted_and_an_item_with_a_website_is_kept() {
    let (_world, core, clients) = setup(json!({"vault": "shop"})).await;
    let mut entry = Entry::new(&clients, "whole", "ignored");
    entry.destination.secret_key.clear();
    let receipt = entry.deliver(b"v").await.unwrap();
    assert_eq!((receipt.address.part.as_str(), entry.inspect(b"v").await), ("", Ok(Found::Equal)));
    core.mock.lock().items[2]["websites"] = json!([{"url": "https://shop.test"}]);
    entry.writer.retract(&receipt).await.unwrap();
    assert_eq!(core.mock.lock().items[2]["fields"], json!([]));
}
