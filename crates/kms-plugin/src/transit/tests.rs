//! The health check and the token's life, against a model of OpenBao on a simulated clock.
//! `cargo xtask conformance kms` uses the real server.

use std::time::Duration;

use coffer_http::Answer;
use coffer_runtime::health::Health;
use coffer_runtime::metrics::Registry;
use coffer_sim::SimClock;
use coffer_sim::mocks::{self, MockServer};
use coffer_sim::peers::Pki;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::Request;
use parking_lot::Mutex;

use super::*;
use crate::health::Monitor;

const HOUR: u64 = 3600;
/// The error of a fault that a proxy reports, in a format of its own.
const PROXY: &str = "proxy";
const END: &str = r#"coffer_kms_token_end_timestamp_seconds{key="transit/k/v1/0"}"#;

/// A model of OpenBao with one transit key and one AppRole. Times are in seconds.
#[derive(Default)]
struct Model {
    clock: SimClock,
    ttl: u64,
    max_ttl: u64,
    shows_max_ttl: bool,
    /// The creation and the expiry of each token. A token is its index.
    tokens: Vec<(u64, u64)>,
    secret_id: &'static str,
    failed_logins: Vec<u64>,
    expired_uses: usize,
    /// The key's creation time, which stands for its bytes too.
    key: u64,
    /// Requests whose path contains the text get this status and error. With status 0, they hang.
    fault: Option<(&'static str, u16, &'static str)>,
}

impl Model {
    fn issue(&mut self) -> String {
        let now = self.clock.monotonic().as_secs();
        self.tokens.push((now, now + self.ttl));
        (self.tokens.len() - 1).to_string()
    }

    fn respond(&mut self, request: &Request<Vec<u8>>) -> Result<Value, (u16, &'static str)> {
        let now = self.clock.monotonic().as_secs();
        let path = request.uri().path();
        let body: Value = serde_json::from_slice(request.body()).unwrap_or_default();
        if let Some((_, status, error)) = self.fault.filter(|(text, ..)| path.contains(text)) {
            return Err((status, error));
        }
        if path == "/v1/auth/approle/login" {
            if body != json!({"role_id": "role", "secret_id": self.secret_id}) {
                self.failed_logins.push(now);
                return Err((400, "invalid secret_id CANARY"));
            }
            return Ok(json!({"auth": {"client_token": self.issue()}}));
        }

        let index = request.headers()["X-Vault-Token"].to_str().expect("text").parse().unwrap_or(usize::MAX);
        let (created, expiry) = self.tokens.get_mut(index).ok_or((403, ""))?;
        if *expiry <= now {
            self.expired_uses += 1;
            return Err((403, ""));
        }
        let prefix = format!("vault:v1:{}:", self.key);
        let text = |field: &str| body[field].as_str().expect("text");
        let data = match path {
            "/v1/auth/token/renew-self" => {
                *expiry = (now + self.ttl).min(*created + self.max_ttl);
                return Ok(json!({"auth": {"lease_duration": *expiry - now}}));
            }
            "/v1/auth/token/lookup-self" => json!({
                "creation_ttl": self.ttl, "ttl": *expiry - now, "creation_time": created,
                "explicit_max_ttl": if self.shows_max_ttl { self.max_ttl } else { 0 },
            }),
            "/v1/transit/keys/k" => json!({"latest_version": 1, "keys": {"1": self.key}}),
            "/v1/transit/encrypt/k" => json!({"ciphertext": prefix + text("plaintext")}),
            "/v1/transit/decrypt/k" => {
                json!({"plaintext": text("ciphertext").strip_prefix(&prefix).ok_or((400, ""))?})
            }
            _ => panic!("{path}"),
        };
        Ok(json!({"data": data}))
    }
}

struct Server(Arc<Mutex<Model>>);

#[async_trait]
impl coffer_http::Transport for Server {
    async fn exchange(&self, request: Request<Vec<u8>>) -> Result<Answer, TransportError> {
        let response = self.0.lock().respond(&request);
        let (status, body) = match response {
            Ok(body) => (200, body),
            Err((0, _)) => std::future::pending().await,
            Err((status, PROXY)) => (status, json!({"message": "no route"})),
            Err((status, error)) => (status, json!({"errors": [error]})),
        };
        Ok(Answer { status, headers: Default::default(), body: SecretBytes::new(body.to_string().into()) })
    }
}

