//! Serves HTTP/1.1 or HTTP/2 on a connection whose handshake is done, and ends it when it is idle.

use std::future::{Future as _, poll_fn};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use coffer_runtime::clock::HttpTimer;
use coffer_types::time::Clock;
use http_body::{Frame, SizeHint};
use hyper_util::rt::TokioIo;
use hyper_util::server::conn::auto::Builder;
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;

use super::cut_off::{StreamExecutor, Timer};
use super::gather::{MAX_BUFFERED, gather};
use super::limited_body::SendDeadline;
use super::linger::Lingering;
use super::pipeline::{Peer, Pipeline};
use super::unread;
use crate::body::{Body, BoxError};

/// Time for a request's headers to arrive, upstream's `ReadHeaderTimeout`. A connection that has
/// brought no request by then is cut off.
pub(crate) const HEADER_DEADLINE: Duration = Duration::from_secs(32);

/// How long a connection without an open request is kept, upstream's `IdleTimeout`.
pub(crate) const IDLE_DEADLINE: Duration = Duration::from_secs(90);

/// How long a client has to close an idle connection after a graceful shutdown, and to read the last bytes.
const CLOSE_DEADLINE: Duration = Duration::from_secs(10);

/// Requests that one HTTP/2 connection may have open, as upstream.
const MAX_STREAMS: u32 = 250;

/// The limit on the size of one request's headers. In HTTP/1.1, hyper also buffers this much of a response that is
/// not being read.
const MAX_HEADERS: u32 = 400 * 1024;

/// The limit on the header fields of one HTTP/1.1 request. A proxy sends one for each group of a user, who can have a
/// thousand.
const MAX_HEADER_FIELDS: usize = 2000;

/// An HTTP/2 peer that is silent for this long is pinged, and has as long again to respond.
const KEEP_ALIVE: Duration = Duration::from_secs(30);

/// The limit on the TLS records that wait for the socket. It covers a full write buffer and the overhead of TLS.
const TLS_BUFFER: usize = 2 * MAX_BUFFERED;

/// Serves requests until the connection ends or is idle for too long. `stop` starts a graceful shutdown.
pub(super) async fn serve(
    mut stream: TlsStream<TcpStream>,
    address: SocketAddr,
    pipeline: Arc<Pipeline>,
    clock: Arc<dyn Clock>,
    stop: CancellationToken,
) {
    let session = stream.get_mut().1;
    session.set_buffer_limit(Some(TLS_BUFFER));
    let certificates = session.peer_certificates().unwrap_or_default();
    let certificates = certificates.iter().map(|certificate| certificate.to_vec()).collect();
    let peer = Arc::new(Peer { certificates, user: None, address: Some(address.ip().to_canonical()) });
    let http2 = session.alpn_protocol() == Some(b"h2");

    let builder = builder(http2, &clock);

    // Each request counts as open until its response body has been sent.
    let activity = Arc::new(Activity::default());
    let service = {
        let activity = Arc::clone(&activity);
        let clock = Arc::clone(&clock);
        hyper::service::service_fn(move |request: http::Request<hyper::body::Incoming>| {
            let open = Activity::begin(&activity);
            // If the handler leaves the request's body unread, it is discarded before the response is sent.
            let (request, unread) = unread::track(request);
            let clock = Arc::clone(&clock);
            let response = Arc::clone(&pipeline).handle(request, Arc::clone(&peer));
            async move {
                let mut response = response.await;
                if let Some(unread) = unread {
                    unread.discard(response.headers_mut(), &*clock).await;
                }
                // The timer cuts off a response that the client does not read before the request's deadline.
                let timer = response.extensions().get().and_then(|SendDeadline(deadline)| {
                    Timer::start(clock.sleep(deadline.saturating_sub(clock.monotonic())))
                });
                let response = response.map(|body| ResponseBody { body, _open: open, _timer: timer });
                Ok::<_, std::convert::Infallible>(response)
            }
        })
    };

    // `gather` buffers writes, so that HTTP/2 responses that are ready together are sent together. `Lingering` delays
    // the close, so that the client can still read the last response.
    let (stream, sending) = gather(Lingering::new(stream, Arc::clone(&clock)));
    if !http2 {
        sending.flush_directly();
    }
    let connection = builder.serve_connection_with_upgrades(TokioIo::new(stream), service);
    tokio::pin!(connection);

    // Drive the connection, and send its buffered writes after each poll. Without any request it is cut off after
    // `HEADER_DEADLINE`. Once idle, it is shut down gracefully, and cut off if the client does not close it.
    let mut stopping = false;
    let mut closing_idle = false;
    let mut limit = HEADER_DEADLINE;
    loop {
        let idle = activity.open.load(Ordering::Acquire) == 0;
        tokio::select! {
                    result = poll_fn(|context| {
                        let result = connection.as_mut().poll(context);
                        if result.is_pending() {
                            sending.poll(context, 0 < activity.open.load(Ordering::Acquire));
                        }
                        result
                    }) => {
                        if let Err(error) = result {
                            tracing::debug!(%address, %error, "connection ended");
                        }
                        tokio::select! {
                            () = sending.send_rest() => {}
                            () = clock.sleep(CLOSE_DEADLINE) => {}
                        }
                        return;
                    }
                    () = stop.cancelled(), if !stopping => {
                        stopping = true;
                        connection.as_mut().graceful_shutdown();
                    }
                    () = activity.changed.notified() => limit = IDLE_DEADLINE,
                    () = clock.sleep(limit), if idle => {
                        if closing_idle || limit == HEADER_DEADLINE {
                            tracing::debug!(%address, "connection cut off: no request");
                            return;
                        }
                        closing_idle = true;
        limit = CLOSE_DEADLINE;
                        connection.as_mut().graceful_shutdown();
                    }
                }
    }
}

fn builder(http2: bool, clock: &Arc<dyn Clock>) -> Builder<StreamExecutor> {
    let timer = HttpTimer::new(Arc::clone(clock));
    let builder = Builder::new(StreamExecutor);
    let mut builder = if http2 { builder.http2_only() } else { builder.http1_only() };
    builder
        .http1()
        .timer(timer.clone())
        .header_read_timeout(HEADER_DEADLINE)
        .max_buf_size(MAX_HEADERS as usize)
        .max_headers(MAX_HEADER_FIELDS);
    builder
        .http2()
        .timer(timer)
        .max_concurrent_streams(MAX_STREAMS)
        .max_header_list_size(MAX_HEADERS)
        .keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE);
    builder
}

/// The open requests of one connection.
#[derive(Default)]
struct Activity {
    open: AtomicUsize,
    /// Notified when the count of open requests leaves or reaches zero.
    changed: Notify,
}

/// Counts one request as open until it is dropped.
struct OpenRequest(Arc<Activity>);

impl Activity {
    fn begin(activity: &Arc<Self>) -> OpenRequest {
        if activity.open.fetch_add(1, Ordering::AcqRel) == 0 {
            activity.changed.notify_one();
        }
        OpenRequest(Arc::clone(activity))
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        if self.0.open.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.changed.notify_one();
        }
    }
}

/// A response body that keeps its request open, and its timer running, until it has been sent.
struct ResponseBody {
    body: Body,
    _open: OpenRequest,
    _timer: Option<Timer>,
}

impl http_body::Body for ResponseBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
