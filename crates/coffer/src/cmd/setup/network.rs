//! The connections with which `coffer setup` tries passwords. They lead only to the servers that the caller has named.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use coffer_http::{Network, Options, Transport, TransportError};
use coffer_providers::contract::{
    Access, AccessError, Ambient, Calls, ProviderContext, Scope, SecretMap, Services,
};
use coffer_runtime::clock::SystemClock;
use coffer_runtime::random::SystemRandom;
use coffer_setup::NamedServer;
use coffer_types::SecretBytes;

pub(super) fn context(servers: &[NamedServer]) -> ProviderContext {
    let clock = Arc::new(SystemClock::new());
    let direct = Ambient::direct(clock.clone());
    let network = Arc::new(NamedServers { servers: servers.to_vec(), system: direct.network.clone() });
    let random = Arc::new(SystemRandom::new());
    let services =
        Services { access: Arc::new(NoCluster), clock, random, calls: Arc::new(NoCluster), retry: None };
    let scope = Scope { cluster: false, store: String::new(), namespace: String::new() };
    ProviderContext::new(scope, services, Ambient { network, ..direct })
}

struct NamedServers {
    servers: Vec<NamedServer>,
    system: Arc<dyn Network>,
}

#[async_trait]
impl Network for NamedServers {
    fn transport(&self, options: Options) -> Result<Arc<dyn Transport>, TransportError> {
        self.system.transport(options)
    }

    async fn addresses(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        let named =
            self.servers.iter().filter(|it| it.host.trim_matches(['[', ']']).eq_ignore_ascii_case(host));
        let server = named.filter(|it| it.port.is_none_or(|it| it == port)).max_by_key(|it| it.port);
        match &server.ok_or(io::ErrorKind::NotFound)?.tunnel {
            Some((host, port)) => self.system.addresses(host.trim_matches(['[', ']']), *port).await,
            None => self.system.addresses(host, port).await,
        }
    }
}

/// A login reads no object, and has no metric.
struct NoCluster;

fn unavailable<T>() -> Result<T, AccessError> {
    Err(AccessError::failed("a login reads no object"))
}

#[async_trait]
impl Access for NoCluster {
    async fn secret(&self, _: &str, _: &str) -> Result<Arc<SecretMap>, AccessError> {
        unavailable()
    }

    async fn config_map(&self, _: &str, _: &str) -> Result<BTreeMap<String, String>, AccessError> {
        unavailable()
    }

    async fn service_account_token(
        &self,
        _: &str,
        _: &str,
        _: &[String],
        _: i64,
    ) -> Result<SecretBytes, AccessError> {
        unavailable()
    }

    async fn pod_token(&self) -> Result<SecretBytes, AccessError> {
        unavailable()
    }
}

impl Calls for NoCluster {
    fn observe(&self, _: &'static str, _: &'static str, _: bool) {}
}
