//! The HTTP client that posts reviews to a webhook, and reports failures in the wording of upstream's Go client.

use std::error::Error;
use std::fmt;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use coffer_http::Lifetime;
use coffer_http::tls::{Trust, client_config};
use coffer_runtime::client::webhook::Users;
use coffer_types::go::quote::go_quote as quote;
use coffer_types::time::Clock;
use http::header::{ACCEPT, CONTENT_TYPE, USER_AGENT};
use http::{Request, Uri};
use http_body_util::{BodyExt as _, Limited};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use tokio::net::TcpStream;

use super::pieces::Pieces;
use super::service::Resolve;
use super::target::Target;

/// Go's message for an expired timeout.
const DEADLINE_EXCEEDED: &str = "context deadline exceeded";
/// The maximum size of a response body.
const MAX_RESPONSE_BYTES: usize = 64 * 1024 * 1024;
const MAX_IDLE_CONNECTIONS: usize = 4;

/// A client of one webhook, with its own connection pool.
pub struct WebhookClient {
    target: Target,
    dialer: Dialer,
    connections: Mutex<Connections>,
    users: Option<Arc<Users>>,
    clock: Arc<dyn Clock>,
    max_response_bytes: usize,
    /// The cause that an error names when the webhook sends no response headers in time.
    pub overdue: &'static str,
}

/// A connection pool, with the client certificate that its connections present.
struct Connections {
    certificate: Option<Vec<u8>>,
    pool: Pool,
}

impl WebhookClient {
    /// Creates a client, which fails if the target's CA bundle is invalid.
    pub fn new(target: Target, services: Arc<dyn Resolve>, clock: Arc<dyn Clock>) -> Result<Self, String> {
        let dialer = Dialer { service: target.service.clone(), services, clock: clock.clone() };
        let pool = Pool::with_tls(&target.bundle, None, dialer.clone())?;
        Ok(Self {
            target,
            dialer,
            connections: Mutex::new(Connections { certificate: None, pool }),
            users: None,
            clock,
            max_response_bytes: MAX_RESPONSE_BYTES,
            overdue: DEADLINE_EXCEEDED,
        })
    }

    /// Authenticates as the kubeconfig user whose name matches the webhook's host.
    pub(crate) fn with_users(self, users: Option<Arc<Users>>) -> Self {
        Self { users, ..self }
    }

    /// Posts a JSON body and returns the response body. `limit` covers the whole call, including reading the response.
    pub async fn post(&self, body: Pieces, limit: Duration) -> Result<Bytes, CallError> {
        let url = self.target.url(limit);
        let post_error =
            |cause: &str| CallError { text: format!("Post {}: {cause}", quote(&url)), code: None };
        let request = Request::post(&url)
            .header(CONTENT_TYPE, "application/json")
            .header(ACCEPT, "application/json, */*")
            .header(USER_AGENT, "kube-apiserver-admission")
            .body(body)
            .map_err(|_| post_error("the address is not valid"))?;

        let mut received_headers = false;
        let exchange = self.exchange(request, &mut received_headers);
        let outcome = tokio::select! {
            outcome = exchange => Some(outcome),
            () = self.clock.sleep(limit) => None,
        };

        match outcome {
            Some(Ok(body)) => Ok(body),
            Some(Err(ExchangeError::NoResponse(cause))) => Err(post_error(&cause)),
            Some(Err(ExchangeError::Body(text))) => Err(CallError { text, code: None }),
            Some(Err(ExchangeError::Status(code))) => {
                Err(CallError { text: status_message(code), code: Some(code) })
            }
            None if received_headers => {
                Err(CallError { text: body_read_error(DEADLINE_EXCEEDED), code: None })
            }
            None => Err(post_error(self.overdue)),
        }
    }

