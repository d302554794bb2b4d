//! Sends the `kube` client's requests, with current credentials, deadlines and retries.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use coffer_http::TransportError;
use coffer_types::time::Clock;
use futures::StreamExt;
use futures::stream::BoxStream;
use http::header::{AUTHORIZATION, RETRY_AFTER, UPGRADE};
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body_util::StreamBody;
use hyper::body::Frame;
use tokio::sync::Mutex;
use tower::BoxError;

use super::Config;
use super::credentials::{Credentials, RELOAD, impersonation};
use super::pool::{Connection, Pool};

/// How long the API server may send nothing before a request fails. The server itself ends slow writes after 34 s.
pub(super) const DEADLINE: Duration = Duration::from_secs(40);
/// Retries of a request to a busy server or over a broken connection, as in client-go.
const RETRIES: u32 = 10;
const FEW_RETRIES: u32 = 2;
const LONGEST_RETRY_DELAY: u64 = 30;
/// The pause before a GET is repeated whose connection broke, as in client-go.
const BROKEN_CONNECTION_DELAY: Duration = Duration::from_secs(1);

/// A request extension that lowers the number of retries, for a sender that retries by itself. All [`RETRIES`] would
/// hide a busy server from it for minutes.
#[derive(Clone, Copy)]
pub(crate) struct FewRetries;

type Body = StreamBody<BoxStream<'static, Result<Frame<Bytes>, BoxError>>>;

pub(super) struct Transport {
    config: Config,
    clock: Arc<dyn Clock>,
    impersonation: HeaderMap,
    /// Whether a request has timed out since the last response. Only the first such timeout is logged.
    is_silent: AtomicBool,
    /// The current credentials. They are locked during a reload, so that a credential plugin runs once for all waiting
    /// requests.
    login: Arc<Mutex<Arc<Login>>>,
}

/// One set of loaded credentials, with the connections that use them.
struct Login {
    /// The configuration that the credentials were loaded from. It stays in use if the kubeconfig becomes invalid.
    config: Config,
    credentials: Credentials,
    pool: Arc<Pool>,
    /// Whether the server has responded to these credentials with 401, so that they must be reloaded.
    rejected: AtomicBool,
}

impl Login {
    async fn load(config: &Config, clock: &dyn Clock, old: Option<&Self>) -> Result<Self, String> {
        let credentials = Credentials::load(config, clock).await?;
        let pool = match old {
            Some(old) if old.credentials.tls == credentials.tls => old.pool.clone(),
            _ => Arc::new(Pool::new(config, &credentials.tls).map_err(|error| error.to_string())?),
        };
        Ok(Self { config: config.clone(), credentials, pool, rejected: false.into() })
    }

    fn same_as(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.pool, &other.pool)
            && self.credentials.authorization == other.credentials.authorization
    }
}

impl Transport {
    pub(super) async fn new(config: Config, clock: Arc<dyn Clock>) -> Result<Arc<Self>, String> {
        let impersonation =
            impersonation(&config.user).map_err(|error| format!("cannot impersonate: {error}"))?;
        let login = Arc::new(Mutex::new(Arc::new(Login::load(&config, &*clock, None).await?)));
        Ok(Arc::new(Self { config, clock, impersonation, is_silent: false.into(), login }))
    }

    /// Sends a request. Repeats it after a broken connection, after a 401 if the credentials have changed since,
    /// and after a response with `Retry-After`.
    pub(super) async fn send(
        self: Arc<Self>,
        request: Request<kube::client::Body>,
    ) -> Result<Response<Body>, BoxError> {
        let (head, body) = request.into_parts();
        let request = Request::from_parts(head, body.collect_bytes().await?);
        let limit = request.extensions().get::<FewRetries>().map_or(RETRIES, |_| FEW_RETRIES);
        let mut retries = if self.config.retry { limit } else { 0 };
        let mut refreshed = false;

        loop {
            let login = self.login().await?;
            let response = match self.attempt(&login, &request).await {
                Err(error) if 0 < retries && is_repeatable(&request) && is_broken_connection(&*error) => {
                    retries -= 1;
                    self.clock.sleep(BROKEN_CONNECTION_DELAY).await;
                    continue;
                }
                result => result?,
            };

            if response.status() == StatusCode::UNAUTHORIZED && !refreshed {
                refreshed = true;
                login.rejected.store(true, Ordering::Relaxed);
                if !self.login().await?.same_as(&login) {
                    continue;
                }
            }

            let Some(delay) = retry_delay(&response).filter(|_| 0 < retries) else { return Ok(response) };
            retries -= 1;
            self.clock.sleep(delay).await;
        }
    }

    /// Returns the current credentials, after reloading them if they have expired or were rejected.
    async fn login(self: &Arc<Self>) -> Result<Arc<Login>, BoxError> {
        let mut login = self.login.clone().lock_owned().await;
        let expired = login.credentials.expires.is_some_and(|expires| expires <= self.clock.now());
        if !expired && !login.rejected.load(Ordering::Relaxed) {
            return Ok(login.clone());
        }

        // The reload runs in a task, so that a caller with a short timeout does not keep killing a slow plugin.
        let this = self.clone();
        tokio::spawn(async move {
            *login = Arc::new(this.reload(&login).await?);
            Ok(login.clone())
        })
        .await?
    }

    async fn reload(&self, old: &Login) -> Result<Login, String> {
        let renewed = old.config.renewed();
        match Login::load(renewed.as_ref().unwrap_or(&old.config), &*self.clock, Some(old)).await {
            // A certificate and its key are not replaced at the same instant.
            Err(error) if !old.credentials.from_plugin => {
                tracing::warn!(error, "cannot reload the API credentials; keeping the previous ones");
                let expires = self.clock.now().checked_add(RELOAD).ok();
                let credentials = Credentials { expires, ..old.credentials.clone() };
                Ok(Login {
                    config: old.config.clone(),
                    credentials,
                    pool: old.pool.clone(),
                    rejected: false.into(),
                })
            }
            other => other,
        }
    }

