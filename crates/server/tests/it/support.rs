//! The harness: servers on a store in memory, an in-process HTTP client, and helpers that wait and capture logs.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use coffer_auth::pki::{self, Files, Wanted};
use coffer_auth::ports::{
    AdmissionChain, Attributes, Authenticated, Authenticator, Authorizer, Credentials, Decision, UserInfo,
};
use coffer_crypto::Identity;
use coffer_runtime::clock::SystemClock;
use coffer_server::access::SecurityConfig;
use coffer_server::api::{ApiServer, ApiServerConfig, Foundation, Policy, Route};
use coffer_server::controllers::{self, Controller, Settings};
use coffer_server::health::HealthCheck;
use coffer_server::kubelet::Kubelets;
use coffer_server::security::Security;
use coffer_server::serve::Body;
use coffer_server::serve::options::Options;
use coffer_server::service_addresses::Range;
use coffer_sim::random::SeededRandom;
use coffer_store::embedded::{Embedded, EmbeddedOptions};
use coffer_store::kv::Kv;
use coffer_store::{Storage, StorageConfig, Transformers};
use coffer_types::Status;
use coffer_types::time::{Clock, Sleep, Timestamp};
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use parking_lot::Mutex;
use serde_json::Value;
use tower::Service as _;

/// Rejects every request from a socket. In-process clients skip authentication.
struct RejectAll;

#[async_trait]
impl Authenticator for RejectAll {
    async fn authenticate(&self, _credentials: Credentials<'_>) -> Result<Authenticated, Status> {
        Err(Status::unauthorized())
    }
}

/// Allows everything to every user except `nobody`.
struct AllowAllButNobody;

#[async_trait]
impl Authorizer for AllowAllButNobody {
    async fn authorize(&self, attributes: &Attributes) -> (Decision, Option<String>) {
        if attributes.user.name == "nobody" {
            (Decision::NoOpinion(String::new()), None)
        } else {
            (Decision::Allow(String::new()), None)
        }
    }
}

/// A clock whose sleeps take a fiftieth of their duration. A test switches it to real time while it sets up a client,
/// so that a busy machine does not run into a deadline too early.
pub(crate) struct FastClock {
    real: SystemClock,
    is_fast: tokio::sync::watch::Sender<bool>,
}

impl FastClock {
    pub(crate) fn new() -> Self {
        Self { real: SystemClock::new(), is_fast: tokio::sync::watch::Sender::new(true) }
    }

    /// Makes sleeps take their whole duration, including those that have already started.
    pub(crate) fn use_real_time(&self) {
        self.is_fast.send_replace(false);
    }

    /// Makes sleeps short again, including those that have already started.
    pub(crate) fn use_fast_time(&self) {
        self.is_fast.send_replace(true);
    }
}

impl Clock for FastClock {
    fn now(&self) -> Timestamp {
        self.real.now()
    }

    fn monotonic(&self) -> Duration {
        self.real.monotonic()
    }

    fn sleep(&self, duration: Duration) -> Sleep {
        let whole = self.real.sleep(duration);
        let short = self.real.sleep(duration / 50);
        let mut is_fast = self.is_fast.subscribe();
        Box::pin(async move {
            let fast = async {
                short.await;

                // This fails only if the clock has been dropped.
                let _ = is_fast.wait_for(|is_fast| *is_fast).await;
            };
            tokio::select! {
                () = whole => {}
                () = fast => {}
            }
        })
    }
}

/// Starts a minimal server. It has the namespace `default` and serves CRDs, but has no admission and no RBAC.
pub(crate) async fn server() -> ApiServer {
    server_with(Arc::new(SystemClock::new())).await
}

/// Like [`server`], with the given clock.
pub(crate) async fn server_with(clock: Arc<dyn Clock>) -> ApiServer {
    server_of(clock, Vec::new(), Vec::new(), Vec::new()).await
}

