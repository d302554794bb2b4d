//! Opens connections to one server: TCP or a Unix socket, with or without TLS.

use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;
use coffer_http::TransportError;
use coffer_http::tls::{Trust, client_config};
use coffer_types::time::Clock;
use http::Uri;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

use super::{EtcdConfig, ReloadCertificates};

pub(super) type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A connection of any kind.
pub(super) trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

pub(super) struct Dialer {
    /// The scheme and authority of requests.
    pub(super) uri: Uri,
    address: Address,
    tls: Option<(ArcSwap<ClientConfig>, ServerName<'static>)>,
    reload: Option<ReloadCertificates>,
    clock: Arc<dyn Clock>,
}

enum Address {
    Tcp(String, u16),
    Unix(PathBuf),
}

impl Dialer {
    /// Prepares to dial `url`, which must have a scheme. The error describes what is wrong with the URL or
    /// the certificates.
    pub(super) fn new(
        url: &str,
        config: &EtcdConfig,
        reload: Option<ReloadCertificates>,
    ) -> Result<Self, BoxError> {
        let (scheme, rest) = url.split_once(':').unwrap_or_default();
        let path = rest.strip_prefix("//").unwrap_or(rest);
        let (uri, socket): (Uri, _) = match scheme {
            "http" | "https" => (url.parse()?, None),
            "unix" | "unixs" if path.is_empty() => return Err("it names no socket".into()),
            "unix" if config.ca.is_none() && config.identity.is_none() => {
                (Uri::from_static("http://localhost"), Some(path))
            }
            // As in etcd's client, the certificate must be for the socket's file name.
            "unix" | "unixs" => {
                (format!("https://{}", path.rsplit('/').next().unwrap_or(path)).parse()?, Some(path))
            }
            _ => return Err("the scheme is not http, https, unix or unixs".into()),
        };

        let host = uri.host().ok_or("it names no server")?.trim_matches(['[', ']']).to_owned();
        let tls = match uri.scheme_str() {
            Some("https") => Some((tls_config(config)?.into(), ServerName::try_from(host.clone())?)),
            _ => None,
        };

        let address = match socket {
            Some(path) => Address::Unix(path.into()),
            None => Address::Tcp(host, uri.port_u16().unwrap_or(if tls.is_some() { 443 } else { 80 })),
        };
        Ok(Self { uri, address, tls, reload, clock: config.clock.clone() })
    }

    /// Opens a connection. With TLS, it first reloads the certificates, which may have been rotated.
    pub(super) async fn dial(&self) -> Result<Box<dyn Connection>, BoxError> {
        let socket: Box<dyn Connection> = match &self.address {
            Address::Unix(path) => Box::new(crate::platform::connect(path).await?),
            Address::Tcp(host, port) => {
                let addresses = Vec::from_iter(tokio::net::lookup_host((host.as_str(), *port)).await?);
                Box::new(coffer_http::dial::connect(&addresses, &*self.clock).await?)
            }
        };

        let Some((tls, name)) = &self.tls else { return Ok(socket) };
        if let Some(reload) = &self.reload {
            match reload().and_then(|config| tls_config(&config).map_err(|error| error.to_string())) {
                Ok(current) => tls.store(current),
                Err(error) => {
                    tracing::warn!(error, "cannot reload the etcd certificates; using the previous ones")
                }
            }
        }

        let stream = TlsConnector::from(tls.load_full()).connect(name.clone(), socket).await?;
        if stream.get_ref().1.alpn_protocol() != Some(b"h2") {
            return Err("HTTP/2 was not negotiated".into());
        }
        Ok(Box::new(stream))
    }
}

fn tls_config(config: &EtcdConfig) -> Result<Arc<ClientConfig>, TransportError> {
    let identity = config.identity.as_ref().map(|(chain, key)| (&chain[..], key.expose()));
    let mut tls = client_config(Trust::new(config.ca.as_deref())?, identity)?;
    tls.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(tls))
}
