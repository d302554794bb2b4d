//! The ngrok provider against a mock API.

use coffer_providers::contract::{Find, ProviderError, Push, SourceSecret};
use coffer_sim::mocks::ngrok::Ngrok;
use coffer_sim::mocks::{MockServer, Response};
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{Entry, World, push, push_ref, read};

struct Api {
    world: World,
    server: MockServer<Ngrok>,
}

impl Default for Api {
    fn default() -> Self {
        let (world, server) = (World::default(), MockServer::http(Ngrok::default()));
        world.secret("ngrok", "key", Ngrok::API_KEY);
        Self { world, server }
    }
}

impl Subject for Api {
    fn key(&self) -> &'static str {
        "ngrok"
    }

    fn features(&self) -> &'static [Feature] {
        &[Feature::Push, Feature::Exists, Feature::Delete]
    }

    fn spec(&self) -> Json {
        let auth = json!({"apiKey": {"secretRef": {"name": "ngrok", "key": "key"}}});
        json!({"apiUrl": self.server.url(), "vault": {"name": "shop"}, "auth": auth})
    }

    fn seed(&self, name: &str, value: &[u8]) {
        self.server
            .mock()
            .secrets
            .insert(key("shop", name), json!({"value": String::from_utf8(value.to_vec()).unwrap()}));
    }

    fn stored(&self, name: &str) -> Option<Vec<u8>> {
        Some(self.server.mock().secrets.get(&key("shop", name))?["value"].as_str()?.into())
    }
}

#[tokio::test]
async fn passes_the_suite() {
    let api = Api::default();
    suite::run(&api.world, &api).await;
    assert_eq!(api.server.unknown(), [""; 0]);
}