    /// Sends a request and reads the response. It sets `received_headers` once they arrive, so that the error of a
    /// timeout can say how far the call got.
    async fn exchange(
        &self,
        mut request: Request<Pieces>,
        received_headers: &mut bool,
    ) -> Result<Bytes, ExchangeError> {
        let pool = self.authenticate(&mut request).await.map_err(ExchangeError::NoResponse)?;
        let response = pool.client.request(request).await;

        // After a failure, the next call opens a new connection, which may reach a healthier endpoint.
        if response.as_ref().map_or(true, |response| response.status().is_server_error()) {
            pool.lifetime.end();
        }
        let response = response.map_err(|error| ExchangeError::NoResponse(cause(&error)))?;
        *received_headers = true;

        let code = response.status().as_u16();
        if !response.status().is_success() {
            return Err(ExchangeError::Status(code));
        }
        let content_type = response.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
        let content_type = content_type.unwrap_or_default().to_owned();

        let body = match Limited::new(response.into_body(), self.max_response_bytes).collect().await {
            Ok(collected) => collected.to_bytes(),
            Err(error) if error.is::<http_body_util::LengthLimitError>() => {
                let message = format!("the response is larger than {} bytes", self.max_response_bytes);
                return Err(ExchangeError::Body(message));
            }
            Err(_) => return Err(ExchangeError::Body(body_read_error("unexpected EOF"))),
        };
        if body.is_empty() {
            let message =
                format!("0-length response with status code: {code} and content type: {content_type}");
            return Err(ExchangeError::Body(message));
        }
        Ok(body)
    }

    /// Adds credentials to a request, and returns the pool whose connections present the current client certificate.
    async fn authenticate(&self, request: &mut Request<Pieces>) -> Result<Pool, String> {
        let Some(users) = &self.users else {
            return Ok(self.connections.lock().pool.current(self.clock.monotonic()));
        };

        let port = if request.uri().port().is_some() { "" } else { ":443" };
        let login = users.credentials(&format!("{}{port}", self.target.authority), &*self.clock).await?;
        request.headers_mut().extend(login.headers);

        let identity =
            login.identity.as_ref().map(|(certificate, key)| (certificate.as_slice(), key.expose()));
        let certificate = identity.map(|(certificate, _)| certificate);
        let mut connections = self.connections.lock();
        if connections.certificate.as_deref() != certificate {
            let pool = Pool::with_tls(&self.target.bundle, identity, self.dialer.clone())?;
            *connections = Connections { certificate: certificate.map(Vec::from), pool };
        }
        Ok(connections.pool.current(self.clock.monotonic()))
    }
}

/// The reason why a call to a webhook returned no usable response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallError {
    /// The message, in upstream's wording. It contains nothing of the request body or the response body.
    pub text: String,
    /// The HTTP status code, if the call failed because it was not a success.
    pub code: Option<u16>,
}

enum ExchangeError {
    /// The credentials, the connection or the request failed, for this cause.
    NoResponse(String),
    /// The response has a status code outside of 2xx.
    Status(u16),
    /// The response body is empty, too large or cut off.
    Body(String),
}

fn body_read_error(cause: &str) -> String {
    format!("unexpected error when reading response body. Please retry. Original error: {cause}")
}

/// Returns the generic message of upstream's client for a status code. Unlike upstream, it never quotes the response.
fn status_message(code: u16) -> String {
    let message = match code {
        400 => "the server rejected our request for an unknown reason",
        401 => "the server has asked for the client to provide credentials",
        403 => "unknown",
        404 => "the server could not find the requested resource",
        405 => "the server does not allow this method on the requested resource",
        406 => "the server was unable to respond with a content type that the client supports",
        409 => "the server reported a conflict",
        422 => "the server rejected our request due to an error in our request",
        429 => "the server has received too many requests and has asked us to try again later",
        503 => "the server is currently unable to handle the request",
        504 => {
            "the server was unable to return a response in the time allotted, but may still be processing the request"
        }
        500.. => "an error on the server (\"unknown\") has prevented the request from succeeding",
        _ => {
            return format!(
                "the server responded with the status code {code} but did not return more information"
            );
        }
    };
    message.to_owned()
}

/// The connections to one webhook, which are replaced together when their lifetime ends. Clones share them.
#[derive(Clone)]
struct Pool {
    client: Client<HttpsConnector<Dialer>, Pieces>,
    connector: HttpsConnector<Dialer>,
    lifetime: Lifetime,
}

impl Pool {
    fn new(connector: HttpsConnector<Dialer>, now: Duration) -> Self {
        let client = Client::builder(TokioExecutor::new())
            .pool_max_idle_per_host(MAX_IDLE_CONNECTIONS)
            .build(connector.clone());
        Self { client, connector, lifetime: Lifetime::starting(now) }
    }