/// A transit backend and its monitor, connected to the model.
struct World {
    server: Arc<Mutex<Model>>,
    /// The file that holds the token or the secret ID.
    file: PathBuf,
    monitor: Arc<Monitor>,
    health: Arc<Health>,
    metrics: Registry,
    background: BoxFuture<'static, ()>,
    _directory: tempfile::TempDir,
}

impl World {
    /// Uses an AppRole if the model has a secret ID, and a token file otherwise.
    fn new(mut model: Model) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let [file, role] = ["credential", "role"].map(|name| directory.path().join(name));
        let (source, credential) = match model.secret_id {
            "" => (Source::File(file.clone()), model.issue()),
            id => (Source::AppRole(AppRole::new("approle", role.clone(), file.clone())), id.to_owned()),
        };
        std::fs::write(&file, credential).expect("written");
        std::fs::write(role, "role\n").expect("written");

        model.clock.set_wall(Timestamp::UNIX_EPOCH);
        let clock = Arc::new(model.clock.clone());
        let server = Arc::new(Mutex::new(model));
        let transport = Reloading::fixed(Arc::new(Server(server.clone())) as Arc<dyn coffer_http::Transport>);
        let client = Client { transport, address: "http://bao.invalid".to_owned(), namespace: None };
        let session = Session::new(client, source, clock.clone()).expect("readable");
        let network = Arc::new(SystemNetwork::new(Proxies::default(), clock.clone()));
        let transit =
            Arc::new(Transit { session, network, mount: "transit".to_owned(), key: "k".to_owned() });
        let monitor = Arc::new(Monitor::new(transit.clone(), clock));
        let metrics = Registry::default();
        let health = monitor.export(&metrics);
        assert_eq!(health.failing(), ["key"], "nothing is known yet");

        let running = monitor.clone();
        let background =
            async move { futures::future::join(transit.maintain(), running.run()).await.0 }.boxed();
        let world = Self { server, file, monitor, health, metrics, background, _directory: directory };
        world.check().expect("healthy");
        world
    }

    fn with_app_role() -> Self {
        Self::new(Model { ttl: 600, max_ttl: HOUR, secret_id: "CANARY", ..Model::default() })
    }

    fn check(&self) -> Result<String, String> {
        self.monitor.check().now_or_never().expect("no waiting").map_err(|error| error.to_string())
    }

    /// Advances the clock one second at a time, and lets the background tasks run.
    fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            (&mut self.background).now_or_never();
            self.server.lock().clock.advance(Duration::from_secs(1));
        }
    }

    fn token_end(&self) -> Option<u64> {
        let metrics = self.metrics.render();
        metrics
            .lines()
            .find_map(|line| line.strip_prefix(END))
            .map(|value| value.trim().parse().expect("a number"))
    }
}

#[test]
fn each_fault_fails_the_check_with_its_cause_and_ends_by_itself() {
    for (fault, cause) in [
        (("/", 503, "Vault is sealed"), Some("the server is sealed")),
        (("crypt/", 400, "refusing to use soft-deleted key"), Some("the key is soft-deleted")),
        (("/", 400, "Client sent an HTTP request to an HTTPS server."), Some("must start with https://")),
        (("/keys/", 404, ""), Some("keys/k does not exist")),
        (("/decrypt/", 403, ""), Some("decrypt/k rejected the token of the AppRole")),
        (("/encrypt/", 500, "CANARY"), Some("returned status 500")),
        (("/decrypt/", 0, ""), None),
    ] {
        let mut world = World::with_app_role();
        world.server.lock().fault = Some(fault);
        world.pass(31);
        assert_eq!(world.health.failing(), ["key"], "{fault:?}");
        if let Some(cause) = cause {
            let error = world.check().expect_err(cause);
            assert!(error.contains(cause) && !error.contains("CANARY"), "{error}");
        }

        world.server.lock().fault = None;
        world.pass(16);
        assert!(world.health.failing().is_empty(), "{fault:?}");
    }
}

