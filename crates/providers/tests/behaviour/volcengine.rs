//! The Volcengine provider against a mock, with all hosts routed in process.

use std::sync::Arc;

use coffer_providers::contract::{FailureKind, ProviderError};
use coffer_sim::mocks::volcengine::Volcengine;
use coffer_sim::mocks::{MockServer, Response};
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{World, read, remote_ref, shown, strings};

struct Account {
    world: World,
    server: Arc<MockServer<Volcengine>>,
    spec: Json,
}

/// `key` holds the ID, secret and token, as far as they are given.
fn with_key(key: &[impl AsRef<[u8]>]) -> Account {
    let (world, server) = (World::default(), Arc::new(MockServer::http(Volcengine::default())));
    for host in ["open.volcengineapi.com", "sts.volcengineapi.com"] {
        let server = server.clone();
        world.network.route(host, move |request| server.handle(request));
    }
    let mut spec = json!({"region": "cn-beijing"});
    for (field, value) in ["accessKeyID", "secretAccessKey", "token"].into_iter().zip(key) {
        spec["auth"]["secretRef"][field] = world.secret("volcengine", field, value);
    }
    Account { world, server, spec }
}

impl Subject for Account {
    fn key(&self) -> &'static str {
        "volcengine"
    }

    fn features(&self) -> &'static [Feature] {
        &[Feature::Read, Feature::Empty]
    }

    fn spec(&self) -> Json {
        self.spec.clone()
    }

    fn seed(&self, name: &str, value: &[u8]) {
        self.server
            .mock()
            .secrets
            .entry(name.to_owned())
            .or_default()
            .push(String::from_utf8(value.to_vec()).unwrap());
    }
}

#[tokio::test]
async fn passes_the_suite_with_permanent_and_temporary_keys() {
    for account in [with_key(&Volcengine::KEY), with_key(&Volcengine::default().temporary_key())] {
        suite::run(&account.world, &account).await;
        assert_eq!(account.server.unknown(), [""; 0]);
    }
}

#[tokio::test]
async fn the_operator_assumes_its_role_and_renews_a_rejected_key() {
    let mut account = with_key(&[""; 0]);
    assert!(matches!(
        account.world.open("volcengine", &account.spec).await,
        Err(ProviderError { kind: FailureKind::Config, .. })
    ));
    let environment = &mut account.world.environment;
    environment.variables =
        strings(&[("VOLCENGINE_OIDC_TOKEN_FILE", "/token"), ("VOLCENGINE_OIDC_ROLE_TRN", Volcengine::ROLE)]);
    environment.files.insert("/token".to_owned(), Volcengine::OIDC_TOKEN.to_owned().into());
    account.seed("db", b"value");
    let clients = account.world.open("volcengine", &account.spec).await.unwrap();
    account.server.mock().epoch += 1;
    assert_eq!(read(&clients, "db", "").await.unwrap(), "value");
    assert_eq!(account.server.unknown(), [""; 0]);
}

#[tokio::test]
async fn a_rejected_key_is_never_shown() {
    let account = with_key(&[Volcengine::KEY[0], "wrong"]);
    let clients = account.world.open("volcengine", &account.spec).await.unwrap();
    assert!(matches!(read(&clients, "db", "").await, Err(ProviderError { kind: FailureKind::Auth, .. })));
    let error =
        json!({"Code": "InvalidAccessKey", "Message": format!("[{}] is invalid", Volcengine::KEY[0])});
    account
        .world
        .network
        .inject(0..1, Ok(Response::json(200, &json!({"ResponseMetadata": {"Error": error}}))));
    assert!(read(&clients, "db", "").await.unwrap_err().to_string().ends_with("InvalidAccessKey"));
}

#[tokio::test]
async fn properties_are_top_level_names() {
    let account = with_key(&Volcengine::KEY);
    account.seed("db", br#"{"a.b": "text", "a": {"c": 1}}"#);
    let clients = account.world.open("volcengine", &account.spec).await.unwrap();
    assert_eq!(read(&clients, "db", "a.b").await.unwrap(), "text");
    assert!(matches!(
        read(&clients, "db", "a.c").await,
        Err(ProviderError { kind: FailureKind::Config, .. })
    ));
    account.seed("db", b"newer");
    let mut reference = remote_ref("db", "");
    reference.remote.version = "v1".to_owned();
    let map = clients.reader.get_secret_map(&reference).await.unwrap();
    assert_eq!(shown(&map), json!({"a.b": "text", "a": r#"{"c": 1}"#}));
}

#[tokio::test]
async fn some_regions_have_their_own_endpoint() {
    let mut account = with_key(&Volcengine::KEY);
    account.world.network.route("kms.ap-southeast-3.volcengineapi.com", |_| {
        Response::json(200, &json!({"Result": {"SecretValue": "regional"}}))
    });
    account.spec["region"] = json!("ap-southeast-3");
    let clients = account.world.open("volcengine", &account.spec).await.unwrap();
    assert_eq!(read(&clients, "db", "").await.unwrap(), "regional");
}