    /// Sends a request to the API server once, with the credentials of `login`. The response's body is streamed, and
    /// counts against the connection's limit of requests until it is dropped.
    async fn attempt(
        self: &Arc<Self>,
        login: &Login,
        request: &Request<Bytes>,
    ) -> Result<Response<Body>, BoxError> {
        let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
        let url = coffer_http::request_url(&format!("{}{path}", login.pool.base))?;
        let mut headers = request.headers().clone();
        headers.extend(self.impersonation.clone());
        headers.extend(login.credentials.authorization.clone().map(|value| (AUTHORIZATION, value)));

        // Take a connection from the pool. An upgrade, as for exec, needs a separate client.
        let watch = is_watch(request);
        let Connection { client, lifetime, .. } = if headers.contains_key(UPGRADE) {
            login.pool.upgrading_client(self.clock.monotonic())?
        } else {
            login.pool.connection(watch, self.clock.monotonic())?
        };

        let sent =
            client.request(request.method().clone(), url).headers(headers).body(request.body().clone());
        let received = self.within_deadline(sent.send(), false).await;
        self.count(request.method(), received.as_ref().ok().map(reqwest::Response::status));
        // After a failure or a 5xx, later requests get a new connection, which may reach a healthier server.
        if received.as_ref().map_or(true, |it| it.status().is_server_error()) {
            lifetime.end();
        }
        let mut received = received?;
        self.is_silent.store(false, Ordering::Relaxed);
        if let Some(address) = received.remote_addr() {
            login.pool.resolver.record_response(address);
        }

        let status = received.status();
        let headers = std::mem::take(received.headers_mut());
        // The extensions carry the connection of an upgrade.
        let extensions = std::mem::take(received.extensions_mut());
        if status.is_redirection() {
            return Err(TransportError::redirect(status.as_u16()).into());
        }

        // The stream owns `client`, because the pool counts its clones to know how many requests use the connection.
        let chunks = futures::stream::try_unfold(
            (self.clone(), received, client),
            move |(this, mut received, client)| async move {
                let chunk = this.within_deadline(received.chunk(), watch).await?;
                Ok(chunk.map(|chunk| (Frame::data(chunk), (this, received, client))))
            },
        );
        let mut response = Response::new(StreamBody::new(chunks.boxed()));
        *response.status_mut() = status;
        *response.headers_mut() = headers;
        *response.extensions_mut() = extensions;
        Ok(response)
    }

    fn count(&self, method: &Method, status: Option<StatusCode>) {
        let Config { requests: Some(requests), server, .. } = &self.config else { return };
        let port = server.port_or_known_default().unwrap_or_default();
        let host = format!("{}:{port}", server.host_str().unwrap_or_default());
        requests.increment(&[status.as_ref().map_or("<error>", StatusCode::as_str), &host, method.as_str()]);
    }

    /// Awaits `step`, and fails if the server stays silent for too long. A watch is exempt: HTTP/2 pings notice
    /// when its connection is dead.
    async fn within_deadline<T>(
        &self,
        step: impl Future<Output = reqwest::Result<T>>,
        watch: bool,
    ) -> Result<T, BoxError> {
        tokio::select! {
            biased;
            result = step => result.map_err(|error| error.without_url().into()),
            () = async { self.clock.sleep(self.config.silence).await }, if self.config.deadline && !watch => {
                if !self.is_silent.swap(true, Ordering::Relaxed) {
                    tracing::warn!(server = self.config.url(), "the API server stopped responding");
                }
                Err(TransportError::timed_out(self.config.silence.as_secs().max(1)).into())
            }
        }
    }
}

fn is_watch(request: &Request<Bytes>) -> bool {
    let mut query = request.uri().query().unwrap_or_default().split('&');
    query.any(|pair| matches!(pair, "watch=true" | "watch=1" | "follow=true"))
}

/// Whether a request may be sent again although the server may have received it. An upgrade can start a command, and
/// the sender of a watch starts it again by itself.
fn is_repeatable(request: &Request<Bytes>) -> bool {
    request.method() == Method::GET && !request.headers().contains_key(UPGRADE) && !is_watch(request)
}

/// Whether the peer reset or closed the connection, as a load balancer does when it has chosen a server that is down.
fn is_broken_connection(error: &(dyn Error + 'static)) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};

    let mut causes = std::iter::successors(Some(error), |&cause| match cause.downcast_ref::<io::Error>() {
        // `source` skips the error that an I/O error wraps.
        Some(wrapper) => Some(wrapper.get_ref()?),
        None => cause.source(),
    });
    causes.any(|cause| {
        if let Some(error) = cause.downcast_ref::<io::Error>() {
            return matches!(error.kind(), ConnectionReset | ConnectionAborted | BrokenPipe | UnexpectedEof);
        }
        cause.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_incomplete_message)
    })
}

/// Returns the delay before a retry. As in client-go, a 429 or 5xx is retried only if it has `Retry-After`.
fn retry_delay(response: &Response<Body>) -> Option<Duration> {
    let busy = response.status() == StatusCode::TOO_MANY_REQUESTS || response.status().is_server_error();
    let seconds: u64 = response.headers().get(RETRY_AFTER).filter(|_| busy)?.to_str().ok()?.parse().ok()?;
    Some(Duration::from_secs(seconds.min(LONGEST_RETRY_DELAY)))
}
