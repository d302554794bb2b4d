//! The age of cached logins, and `Retry-After`, with the real Vault provider.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use coffer_http::{Answer, CertificateFailure, ErrorKind, Network, Options, Transport, TransportError};
use coffer_providers::contract::{Ambient, StaticEnvironment};
use coffer_sim::clock::SimClock;
use coffer_types::time::Clock as _;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use crate::world::{
    CLUSTER_STORES, ES, Operator, SECRETS, STORES, World, contents, encode, external_secret, ready,
    remote_key, seconds,
};

const SYNCED: &str = "True SecretSynced";
const FAILED: &str = "False SecretSyncedError";
const VALIDATION_INTERVAL: Duration = Duration::from_secs(300);

/// A simulated KV version 2 server. As in Vault, a token keeps the policies that its role had at the login.
#[derive(Clone)]
struct Vault {
    clock: SimClock,
    state: Arc<Mutex<State>>,
    /// The CA that this client trusts.
    trusted: Option<Vec<u8>>,
}

#[derive(Default)]
struct State {
    /// The keys that the role may read, or `None` if it was deleted.
    role: Option<Vec<&'static str>>,
    /// The keys that each live token may read.
    tokens: BTreeMap<String, Vec<&'static str>>,
    logins: usize,
    /// The CA of the server's certificate.
    authority: Option<Vec<u8>>,
    reads: u64,
    /// The duration of each read.
    delay: Duration,
    /// Whether `busy.invalid` responds with 429.
    throttled: bool,
    /// The times of the requests to `busy.invalid`.
    busy_requests: Vec<Duration>,
}

impl State {
    fn respond(&mut self, path: &str, token: &str) -> (u16, Json) {
        let key = path.rsplit('/').next().unwrap();
        if key == "login" {
            self.logins += 1;
            let Some(keys) = self.role.clone() else { return (400, json!({"errors": ["invalid role ID"]})) };
            let token = format!("token-{}", self.logins);
            self.tokens.insert(token.clone(), keys);
            return (200, json!({"auth": {"client_token": token, "lease_duration": 2_764_800}}));
        }
        match self.tokens.get(token) {
            Some(_) if key == "lookup-self" => (200, json!({"data": {}})),
            Some(_) if key == "revoke-self" => {
                self.tokens.remove(token);
                (204, Json::Null)
            }
            Some(keys) if keys.contains(&key) => {
                self.reads += 1;
                (200, json!({"data": {"data": {"k": key}, "metadata": {"version": self.reads}}}))
            }
            _ => (403, json!({"errors": ["permission denied"]})),
        }
    }
}

impl Network for Vault {
    fn transport(&self, options: Options) -> Result<Arc<dyn Transport>, TransportError> {
        Ok(Arc::new(Self { trusted: options.tls.authority, ..self.clone() }))
    }
}

#[async_trait]
impl Transport for Vault {
    async fn exchange(&self, request: http::Request<Vec<u8>>) -> Result<Answer, TransportError> {
        if self.trusted != self.state.lock().authority {
            let kind = ErrorKind::Certificate(CertificateFailure::UnknownIssuer);
            return Err(TransportError::new(kind, "unknown issuer"));
        }

        let path = request.uri().path();
        let delay = self.state.lock().delay;
        if path.contains("/data/") && !delay.is_zero() {
            self.clock.sleep(delay).await;
        }

        let mut state = self.state.lock();
        let mut headers = http::HeaderMap::new();
        let is_busy = request.uri().host() == Some("busy.invalid");
        if is_busy {
            state.busy_requests.push(self.clock.monotonic());
        }
        let token = request.headers().get("x-vault-token").map_or("", |token| token.to_str().unwrap());
        let (status, body) = if is_busy && state.throttled {
            headers.insert("retry-after", 30.into());
            (429, json!({"errors": ["rate limit quota exceeded"]}))
        } else {
            state.respond(path, token)
        };
        Ok(Answer { status, headers, body: body.to_string().into() })
    }
}

/// Creates a world with the SecretStore `bao`, whose role may read the key `plum`.
fn world() -> (World, Arc<Mutex<State>>) {
    let mut world = World::new();
    let state = Arc::new(Mutex::new(State { role: Some(vec!["plum"]), ..State::default() }));
    let network = Arc::new(Vault { clock: world.clock.clone(), state: state.clone(), trusted: None });
    world.options.ambient = Some(Ambient { network, environment: Arc::new(StaticEnvironment::default()) });
    world.api.put(SECRETS, "ns", "login", json!({"data": {"token": encode("secret-id")}}));
    world.api.put(STORES, "ns", "bao", store("vault.invalid", app_role()));
    (world, state)
}

