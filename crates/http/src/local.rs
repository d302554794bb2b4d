//! Prevents server-side request forgery: a URL from an untrusted manifest must not reach services that trust this
//! process because of where it runs.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use async_trait::async_trait;
use reqwest::Url;

use crate::{Network, Options, Transport, TransportError};

/// The metadata services that are not link-local: Azure's, Volcengine's, Alibaba Cloud's, EC2's, EKS Pod
/// Identity's and Google's.
const METADATA: [IpAddr; 6] = [
    IpAddr::V4(Ipv4Addr::new(168, 63, 129, 16)),
    IpAddr::V4(Ipv4Addr::new(100, 96, 0, 96)),
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x23)),
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
];

#[derive(Debug, thiserror::Error)]
#[error("the host is a loopback, unspecified, link-local or metadata address")]
pub(crate) struct LocalAddress;

/// Wraps `network` so that it cannot reach loopback, unspecified, link-local and metadata addresses.
///
/// A request to such an address fails with [`crate::ErrorKind::LocalAddress`], and [`Network::addresses`] with
/// [`io::ErrorKind::PermissionDenied`]. A proxy may itself be local, and is responsible for the names that it
/// resolves.
pub fn remote_only(network: Arc<dyn Network>) -> Arc<dyn Network> {
    Arc::new(RemoteOnly(network))
}

struct RemoteOnly(Arc<dyn Network>);

#[async_trait]
impl Network for RemoteOnly {
    fn transport(&self, options: Options) -> Result<Arc<dyn Transport>, TransportError> {
        self.0.transport(Options { remote_only: true, ..options })
    }

    async fn addresses(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        without_local(self.0.addresses(host, port).await?)
            .map_err(|error| io::Error::new(io::ErrorKind::PermissionDenied, error))
    }
}

pub(crate) fn without_local(mut addresses: Vec<SocketAddr>) -> Result<Vec<SocketAddr>, LocalAddress> {
    addresses.retain(|address| !is_local(address.ip()));
    if addresses.is_empty() { Err(LocalAddress) } else { Ok(addresses) }
}

/// Whether the URL's host is a local IP address. Such a host bypasses the resolver, which filters all others.
pub(crate) fn has_local_host(url: &Url) -> bool {
    url.host_str().unwrap_or_default().trim_matches(['[', ']']).parse().is_ok_and(is_local)
}

/// Whether `address` is loopback, unspecified, link-local or that of a cloud's metadata service, so that
/// [`remote_only`] excludes it.
pub fn is_local(address: IpAddr) -> bool {
    let address = address.to_canonical();
    let is_link_local = match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    is_link_local || address.is_loopback() || address.is_unspecified() || METADATA.contains(&address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_a_local_address_is_recognized() {
        let is_rejected = |host| has_local_host(&crate::request_url(&format!("http://{host}/")).unwrap());
        for host in
            ["127.9.9.9", "127.1", "2130706433", "0x7f.1", "0.0.0.0", "[::]", "[::1]", "[::ffff:127.0.0.1]"]
        {
            assert!(is_rejected(host), "{host}");
        }
        for host in ["169.254.0.1", "[::ffff:169.254.0.1]", "[fe80::1]", "[fd00:ec2::23]"] {
            assert!(is_rejected(host), "{host}");
        }
        for host in ["10.0.0.1", "100.64.0.1", "[fd00::1]", "vault.example.com"] {
            assert!(!is_rejected(host), "{host}");
        }
    }

    #[test]
    fn a_name_keeps_its_remote_addresses() {
        let [local, remote] = ["127.0.0.1:1", "192.0.2.1:1"].map(|it| it.parse().unwrap());
        assert_eq!(without_local(vec![local, remote]).unwrap(), [remote]);
    }
}
