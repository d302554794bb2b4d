//! A serving certificate that is reloaded from its files, and the allowed TLS versions, ciphers and curves.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use coffer_http::tls::{Bundle, Usage};
use coffer_types::time::Timestamp;
use parking_lot::Mutex;
use rustls::NamedGroup;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::UnixTime;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::version::{TLS12, TLS13};

/// A serving certificate. With the default one, every handshake fails.
#[derive(Debug, Default)]
pub struct Certificate {
    files: Option<(PathBuf, PathBuf)>,
    /// The PEM of the chain in use, and the parsed pair.
    current: Mutex<Option<(Vec<u8>, Arc<CertifiedKey>)>>,
}

impl Certificate {
    /// Creates a certificate that checks its files for a renewal at each handshake. While they are invalid, the last
    /// valid pair is served.
    pub fn from_files(chain: PathBuf, key: PathBuf) -> Self {
        Self { files: Some((chain, key)), current: Mutex::default() }
    }

    /// Creates a certificate that always serves this chain and key.
    pub fn fixed(pair: CertifiedKey) -> Self {
        Self { files: None, current: Mutex::new(Some((Vec::new(), Arc::new(pair)))) }
    }

    /// Serves this chain and key from the next handshake on. Open connections keep theirs.
    pub fn replace(&self, pair: CertifiedKey) {
        *self.current.lock() = Some((Vec::new(), Arc::new(pair)));
    }

    /// Whether a client that trusts the PEM bundle `roots` accepts the present chain. Host names are not checked.
    pub fn is_verified_by(&self, roots: &str, now: Timestamp) -> bool {
        let Some(current) = self.current.lock().as_ref().map(|(_, pair)| pair.clone()) else { return false };
        let Some((leaf, intermediates)) = current.cert.split_first() else { return false };
        let now = UnixTime::since_unix_epoch(Duration::from_secs(now.as_second().try_into().unwrap_or(0)));
        Bundle::from_pem(roots.as_bytes())
            .is_ok_and(|roots| roots.verify(leaf, intermediates, Usage::Server, now).is_ok())
    }

    /// Loads the files if the certificate has changed.
    pub fn reload(&self) -> Result<(), String> {
        let Some((chain_file, key_file)) = &self.files else { return Ok(()) };
        let read = |path: &Path| std::fs::read(path).map_err(|error| format!("{}: {error}", path.display()));
        let chain = read(chain_file)?;
        let mut current = self.current.lock();
        if current.as_ref().is_none_or(|(served, _)| *served != chain) {
            let pair = coffer_http::tls::key_pair(&chain, &read(key_file)?)
                .map_err(|error| format!("{}: {error}", chain_file.display()))?;
            *current = Some((chain, Arc::new(pair)));
        }
        Ok(())
    }
}

impl ResolvesServerCert for Certificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        if let Err(error) = self.reload() {
            tracing::warn!(error, "cannot reload the serving certificate");
        }
        self.current.lock().as_ref().map(|(_, pair)| pair.clone())
    }
}

/// Restrictions on TLS. The default allows versions 1.2 and 1.3.
#[derive(Debug, Default)]
pub struct TlsPolicy {
    /// Reject TLS 1.2.
    pub only_tls13: bool,
    /// IANA names of the allowed TLS 1.2 cipher suites; empty for all. As in Go, TLS 1.3 is not affected.
    pub ciphers: Vec<String>,
    /// The allowed key exchange groups; empty for the default ones.
    pub groups: Vec<NamedGroup>,
}

/// Why no server can follow a [`TlsPolicy`].
#[derive(Debug, thiserror::Error)]
pub enum TlsPolicyError {
    /// No cipher suite has this name.
    #[error("cipher {0} was not found")]
    UnknownCipher(String),
    /// The policy allows only key exchange groups that are not implemented.
    #[error("none of the curves is supported; include X25519, CurveP256 or CurveP384")]
    NoCurve,
    /// The versions, cipher suites and groups have no usable combination.
    #[error(transparent)]
    Unusable(#[from] rustls::Error),
}

impl TlsPolicy {
    /// Builds the settings of a server.
    pub fn server_config(&self, certificate: Certificate) -> Result<rustls::ServerConfig, TlsPolicyError> {
        let versions = if self.only_tls13 { vec![&TLS13] } else { vec![&TLS13, &TLS12] };
        let builder = rustls::ServerConfig::builder_with_provider(Arc::new(self.provider()?))
            .with_protocol_versions(&versions)?;
        Ok(builder.with_no_client_auth().with_cert_resolver(Arc::new(certificate)))
    }

    fn provider(&self) -> Result<CryptoProvider, TlsPolicyError> {
        let mut provider = rustls::crypto::aws_lc_rs::default_provider();
        for name in &self.ciphers {
            if !provider.cipher_suites.iter().any(|suite| iana_name(suite) == *name) {
                // Go accepts CBC suites, which rustls lacks, so naming one causes only a warning.
                if !(name.starts_with("TLS_") && name.ends_with("_CBC_SHA")) {
                    return Err(TlsPolicyError::UnknownCipher(name.clone()));
                }
                tracing::warn!(cipher = name, "CBC cipher suites are never offered");
            }
        }

        provider.cipher_suites.retain(|suite| {
            suite.tls13().is_some() || self.ciphers.is_empty() || self.ciphers.contains(&iana_name(suite))
        });

        if !self.groups.is_empty() {
            let supported = rustls::crypto::aws_lc_rs::ALL_KX_GROUPS.iter().copied();
            provider.kx_groups = supported.filter(|group| self.groups.contains(&group.name())).collect();
        }
        if provider.kx_groups.is_empty() {
            return Err(TlsPolicyError::NoCurve);
        }
        Ok(provider)
    }
}

fn iana_name(suite: &rustls::SupportedCipherSuite) -> String {
    suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_")
}