#[test]
fn the_key_id_is_withdrawn_only_after_the_server_has_twice_said_that_the_key_is_gone() {
    for (fault, is_withdrawn) in
        [(("/keys/", 404, ""), true), (("/", 404, PROXY), false), (("/", 503, "Vault is sealed"), false)]
    {
        let world = World::with_app_role();
        world.server.lock().fault = Some(fault);
        for expected in [false, is_withdrawn] {
            world.check().expect_err("a fault");
            assert_eq!(world.monitor.key_id_while_unhealthy().is_empty(), expected, "{fault:?}");
        }

        world.server.lock().fault = Some(("/", 503, ""));
        world.check().expect_err("an outage");
        assert_eq!(
            world.monitor.key_id_while_unhealthy().is_empty(),
            is_withdrawn,
            "an outage brings no key back"
        );

        world.server.lock().fault = None;
        world.check().expect("restored");
        assert_eq!(world.monitor.key_id_while_unhealthy(), "transit/k/v1/0");
    }
}

#[test]
fn a_recreated_key_fails_readiness_but_lets_the_servers_migrate() {
    let mut world = World::with_app_role();
    world.server.lock().key = 7;
    world.pass(60);
    assert_eq!(world.health.failing(), ["previous-key"]);
    assert_eq!(world.check().as_deref(), Ok("transit/k/v1/7"));

    world.server.lock().key = 0;
    world.pass(16);
    assert_eq!(world.health.failing(), ["previous-key"], "a restore loses the key of the meantime");
}

#[tokio::test]
async fn status_responds_in_time_while_the_backend_hangs() {
    let mut world = World::with_app_role();
    world.server.lock().fault = Some(("/", 0, ""));
    let monitor = world.monitor.clone();
    let silent = BackendError::Unavailable("the backend did not respond within 15 s".to_owned());
    for expected in [Ok("transit/k/v1/0".to_owned()), Err(silent)] {
        let mut status = monitor.status().boxed();
        assert_eq!((&mut status).now_or_never(), None);
        world.pass(2);
        assert_eq!(status.now_or_never(), Some(expected));
        world.pass(30);
    }
}

#[test]
fn a_check_that_hung_does_not_overwrite_a_later_one() {
    let mut world = World::with_app_role();
    world.server.lock().fault = Some(("/", 0, ""));
    world.pass(20);
    world.server.lock().fault = None;
    world.check().expect("healthy");
    world.pass(15);
    assert!(world.health.failing().is_empty());
}

#[test]
fn an_app_role_logs_in_again_before_its_token_ends() {
    for (fault, logins) in [(None, 3..=3), (Some(("renew-self", 400, "lease is not renewable")), 12..=37)] {
        let mut world = World::with_app_role();
        world.server.lock().fault = fault;
        world.pass(2 * HOUR);
        assert_eq!(world.token_end(), None);
        let server = world.server.lock();
        assert_eq!(server.expired_uses, 0);
        assert!(logins.contains(&server.tokens.len()), "{:?}", server.tokens);
    }
}

#[test]
fn a_revoked_token_is_replaced_at_once_but_denials_cause_no_flood_of_logins() {
    let world = World::with_app_role();
    world.server.lock().tokens[0].1 = 0;
    world.check().expect("a new login");

    world.server.lock().fault = Some(("/decrypt/", 403, ""));
    for _ in 0..20 {
        world.check().expect_err("denied");
    }
    assert_eq!(world.server.lock().tokens.len(), 2);
}

#[test]
fn a_destroyed_secret_id_shows_before_the_outage_and_locks_nobody_out() {
    let mut world = World::with_app_role();
    world.server.lock().secret_id = "next";
    world.pass(HOUR - 300);
    assert_eq!(world.token_end(), Some(HOUR));
    world.check().expect("the token still works");

    world.pass(HOUR);
    let error = world.check().expect_err("no token");
    assert!(error.starts_with("the AppRole login failed") && !error.contains("CANARY"), "{error}");
    let failures = world.server.lock().failed_logins.clone();
    let longest_series = failures.chunk_by(|one, next| next - one <= 15 * 60).map(<[u64]>::len).max();
    assert!(4 < failures.len() && longest_series == Some(4), "{failures:?}");

    std::fs::write(&world.file, "next").expect("written");
    world.check().expect("new IDs are tried at once");
    assert_eq!(world.token_end(), None);
}

