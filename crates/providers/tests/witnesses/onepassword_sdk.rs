//! The real core in the interpreter and in 1Password's Go SDK, against a mock of the service.

use std::process::Command;
use std::sync::{Arc, LazyLock};

use async_trait::async_trait;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use coffer_http::{ErrorKind, TransportError};
use coffer_providers::contract::{Clients, FailureKind, Find, ProviderError, PushRef, RemoteRef};
use coffer_providers::stores::onepassword_sdk::{Core, OnePasswordSdk, Reply, WasmCore};
use coffer_sim::mocks::onepassword_account::Account;
use coffer_sim::mocks::onepassword_sdk::MockCore;
use coffer_sim::mocks::{Exchange, Fault, MockServer, Response};
use coffer_sim::peers::{program, run};
use coffer_types::SecretBytes;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{World, push, push_ref, read, remote_ref, strings, text};

const HOST: &str = "acme.1password.com";

static CORE: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let module = run(Command::new("python3")
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../../peers/install.py"))
        .args(["--module", "go/onepassword-sdk", "github.com/1password/onepassword-sdk-go"]));
    assert_eq!(module.code, 0, "{}", module.stderr);
    std::fs::read(format!("{}/internal/wasm/core.wasm", module.stdout.trim())).unwrap()
});

fn world() -> World {
    let mut world = World::default();
    world.environment.variables = strings(&[("COFFER_ONEPASSWORD_CORE", "core.wasm")]);
    world.environment.files.insert("core.wasm".to_owned(), CORE.clone().into());
    world.network.route(HOST, |_| Response::new(401, "{}"));
    world
}

fn account() -> MockServer<Account> {
    let server = MockServer::http(Account::default());
    server.mock().set("db", "password", "hunter2");
    server
}

fn spec(world: &World, token: &str) -> Json {
    json!({"vault": "shop", "auth": {"serviceAccountSecretRef": world.secret("onepassword", "token", token)}})
}

async fn login_error(world: &World, token: &str) -> ProviderError {
    world.open("onepasswordSDK", &spec(world, token)).await.err().unwrap()
}

fn go_runs<const N: usize>(server: &MockServer<Account>, tokens: &[String; N]) -> [Json; N] {
    let output = run(Command::new(program("onepassword-sdk")).arg(server.url()).args(tokens).env_clear());
    assert_eq!(output.code, 0, "{}", output.stderr);
    serde_json::from_str::<Vec<Json>>(&output.stdout).unwrap().try_into().unwrap()
}

struct Service {
    world: World,
    server: Arc<MockServer<Account>>,
}

impl Service {
    fn new() -> Self {
        let (world, server) = (world(), Arc::new(account()));
        let routed = server.clone();
        world.network.route(HOST, move |request| routed.handle(request));
        Self { world, server }
    }

    async fn open(&self) -> Clients {
        self.world.open(self.key(), &self.spec()).await.unwrap()
    }
}

impl Subject for Service {
    fn key(&self) -> &'static str {
        "onepasswordSDK"
    }

    fn features(&self) -> &'static [Feature] {
        use Feature::*;
        &[Read, Empty, Find, Push, Exists, Delete, Login, NoRetry, SlowLogin]
    }

    fn spec(&self) -> Json {
        spec(&self.world, &Account::token(HOST))
    }

    fn seed(&self, name: &str, value: &[u8]) {
        self.server.mock().set(name, name, str::from_utf8(value).unwrap());
    }

    fn stored(&self, name: &str) -> Option<Vec<u8>> {
        self.server.mock().value(name).map(Vec::from)
    }

    fn reference(&self, name: &str) -> RemoteRef {
        remote_ref(&format!("{name}/{name}"), "")
    }

    fn destination(&self, name: &str) -> PushRef {
        push_ref(name, name)
    }

    fn find(&self, part: &str) -> Find {
        // Without a path, a search reads every item.
        Find {
            name: Some(part.to_owned()),
            path: (part != "match").then(|| part.to_owned()),
            ..Find::default()
        }
    }

    fn expire_tokens(&self) {
        self.server.mock().expire_sessions();
    }
}

