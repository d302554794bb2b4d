//! The connections that share one set of TLS material.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use coffer_http::tls::{Trust, client_config};
use coffer_http::{Lifetime, Proxies, Tls, TransportError};
use parking_lot::Mutex;

use super::Config;
use super::addresses::Resolver;

/// How many requests share one connection. kube-apiserver allows 100 HTTP/2 streams, and more would wait behind
/// watches.
const STREAMS: usize = 80;
const STREAM_WINDOW: u32 = 1024 * 1024;

pub(super) struct Pool {
    /// The URL that request paths are appended to.
    pub(super) base: String,
    tls: rustls::ClientConfig,
    proxies: Arc<Proxies>,
    pub(super) resolver: Resolver,
    connections: Mutex<Vec<Connection>>,
}

/// A client with one connection. Each clone counts as one of its streams.
#[derive(Clone)]
pub(super) struct Connection {
    pub(super) client: Arc<reqwest::Client>,
    pub(super) lifetime: Lifetime,
    /// Whether a watch has used the connection. A watch would keep it open alongside its replacement, so only a
    /// failure replaces it.
    has_watched: bool,
}

impl Pool {
    pub(super) fn new(config: &Config, tls: &Tls) -> Result<Self, TransportError> {
        let name = &config.cluster.tls_server_name;
        let mut trust = if config.cluster.insecure_skip_tls_verify {
            Trust::insecure()
        } else {
            Trust::new(tls.authority.as_deref())
                .map_err(|_| TransportError::invalid("the certificate authority has no PEM certificate"))?
        };

        let mut url = config.server.clone();
        let mut proxies = config.proxies.clone();
        let mut dial = None;
        let is_direct = proxies.select(&url)?.is_none();
        if !name.is_empty() && url.scheme() == "https" {
            trust = trust.with_server_name(name)?;
            // Gateways route by SNI, which reqwest takes from the URL.
            if is_direct && name.parse::<IpAddr>().is_err() && url.set_host(Some(name)).is_ok() {
                dial = config.server.host_str().map(str::to_owned);
                proxies = Arc::default();
            }
        }

        let tls = client_config(trust, tls.identity.as_ref().map(|(chain, key)| (&chain[..], key.expose())))?;
        Ok(Self {
            base: url.as_str().trim_end_matches('/').to_owned(),
            tls,
            proxies,
            resolver: Resolver::of_host(dial),
            connections: Mutex::default(),
        })
    }

    /// Returns a connection to the API server that has room for another request, or creates one. Connections that have
    /// failed, or are too old at the monotonic time `now`, are dropped first.
    pub(super) fn connection(&self, is_watch: bool, now: Duration) -> Result<Connection, TransportError> {
        let mut connections = self.connections.lock();
        connections.retain(|connection| {
            if connection.has_watched {
                !connection.lifetime.has_failed()
            } else {
                !connection.lifetime.is_over(now)
            }
        });
        if let Some(open) = connections.iter_mut().find(|it| Arc::strong_count(&it.client) <= STREAMS) {
            open.has_watched |= is_watch;
            return Ok(open.clone());
        }

        // The connection's window covers all streams, so an unread watch stalls no other request.
        let builder = self
            .builder(self.tls.clone())
            .http2_initial_stream_window_size(STREAM_WINDOW)
            .http2_initial_connection_window_size(STREAM_WINDOW * STREAMS as u32);
        let connection = Connection {
            client: Arc::new(builder.build()?),
            lifetime: Lifetime::starting(now),
            has_watched: is_watch,
        };
        connections.push(connection.clone());
        Ok(connection)
    }

    /// Returns a client for one WebSocket, which needs an HTTP/1.1 connection of its own.
    pub(super) fn upgrading_client(&self, now: Duration) -> Result<Connection, TransportError> {
        let mut tls = self.tls.clone();
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Connection {
            client: Arc::new(self.builder(tls).http1_only().build()?),
            lifetime: Lifetime::starting(now),
            has_watched: false,
        })
    }

    fn builder(&self, tls: rustls::ClientConfig) -> reqwest::ClientBuilder {
        coffer_http::client_builder(tls, self.proxies.clone()).dns_resolver(self.resolver.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_with_a_watch_is_replaced_only_after_a_failure() {
        for is_watch in [false, true] {
            let pool = Pool {
                base: String::new(),
                tls: client_config(Trust::insecure(), None).unwrap(),
                proxies: Arc::default(),
                resolver: Resolver::default(),
                connections: Mutex::default(),
            };
            let client =
                |is_watch, seconds| pool.connection(is_watch, Duration::from_secs(seconds)).unwrap().client;
            let first = client(false, 0);
            assert!(Arc::ptr_eq(&first, &client(is_watch, 29)));
            assert_eq!(Arc::ptr_eq(&first, &client(false, 30)), is_watch);

            let failing = pool.connection(is_watch, Duration::from_secs(30)).unwrap();
            failing.lifetime.end();
            assert!(!Arc::ptr_eq(&failing.client, &client(is_watch, 30)));
        }
    }
}
