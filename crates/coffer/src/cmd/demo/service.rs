//! The demo's token service on loopback, and a client that keeps logging in to it.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coffer_http::{Https, Options, Proxies, SystemNetwork};
use coffer_runtime::clock::SystemClock;
use coffer_runtime::serve::{Handler, Reply, reply, serve, status_reply};
use coffer_types::time::Clock as _;
use http::{Method, Request, StatusCode};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::exit::Failure;

/// The time between two logins of the client.
const LOGIN_INTERVAL: Duration = Duration::from_millis(50);

/// Returns the demo's credential with this number. It protects nothing, so it can be predictable.
pub(super) fn credential(number: u32) -> String {
    format!("correct-horse-{number}")
}

/// The demo's HTTP service, which issues, checks and revokes tokens. It serves until it is dropped.
pub(super) struct Service {
    pub(super) url: String,
    handler: Arc<TokenHandler>,
    https: Https,
    _stop: DropGuard,
}

/// The token that the demo's client logs in with, and the counts of its attempts and failures.
#[derive(Default)]
pub(super) struct Logins {
    pub(super) token: String,
    pub(super) attempts: u32,
    pub(super) failures: u32,
}

impl Service {
    pub(super) async fn start() -> Result<Self, Failure> {
        let listener = TcpListener::bind("127.0.0.1:0").await.map_err(Failure::problem)?;
        let url = format!("http://{}", listener.local_addr().map_err(Failure::problem)?);
        let network = SystemNetwork::new(Proxies::default(), Arc::new(SystemClock::new()));
        let https = network.client(Options::default()).map_err(Failure::problem)?;
        let handler = Arc::<TokenHandler>::default();
        let stop = CancellationToken::new();
        tokio::spawn(serve(listener, None, handler.clone(), stop.clone()));
        Ok(Self { url, handler, https, _stop: stop.drop_guard() })
    }

    /// Returns the spec of an HttpCredential generator that gets its tokens from this service.
    pub(super) fn generator(&self) -> Value {
        let url = |path: &str| format!("{}{path}", self.url);
        json!({
            "issue": {"url": url("/tokens")},
            "result": {"keys": {"password": "$.token"}, "id": "$.id"},
            "check": {"url": url("/login"), "headers": {"Authorization": "Bearer {{ .credential.password }}"}},
            "revoke": {"url": url("/tokens/{{ .credential.id }}")},
        })
    }

    /// Sets whether the tokens that the service issues from now on fail to log in.
    pub(super) fn set_faulty(&self, is_faulty: bool) {
        self.handler.0.lock().is_faulty = is_faulty;
    }

    /// Logs in with `token`, and returns the HTTP status.
    pub(super) async fn log_in(&self, token: &str) -> Result<u16, Failure> {
        let request =
            Request::get(format!("{}/login", self.url)).header("authorization", format!("Bearer {token}"));
        let response = self.https.send(request.body(Vec::new()).map_err(Failure::problem)?).await;
        Ok(response.map_err(Failure::problem)?.status)
    }

    pub(super) async fn keep_logging_in(&self, logins: &Mutex<Logins>, clock: &SystemClock) -> Infallible {
        loop {
            let token = logins.lock().token.clone();
            let has_failed = !matches!(self.log_in(&token).await, Ok(200));
            logins.lock().attempts += 1;
            logins.lock().failures += u32::from(has_failed);
            clock.sleep(LOGIN_INTERVAL).await;
        }
    }
}

#[derive(Default)]
struct TokenHandler(Mutex<Tokens>);

#[derive(Default)]
struct Tokens {
    issued: u32,
    valid: BTreeSet<u32>,
    is_faulty: bool,
}

#[async_trait::async_trait]
impl Handler for TokenHandler {
    async fn handle(&self, request: Request<Bytes>) -> Reply {
        let Tokens { issued, valid, is_faulty } = &mut *self.0.lock();
        let path = request.uri().path();
        let id = path.strip_prefix("/tokens/").and_then(|id| id.parse::<u32>().ok());
        let header = request.headers().get("authorization");
        let is_sent = |id: &u32| header.is_some_and(|it| *it == format!("Bearer {}", credential(*id)));

        match (request.method(), path, id) {
            (&Method::POST, "/tokens", _) => {
                *issued += 1;
                if !*is_faulty {
                    valid.insert(*issued);
                }
                let body = json!({"id": *issued, "token": credential(*issued)});
                reply(StatusCode::CREATED, "application/json", body.to_string())
            }
            (&Method::GET, "/login", _) if valid.iter().any(is_sent) => status_reply(StatusCode::OK),
            (&Method::GET, "/login", _) => status_reply(StatusCode::UNAUTHORIZED),
            (&Method::DELETE, _, Some(id)) if valid.remove(&id) => status_reply(StatusCode::OK),
            _ => status_reply(StatusCode::NOT_FOUND),
        }
    }
}
