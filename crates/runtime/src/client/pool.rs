//! The connections that share one set of TLS material.

use std::net::IpAddr;
use std::sync::Arc;

use coffer_http::tls::{Trust, client_config};
use coffer_http::{HttpsError, Proxies, Tls};
use parking_lot::Mutex;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};

use super::Config;

/// Requests per connection. kube-apiserver allows 100 HTTP/2 streams, and more would wait behind watches.
const STREAMS: usize = 80;
const STREAM_WINDOW: u32 = 1024 * 1024;

pub(super) struct Pool {
    /// The URL that request paths are appended to.
    pub(super) base: String,
    tls: rustls::ClientConfig,
    proxies: Arc<Proxies>,
    dial: Option<Dial>,
    clients: Mutex<Vec<Arc<reqwest::Client>>>,
}

impl Pool {
    pub(super) fn new(config: &Config, tls: &Tls) -> Result<Self, HttpsError> {
        let name = &config.cluster.tls_server_name;
        let mut trust = if config.cluster.insecure_skip_tls_verify {
            Trust::insecure()
        } else {
            Trust::new(tls.authority.as_deref()).map_err(|_| {
                HttpsError::Invalid("the certificate authority has no PEM certificate".to_owned())
            })?
        };
        let (mut url, mut proxies, mut dial) = (config.server.clone(), config.proxies.clone(), None);
        let direct = proxies.select(&url)?.is_none();
        if !name.is_empty() && url.scheme() == "https" {
            trust = trust.with_server_name(name)?;
            // Gateways route by SNI, which reqwest takes from the URL.
            if direct && name.parse::<IpAddr>().is_err() && url.set_host(Some(name)).is_ok() {
                dial = config.server.host_str().map(|host| Dial(format!("{host}:0")));
                proxies = Arc::default();
            }
        }
        let tls = client_config(trust, tls.identity.as_ref().map(|(chain, key)| (&chain[..], key.expose())))?;
        Ok(Self {
            base: url.as_str().trim_end_matches('/').to_owned(),
            tls,
            proxies,
            dial,
            clients: Mutex::default(),
        })
    }

    /// Returns a client with a free stream, which counts as used until the result is dropped.
    pub(super) fn client(&self) -> Result<Arc<reqwest::Client>, HttpsError> {
        let mut clients = self.clients.lock();
        if let Some(client) = clients.iter().find(|client| Arc::strong_count(client) <= STREAMS) {
            return Ok(client.clone());
        }
        // The connection's window covers all streams, so an unread watch stalls no other request.
        let builder = self
            .builder(self.tls.clone())
            .http2_initial_stream_window_size(STREAM_WINDOW)
            .http2_initial_connection_window_size(STREAM_WINDOW * STREAMS as u32);
        let client = Arc::new(builder.build()?);
        clients.push(client.clone());
        Ok(client)
    }

    /// Returns a client for one WebSocket, which needs an HTTP/1.1 connection of its own.
    pub(super) fn upgrading_client(&self) -> Result<Arc<reqwest::Client>, HttpsError> {
        let mut tls = self.tls.clone();
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Arc::new(self.builder(tls).http1_only().build()?))
    }

    fn builder(&self, tls: rustls::ClientConfig) -> reqwest::ClientBuilder {
        let builder = coffer_http::client_builder(tls, self.proxies.clone());
        match &self.dial {
            Some(dial) => builder.dns_resolver(dial.clone()),
            None => builder,
        }
    }
}

/// Resolves every name to the addresses of one host.
#[derive(Clone)]
struct Dial(String);

impl Resolve for Dial {
    fn resolve(&self, _: Name) -> Resolving {
        let host = self.0.clone();
        Box::pin(async move { Ok(Box::new(tokio::net::lookup_host(host).await?) as Addrs) })
    }
}
