//! The settings of the listener and of request handling.

use std::time::Duration;

use http::HeaderValue;
use rustls::SupportedCipherSuite;
use rustls::crypto::{CryptoProvider, aws_lc_rs};

use super::MAX_READS;

/// Go's cipher suites that rustls does not implement. They may be listed, but are never negotiated.
const LEGACY_SUITES: [&str; 16] = [
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_RSA_WITH_RC4_128_SHA",
];

/// Serving settings. The defaults are kube-apiserver's.
#[derive(Debug, Clone)]
pub struct Options {
    /// The TLS cipher suites and key exchange groups that the listener offers. [`tls_provider`] builds them from flags.
    pub tls: CryptoProvider,
    /// Whether HTTP/2 is offered.
    pub http2: bool,
    /// The value of `Strict-Transport-Security` in every response.
    pub strict_transport_security: Option<HeaderValue>,
    /// The limit on reads in flight; 0 is no limit.
    pub max_reads: usize,
    /// The limit on writes in flight; 0 is no limit.
    pub max_writes: usize,
    /// The timeout of requests other than watches and logs.
    pub request_timeout: Duration,
    /// How long [`ApiServer::drain`](crate::api::ApiServer::drain) keeps serving after `/readyz` has begun to fail.
    pub shutdown_delay: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            tls: aws_lc_rs::default_provider(),
            http2: true,
            strict_transport_security: None,
            max_reads: MAX_READS,
            max_writes: 200,
            request_timeout: Duration::from_secs(60),
            shutdown_delay: Duration::ZERO,
        }
    }
}

/// Applies `--tls-min-version`, `--tls-cipher-suites` and `--tls-curve-preferences`.
///
/// As in Go, an empty list selects the defaults and the suites of TLS 1.3 are always enabled.
///
/// # Errors
/// When a suite is unknown, or no group is supported.
pub fn tls_provider(allow_tls12: bool, suites: &[String], groups: &[u16]) -> Result<CryptoProvider, String> {
    let mut provider = aws_lc_rs::default_provider();
    let names = Vec::from_iter(suites.iter().map(String::as_str).filter(|name| !name.is_empty()));
    let is_known = |name: &str| {
        LEGACY_SUITES.contains(&name) || provider.cipher_suites.iter().any(|suite| is_named(suite, name))
    };
    if let Some(name) = names.iter().find(|name| !is_known(name)) {
        return Err(format!("--tls-cipher-suites: Cipher suite {name} not supported or doesn't exist"));
    }
    provider.cipher_suites.retain(|suite| {
        let is_listed = names.is_empty() || names.iter().any(|name| is_named(suite, name));
        suite.tls13().is_some() || (allow_tls12 && is_listed)
    });
    if !groups.is_empty() {
        let supported = aws_lc_rs::ALL_KX_GROUPS.iter().copied();
        provider.kx_groups = supported.filter(|group| groups.contains(&group.name().into())).collect();
    }
    if provider.kx_groups.is_empty() {
        return Err("--tls-curve-preferences: include one of 23, 24, 29, 4587 and 4588".to_owned());
    }
    Ok(provider)
}

fn is_named(suite: &SupportedCipherSuite, go_name: &str) -> bool {
    let name = suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_");
    // Go also has older names for the ChaCha20 suites of TLS 1.2.
    name == go_name || name.replace("WITH_CHACHA20_POLY1305_SHA256", "WITH_CHACHA20_POLY1305") == go_name
}