#[tokio::test]
async fn passes_the_suite() {
    let service = Service::new();
    suite::run(&service.world, &service).await;
    assert_eq!(service.server.unknown(), [""; 0]);
}

#[tokio::test]
async fn reads_and_pushes_with_the_requests_of_the_go_sdk() {
    let witnessed = account();
    let [theirs] = go_runs(&witnessed, &[Account::token(HOST)]);
    assert_eq!((&theirs["error"], &theirs["values"]), (&json!(""), &json!(["hunter2", "updated"])));

    let service = Service::new();
    let (clients, remote) = (service.open().await, push_ref("new", "password"));
    assert_eq!(read(&clients, "db/password", "").await.unwrap(), "hunter2");
    push(&clients, &remote, b"created").await.unwrap();
    push(&clients, &remote, b"updated").await.unwrap();
    assert_eq!(read(&clients, "new/password", "").await.unwrap(), "updated");
    clients.writer.unwrap().delete(&remote).await.unwrap();

    let [expected, sent] = [&witnessed, &*service.server].map(|server| {
        assert_eq!((server.mock().logins, server.unknown().len()), (1, 0));
        assert_eq!(server.mock().value("new"), None);
        // The core gives a new item a random ID.
        let describe = |Exchange { request, status, .. }| {
            format!("{} {status}", request.line().split_inclusive("/item/").next().unwrap())
        };
        Vec::from_iter(server.requests().into_iter().map(describe))
    });
    assert_eq!(sent, expected);
}

#[tokio::test]
async fn a_login_leaves_the_runtime_free_and_outlasts_an_outage() {
    let service = Service::new();
    let (server, runtime) = (service.server.clone(), std::thread::current().id());
    service.world.network.route(HOST, move |request| {
        assert_ne!(std::thread::current().id(), runtime, "the core runs on the runtime's only thread");
        server.handle(request)
    });
    let clients = service.open().await;
    service.world.network.inject(0..1, Err(TransportError::timed_out(30)));
    assert!(matches!(
        read(&clients, "db/password", "").await,
        Err(ProviderError { kind: FailureKind::Retryable, .. })
    ));
    assert_eq!(read(&clients, "db/password", "").await.unwrap(), "hunter2");
    assert_eq!(service.server.mock().logins, 1);
}

#[tokio::test]
async fn a_wrong_secret_fails_the_key_exchange_as_in_the_go_sdk() {
    let (service, token) = (Service::new(), Account::token_with_secret(HOST, &[9; 32]));
    let error = login_error(&service.world, &token).await;
    assert_eq!(service.server.requests().pop().unwrap().request.path, "/api/v2/auth/confirm-key");
    let [theirs] = go_runs(&service.server, &[token]);
    assert_eq!(error, ProviderError::auth(theirs["error"].as_str().unwrap().to_owned()));
}

