//! The outbound HTTP client, with Go's rules for proxies and certificates.
//!
//! No redirect is followed, every response has a size limit and a deadline, and
//! errors never contain a body, a header, a query or a password.
//!
//! ```
//! use coffer_http::{Proxies, redact_url, request_url};
//!
//! let proxies = Proxies::from_variables(|name| match name {
//!     "HTTPS_PROXY" => Some("proxy.example.com:3128".to_owned()),
//!     "NO_PROXY" => Some(".svc".to_owned()),
//!     _ => None,
//! });
//! assert!(proxies.select(&request_url("https://vault.example.com")?)?.is_some());
//! assert!(proxies.select(&request_url("https://vault.vault.svc")?)?.is_none());
//! assert_eq!(redact_url("https://ann:pw@vault.example.com/v1?token=t"), "https://vault.example.com/v1");
//! # Ok::<(), coffer_http::TransportError>(())
//! ```

mod client;
pub mod dial;
mod error;
mod gate;
mod lifetime;
mod local;
mod pool;
mod proxy;
mod resolve;
pub mod tls;
mod url;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
pub use client::{Https, SystemNetwork, client_builder};
use coffer_types::SecretBytes;
pub use error::{CertificateFailure, ErrorKind, TlsFailure, TransportError};
pub use gate::BodyGate;
use http::{HeaderMap, Request};
pub use lifetime::Lifetime;
pub use local::{is_local, remote_only};
pub use proxy::Proxies;
pub use resolve::NameResolver;
pub use url::{redact_url, request_url};

/// The default limit of a response body. A Secret is at most 1 MiB; lists of names are larger.
pub const BODY_LIMIT: usize = 16 * 1024 * 1024;
/// The default time limit of one request, including its response body.
pub const DEADLINE: Duration = Duration::from_secs(30);

/// Sends single HTTP requests, and reads their whole responses.
#[async_trait]
pub trait Transport: Send + Sync {
    /// Sends `request` and reads the whole response. A redirect is returned, not followed.
    async fn exchange(&self, request: Request<Vec<u8>>) -> Result<Answer, TransportError>;
}

/// Creates transports. [`SystemNetwork`] is the real one.
#[async_trait]
pub trait Network: Send + Sync {
    /// Returns a transport, or an error if the TLS material is invalid.
    fn transport(&self, options: Options) -> Result<Arc<dyn Transport>, TransportError>;

    /// The addresses to which a client of another protocol than HTTP may connect for `host`. No proxy applies.
    ///
    /// By default there are none, so that a simulated network never reaches a real server.
    async fn addresses(&self, _host: &str, _port: u16) -> std::io::Result<Vec<SocketAddr>> {
        Err(std::io::ErrorKind::Unsupported.into())
    }
}

/// The CA bundle and client certificate of a connection.
#[derive(Default, Clone, PartialEq, Eq)]
pub struct Tls {
    /// PEM of the CA; `None` for the system's roots.
    pub authority: Option<Vec<u8>>,
    /// PEM of a client certificate and its key.
    pub identity: Option<(Vec<u8>, SecretBytes)>,
}

/// The settings of a transport.
#[derive(Clone)]
pub struct Options {
    /// The CA bundle and client certificate.
    pub tls: Tls,
    /// Trust the system's roots in addition to the bundle.
    pub system_roots: bool,
    /// The name to expect in the server's certificate instead of the URL's host. It is not sent as SNI.
    pub server_name: Option<String>,
    /// Send consecutive requests over one private HTTP/1.1 connection, as NTLM requires.
    pub single_connection: bool,
    /// Use only HTTP/2 and append trailers to [`Answer::headers`], as gRPC requires.
    pub grpc: bool,
    /// Use no proxy. A machine's metadata service needs that, because a proxy would reach its own, and see the tokens.
    pub direct: bool,
    /// The time limit of one request, including its response body.
    pub timeout: Duration,
    /// The largest response body, in bytes.
    pub body_limit: usize,
    /// Whether loopback, link-local and cloud metadata addresses are forbidden. [`remote_only`] sets this for every
    /// client of a network.
    pub remote_only: bool,
}

impl Default for Options {
    fn default() -> Self {
        Tls::default().into()
    }
}

impl From<Tls> for Options {
    fn from(tls: Tls) -> Self {
        Self {
            tls,
            system_roots: false,
            server_name: None,
            single_connection: false,
            grpc: false,
            direct: false,
            timeout: DEADLINE,
            body_limit: BODY_LIMIT,
            remote_only: false,
        }
    }
}

/// An HTTP response whose body has been read completely.
pub struct Answer {
    /// HTTP status code.
    pub status: u16,
    /// The response headers. With [`Options::grpc`], they include the trailers.
    pub headers: HeaderMap,
    /// The response body, which is wiped when it is dropped.
    pub body: SecretBytes,
}
