//! The HTTP/1.1 server behind a controller's probes, metrics and webhooks.

mod metrics;
mod tls;

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use coffer_types::time::Clock;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper_util::rt::{TokioIo, TokioTimer};
pub use metrics::Metrics;
pub use tls::{Certificate, TlsPolicy};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use crate::clock::SystemClock;

/// The limit on open connections. Further clients wait to be accepted.
const CONNECTIONS: usize = 256;
/// The time limit of a handshake, a request's body, and the last requests at shutdown.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The idle timeout of a TLS connection. It is longer than that of Go clients, so that a connection never closes
/// during a webhook call.
const TLS_IDLE: Duration = Duration::from_secs(120);

/// The pause after a failed accept. Its usual cause is a lack of file descriptors, which an immediate retry does not cure.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A complete response.
pub type Reply = Response<Full<Bytes>>;

/// Responds to requests.
#[async_trait]
pub trait Handler: Send + Sync {
    /// Responds to one request.
    async fn handle(&self, request: Request<Bytes>) -> Reply;

    /// The largest request body, in bytes.
    fn body_limit(&self) -> usize {
        4096
    }
}

/// Builds a response.
pub fn reply(status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> Reply {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    response.headers_mut().insert(http::header::CONTENT_TYPE, http::HeaderValue::from_static(content_type));
    response
}

/// Builds a response that consists of its status.
pub fn status_reply(status: StatusCode) -> Reply {
    reply(status, "text/plain", format!("{status}\n"))
}

/// Serves until `stop`, then finishes the requests in progress.
pub async fn serve(
    listener: TcpListener,
    tls: Option<rustls::ServerConfig>,
    handler: Arc<dyn Handler>,
    stop: CancellationToken,
) {
    let tls = tls.map(|config| TlsAcceptor::from(Arc::new(config)));
    let start = |(stream, _), open: &mut JoinSet<()>| {
        open.spawn(connection(stream, tls.clone(), handler.clone(), stop.clone()));
    };
    let mut connections =
        accept_all(|| listener.accept(), CONNECTIONS, &SystemClock::new(), &stop, start).await;

    drop(listener);
    let _ = timeout(TIMEOUT, async { while connections.join_next().await.is_some() {} }).await;
}

/// Passes each connection from `accept` to `start`, with the tasks of the open ones, until `stop`. It then returns
/// those tasks. While there are `limit` of them, further clients wait to be accepted.
pub async fn accept_all<C, F: Future<Output = io::Result<C>>>(
    accept: impl Fn() -> F,
    limit: usize,
    clock: &dyn Clock,
    stop: &CancellationToken,
    start: impl Fn(C, &mut JoinSet<()>),
) -> JoinSet<()> {
    let mut open = JoinSet::new();
    loop {
        tokio::select! {
            () = stop.cancelled() => return open,
            Some(_) = open.join_next() => {}
            accepted = accept(), if open.len() < limit => match accepted {
                Ok(connection) => start(connection, &mut open),
                Err(error) => {
                    tracing::warn!(%error, "a connection could not be accepted");
                    clock.sleep(ACCEPT_PAUSE).await;
                }
            },
        }
    }
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

async fn connection(
    stream: TcpStream,
    tls: Option<TlsAcceptor>,
    handler: Arc<dyn Handler>,
    stop: CancellationToken,
) {
    let _ = stream.set_nodelay(true);
    let (stream, idle): (Box<dyn Stream>, _) = match tls {
        None => (Box::new(stream), TIMEOUT),
        Some(tls) => match timeout(TIMEOUT, tls.accept(stream)).await {
            Ok(Ok(stream)) => (Box::new(stream), TLS_IDLE),
            Ok(Err(error)) => return tracing::info!(%error, "TLS handshake failed"),
            Err(_) => return,
        },
    };

    let service = hyper::service::service_fn(move |request| respond(handler.clone(), request));
    let connection = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(idle)
        .serve_connection(TokioIo::new(stream), service);

    tokio::pin!(connection);
    if stop.run_until_cancelled(&mut connection).await.is_none() {
        connection.as_mut().graceful_shutdown();
        let _ = connection.await;
    }
}

async fn respond(handler: Arc<dyn Handler>, request: Request<Incoming>) -> Result<Reply, Infallible> {
    let (head, body) = request.into_parts();
    Ok(match timeout(TIMEOUT, Limited::new(body, handler.body_limit()).collect()).await {
        Ok(Ok(body)) => handler.handle(Request::from_parts(head, body.to_bytes())).await,
        Ok(Err(error)) if error.is::<LengthLimitError>() => status_reply(StatusCode::PAYLOAD_TOO_LARGE),
        Ok(Err(_)) => status_reply(StatusCode::BAD_REQUEST),
        Err(_) => status_reply(StatusCode::REQUEST_TIMEOUT),
    })
}