#[tokio::test]
async fn logins_have_the_errors_and_the_first_request_of_the_go_sdk() {
    let incomplete = format!("ops_{}", BASE64_URL_SAFE_NO_PAD.encode(r#"{"muk":"canary"}"#));
    let tokens = ["canary".to_owned(), "ops_canary".to_owned(), incomplete, Account::token(HOST)];
    let rejecting = account();
    rejecting.inject(Some(Fault::Respond(Response::new(401, "{}"))));
    let logins = go_runs(&rejecting, &tokens);

    let world = world();
    for (token, login) in tokens.iter().zip(&logins) {
        let unquoted = login["error"].as_str().unwrap().split(['"', '`']).next().unwrap();
        assert_eq!(login_error(&world, token).await, ProviderError::auth(unquoted.to_owned()));
        assert!(!unquoted.contains("canary"));
    }
    let [ours] = &world.network.reset()[..] else { panic!("expected one request") };
    let [theirs] = &logins[3]["requests"].as_array().unwrap()[..] else { panic!("expected one request") };
    assert_eq!(theirs["method"], ours.method().as_str());
    assert_eq!(theirs["url"], ours.uri().to_string());
    assert_eq!(theirs["body"], str::from_utf8(ours.body()).unwrap());
    let headers = theirs["headers"].as_object().unwrap();
    assert_eq!(headers.len(), ours.headers().len());
    for (name, values) in headers {
        let values = [values[0].as_str().unwrap(), ours.headers()[name].to_str().unwrap()];
        let [theirs, ours] = values.map(|value| match name.as_str() {
            // The rest names the HTTP library and the platform.
            "Op-User-Agent" => value.split("|||").next(),
            // Only its footer does not depend on the time.
            "Op-Throttling-Token" => value.rsplit('.').next(),
            _ => Some(value),
        });
        assert_eq!(ours, theirs, "{name}");
    }
}

#[tokio::test]
async fn a_foreign_host_gets_no_request_and_an_outage_is_retryable() {
    let world = world();
    assert!(
        login_error(&world, &Account::token("mock.test"))
            .await
            .to_string()
            .contains("not in a domain of 1Password")
    );
    assert!(world.network.reset().is_empty());
    world.network.inject(0..usize::MAX, Err(TransportError::new(ErrorKind::Connection, "outage")));
    assert!(
        matches!(login_error(&world, &Account::token(HOST)).await, ProviderError { kind: FailureKind::Retryable, message: text, .. } if text.contains("outage"))
    );
}

/// Answers from the mock, after the real core has parsed the invocation and missed only the login.
struct Checked(WasmCore, Mutex<MockCore>);

#[async_trait]
impl Core for Checked {
    async fn call(&self, function: &'static str, input: SecretBytes) -> Result<Reply, ProviderError> {
        let parsed = serde_json::from_slice(input.expose()).unwrap();
        if function == "invoke" {
            let failure = failure(&self.0, input).await;
            assert!(failure.contains("invalid client id"), "{parsed}: {failure}");
        }
        Ok(Reply::Output(self.1.lock().call(function, &parsed).unwrap().to_string().into()))
    }
}

async fn failure(core: &WasmCore, input: SecretBytes) -> String {
    let Reply::Failure(failure) = core.call("invoke", input).await.unwrap() else {
        panic!("succeeded without a login")
    };
    text(&failure)
}

#[tokio::test]
async fn the_real_core_parses_every_invocation() {
    let world = world();
    let connect = async |field: &str, name: &str| {
        let mut mock = MockCore::default();
        mock.add("db", &[("user", "admin")], &["ca"]);
        let core = Checked(WasmCore::load(&world.context()).await.unwrap(), Mutex::new(mock));
        let incomplete = json!({"invocation": {"clientId": 7, "parameters": {"name": "ItemsPut", "parameters": {"item": {}}}}});
        assert!(!failure(&core.0, incomplete.to_string().into()).await.contains("invalid client id"));
        let spec = json!({field: name, "auth": {"serviceAccountSecretRef": world.secret("onepassword", "token", MockCore::TOKEN)}});
        OnePasswordSdk::connect(serde_json::from_value(spec).unwrap(), &world.context(), Box::new(core))
            .await
            .unwrap()
    };
    read(&connect("environment", "staging").await, "A", "").await.unwrap();
    let (clients, remote) = (connect("vault", "shop").await, push_ref("new", "key"));
    read(&clients, "db/user", "").await.unwrap();
    clients.reader.get_all_secrets(&Find::default()).await.unwrap();
    push(&clients, &remote, b"created").await.unwrap();
    push(&clients, &remote, b"updated").await.unwrap();
    clients.writer.unwrap().delete(&remote).await.unwrap();
}
