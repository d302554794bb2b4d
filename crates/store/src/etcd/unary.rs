//! Unary gRPC calls, sent directly over HTTP/2.
//!
//! The calling task writes the request to the connection and reads the response from it. A tonic channel
//! passes each call through four more tasks, which costs more than all the rest of a small transaction.
//! Streaming calls are few, and use tonic.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use coffer_types::time::Clock;
use futures::future::{Either, select};
use h2::client::SendRequest;
use h2::{Ping, PingPong, RecvStream};
use http::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{Method, Request, StatusCode, Uri};
use parking_lot::Mutex;
use tonic::{Code, ConnectError, Status};

use super::EtcdConfig;
use super::dial::{BoxError, Dialer};
use super::error::is_from_learner;

const TE: HeaderName = HeaderName::from_static("te");

/// The length of gRPC's message prefix, which holds the compression flag and the message's length.
const PREFIX: usize = 5;

/// The HTTP/2 flow-control window of a stream. It bounds the data of a watch that nobody reads.
pub(super) const STREAM_WINDOW: u32 = 1 << 20;
/// The flow-control window of a connection. It is the maximum, so that a stalled watch does not block other
/// streams.
pub(super) const CONNECTION_WINDOW: u32 = (1 << 31) - 1;

/// The most memory that is allocated in advance for the length that a response announces.
const MAX_RESERVED: usize = 16 * 1024 * 1024;

/// Sends unary calls to one server. The connection is opened on demand, and again after it has broken.
///
/// The connection has no maximum age, because watches stay with their server and requests must reach the same
/// cluster as they do.
pub(super) struct UnaryClient {
    scheme: Scheme,
    authority: Authority,
    dialer: Arc<Dialer>,
    /// Whether a request was sent since the last keepalive.
    used: Arc<AtomicBool>,
    clock: Arc<dyn Clock>,
    dial_timeout: Duration,
    keepalive_time: Duration,
    keepalive_timeout: Duration,
    /// The current connection. It is locked only to clone or replace the handle.
    open: Mutex<Option<SendRequest<Bytes>>>,
    /// Locked while a connection is being opened, so that concurrent calls share it.
    dialling: tokio::sync::Mutex<()>,
}

impl UnaryClient {
    pub(super) fn new(dialer: Arc<Dialer>, config: &EtcdConfig) -> Result<Self, String> {
        let parts = dialer.uri.clone().into_parts();
        let (Some(scheme), Some(authority)) = (parts.scheme, parts.authority) else {
            return Err("it names no server".to_owned());
        };
        Ok(Self {
            scheme,
            authority,
            dialer,
            used: Arc::default(),
            clock: config.clock.clone(),
            dial_timeout: config.dial_timeout,
            keepalive_time: config.keepalive_time,
            keepalive_timeout: config.keepalive_timeout,
            open: Mutex::default(),
            dialling: tokio::sync::Mutex::default(),
        })
    }

    /// Sends a request, and returns the encoded response.
    pub(super) async fn call(
        &self,
        path: &'static str,
        request: &impl prost::Message,
    ) -> Result<Bytes, Status> {
        let body = add_prefix(request)?;
        let result = self.exchange(self.sender().await?, path, body).await;
        // A load balancer may send a new connection to a member that votes and has a leader.
        if result.as_ref().is_err_and(|status| status.code() == Code::Unavailable || is_from_learner(status))
        {
            *self.open.lock() = None;
        }
        result
    }

    async fn exchange(
        &self,
        mut sender: SendRequest<Bytes>,
        path: &'static str,
        body: Bytes,
    ) -> Result<Bytes, Status> {
        let (response, mut stream) = sender.send_request(self.head(path)?, false).map_err(not_sent_error)?;
        self.used.store(true, Ordering::Relaxed);
        stream.send_data(body, true).map_err(transport_error)?;

        let response = response.await.map_err(transport_error)?;
        if response.status() != StatusCode::OK {
            return Err(Status::unavailable(format!("HTTP status {}", response.status())));
        }
        // An error may come without a body.
        check_status(Status::from_header_map(response.headers()))?;

        let mut body = response.into_body();
        let message = read_body(&mut body).await?;
        match body.trailers().await.map_err(transport_error)? {
            None => return Err(Status::unknown("the response is truncated")),
            Some(trailers) => check_status(Status::from_header_map(&trailers))?,
        }
        strip_prefix(message)
    }

    fn head(&self, path: &'static str) -> Result<Request<()>, Status> {
        let mut parts = http::uri::Parts::default();
        parts.scheme = Some(self.scheme.clone());
        parts.authority = Some(self.authority.clone());
        parts.path_and_query = Some(PathAndQuery::from_static(path));
        let mut request = Request::new(());
        *request.method_mut() = Method::POST;
        *request.uri_mut() = Uri::from_parts(parts).map_err(|error| Status::internal(error.to_string()))?;
        *request.version_mut() = http::Version::HTTP_2;
        request.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        Ok(request)
    }