/// Like [`server`], with the given clock, admission plugins, additional controllers and health checks. Every minimal
/// server also has the route `/panic`, whose handler panics.
pub(crate) async fn server_of(
    clock: Arc<dyn Clock>,
    admission: AdmissionChain,
    extra_controllers: Vec<Box<dyn Controller>>,
    health_checks: Vec<Arc<dyn HealthCheck>>,
) -> ApiServer {
    let kv = Embedded::in_memory(EmbeddedOptions::new(clock.clone())).await.expect("a store in memory");
    let storage = Storage::new(StorageConfig::single(
        Arc::new(kv),
        clock.clone(),
        "/registry",
        Box::new(|_, _| Arc::new(Identity)),
    ));
    let foundation = Foundation::open(ApiServerConfig {
        writing: Default::default(),
        storage,
        clock: clock.clone(),
        random: SeededRandom::of_test(),
        metrics: Arc::default(),
        service_range: Range::default(),
    })
    .expect("stores");
    let objects = foundation.objects();

    let policy = Policy {
        authenticator: Arc::new(RejectAll),
        authorizer: Arc::new(AllowAllButNobody),
        admission,
        create_only: Default::default(),
        routes: vec![Route::new(
            "/panic",
            "text/plain",
            Box::new(|_| panic!("as a handler with a fault does")),
        )],
        health_checks,
        kubelets: None,
        audit_log: None,
        serving: Options::default(),
    };
    let api = foundation.build(policy);

    let settings = Settings {
        root_ca: String::new(),
        policy_ready: Arc::default(),
        signing_key: None,
        bind_pods: false,
        service_range: Range::default(),
        verifies_server: None,
        only_upstream_roles: false,
        namespace_deletion_delay: Duration::ZERO,
    };
    for controller in extra_controllers {
        tokio::spawn(controllers::run(controller, objects.clone(), clock.clone()));
    }

    // Of the server's own controllers, only the one that establishes CRDs runs.
    for controller in controllers::all(&settings).expect("controllers") {
        if controller.name().contains("custom") || controller.name().contains("crd") {
            tokio::spawn(controllers::run(controller, objects.clone(), clock.clone()));
        }
    }

    wait(|| api.ready()).await;
    let created = Client::new(&api).post("/api/v1/namespaces", r#"{"metadata":{"name":"default"}}"#).await;
    assert_eq!(created.code, 201, "{}", created.text);
    api
}

/// The bearer token of `admin`, who is in `system:masters`.
pub(crate) const ADMIN_TOKEN: &str = "admin-token";

/// The bearer token of `ann`, who has no role bindings of her own.
pub(crate) const USER_TOKEN: &str = "user-token";

const TOKENS: &str = "admin-token,admin,1,system:masters\nuser-token,ann,2\n";

/// Starts a complete server, with RBAC and the bootstrap policy, admission and every controller. Over a socket it
/// accepts [`ADMIN_TOKEN`] and [`USER_TOKEN`].
pub(crate) async fn secured() -> ApiServer {
    secured_with(Arc::new(SystemClock::new()), Vec::new()).await
}

/// Like [`secured`], with the given clock and additional non-resource routes.
pub(crate) async fn secured_with(clock: Arc<dyn Clock>, routes: Vec<Route>) -> ApiServer {
    let kv = Embedded::in_memory(EmbeddedOptions::new(clock.clone())).await.expect("a store in memory");
    secured_on(Arc::new(kv), Box::new(|_, _| Arc::new(Identity)), clock, routes).await
}

/// Like [`secured`], with a client for kubelets.
pub(crate) async fn secured_with_kubelets(kubelets: Kubelets) -> ApiServer {
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let kv = Embedded::in_memory(EmbeddedOptions::new(clock.clone())).await.expect("a store in memory");
    let storage = Storage::new(StorageConfig::single(
        Arc::new(kv),
        clock.clone(),
        "/registry",
        Box::new(|_, _| Arc::new(Identity)),
    ));
    secured_over(storage, clock, Vec::new(), Some(kubelets)).await
}

/// Like [`secured_with`], on the given key-value store and with the given encryption.
pub(crate) async fn secured_on(
    kv: Arc<dyn Kv>,
    transformers: Transformers,
    clock: Arc<dyn Clock>,
    routes: Vec<Route>,
) -> ApiServer {
    secured_over(
        Storage::new(StorageConfig::single(kv, clock.clone(), "/registry", transformers)),
        clock,
        routes,
        None,
    )
    .await
}

/// Starts a complete server on `storage`, and waits until its default objects and bootstrap policy are stored.
pub(crate) async fn secured_over(
    storage: Arc<Storage>,
    clock: Arc<dyn Clock>,
    routes: Vec<Route>,
    kubelets: Option<Kubelets>,
) -> ApiServer {
    let random = SeededRandom::of_test();
    let mut files = Files::new();
    pki::complete(&mut files, &Wanted::default(), clock.now()).expect("keys");
    let config = ApiServerConfig {
        writing: Default::default(),
        storage,
        clock: clock.clone(),
        random: random.clone(),
        metrics: Arc::default(),
        service_range: Range::default(),
    };
    let foundation = Foundation::open(config).expect("stores");
    let objects = foundation.objects();

    let ca = files["ca.crt"].expose();
    let key = files["service-account.key"].expose();
    let mut config = SecurityConfig::of(ca, key, "https://kubernetes.default.svc", "127.0.0.1:6443");
    config.set_tokens("tokens.csv", TOKENS).expect("valid");
    config.root_ca = "PEM".to_owned();
    let security = Security::new(&config, objects.clone(), clock.clone(), random).expect("put together");
    let policy = Policy {
        authenticator: security.authn,
        authorizer: security.authorizer,
        admission: security.admission,
        create_only: security.create_only,
        routes,
        health_checks: Vec::new(),
        kubelets,
        audit_log: None,
        serving: Options::default(),
    };
    let api = foundation.build(policy);

    let rbac_loaded = Arc::default();
    tokio::spawn(controllers::feed_policy(security.rbac, objects.clone(), Arc::clone(&rbac_loaded)));
    tokio::spawn(controllers::feed_node_graph(security.node, objects.clone()));
    for controller in security.controllers {
        tokio::spawn(controllers::run(controller, objects.clone(), clock.clone()));
    }

    let ready = security.policy_ready;
    wait(|| api.ready() && rbac_loaded.load(std::sync::atomic::Ordering::Acquire)).await;
    let admin = Client::in_groups(&api, "admin", &["system:masters"]);
    eventually(&admin, "/api/v1/namespaces/default/serviceaccounts/default", |answer| answer.code == 200)
        .await;

    // The bootstrap policy is complete once its last binding is stored.
    let last = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/coffer:operator".to_owned();
    eventually(&admin, &last, |answer| answer.code == 200).await;
    drop(ready);
    api
}

/// Repeats a GET until its response is as `wanted`, and returns that. Panics after 200 seconds or more.
pub(crate) async fn eventually(client: &Client, url: &str, wanted: impl Fn(&Answer) -> bool) -> Answer {
    let mut answer = client.get(url).await;
    for _ in 0..10_000 {
        if wanted(&answer) {
            return answer;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
        answer = client.get(url).await;
    }
    panic!("{url} never was as wanted: {} {}", answer.code, answer.text);
}

/// Creates a CRD, and waits until its resource is served at `url`.
pub(crate) async fn define(client: &Client, definition: &Value, url: &str) {
    let definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    let created = client.post(definitions, &definition.to_string()).await;
    assert_eq!(created.code, 201, "{}", created.text);
    eventually(client, url, |answer| answer.code == 200).await;
}

/// Polls a condition until it is true. Panics after 100 seconds or more.
pub(crate) async fn wait(mut holds: impl FnMut() -> bool) {
    for _ in 0..10_000 {
        if holds() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("it never held");
}

/// An in-process client that makes its requests as one user.
pub(crate) struct Client {
    service: coffer_server::serve::InProcess,
}

/// A response whose body has been read to its end.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) code: u16,
    pub(crate) headers: http::HeaderMap,
    pub(crate) bytes: Bytes,
    pub(crate) text: String,
}

impl Answer {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.bytes).unwrap_or_else(|error| panic!("{error}: {}", self.text))
    }

    /// Returns the first value of a header, or "" if it is absent.
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().expect("text"))
    }
}

