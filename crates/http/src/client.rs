//! The real transport, over reqwest.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use coffer_types::SecretBytes;
use coffer_types::time::Clock;
use http::{Method, Request};
use http_body_util::BodyExt as _;

use crate::local::has_local_host;
use crate::pool::Pool;
use crate::resolve::{NameResolver, ReqwestResolver, SystemResolver};
use crate::tls::{Trust, client_config};
use crate::{Answer, BodyGate, Network, Options, Proxies, Tls, Transport, TransportError, request_url};

/// The time limit of opening a connection, including the proxy and TLS handshakes.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// A silent HTTP/2 connection is pinged after this time, and closed if it stays silent as long again.
const PING_INTERVAL: Duration = Duration::from_secs(15);
/// Idle connections per host: enough for the workers of one store.
const MAX_IDLE_CONNECTIONS: usize = 32;

/// Creates HTTP clients that use the machine's real network. Those without a CA bundle or client certificate of their
/// own share connections.
pub struct SystemNetwork {
    proxies: Arc<Proxies>,
    clock: Arc<dyn Clock>,
    resolver: Arc<dyn NameResolver>,
    shared: OnceLock<Result<Arc<Pool>, TransportError>>,
    /// The shared connections of the clients that may not reach local addresses. They need their own pool, because a
    /// connection in `shared` may lead to one.
    shared_remote_only: OnceLock<Result<Arc<Pool>, TransportError>>,
}

impl SystemNetwork {
    /// Creates a network that connects through `proxies`.
    pub fn new(proxies: Proxies, clock: Arc<dyn Clock>) -> Self {
        Self {
            proxies: Arc::new(proxies),
            clock,
            resolver: Arc::new(SystemResolver),
            shared: OnceLock::new(),
            shared_remote_only: OnceLock::new(),
        }
    }

    /// Resolves names with `resolver` instead of the system's. Call it before the first client is created.
    #[must_use]
    pub fn with_resolver(self, resolver: Arc<dyn NameResolver>) -> Self {
        Self { resolver, ..self }
    }

    /// Creates a client with these options. It fails if their TLS material is invalid.
    pub fn client(&self, options: Options) -> Result<Https, TransportError> {
        let has_default_tls = options.tls == Tls::default() && options.server_name.is_none();
        let pool = if has_default_tls && !options.single_connection && !options.grpc && !options.direct {
            let shared = if options.remote_only { &self.shared_remote_only } else { &self.shared };
            shared.get_or_init(|| self.pool(&options)).clone()?
        } else {
            self.pool(&options)?
        };

        Ok(Https {
            pool,
            proxies: self.proxies(&options),
            created: self.clock.monotonic(),
            clock: self.clock.clone(),
            timeout: options.timeout,
            body_limit: options.body_limit,
            keep_trailers: options.grpc,
            remote_only: options.remote_only,
        })
    }

    fn proxies(&self, options: &Options) -> Arc<Proxies> {
        if options.direct { Arc::default() } else { self.proxies.clone() }
    }

    fn pool(&self, options: &Options) -> Result<Arc<Pool>, TransportError> {
        let mut trust = Trust::new(options.tls.authority.as_deref())?;
        if options.system_roots {
            trust = trust.with_system_roots();
        }
        if let Some(name) = &options.server_name {
            trust = trust.with_server_name(name)?;
        }

        let identity = options.tls.identity.as_ref().map(|(chain, key)| (chain.as_slice(), key.expose()));
        let mut tls = client_config(trust, identity)?;
        if options.single_connection {
            tls.alpn_protocols = vec![b"http/1.1".to_vec()];
        } else if options.grpc {
            tls.alpn_protocols = vec![b"h2".to_vec()];
        }

        let idle = if options.single_connection { 1 } else { MAX_IDLE_CONNECTIONS };
        let proxies = self.proxies(options);
        let resolver = self.resolver.clone();
        let Options { grpc: is_grpc, remote_only, .. } = *options;
        Ok(Arc::new(Pool::new(options.single_connection, move |url| {
            // With a proxy, the client resolves only the proxy's name, which the administrator has chosen.
            let has_proxy = matches!(proxies.select(url), Ok(Some(_)));
            let resolver =
                ReqwestResolver { resolver: resolver.clone(), remote_only: remote_only && !has_proxy };
            let builder = client_builder(tls.clone(), proxies.clone())
                .dns_resolver(resolver)
                .pool_max_idle_per_host(idle);
            // gRPC servers close connections that are pinged while idle.
            if is_grpc { builder.http2_prior_knowledge().http2_keep_alive_while_idle(false) } else { builder }
        })))
    }
}