    /// Creates a pool that trusts the CAs in `bundle` and presents `identity`, a client certificate with its key.
    fn with_tls(bundle: &[u8], identity: Option<(&[u8], &[u8])>, dialer: Dialer) -> Result<Self, String> {
        const INVALID_BUNDLE: &str = "unable to load root certificates: unable to parse bytes as PEM block";
        let trust = Trust::new((!bundle.is_empty()).then_some(bundle)).map_err(|_| INVALID_BUNDLE)?;
        let tls = client_config(trust, identity).map_err(|error| error.to_string())?;

        let now = dialer.clock.monotonic();
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls)
            .https_or_http()
            .enable_http1()
            .wrap_connector(dialer);
        Ok(Self::new(connector, now))
    }

    /// Returns a handle to the pool, after replacing its connections if their lifetime is over.
    /// `now` is the monotonic time.
    fn current(&mut self, now: Duration) -> Self {
        if self.lifetime.is_over(now) {
            *self = Self::new(self.connector.clone(), now);
        }
        self.clone()
    }
}

/// Opens TCP connections, either to an endpoint of the webhook's Service or to the host in its URL.
#[derive(Clone)]
struct Dialer {
    /// The namespace, name and port of the Service, if the webhook is configured with one.
    service: Option<(String, String, u16)>,
    services: Arc<dyn Resolve>,
    clock: Arc<dyn Clock>,
}

/// The reason why no connection was opened, in Go's wording.
#[derive(Debug)]
struct DialError(String);

impl fmt::Display for DialError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl Error for DialError {}

impl tower::Service<Uri> for Dialer {
    type Response = TokioIo<TcpStream>;
    type Error = DialError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, DialError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), DialError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let dialer = self.clone();
        Box::pin(async move { dialer.open(&uri).await.map(TokioIo::new).map_err(DialError) })
    }
}

impl Dialer {
    async fn open(&self, uri: &Uri) -> Result<TcpStream, String> {
        let (host, port) = match &self.service {
            Some((namespace, name, port)) => self.services.endpoint(namespace, name, *port).await?,
            None => {
                let default = if uri.scheme_str() == Some("http") { 80 } else { 443 };
                let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
                (host.to_owned(), uri.port_u16().unwrap_or(default))
            }
        };

        let addresses = tokio::net::lookup_host((host.as_str(), port)).await;
        let addresses = addresses.map(Vec::from_iter).unwrap_or_default();
        let last = addresses.last().ok_or_else(|| format!("dial tcp: lookup {host}: no such host"))?;

        let stream = coffer_http::dial::connect(&addresses, &*self.clock).await;
        stream.map_err(|error| format!("dial tcp {last}: connect: {}", connect_cause(&error)))
    }
}

/// Returns Go's wording for the error of a failed `connect`.
fn connect_cause(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => "connection refused",
        io::ErrorKind::ConnectionReset => "connection reset by peer",
        io::ErrorKind::HostUnreachable => "no route to host",
        io::ErrorKind::NetworkUnreachable => "network is unreachable",
        io::ErrorKind::TimedOut => "connection timed out",
        _ => "connection failed",
    }
}