impl Client {
    /// Connects as `admin`, without groups. That user may do everything on a minimal server, but has no role under
    /// RBAC.
    pub(crate) fn new(api: &ApiServer) -> Self {
        Self::named(api, "admin")
    }

    pub(crate) fn named(api: &ApiServer, name: &str) -> Self {
        let user = UserInfo { name: name.to_owned(), ..UserInfo::default() };
        Self { service: api.in_process(user) }
    }

    pub(crate) fn in_groups(api: &ApiServer, name: &str, groups: &[&str]) -> Self {
        let groups = groups.iter().map(|group| (*group).to_owned()).collect();
        Self { service: api.in_process(UserInfo { name: name.to_owned(), groups, ..UserInfo::default() }) }
    }

    pub(crate) async fn send(
        &self,
        method: &str,
        url: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Answer {
        let response = self.open(method, url, headers, body).await;
        let (parts, body) = response.into_parts();
        let bytes = body.collect().await.expect("a body").to_bytes();
        Answer {
            code: parts.status.as_u16(),
            headers: parts.headers,
            text: String::from_utf8_lossy(&bytes).into_owned(),
            bytes,
        }
    }

    /// Sends a request, and returns the response with its body unread.
    pub(crate) async fn open(
        &self,
        method: &str,
        url: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Response<Body> {
        let mut request = Request::builder().method(method).uri(url).header("user-agent", "it/1.0");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::new(Bytes::copy_from_slice(body))).expect("a request");
        self.service.clone().call(request).await.expect("never fails")
    }

    pub(crate) async fn get(&self, url: &str) -> Answer {
        self.send("GET", url, &[], b"").await
    }

    pub(crate) async fn post(&self, url: &str, body: &str) -> Answer {
        self.send("POST", url, &[("content-type", "application/json")], body.as_bytes()).await
    }

    pub(crate) async fn put(&self, url: &str, body: &str) -> Answer {
        self.send("PUT", url, &[("content-type", "application/json")], body.as_bytes()).await
    }

    /// Sends a PATCH. `kind` is `json`, `merge`, `strategic` or a full content type.
    pub(crate) async fn patch(&self, url: &str, kind: &str, body: &str) -> Answer {
        let kind = match kind {
            "json" => "application/json-patch+json",
            "merge" => "application/merge-patch+json",
            "strategic" => "application/strategic-merge-patch+json",
            other => other,
        };
        self.send("PATCH", url, &[("content-type", kind)], body.as_bytes()).await
    }

    /// Sends a DELETE, with `body` as its DeleteOptions unless that is empty.
    pub(crate) async fn delete(&self, url: &str, body: &str) -> Answer {
        let headers: &[(&str, &str)] =
            if body.is_empty() { &[] } else { &[("content-type", "application/json")] };
        self.send("DELETE", url, headers, body.as_bytes()).await
    }
}

/// Reads a JSON watch event by event.
pub(crate) struct Events {
    body: Body,
    buffer: Vec<u8>,
}

impl Events {
    pub(crate) fn new(response: Response<Body>) -> Self {
        assert_eq!(response.status().as_u16(), 200);
        Self { body: response.into_body(), buffer: Vec::new() }
    }

