//! The IBM provider against a mock, with all hosts routed in process.

use std::sync::Arc;

use coffer_providers::contract::{FailureKind, ProviderError, RemoteRef};
use coffer_sim::mocks::MockServer;
use coffer_sim::mocks::ibm::Ibm;
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{World, read, remote_ref, shown};

struct Instance {
    world: World,
    server: Arc<MockServer<Ibm>>,
}

fn instance() -> Instance {
    let (world, server) = (World::default(), Arc::new(MockServer::http(Ibm::default())));
    for host in Ibm::HOSTS {
        let server = server.clone();
        world.network.route(host, move |request| server.handle(request));
    }
    Instance { world, server }
}

impl Subject for Instance {
    fn key(&self) -> &'static str {
        "ibm"
    }

    fn features(&self) -> &'static [Feature] {
        &[Feature::Read, Feature::Empty, Feature::Login]
    }

    fn spec(&self) -> Json {
        let key = json!({"secretApiKeySecretRef": self.world.secret("ibm", "key", Ibm::API_KEY)});
        json!({"serviceUrl": format!("https://{}", Ibm::HOSTS[0]), "auth": {"secretRef": key}})
    }

    fn seed(&self, name: &str, value: &[u8]) {
        self.server.mock().put("arbitrary", name, json!({"payload": std::str::from_utf8(value).unwrap()}));
    }

    fn reference(&self, name: &str) -> RemoteRef {
        remote_ref(&format!("shop/arbitrary/{name}"), "")
    }

    fn expire_tokens(&self) {
        self.server.mock().epoch += 1;
    }
}

#[tokio::test]
async fn passes_the_suite() {
    let instance = instance();
    suite::run(&instance.world, &instance).await;
    assert_eq!(instance.server.unknown(), [""; 0]);
}

#[tokio::test]
async fn a_rejected_api_key_fails_the_store() {
    let instance = instance();
    let spec = instance.spec();
    instance.world.secret("ibm", "key", "wrong");
    assert!(matches!(
        instance.world.open("ibm", &spec).await,
        Err(ProviderError { kind: FailureKind::Auth, .. })
    ));
}

#[tokio::test]
async fn container_auth_sends_only_its_own_token_and_only_to_ibm() {
    let mut instance = instance();
    for path in ["/var/run/secrets/tokens/vault-token", "/other"] {
        instance.world.environment.files.insert(path.to_owned(), Ibm::RESOURCE_TOKEN.to_owned().into());
    }
    instance.seed("db", b"value");
    let mut spec = instance.spec();
    spec["auth"] = json!({"containerAuth": {"profile": "reader", "tokenLocation": "", "iamEndpoint": ""}});
    let clients = instance.world.open("ibm", &spec).await.unwrap();
    instance.expire_tokens();
    assert_eq!(read(&clients, &Ibm::id("db"), "").await.unwrap(), "value");
    instance.world.network.reset();
    for (field, value) in [
        ("/auth/containerAuth/tokenLocation", "/other"),
        ("/auth/containerAuth/tokenLocation", "/var/run/secrets/tokens/../../../../other"),
        ("/auth/containerAuth/iamEndpoint", "https://iam.cloud.ibm.com.other.test"),
        ("/serviceUrl", "https://other.test/.secrets-manager.appdomain.cloud"),
    ] {
        let mut spec = spec.clone();
        *spec.pointer_mut(field).unwrap() = json!(value);
        assert!(
            matches!(
                instance.world.open("ibm", &spec).await,
                Err(ProviderError { kind: FailureKind::Config, .. })
            ),
            "{value}"
        );
    }
    assert!(instance.world.network.reset().is_empty());
}

#[tokio::test]
async fn each_type_yields_its_own_values() {
    let instance = instance();
    let clients = instance.world.open("ibm", &instance.spec()).await.unwrap();
    let login = json!({"username": "ada", "password": "p"});

    for (kind, attributes, property, value, map) in [
        ("arbitrary", json!({"payload": "x"}), "", "x", json!({"arbitrary": "x"})),
        ("arbitrary", json!({"payload": r#"{"a":{"b":1.50}}"#}), "a", r#"{"b":1.50}"#, json!({"b": "1.50"})),
        ("username_password", login, "password", "p", json!({"password": "p"})),
        ("iam_credentials", json!({"api_key": "k"}), "", "k", json!({"apikey": "k"})),
        (
            "service_credentials",
            json!({"credentials": {"a": [1]}}),
            "",
            r#"{"a":[1]}"#,
            json!({"credentials": r#"{"a":[1]}"#}),
        ),
        ("imported_cert", json!({"certificate": "c"}), "private_key", "", json!({"private_key": ""})),
        (
            "kv",
            json!({"data": {"a.b": {"c": 1.5}, "a": {"b": 2}}}),
            "a.b",
            r#"{"c":1.5}"#,
            json!({"c": "1.5"}),
        ),
        (
            "custom_credentials",
            json!({"credentials_content": {"a": "b"}}),
            "",
            r#"{"a":"b"}"#,
            json!({"a": "b"}),
        ),
    ] {
        instance.server.mock().put(kind, kind, attributes);
        let key = format!("{kind}/{}", Ibm::id(kind));
        assert_eq!(read(&clients, &key, property).await.unwrap(), value, "{kind}");
        assert_eq!(shown(&clients.reader.get_secret_map(&remote_ref(&key, property)).await.unwrap()), map);
    }
    for (kind, map) in [
        ("username_password", json!({"username": "ada", "password": "p"})),
        ("imported_cert", json!({"certificate": "c", "intermediate": "", "private_key": ""})),
    ] {
        let whole = remote_ref(&format!("{kind}/{}", Ibm::id(kind)), "");
        assert_eq!(shown(&clients.reader.get_secret_map(&whole).await.unwrap()), map);
    }
    for (key, property, message) in [
        ("name", "", "group name is missing"),
        ("shop/other/name", "", "unknown secret type"),
        ("shop/imported_cert/imported_cert", "", "property required"),
        ("shop/imported_cert/imported_cert", "versions_total", "not a string"),
        ("shop/kv/kv", "missing", "does not exist"),
    ] {
        assert!(read(&clients, key, property).await.unwrap_err().to_string().contains(message), "{message}");
    }
}

#[tokio::test]
async fn a_report_reads_no_iam_credentials() {
    let instance = instance();
    instance.seed("db", b"value");
    instance.server.mock().put("iam_credentials", "key", json!({"api_key": "k"}));
    assert!(!instance.world.report_skips("ibm", &instance.spec(), "shop/arbitrary/db").await);
    assert!(instance.world.report_skips("ibm", &instance.spec(), "shop/iam_credentials/key").await);
    assert!(instance.server.requests().iter().all(|it| !it.request.path.contains("iam_credentials")));
}