#[tokio::test]
async fn a_push_updates_only_the_secret_in_its_vault() {
    let (api, name) = (Api::default(), "a\" || true");
    api.server.mock().secrets.insert(key("other", name), json!({"value": "kept"}));
    api.seed(name, b"old");
    let writer = api.world.open("ngrok", &api.spec()).await.unwrap().writer.unwrap();
    let secret =
        SourceSecret { data: [("k".to_owned(), vec![0xff].into())].into(), ..SourceSecret::default() };
    let metadata = json!({
        "apiVersion": "kubernetes.external-secrets.io/v1alpha1", "kind": "PushSecretMetadata",
        "spec": {"description": "mine", "metadata": {"team": "a"}},
    });
    let whole =
        Push { secret: &secret, secret_key: "", remote: &push_ref(name, ""), metadata: Some(&metadata) };
    writer.push(&whole).await.unwrap();
    let secrets = api.server.mock().secrets.clone();
    let metadata =
        r#"{"_sha256":"b6517f603234354540b045aec1c56416e06f69fe2937fce2678effed70d83a54","team":"a"}"#;
    assert_eq!(
        secrets[&key("shop", name)],
        json!({"value": r#"{"k":"/w=="}"#, "description": "mine", "metadata": metadata})
    );
    assert_eq!(secrets[&key("other", name)], json!({"value": "kept"}));
}

#[tokio::test]
async fn a_missing_vault_has_no_secrets_and_takes_none() {
    let (api, remote) = (Api::default(), push_ref("db", ""));
    let mut spec = api.spec();
    spec["vault"]["name"] = json!("absent");
    let clients = api.world.open("ngrok", &spec).await.unwrap();
    clients.reader.validate().await.unwrap_err();
    push(&clients, &remote, b"value").await.unwrap_err();
    assert_eq!(clients.writer.unwrap().exists(&remote).await, Ok(false));
}

#[tokio::test]
async fn the_next_page_is_never_requested_from_another_host() {
    let api = Api::default();
    let reader = api.world.open("ngrok", &api.spec()).await.unwrap().reader;
    let page = json!({"vaults": [], "next_page_uri": "https://elsewhere.test/vaults?before_id=vault_other"});
    api.world.network.inject(0..1, Ok(Response::json(200, &page)));
    reader.validate().await.unwrap();
    assert!(api.world.network.reset().iter().all(|request| request.uri().host() == Some("127.0.0.1")));
}

#[tokio::test]
async fn an_unclear_list_or_deletion_is_an_error() {
    let (api, remote) = (Api::default(), push_ref("db", ""));
    api.seed("db", b"value");
    let writer = api.world.open("ngrok", &api.spec()).await.unwrap().writer.unwrap();
    for page in [json!({"secrets": [], "next_page_uri": 2}), json!({"secrets": [{"id": "secret_1"}]})] {
        api.world.network.inject(1..2, Ok(Response::json(200, &page)));
        writer.exists(&remote).await.unwrap_err();
    }
    api.world.network.inject(2..3, Ok(Response::new(200, "")));
    writer.delete(&remote).await.unwrap_err();
}

#[tokio::test]
async fn null_metadata_fields_get_their_defaults() {
    let api = Api::default();
    let writer = api.world.open("ngrok", &api.spec()).await.unwrap().writer.unwrap();
    let metadata = json!({
        "apiVersion": "kubernetes.external-secrets.io/v1alpha1", "kind": "PushSecretMetadata",
        "spec": {"description": null, "metadata": null},
    });
    let (secret, remote) = (&SourceSecret::default(), &push_ref("db", ""));
    writer.push(&Push { secret, secret_key: "", remote, metadata: Some(&metadata) }).await.unwrap();
    assert_eq!(
        api.server.mock().secrets[&key("shop", "db")]["description"],
        "Managed by External Secrets Operator"
    );
}

#[tokio::test]
async fn reads_fail_without_a_request() {
    let api = Api::default();
    let clients = api.world.open("ngrok", &api.spec()).await.unwrap();
    let error = ProviderError::config(
        "not implemented - the ngrok provider only supports write operations".to_owned(),
    );
    assert_eq!(read(&clients, "db", "").await.unwrap_err(), error);
    assert!(
        clients
            .reader
            .get_all_secrets(&Find::default())
            .await
            .unwrap_err()
            .message
            .contains("cannot apply find")
    );
    assert!(api.server.requests().is_empty());
}

fn key(vault: &str, name: &str) -> (String, String) {
    (vault.to_owned(), name.to_owned())
}

/// The expected strings are those of sigs.k8s.io/yaml, which formats floats with 32 bits.
#[tokio::test]
async fn scalars_in_metadata_become_strings() {
    let api = Api::default();
    let entry = Entry::new(&api.world.open("ngrok", &api.spec()).await.unwrap(), "db", "");
    for (tag, expected) in [
        (json!(1234), "1234"),
        (json!(true), "true"),
        (json!(1.5), "1.5"),
        (json!(1_234_567.5), "1.2345675e+06"),
        (json!(0.00001), "1e-05"),
        (json!(null), ""),
    ] {
        entry.clone().with_metadata(json!({"metadata": {"tag": tag}})).deliver(b"v").await.unwrap();
        let stored: Json =
            api.server.mock().secrets[&key("shop", "db")]["metadata"].as_str().unwrap().parse().unwrap();
        assert_eq!(stored["tag"], expected);
    }
    let error =
        entry.with_metadata(json!({"metadata": {"tag": ["canary"]}})).deliver(b"v").await.unwrap_err();
    assert!(error.to_string().ends_with("metadata.tag: expected a string"), "{error}");
}

#[tokio::test]
async fn a_receipt_does_not_apply_to_a_new_vault_of_the_same_name() {
    let api = Api::default();
    let entry = Entry::new(&api.world.open("ngrok", &api.spec()).await.unwrap(), "db", "");
    let receipt = entry.deliver(b"v").await.unwrap();
    let page = json!({"vaults": [{"id": "vault_other", "name": "shop"}]});
    api.world.network.inject(0..1, Ok(Response::json(200, &page)));
    for expected in ["was replaced", "now leads to"] {
        let error = entry.writer.retract(&receipt).await.unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}
