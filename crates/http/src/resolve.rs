//! Name resolution.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};

use crate::local::without_local;

/// Finds the addresses of a name, for [`crate::SystemNetwork::with_resolver`].
#[async_trait]
pub trait NameResolver: Send + Sync {
    /// The addresses of `host`, in the order in which to try them.
    async fn addresses(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>>;
}

pub(crate) struct SystemResolver;

#[async_trait]
impl NameResolver for SystemResolver {
    async fn addresses(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        Ok(tokio::net::lookup_host((host, port)).await?.collect())
    }
}

/// Gives reqwest the addresses that it dials, so that a name cannot change between a check and the connection.
#[derive(Clone)]
pub(crate) struct ReqwestResolver {
    pub(crate) resolver: Arc<dyn NameResolver>,
    pub(crate) remote_only: bool,
}

impl Resolve for ReqwestResolver {
    fn resolve(&self, name: Name) -> Resolving {
        let Self { resolver, remote_only } = self.clone();
        Box::pin(async move {
            let addresses = resolver.addresses(name.as_str(), 0).await?;
            let addresses = if remote_only { without_local(addresses)? } else { addresses };
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}
