//! The real core in the interpreter and in 1Password's Go SDK. Neither opens a connection.

use std::process::Command;
use std::sync::LazyLock;

use async_trait::async_trait;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use coffer_http::HttpsError;
use coffer_providers::contract::{Find, ProviderError};
use coffer_providers::stores::onepassword_sdk::{Core, OnePasswordSdk, Reply, WasmCore};
use coffer_sim::mocks::Response;
use coffer_sim::mocks::onepassword_sdk::MockCore;
use coffer_sim::peers::{program, run};
use coffer_types::SecretBytes;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use crate::world::{World, push, push_ref, read, strings, text};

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

fn encode(content: &Json) -> String {
    format!("ops_{}", BASE64_URL_SAFE_NO_PAD.encode(content.to_string()))
}

fn user_auth() -> Json {
    json!({"method": "SRPg-4096", "alg": "PBES2g-HS256", "iterations": 650_000, "salt": "A".repeat(22)})
}

/// A well-formed token of no account.
fn token(host: &str) -> String {
    encode(&json!({
        "signInAddress": host, "email": "test@example.com", "srpX": "11".repeat(32), "deviceUuid": "a".repeat(26),
        "muk": {"alg": "A256GCM", "ext": true, "k": "A".repeat(43), "key_ops": ["encrypt", "decrypt"], "kty": "oct", "kid": "mp"},
        "secretKey": "A3-AAAAAA-AAAAAA-AAAAA-AAAAA-AAAAA-AAAAA",
        "userAuth": user_auth(),
        "throttleSecret": {"seed": "22".repeat(32), "uuid": "A".repeat(26)},
    }))
}

async fn login_error(world: &World, token: &str) -> ProviderError {
    let spec = json!({"vault": "shop", "auth": {"serviceAccountSecretRef": world.secret("onepassword", "token", token)}});
    world.open("onepasswordSDK", &spec).await.err().unwrap()
}

fn go_logins<const N: usize>(tokens: &[String; N]) -> [Json; N] {
    let output = run(Command::new(program("onepassword-sdk")).args(tokens).env_clear());
    assert_eq!(output.code, 0, "{}", output.stderr);
    serde_json::from_str::<Vec<Json>>(&output.stdout).unwrap().try_into().unwrap()
}

#[tokio::test]
async fn logins_have_the_errors_and_the_first_request_of_the_go_sdk() {
    let tokens =
        ["canary".to_owned(), "ops_canary".to_owned(), encode(&json!({"muk": "canary"})), token(HOST)];
    let logins = go_logins(&tokens);

    let world = world();
    for (token, login) in tokens.iter().zip(&logins) {
        let unquoted = login["error"].as_str().unwrap().split(['"', '`']).next().unwrap();
        assert_eq!(login_error(&world, token).await, ProviderError::Auth(unquoted.to_owned()));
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
        login_error(&world, &token("mock.test")).await.to_string().contains("not in a domain of 1Password")
    );
    assert!(world.network.reset().is_empty());
    world.network.inject(0..usize::MAX, Err(HttpsError::Unreachable("outage".to_owned())));
    assert!(
        matches!(login_error(&world, &token(HOST)).await, ProviderError::Retryable(text) if text.contains("outage"))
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
