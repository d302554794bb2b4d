//! The recording HTTP server. It has its own thread, so synchronous and async tests can both use it.

use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;

use bytes::Bytes;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
use tokio_rustls::TlsAcceptor;

use super::{Certificate, Mock, Request, Response};

/// A request and its outcome.
#[derive(Clone, Debug)]
pub struct Exchange {
    /// The request.
    pub request: Request,
    /// The status of the response; 0 if none was sent.
    pub status: u16,
}

/// A failure in front of the mock, which then sees no request.
#[derive(Clone, Debug)]
pub enum Fault {
    /// Sends this response, as a proxy might.
    Respond(Response),
    /// Never responds.
    Hang,
    /// Closes the connection.
    Disconnect,
}

/// Serves a mock on loopback until it is dropped.
pub struct MockServer<M> {
    mock: Arc<Mutex<M>>,
    recorder: Arc<Recorder>,
    url: String,
    ca_pem: String,
    _worker: Worker,
}

impl<M: Mock> MockServer<M> {
    /// Serves HTTP on a free port.
    pub fn http(mock: M) -> Self {
        Self::on_ports(mock, &[(0, None)])
    }

    /// Serves HTTPS on a free port.
    pub fn https(mock: M) -> Self {
        Self::on_ports(mock, &[(0, Some(&Certificate::issue(&[])))])
    }

    /// Serves on each port, with TLS where it has a certificate. The first is that of [`MockServer::url`].
    ///
    /// # Panics
    /// If `ports` is empty or a port is in use.
    pub fn on_ports(mock: M, ports: &[(u16, Option<&Certificate>)]) -> Self {
        let mock = Arc::new(Mutex::new(mock));
        let recorder = Arc::new(Recorder::new(mock.clone()));
        let listeners: Vec<_> = ports.iter().map(|(port, tls)| Listener::bind(*port, *tls)).collect();
        let url = listeners[0].url();
        let ca_pem = ports[0].1.map(Certificate::ca_pem).unwrap_or_default().to_owned();
        Self { mock, url, ca_pem, _worker: Worker::start(listeners, recorder.clone()), recorder }
    }

    /// The base URL, without a trailing slash.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// The CA certificate that clients must trust; empty for HTTP.
    pub fn ca_pem(&self) -> &str {
        &self.ca_pem
    }

    /// Locks the mock. Requests wait until the guard is dropped.
    pub fn mock(&self) -> MutexGuard<'_, M> {
        self.mock.lock()
    }

    /// All requests so far, in order.
    pub fn requests(&self) -> Vec<Exchange> {
        self.recorder.exchanges.lock().clone()
    }

    /// The requests that the mock does not model. They received a 501.
    pub fn unknown(&self) -> Vec<String> {
        self.recorder.unknown.lock().clone()
    }

    /// Applies a fault to all further requests, or ends it.
    pub fn inject(&self, fault: Option<Fault>) {
        *self.recorder.fault.lock() = fault;
    }

    /// Handles a request without a socket. A fault that sends no response becomes a 502.
    pub fn handle(&self, request: http::Request<Vec<u8>>) -> Response {
        match self.recorder.record(Request::new(request, 0)) {
            Fault::Respond(response) => response,
            Fault::Hang | Fault::Disconnect => Response::new(502, ""),
        }
    }
}

struct Recorder {
    mock: Arc<Mutex<dyn Mock>>,
    fault: Mutex<Option<Fault>>,
    exchanges: Mutex<Vec<Exchange>>,
    unknown: Mutex<Vec<String>>,
    next_connection: AtomicU64,
}

impl Recorder {
    fn new(mock: Arc<Mutex<dyn Mock>>) -> Self {
        let (fault, exchanges, unknown) = Default::default();
        Self { mock, fault, exchanges, unknown, next_connection: AtomicU64::new(1) }
    }

    fn record(&self, request: Request) -> Fault {
        let fault = self.fault.lock().clone();
        let outcome = fault.unwrap_or_else(|| Fault::Respond(self.respond(&request)));
        let status = if let Fault::Respond(response) = &outcome { response.status } else { 0 };
        self.exchanges.lock().push(Exchange { request, status });
        outcome
    }

    fn respond(&self, request: &Request) -> Response {
        self.mock.lock().respond(request).unwrap_or_else(|| {
            self.unknown.lock().push(request.summary());
            Response::new(501, "the mock does not model this request")
        })
    }