    /// Returns the next event, or `None` when the watch ends. Panics after two minutes without data.
    pub(crate) async fn next(&mut self) -> Option<Value> {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.buffer.drain(..=end).collect();
                return Some(serde_json::from_slice(&line).expect("an event"));
            }
            let frame = self.body.frame().await?;
            if let Ok(data) = frame.expect("a frame").into_data() {
                self.buffer.extend_from_slice(&data);
            }
        }
    }
}

/// Captures the log lines of the current thread, as JSON, until it is dropped.
pub(crate) struct Log {
    bytes: Arc<Mutex<Vec<u8>>>,
    _guard: tracing::subscriber::DefaultGuard,
}

struct Writer(Arc<Mutex<Vec<u8>>>);

impl io::Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Log {
    /// Starts to capture. `tracing` caches whether a log statement is enabled when it first runs, and a thread without
    /// a subscriber may do that during this test. So a test must have run the statements that it expects once before
    /// this call.
    pub(crate) fn start() -> Self {
        let bytes = Arc::new(Mutex::new(Vec::new()));
        let own = Arc::clone(&bytes);
        let subscriber = tracing_subscriber::fmt()
            .json()
            .with_max_level(tracing_subscriber::filter::LevelFilter::DEBUG)
            .with_writer(move || Writer(Arc::clone(&own)))
            .finish();
        let guard = tracing::subscriber::set_default(subscriber);
        tracing::callsite::rebuild_interest_cache();
        Self { bytes, _guard: guard }
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8(self.bytes.lock().clone()).expect("text")
    }

    pub(crate) fn lines(&self) -> Vec<Value> {
        self.text().lines().map(|line| serde_json::from_str(line).expect("a line of JSON")).collect()
    }
}
