//! The node's HTTPS server, which the API server calls for `kubectl logs`, `exec`, `attach` and `port-forward`.

mod access;
mod logs;
mod streams;
mod tls;

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coffer_http::tls::key_pair;
use coffer_runtime::serve::{Certificate, accept_all};
use futures::FutureExt;
use http::{Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::Value as Json;
pub use tls::KeyPair;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use crate::agent::Agent;
use crate::agent::handle::PodHandle;
use crate::settings::KubeletConfiguration;

/// How many connections are served at once. Further clients wait until one closes.
const CONNECTIONS: usize = 1024;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a connection may wait for its next request. API servers close their idle connections earlier.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

type Reply = Response<UnsyncBoxBody<Bytes, std::io::Error>>;

/// Why the server does not serve a request. The message is the body of the response.
#[derive(Debug, thiserror::Error)]
enum Rejection {
    #[error("Unauthorized")]
    Unauthorized,
    #[error("Forbidden (user={user}, verb={verb}, resource=nodes, subresource={subresource})")]
    Forbidden { user: String, verb: String, subresource: String },
    #[error("the {kind} failed (status {code})")]
    ReviewFailed { kind: &'static str, code: u16 },
    #[error("404 page not found")]
    UnknownPath,
    #[error("pod {0:?} does not exist")]
    UnknownPod(String),
    #[error("invalid value of {0}")]
    InvalidParameter(String),
    #[error("{subject} is waiting to start: {reason}")]
    NotStarted { subject: String, reason: String },
    #[error("previous terminated {subject} not found")]
    NoPreviousRun { subject: String },
    #[error("cannot read the log of {subject}: {cause}")]
    UnreadableLog { subject: String, cause: std::io::Error },
    #[error(transparent)]
    Stream(#[from] streams::StreamError),
}

impl Rejection {
    fn into_reply(self) -> Reply {
        let status = match self {
            Self::Unauthorized => StatusCode::UNAUTHORIZED,
            Self::Forbidden { .. } => StatusCode::FORBIDDEN,
            Self::UnknownPath | Self::UnknownPod(_) => StatusCode::NOT_FOUND,
            Self::InvalidParameter(_) | Self::NotStarted { .. } | Self::NoPreviousRun { .. } => {
                StatusCode::BAD_REQUEST
            }
            Self::ReviewFailed { .. } | Self::UnreadableLog { .. } | Self::Stream(_) => {
                StatusCode::INTERNAL_SERVER_ERROR
            }
        };
        plain_text(status, self.to_string())
    }
}

/// The node's HTTPS server, which has bound its socket and accepts requests once the node runs.
pub struct Server {
    listener: TcpListener,
    tls: TlsAcceptor,
}

impl Server {
    /// Listens with the certificates in `file`. If that names none for the server, it signs its own for `node_ip`.
    pub async fn bind(
        address: SocketAddr,
        node_ip: IpAddr,
        file: &KubeletConfiguration,
    ) -> Result<Self, String> {
        let certificate = match file.tls_cert_file.clone().zip(file.tls_private_key_file.clone()) {
            Some((chain, key)) => Certificate::from_files(chain, key),
            None => serving_certificate(&KeyPair::generate("system:nodes", node_ip)?)?,
        };
        certificate.reload()?;

        let clients = file.client_ca_file.as_deref().map(tls::ClientAuthority::from_file).transpose()?;
        if clients.is_none() {
            tracing::warn!("kubectl logs and exec need authentication.x509.clientCAFile in --config");
        }
        Self::listen(address, certificate, clients).await
    }

    /// Listens on a free port for an API server in this process. Returns the server with its certificate, and the
    /// only client certificate that it accepts.
    pub async fn private(node_ip: IpAddr) -> Result<(Self, String, KeyPair), String> {
        let own = KeyPair::generate("system:nodes", node_ip)?;
        let client = KeyPair::generate("system:masters", node_ip)?;

        let certificate = serving_certificate(&own)?;
        let clients = tls::ClientAuthority::fixed(client.certificate.as_bytes())?;
        let server = Self::listen((node_ip, 0).into(), certificate, Some(clients)).await?;
        Ok((server, own.certificate, client))
    }

    async fn listen(
        address: SocketAddr,
        certificate: Certificate,
        clients: Option<tls::ClientAuthority>,
    ) -> Result<Self, String> {
        let listener = TcpListener::bind(address)
            .await
            .map_err(|error| format!("cannot listen on {address}: {error}"))?;
        Ok(Self { listener, tls: tls::acceptor(certificate, clients)? })
    }

    pub(crate) fn port(&self) -> u16 {
        self.listener.local_addr().map_or(0, |address| address.port())
    }

    /// Serves until the future is dropped.
    pub(crate) async fn serve(&self, agent: &Arc<Agent>) {
        let start = |(stream, _), open: &mut JoinSet<()>| {
            open.spawn(serve_connection(agent.clone(), self.tls.clone(), stream));
        };
        let never = CancellationToken::new();
        accept_all(|| self.listener.accept(), CONNECTIONS, &*agent.config.clock, &never, start).await;
    }
}

fn serving_certificate(pair: &KeyPair) -> Result<Certificate, String> {
    key_pair(pair.certificate.as_bytes(), pair.key.expose())
        .map(Certificate::fixed)
        .map_err(|error| error.to_string())
}

async fn serve_connection(agent: Arc<Agent>, tls: TlsAcceptor, stream: TcpStream) {
    let _ = stream.set_nodelay(true);
    let stream = tokio::select! {
        accepted = tls.accept(stream) => match accepted {
            Ok(stream) => stream,
            Err(error) => return tracing::info!(%error, "TLS handshake failed"),
        },
        () = agent.config.clock.sleep(HANDSHAKE_TIMEOUT) => return,
    };

    let user = stream.get_ref().1.peer_certificates().and_then(|chain| access::user_of(chain.first()?));
    let service = hyper::service::service_fn(move |request| {
        route(agent.clone(), user.clone(), request)
            .map(|reply| Ok::<_, Infallible>(reply.unwrap_or_else(Rejection::into_reply)))
            .boxed()
    });

    let mut http = hyper::server::conn::http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT);
    let _ = http.serve_connection(TokioIo::new(stream), service).with_upgrades().await;
}

/// Authorizes a request, and passes it to the handler of its path.
async fn route(
    agent: Arc<Agent>,
    user: Option<Json>,
    request: Request<Incoming>,
) -> Result<Reply, Rejection> {
    let uri = request.uri().clone();
    let path: Vec<&str> = uri.path().split('/').skip(1).collect();
    let (verb, subresource) = match path[..] {
        ["metrics"] => ("get", "metrics"),
        ["healthz" | "containerLogs", ..] => ("get", "proxy"),
        // A WebSocket starts with a GET, which must not be enough for a shell.
        _ => ("create", "proxy"),
    };
    access::check(&agent, user, request.headers(), verb, subresource).await?;

    let query =
        Query(form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()).into_owned().collect());
    match path[..] {
        ["healthz"] => Ok(plain_text(StatusCode::OK, "ok".to_owned())),
        ["metrics"] => Ok(plain_text(StatusCode::OK, agent.config.metrics.render())),
        ["containerLogs", namespace, pod, container] => {
            logs::serve(&agent, find_pod(&agent, namespace, pod)?, container, &query).await
        }
        [kind @ ("exec" | "attach"), namespace, pod, _] | [kind @ "portForward", namespace, pod] => {
            let handle = find_pod(&agent, namespace, pod)?;
            let container = path.get(3).copied().unwrap_or_default();
            let url = streams::url(&agent, &handle, kind, container, &query).await?;
            Ok(streams::proxy(&agent, &url, request).await?)
        }
        _ => Err(Rejection::UnknownPath),
    }
}

/// Finds a pod of this node by name. A pod that is gone from the API is skipped, since a new one may have its name.
fn find_pod(agent: &Agent, namespace: &str, name: &str) -> Result<Arc<PodHandle>, Rejection> {
    let has_name = |handle: &&Arc<PodHandle>| {
        let metadata = &handle.pod().metadata;
        metadata.namespace.as_deref() == Some(namespace) && metadata.name.as_deref() == Some(name)
    };
    let found =
        agent.pods.lock().values().filter(|handle| !handle.removed.is_cancelled()).find(has_name).cloned();
    found.ok_or_else(|| Rejection::UnknownPod(name.to_owned()))
}

fn plain_text(status: StatusCode, message: String) -> Reply {
    coffer_runtime::serve::reply(status, "text/plain", message)
        .map(|body: Full<Bytes>| body.map_err(|never| match never {}).boxed_unsync())
}

/// The decoded parameters of a request's URL, in order. A name may occur several times.
struct Query(Vec<(String, String)>);

impl Query {
    fn all(&self, name: &str) -> Vec<String> {
        self.0.iter().filter(|(key, _)| key == name).map(|(_, value)| value.clone()).collect()
    }

    fn flag(&self, name: &str) -> bool {
        self.all(name).iter().any(|value| value == "1" || value == "true")
    }

    fn parse<T: std::str::FromStr>(&self, name: &str) -> Result<Option<T>, Rejection> {
        let parsed = self.all(name).first().map(|value| value.parse()).transpose();
        parsed.map_err(|_| Rejection::InvalidParameter(name.to_owned()))
    }
}