#[test]
fn the_end_of_a_token_in_a_file_shows_until_a_valid_one_replaces_it() {
    for shows_max_ttl in [false, true] {
        let mut world = World::new(Model { ttl: 600, max_ttl: HOUR, shows_max_ttl, ..Model::default() });
        world.pass(1);
        assert_eq!(world.token_end(), shows_max_ttl.then_some(HOUR));

        std::fs::write(&world.file, "mistyped").expect("written");
        world.pass(HOUR - 300);
        assert_eq!(world.token_end(), Some(HOUR));
        world.check().expect("the working token is kept");

        std::fs::write(&world.file, world.server.lock().issue()).expect("written");
        world.pass(600);
        assert!(world.token_end().is_none_or(|end| HOUR < end));
        assert_eq!(world.server.lock().expired_uses, 0);
    }
}

/// A backend with real connections to `address`, which trusts the CA in the file `ca` of `directory`.
fn connect(address: &str, directory: &std::path::Path) -> Transit {
    let [token_file, ca_file] = ["token", "ca"].map(|name| directory.join(name));
    std::fs::write(&token_file, "made-up").expect("written");
    let config = TransitConfig {
        address: address.to_owned(),
        mount: "transit".to_owned(),
        key: "k".to_owned(),
        namespace: None,
        token_file,
        authority: Some(std::fs::read(&ca_file).expect("a CA")),
        proxies: Proxies::default(),
        clock: Arc::new(SimClock::default()),
    };
    Transit::new(config).expect("valid").reloading_authority(ca_file)
}

fn active_server(request: &mocks::Request) -> Option<mocks::Response> {
    let key = json!({"data": {"latest_version": 1, "keys": {"1": 0}}});
    (request.header("x-vault-token") == "made-up").then(|| mocks::Response::json(200, &key))
}

#[tokio::test]
async fn one_redirect_of_a_standby_is_followed_unless_it_drops_tls() {
    let standby_of = |url: &str| {
        let url = url.to_owned();
        move |request: &mocks::Request| {
            Some(mocks::Response::new(307, "").header("location", &format!("{url}{}", request.path)))
        }
    };
    let plain = MockServer::http(active_server);
    let secure = MockServer::https(active_server);
    let standby = MockServer::https(standby_of(secure.url()));
    let cases = [
        (MockServer::https(standby_of(secure.url())), true),
        (MockServer::http(standby_of(plain.url())), true),
        (MockServer::https(standby_of(plain.url())), false),
        (MockServer::https(standby_of(standby.url())), false),
    ];
    for (server, is_followed) in cases {
        let directory = tempfile::tempdir().expect("a directory");
        let bundle = [server.ca_pem(), secure.ca_pem(), standby.ca_pem()].concat();
        std::fs::write(directory.path().join("ca"), bundle).expect("written");
        match connect(server.url(), directory.path()).current_key_id().await {
            Ok(key_id) => assert!(is_followed && key_id == "transit/k/v1/0"),
            Err(error) => assert!(!is_followed && error.to_string().contains("redirect"), "{error}"),
        }
    }
    assert_eq!(plain.requests().len(), 1, "no token went from HTTPS to HTTP");
}

#[tokio::test]
async fn a_new_ca_is_trusted_without_a_restart() {
    let server = MockServer::https(active_server);
    let directory = tempfile::tempdir().expect("a directory");
    let ca_file = directory.path().join("ca");
    std::fs::copy(Pki::create(&directory.path().join("old")).path("ca.crt"), &ca_file).expect("copied");
    let transit = connect(server.url(), directory.path());
    transit.current_key_id().await.expect_err("an unknown issuer");

    std::fs::write(&ca_file, server.ca_pem()).expect("written");
    transit.current_key_id().await.expect("trusted");
}