    /// Returns the open connection, or opens a new one.
    async fn sender(&self) -> Result<SendRequest<Bytes>, Status> {
        if let Some(ready) = self.ready_connection().await {
            return Ok(ready);
        }

        let _dialling = self.dialling.lock().await;
        if let Some(ready) = self.ready_connection().await {
            return Ok(ready);
        }

        let sender = match select(std::pin::pin!(self.dial()), self.clock.sleep(self.dial_timeout)).await {
            Either::Left((dialled, _)) => dialled,
            Either::Right(((), _)) => Err(io::Error::from(io::ErrorKind::TimedOut).into()),
        };
        let sender = sender.map_err(not_sent_error)?;
        *self.open.lock() = Some(sender.clone());
        sender.ready().await.map_err(not_sent_error)
    }

    /// The open connection, if it still takes requests.
    async fn ready_connection(&self) -> Option<SendRequest<Bytes>> {
        let open = self.open.lock().clone()?;
        open.ready().await.ok()
    }

    async fn dial(&self) -> Result<SendRequest<Bytes>, BoxError> {
        let stream = self.dialer.dial().await?;
        let (sender, mut connection) = h2::client::Builder::new()
            .enable_push(false)
            .initial_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .handshake(stream)
            .await?;

        let pings = connection.ping_pong();
        let clock = self.clock.clone();
        let time = self.keepalive_time;
        let timeout = self.keepalive_timeout;
        let used = Arc::clone(&self.used);
        tokio::spawn(async move {
            let timed_out = async {
                match pings {
                    Some(pings) => ping_until_timeout(pings, &used, &*clock, time, timeout).await,
                    None => std::future::pending().await,
                }
            };
            // Dropping the connection fails every call that waits for a response.
            select(std::pin::pin!(connection), std::pin::pin!(timed_out)).await;
        });
        Ok(sender)
    }
}

/// Sends keepalive pings, and returns when one fails or times out. An unused connection sends none, because
/// etcd would close it with `too_many_pings`.
async fn ping_until_timeout(
    mut pings: PingPong,
    used: &AtomicBool,
    clock: &dyn Clock,
    time: Duration,
    timeout: Duration,
) {
    loop {
        clock.sleep(time).await;
        if !used.swap(false, Ordering::Relaxed) {
            continue;
        }
        match select(std::pin::pin!(pings.ping(Ping::opaque())), clock.sleep(timeout)).await {
            Either::Left((Ok(_), _)) => {}
            Either::Left((Err(_), _)) | Either::Right(_) => return,
        }
    }
}

/// An error that occurred before any byte of the request was sent.
fn not_sent_error(error: impl Into<BoxError>) -> Status {
    Status::from_error(Box::new(ConnectError(error.into())))
}

fn transport_error(error: h2::Error) -> Status {
    Status::from_error(Box::new(error))
}

/// Returns the gRPC status of a response as an error, unless it is absent or `Ok`.
fn check_status(status: Option<Status>) -> Result<(), Status> {
    match status {
        Some(status) if status.code() != Code::Ok => Err(status),
        _ => Ok(()),
    }
}

fn add_prefix(message: &impl prost::Message) -> Result<Bytes, Status> {
    let length = message.encoded_len();
    let announced = u32::try_from(length).map_err(|_| Status::resource_exhausted("larger than max"))?;
    let mut body = Vec::with_capacity(PREFIX + length);
    body.push(0);
    body.extend_from_slice(&announced.to_be_bytes());
    message.encode(&mut body).map_err(|error| Status::internal(error.to_string()))?;
    Ok(Bytes::from(body))
}

/// Reads a whole response body. A small one arrives in one chunk, which is not copied.
async fn read_body(body: &mut RecvStream) -> Result<Bytes, Status> {
    let Some(first) = next_chunk(body).await? else { return Ok(Bytes::new()) };
    let Some(second) = next_chunk(body).await? else { return Ok(first) };

    let mut message = BytesMut::with_capacity((PREFIX + announced(&first).unwrap_or(0)).min(MAX_RESERVED));
    message.extend_from_slice(&first);
    message.extend_from_slice(&second);
    while let Some(chunk) = next_chunk(body).await? {
        message.extend_from_slice(&chunk);
    }
    Ok(message.freeze())
}

async fn next_chunk(body: &mut RecvStream) -> Result<Option<Bytes>, Status> {
    let Some(chunk) = body.data().await else { return Ok(None) };
    let chunk = chunk.map_err(transport_error)?;
    body.flow_control().release_capacity(chunk.len()).map_err(transport_error)?;
    Ok(Some(chunk))
}

/// Reads the message's length from the gRPC prefix at the start of `bytes`.
fn announced(bytes: &[u8]) -> Option<usize> {
    let length: [u8; 4] = bytes.get(1..PREFIX)?.try_into().ok()?;
    usize::try_from(u32::from_be_bytes(length)).ok()
}

fn strip_prefix(mut bytes: Bytes) -> Result<Bytes, Status> {
    match (bytes.first(), announced(&bytes)) {
        (Some(0), Some(length)) if PREFIX + length == bytes.len() => {
            bytes.advance(PREFIX);
            Ok(bytes)
        }
        _ => Err(Status::internal("the response is not a single uncompressed message")),
    }
}