/// Describes a failed request by the dial or TLS error in its chain of sources. Any other failure is Go's `EOF`.
fn cause(error: &(dyn Error + 'static)) -> String {
    known_cause(error).unwrap_or_else(|| "EOF".to_owned())
}

fn known_cause(error: &(dyn Error + 'static)) -> Option<String> {
    if let Some(dial) = error.downcast_ref::<DialError>() {
        return Some(dial.0.clone());
    }
    if let Some(tls) = error.downcast_ref::<rustls::Error>() {
        return Some(tls_cause(tls));
    }

    // `io::Error::source` skips the error that it wraps, so that one is inspected separately.
    let wrapped = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
    if let Some(inner) = wrapped
        && let Some(found) = known_cause(inner)
    {
        return Some(found);
    }
    error.source().and_then(known_cause)
}

fn tls_cause(error: &rustls::Error) -> String {
    const FAILED: &str = "tls: failed to verify certificate: x509: ";
    match error {
        rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer) => {
            format!("{FAILED}certificate signed by unknown authority")
        }
        rustls::Error::InvalidCertificate(
            rustls::CertificateError::Expired | rustls::CertificateError::ExpiredContext { .. },
        ) => format!("{FAILED}certificate has expired or is not yet valid"),
        rustls::Error::InvalidCertificate(
            rustls::CertificateError::NotValidForName
            | rustls::CertificateError::NotValidForNameContext { .. },
        ) => format!("{FAILED}certificate is not valid for the host"),
        rustls::Error::InvalidCertificate(_) => format!("{FAILED}certificate is not valid"),
        _ => "tls: handshake failure".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use async_trait::async_trait;
    use coffer_runtime::clock::SystemClock;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(30);

    /// A resolver that finds only the Service `ns/hook`, at this port on loopback.
    struct At(u16);

    #[async_trait]
    impl Resolve for At {
        async fn endpoint(&self, namespace: &str, name: &str, _: u16) -> Result<(String, u16), String> {
            match (namespace, name) {
                ("ns", "hook") => Ok(("127.0.0.1".to_owned(), self.0)),
                _ => Err(format!("service {} not found", quote(name))),
            }
        }
    }

    fn target(url: &str) -> Target {
        Target::of(&coffer_types::Value::from([("url", url)])).expect("a target")
    }

    fn client(target: Target, port: u16) -> WebhookClient {
        WebhookClient::new(target, Arc::new(At(port)), Arc::new(SystemClock::new())).expect("a client")
    }

    /// Responds to one connection with `answer`. Returns the port, and a task that yields the request.
    async fn serve(answer: &'static [u8]) -> (u16, tokio::task::JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let task = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.expect("a connection");
            let mut request = vec![0; 4096];
            let read = stream.read(&mut request).await.expect("a request");
            stream.write_all(answer).await.expect("written");
            String::from_utf8_lossy(&request[..read]).into_owned()
        });
        (port, task)
    }

    #[tokio::test]
    async fn a_call_is_one_post() {
        let (port, server) = serve(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}").await;
        let hook = client(target(&format!("http://127.0.0.1:{port}/convert")), 0);
        assert_eq!(hook.post(b"{}".to_vec().into(), LIMIT).await.as_deref(), Ok(&b"{}"[..]));
        let sent = server.await.expect("served");
        assert!(sent.starts_with("POST /convert?timeout=30s HTTP/1.1\r\n"), "{sent}");
        assert!(sent.contains("content-type: application/json\r\n"), "{sent}");
    }

    #[tokio::test]
    async fn a_service_is_asked_for_at_its_endpoint() {
        let (port, server) = serve(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}").await;
        let service = coffer_types::Value::from([(
            "service",
            coffer_types::Value::from([("namespace", "ns"), ("name", "hook"), ("path", "/c")]),
        )]);
        let mut hook = Target::of(&service).expect("a target");
        // Plain HTTP lets the test read the request.
        hook.scheme = "http".to_owned();
        assert_eq!(client(hook, port).post(Vec::new().into(), LIMIT).await.as_deref(), Ok(&b"{}"[..]));
        let sent = server.await.expect("served");
        assert!(sent.contains("host: hook.ns.svc:443\r\n"), "{sent}");

        let other = coffer_types::Value::from([(
            "service",
            coffer_types::Value::from([("namespace", "ns"), ("name", "other")]),
        )]);
        let error = client(Target::of(&other).expect("a target"), port).post(Vec::new().into(), LIMIT).await;
        let expected = "Post \"https://other.ns.svc:443/?timeout=30s\": service \"other\" not found";
        assert_eq!(error.expect_err("no service").text, expected);
    }

    #[tokio::test]
    async fn failures_are_worded_as_upstream_and_tell_no_answer() {
        for (answer, expected) in [
            (
                &b"HTTP/1.1 302 Found\r\nlocation: http://127.0.0.1:1/\r\ncontent-length: 0\r\n\r\n"[..],
                "the server responded with the status code 302 but did not return more information",
            ),
            (
                b"HTTP/1.1 500 Internal Server Error\r\ncontent-length: 6\r\n\r\nsecret",
                "an error on the server (\"unknown\") has prevented the request from succeeding",
            ),
            (
                b"HTTP/1.1 404 Not Found\r\ncontent-length: 6\r\n\r\nsecret",
                "the server could not find the requested resource",
            ),
        ] {
            let (port, _server) = serve(answer).await;
            let hook = client(target(&format!("http://127.0.0.1:{port}/")), 0);
            assert_eq!(hook.post(Vec::new().into(), LIMIT).await.expect_err("refused").text, expected);
        }

        // A bound socket that does not listen refuses connections and keeps the port from other tests.
        let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
        socket.bind(([127, 0, 0, 1], 0).into()).expect("a port");
        let port = socket.local_addr().expect("an address").port();
        let hook = client(target(&format!("https://127.0.0.1:{port}/x")), 0);
        let expected = format!(
            "Post \"https://127.0.0.1:{port}/x?timeout=30s\": dial tcp 127.0.0.1:{port}: connect: connection refused"
        );
        assert_eq!(hook.post(Vec::new().into(), LIMIT).await.expect_err("nobody there").text, expected);
    }

    #[tokio::test]
    async fn a_webhook_that_hangs_is_left_after_its_time() {
        for (answer, expected) in [
            (&b""[..], "Post \"URL?timeout=1s\": context deadline exceeded"),
            (
                b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n{",
                "unexpected error when reading response body. Please retry. Original error: context deadline exceeded",
            ),
        ] {
            let mut text = String::new();
            // A stall can use up a short limit before the response head arrives.
            for limit in [50, 1000, 20_000].map(Duration::from_millis) {
                let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
                let port = listener.local_addr().expect("an address").port();
                let _hangs = tokio::spawn(async move {
                    let (mut stream, _) = listener.accept().await.expect("a connection");
                    let _request = stream.read(&mut [0; 4096]).await.expect("a request");
                    stream.write_all(answer).await.expect("written");
                    std::future::pending::<()>().await;
                });
                let url = format!("http://127.0.0.1:{port}/");
                let result = client(target(&url), 0).post(Vec::new().into(), limit).await;
                text = result.expect_err("it hangs").text.replace(&url, "URL");
                if text == expected {
                    break;
                }
            }
            assert_eq!(text, expected);
        }
    }

    #[tokio::test]
    async fn a_connection_is_replaced_at_its_maximum_age_and_after_a_server_error() {
        use coffer_sim::mocks::{self, MockServer};

        for (status, seconds, is_replaced) in
            [(200, 29, false), (200, 30, true), (404, 0, false), (503, 0, true)]
        {
            let server = MockServer::http(move |_: &mocks::Request| Some(mocks::Response::new(status, "")));
            let clock = coffer_sim::SimClock::new(coffer_types::time::Timestamp::UNIX_EPOCH);
            let hook =
                WebhookClient::new(target(server.url()), Arc::new(At(0)), Arc::new(clock.clone())).unwrap();
            for _ in 0..2 {
                hook.post(Vec::new().into(), LIMIT).await.expect_err("no body");
                tokio::task::yield_now().await;
                clock.advance(Duration::from_secs(seconds));
            }
            let requests = server.requests();
            assert_eq!(
                requests[0].request.connection != requests[1].request.connection,
                is_replaced,
                "{status}"
            );
        }
    }

    #[tokio::test]
    async fn an_empty_answer_is_none() {
        let (port, _server) =
            serve(b"HTTP/1.1 200 OK\r\ncontent-type: text/plain\r\ncontent-length: 0\r\n\r\n").await;
        let hook = client(target(&format!("http://127.0.0.1:{port}/")), 0);
        let error = hook.post(Vec::new().into(), LIMIT).await.expect_err("nothing");
        assert_eq!(error.text, "0-length response with status code: 200 and content type: text/plain");
    }

    #[tokio::test]
    async fn an_answer_has_a_largest_size() {
        let (port, _server) = serve(b"HTTP/1.1 200 OK\r\ncontent-length: 11\r\n\r\nhello world").await;
        let mut hook = client(target(&format!("http://127.0.0.1:{port}/")), 0);
        hook.max_response_bytes = 10;
        assert_eq!(
            hook.post(Vec::new().into(), LIMIT).await.expect_err("too large").text,
            "the response is larger than 10 bytes"
        );
    }

    #[test]
    fn a_bundle_must_be_readable() {
        let mut hook = target("https://127.0.0.1:1/");
        hook.bundle = b"junk".to_vec();
        let made = WebhookClient::new(hook, Arc::new(At(0)), Arc::new(SystemClock::new()));
        let expected = "unable to load root certificates: unable to parse bytes as PEM block";
        assert_eq!(made.err().as_deref(), Some(expected));
    }
}