#[async_trait]
impl Network for SystemNetwork {
    fn transport(&self, options: Options) -> Result<Arc<dyn Transport>, TransportError> {
        Ok(Arc::new(self.client(options)?))
    }

    async fn addresses(&self, host: &str, port: u16) -> std::io::Result<Vec<SocketAddr>> {
        self.resolver.addresses(host, port).await
    }
}

/// The connection settings of every client, for callers that stream responses.
///
/// HTTP/2 is offered unless `tls` names its protocols. Check the URL with [`Proxies::select`] before sending.
pub fn client_builder(mut tls: rustls::ClientConfig, proxies: Arc<Proxies>) -> reqwest::ClientBuilder {
    if tls.alpn_protocols.is_empty() {
        tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    }
    reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .proxy(reqwest::Proxy::custom(move |url| proxies.select(url).ok().flatten()))
        .redirect(reqwest::redirect::Policy::none())
        .user_agent(concat!("coffer/", env!("CARGO_PKG_VERSION")))
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(PING_INTERVAL)
        .http2_keep_alive_timeout(PING_INTERVAL)
        .http2_keep_alive_while_idle(true)
}

/// An HTTP and HTTPS client with fixed [`Options`]. [`SystemNetwork::client`] creates it.
pub struct Https {
    pool: Arc<Pool>,
    proxies: Arc<Proxies>,
    clock: Arc<dyn Clock>,
    timeout: Duration,
    body_limit: usize,
    keep_trailers: bool,
    remote_only: bool,
    /// When the client was created, on the monotonic clock.
    created: Duration,
}

impl Https {
    /// Sends one request. A redirect is an error.
    pub async fn send(&self, request: Request<Vec<u8>>) -> Result<Answer, TransportError> {
        let response = self.exchange(request).await?;
        match response.status {
            300..=303 | 305..=399 => Err(TransportError::redirect(response.status)),
            _ => Ok(response),
        }
    }

    async fn exchange_without_deadline(&self, request: Request<Vec<u8>>) -> Result<Answer, TransportError> {
        let (mut head, body) = request.into_parts();
        let url = request_url(&head.uri.to_string())?;
        if self.remote_only && has_local_host(&url) {
            return Err(TransportError::local_address());
        }
        let proxy = self.proxies.select(&url)?;
        // Go announces an empty body, and some servers respond with 411 otherwise.
        if body.is_empty() && matches!(head.method, Method::POST | Method::PUT | Method::PATCH) {
            head.headers.insert(http::header::CONTENT_LENGTH, 0.into());
        }

        let gate = head.extensions.remove::<BodyGate>();
        let connections = self.pool.connections(&url, self.created, self.clock.monotonic())?;
        let response =
            connections.client.request(head.method, url).headers(head.headers).body(body).send().await;
        let has_failed = response.as_ref().map_or(true, |response| response.status().is_server_error());
        if has_failed {
            connections.lifetime.end();
        }

        let response = response.map_err(|error| match proxy {
            Some(_) => TransportError::from(error).through_proxy(),
            None => error.into(),
        })?;
        self.read(response, gate).await
    }

    /// Reads the whole response into memory. It fails if the body exceeds the size limit, or if `gate`, the caller's
    /// check of its size, rejects it.
    async fn read(
        &self,
        response: reqwest::Response,
        gate: Option<BodyGate>,
    ) -> Result<Answer, TransportError> {
        let fits = |size: usize| size <= self.body_limit && gate.as_ref().is_none_or(|it| it.admits(size));
        let announced = usize::try_from(response.content_length().unwrap_or(0)).unwrap_or(usize::MAX);
        if !fits(announced) {
            return Err(TransportError::too_large());
        }

        let (mut head, mut frames) = http::Response::<reqwest::Body>::from(response).into_parts();
        let mut body = Vec::with_capacity(announced);
        while let Some(frame) = frames.frame().await.transpose()? {
            if self.keep_trailers
                && let Some(trailers) = frame.trailers_ref()
            {
                for (name, value) in trailers {
                    head.headers.try_append(name, value.clone()).map_err(|_| TransportError::too_large())?;
                }
            }
            let Some(chunk) = frame.data_ref() else { continue };
            if !fits(body.len() + chunk.len()) {
                return Err(TransportError::too_large());
            }
            body.extend_from_slice(chunk);
        }
        Ok(Answer { status: head.status.as_u16(), headers: head.headers, body: SecretBytes::new(body) })
    }
}

#[async_trait]
impl Transport for Https {
    async fn exchange(&self, request: Request<Vec<u8>>) -> Result<Answer, TransportError> {
        tokio::select! {
            response = self.exchange_without_deadline(request) => response,
            () = self.clock.sleep(self.timeout) => Err(TransportError::timed_out(self.timeout.as_secs())),
        }
    }
}