fn app_role() -> Json {
    json!({"appRole": {"path": "approle", "roleId": "r", "secretRef": {"name": "login", "key": "token"}}})
}

fn store(host: &str, auth: Json) -> Json {
    let spec = json!({"server": format!("http://{host}"), "path": "secret", "version": "v2", "auth": auth});
    json!({"spec": {"provider": {"vault": spec}}})
}

/// Builds an ExternalSecret that reads `plum` from the ClusterSecretStore `all`.
fn from_cluster_store(interval: &str) -> Json {
    let mut object = external_secret("all", interval, &[remote_key("plum").property("k").as_key("k")]);
    object["spec"]["secretStoreRef"]["kind"] = "ClusterSecretStore".into();
    object
}

async fn start(world: &World, validation_interval: Duration) -> Operator {
    let operator = world.start("operator", |config| {
        config.providers = coffer_providers::all();
        config.store_requeue_interval = validation_interval;
    });
    operator.await
}

fn force_sync(world: &World, plural: &str, name: &str) {
    let now = world.clock.monotonic().as_millis().to_string();
    world
        .api
        .edit(plural, "ns", name, |object| object["metadata"]["annotations"] = json!({"force-sync": now}));
}

fn status(world: &World, plural: &str, name: &str) -> String {
    ready(&world.api.get(plural, "ns", name).unwrap())
}

#[tokio::test]
async fn a_denied_read_or_an_edit_of_the_store_logs_in_again() {
    let (world, vault) = world();
    for key in ["plum", "pear"] {
        world.api.put(
            ES,
            "ns",
            key,
            external_secret("bao", "10s", &[remote_key(key).property("k").as_key("k")]),
        );
    }
    let operator = start(&world, VALIDATION_INTERVAL).await;

    vault.lock().role = Some(vec!["plum", "pear"]);
    world.pass(seconds(269)).await;
    assert_eq!((status(&world, ES, "pear").as_str(), vault.lock().logins), (FAILED, 1));
    world.pass(seconds(270)).await;
    assert_eq!((status(&world, ES, "pear").as_str(), vault.lock().logins), (SYNCED, 2));
    assert_eq!(vault.lock().tokens.len(), 1, "the replaced token is revoked");

    vault.lock().role = None;
    force_sync(&world, STORES, "bao");
    world.settle().await;
    assert_eq!(status(&world, STORES, "bao"), "False InvalidProviderConfig");
    world.pass(seconds(11)).await;
    assert_eq!(status(&world, ES, "plum"), FAILED);

    operator.end().await;
    assert!(vault.lock().tokens.is_empty(), "no token outlives the operator");
}

#[tokio::test]
async fn validations_keep_a_login_until_it_stops_working() {
    let (world, vault) = world();
    let operator = start(&world, VALIDATION_INTERVAL).await;
    world.pass(seconds(2000)).await;
    assert_eq!(vault.lock().logins, 1);

    for (role, expected) in [(Some(vec![]), "True Valid"), (None, "False InvalidProviderConfig")] {
        vault.lock().tokens.clear();
        vault.lock().role = role;
        world.pass(2 * VALIDATION_INTERVAL).await;
        assert_eq!(status(&world, STORES, "bao"), expected);
    }
    operator.end().await;
}

#[tokio::test]
async fn a_requested_refresh_does_not_wait_for_the_old_status_of_its_store() {
    let (world, vault) = world();
    let operator = start(&world, VALIDATION_INTERVAL).await;
    world.api.put(
        ES,
        "ns",
        "requested",
        external_secret("bao", "1h", &[remote_key("plum").property("k").as_key("k")]),
    );
    world.settle().await;

    let role = vault.lock().role.take();
    force_sync(&world, STORES, "bao");
    world.settle().await;
    world.api.put(
        ES,
        "ns",
        "waiting",
        external_secret("bao", "1h", &[remote_key("plum").property("k").as_key("k")]),
    );
    world.pass(seconds(150)).await;

    vault.lock().role = role;
    world.api.edit(ES, "ns", "waiting", |object| object["metadata"]["labels"] = json!({"chart": "2"}));
    world.settle().await;
    assert_eq!(status(&world, ES, "waiting"), FAILED, "another edit is no request");
    let logins = vault.lock().logins;

    force_sync(&world, ES, "requested");
    world.settle().await;
    assert!(!world.events("requested").contains("not ready"), "{}", world.events("requested"));
    assert_eq!(status(&world, STORES, "bao"), "True Valid");
    assert_eq!(["requested", "waiting"].map(|name| status(&world, ES, name)), [SYNCED; 2]);
    assert_eq!(vault.lock().logins, logins + 1);
    operator.end().await;
}