    async fn serve(
        self: Arc<Self>,
        request: http::Request<Incoming>,
        connection: u64,
    ) -> io::Result<http::Response<BoxBody<Bytes, Infallible>>> {
        let (head, body) = request.into_parts();
        let body = body.collect().await.map_err(io::Error::other)?.to_bytes().to_vec();
        match self.record(Request::new(http::Request::from_parts(head, body), connection)) {
            Fault::Respond(Response { status, mut headers, body }) => {
                let mut response = http::Response::new(with_trailers(body, &mut headers));
                *response.status_mut() = status.try_into().map_err(io::Error::other)?;
                *response.headers_mut() = headers;
                Ok(response)
            }
            Fault::Hang => std::future::pending().await,
            Fault::Disconnect => Err(io::ErrorKind::ConnectionAborted.into()),
        }
    }
}

/// A gRPC status that follows a message is moved from the headers to the trailers.
fn with_trailers(body: Vec<u8>, headers: &mut http::HeaderMap) -> BoxBody<Bytes, Infallible> {
    let status = if body.is_empty() { None } else { headers.remove("grpc-status") };
    let Some(status) = status else { return Full::from(body).boxed() };
    let trailers = [(http::HeaderName::from_static("grpc-status"), status)].into_iter().collect();
    let frames = [Frame::data(Bytes::from(body)), Frame::trailers(trailers)];
    StreamBody::new(futures::stream::iter(frames.map(Ok::<_, Infallible>))).boxed()
}

struct Listener {
    socket: TcpListener,
    tls: Option<TlsAcceptor>,
}

impl Listener {
    fn bind(port: u16, certificate: Option<&Certificate>) -> Self {
        let socket = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect("a loopback port");
        socket.set_nonblocking(true).expect("a non-blocking socket");
        Self { socket, tls: certificate.map(|certificate| certificate.acceptor.clone()) }
    }

    fn url(&self) -> String {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        format!("{scheme}://{}", self.socket.local_addr().expect("a bound address"))
    }

    async fn accept(self, recorder: Arc<Recorder>) {
        let socket = tokio::net::TcpListener::from_std(self.socket).expect("a listener");
        while let Ok((stream, _)) = socket.accept().await {
            let (recorder, tls) = (recorder.clone(), self.tls.clone());
            tokio::spawn(async move {
                stream.set_nodelay(true)?;
                let connection = recorder.next_connection.fetch_add(1, Ordering::Relaxed);
                let service = service_fn(move |request| recorder.clone().serve(request, connection));
                let http = http1::Builder::new();
                let served = match tls {
                    Some(tls) => {
                        let stream = tls.accept(stream).await?;
                        if stream.get_ref().1.alpn_protocol() == Some(b"h2".as_slice()) {
                            let http = http2::Builder::new(TokioExecutor::new());
                            http.serve_connection(TokioIo::new(stream), service).await
                        } else {
                            http.serve_connection(TokioIo::new(stream), service).await
                        }
                    }
                    None => http.serve_connection(TokioIo::new(stream), service).await,
                };
                served.map_err(io::Error::other)
            });
        }
    }
}

/// The server's thread. Dropping it closes every socket.
struct Worker(Option<(oneshot::Sender<()>, JoinHandle<()>)>);

impl Worker {
    fn start(listeners: Vec<Listener>, recorder: Arc<Recorder>) -> Self {
        let (stop, stopped) = oneshot::channel();
        let thread = std::thread::spawn(move || {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_io().build().expect("a runtime");
            for listener in listeners {
                runtime.spawn(listener.accept(recorder.clone()));
            }
            let _ = runtime.block_on(stopped);
        });
        Self(Some((stop, thread)))
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::request;

    #[test]
    fn records_known_unknown_and_failed_requests() {
        let server =
            MockServer::http(|request: &Request| (request.path == "/a").then(|| Response::new(200, "")));
        let status = |path| request(server.url(), "GET", path, &[], "").map(|response| response.status);
        assert_eq!(status("/a"), Some(200));
        assert_eq!(status("/b?y=2&x=%31"), Some(501));
        server.inject(Some(Fault::Disconnect));
        assert_eq!(status("/a"), None);
        assert_eq!(server.unknown(), ["GET 127.0.0.1/b?x=1&y=2"]);
        assert_eq!(
            server.requests().iter().map(|exchange| exchange.status).collect::<Vec<_>>(),
            [200, 501, 0]
        );
    }
}