#[tokio::test]
async fn a_rejected_certificate_makes_the_store_read_its_ca_again() {
    let (world, vault) = world();
    let renew = || {
        let pem = rcgen::generate_simple_self_signed([]).unwrap().cert.pem();
        world.api.put("configmaps", "ns", "ca", json!({"data": {"ca": pem}}));
        vault.lock().authority = Some(pem.into_bytes());
    };

    renew();
    world.api.edit(STORES, "ns", "bao", |store| {
        store["spec"]["provider"]["vault"]["caProvider"] =
            json!({"type": "ConfigMap", "name": "ca", "key": "ca"});
    });
    world.api.put(
        ES,
        "ns",
        "plum",
        external_secret("bao", "10s", &[remote_key("plum").property("k").as_key("k")]),
    );
    let operator = start(&world, VALIDATION_INTERVAL).await;
    assert_eq!(status(&world, ES, "plum"), SYNCED);

    renew();
    world.pass(seconds(30)).await;
    assert_eq!(status(&world, ES, "plum"), SYNCED);
    assert_eq!(vault.lock().logins, 2);
    operator.end().await;
}

#[tokio::test]
async fn a_force_sync_logs_in_again_and_many_share_one_login() {
    let (world, vault) = world();
    let names: Vec<_> = (0..200).map(|index| format!("es-{index}")).collect();
    for name in &names {
        world.api.put(
            ES,
            "ns",
            name,
            external_secret("bao", "1h", &[remote_key("plum").property("k").as_key("k")]),
        );
    }
    let operator = start(&world, VALIDATION_INTERVAL).await;
    assert_eq!(vault.lock().logins, 1);

    for (role, expected, logins) in [(Some(vec!["plum"]), SYNCED, 2), (None, FAILED, 3)] {
        world.pass(seconds(10)).await;
        vault.lock().role = role;
        names.iter().for_each(|name| force_sync(&world, ES, name));
        world.settle().await;
        assert!(names.iter().all(|name| status(&world, ES, name) == expected), "{expected}");
        assert_eq!(vault.lock().logins, logins);
    }
    operator.end().await;
}

#[tokio::test]
async fn a_login_is_replaced_hourly_without_validations() {
    let (world, vault) = world();
    world.api.put(
        ES,
        "ns",
        "plum",
        external_secret("bao", "10m", &[remote_key("plum").property("k").as_key("k")]),
    );
    let operator = start(&world, seconds(100_000)).await;

    vault.lock().role = None;
    world.pass(seconds(3500)).await;
    assert_eq!(status(&world, ES, "plum"), SYNCED);
    world.pass(seconds(800)).await;
    assert_eq!(status(&world, ES, "plum"), FAILED);
    operator.end().await;
}

#[tokio::test]
async fn a_deleted_service_account_is_noticed_after_ten_minutes() {
    let (world, _) = world();
    world.api.put("serviceaccounts", "ns", "sa", json!({"secrets": [{"name": "login"}]}));
    let auth = json!({"kubernetes": {"mountPath": "k", "role": "r", "serviceAccountRef": {"name": "sa"}}});
    world.api.put(CLUSTER_STORES, "", "all", store("vault.invalid", auth));
    world.api.put(ES, "ns", "es", from_cluster_store("10s"));
    let operator = start(&world, VALIDATION_INTERVAL).await;
    assert_eq!(status(&world, ES, "es"), SYNCED);

    let delete = http::Request::delete("/api/v1/namespaces/ns/serviceaccounts/sa").body(b"{}".to_vec());
    world.api.client("person").request_text(delete.unwrap()).await.unwrap();
    world.pass(seconds(630)).await;
    assert_eq!(status(&world, ES, "es"), FAILED);
    operator.end().await;
}

#[tokio::test]
async fn the_login_of_a_namespace_that_no_longer_uses_the_store_is_closed() {
    let (world, vault) = world();
    world.namespace("other", json!({}));
    world.api.put(SECRETS, "other", "login", json!({"data": {"token": encode("secret-id")}}));
    world.api.put(CLUSTER_STORES, "", "all", store("vault.invalid", app_role()));
    world.api.put(ES, "other", "es", from_cluster_store("1h"));
    let operator = start(&world, VALIDATION_INTERVAL).await;
    assert_eq!(vault.lock().tokens.len(), 2);

    world.api.delete_namespace("other");
    world.pass(seconds(4000)).await;
    assert_eq!(vault.lock().tokens.len(), 1, "only the SecretStore is logged in");
    operator.end().await;
}

#[tokio::test]
async fn a_new_login_during_a_sync_breaks_neither_its_reads_nor_its_source_versions() {
    let (world, vault) = world();
    vault.lock().delay = seconds(100);
    world.api.put(
        ES,
        "ns",
        "es",
        external_secret(
            "bao",
            "1h",
            &[
                remote_key("plum").property("k").version("1").as_key("a"),
                remote_key("plum").property("k").as_key("b"),
            ],
        ),
    );
    let operator = start(&world, seconds(100_000)).await;

    force_sync(&world, STORES, "bao");
    world.pass(seconds(210)).await;
    assert_eq!((contents(world.secret("es")).as_str(), vault.lock().logins), ("a=plum b=plum", 2));
    let annotations = &world.api.get(ES, "ns", "es").unwrap()["metadata"]["annotations"];
    assert_eq!(annotations["coffer.dev/source-versions"], r#"{"plum":"2"}"#);
    operator.end().await;
}

#[tokio::test]
async fn retry_after_pauses_one_store_and_no_other() {
    let (world, vault) = world();
    world.api.put(STORES, "ns", "busy", store("busy.invalid", app_role()));
    let operator = start(&world, VALIDATION_INTERVAL).await;

    vault.lock().throttled = true;
    vault.lock().busy_requests.clear();
    let began = world.clock.monotonic();
    for index in 0..10 {
        let name = format!("k{index}");
        world.api.put(
            ES,
            "ns",
            &name,
            external_secret("busy", "1h", &[remote_key(&name).property("k").as_key("k")]),
        );
    }
    world.pass(seconds(6)).await;

    // Not even a new login ends the pause.
    force_sync(&world, STORES, "busy");
    world.api.put(
        ES,
        "ns",
        "other",
        external_secret("bao", "1h", &[remote_key("plum").property("k").as_key("k")]),
    );
    world.settle().await;
    assert_eq!(status(&world, ES, "other"), SYNCED);

    world.pass(seconds(23)).await;
    assert_eq!(vault.lock().busy_requests, [began]);

    vault.lock().throttled = false;
    world.pass(seconds(60)).await;
    assert_eq!(status(&world, STORES, "busy"), "True Valid");
    operator.end().await;
}

#[tokio::test]
async fn an_invalid_retry_interval_is_reported() {
    let (world, _) = world();
    world
        .api
        .edit(STORES, "ns", "bao", |store| store["spec"]["retrySettings"] = json!({"retryInterval": "5"}));
    let operator = start(&world, VALIDATION_INTERVAL).await;
    world.pass(seconds(10)).await;
    assert!(
        world.events("bao").contains("retrySettings.retryInterval is ignored"),
        "{}",
        world.events("bao")
    );
    operator.end().await;
}

#[tokio::test]
async fn retry_after_pauses_one_namespace_of_a_cluster_store_and_no_other() {
    let (world, vault) = world();
    world.namespace("other", json!({}));
    world.api.put(SECRETS, "other", "login", json!({"data": {"token": encode("secret-id")}}));
    world.api.put(CLUSTER_STORES, "", "all", store("busy.invalid", app_role()));
    let operator = start(&world, VALIDATION_INTERVAL).await;

    vault.lock().throttled = true;
    world.api.put(ES, "other", "es", from_cluster_store("1h"));
    world.settle().await;
    assert!(!vault.lock().busy_requests.is_empty());

    vault.lock().throttled = false;
    world.api.put(ES, "ns", "es", from_cluster_store("1h"));
    world.settle().await;
    assert_eq!(status(&world, ES, "es"), SYNCED);
    operator.end().await;
}

#[tokio::test]
async fn a_replaced_login_is_closed_as_soon_as_nobody_uses_it() {
    let (world, vault) = world();
    let operator = start(&world, VALIDATION_INTERVAL).await;
    for logins in 2..5 {
        world.pass(seconds(10)).await;
        force_sync(&world, STORES, "bao");
        world.settle().await;
        let state = vault.lock();
        assert_eq!((state.logins, state.tokens.len()), (logins, 1));
    }
    operator.end().await;
}
