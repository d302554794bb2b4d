//! TLS that accepts the certificates that Go accepts.
//!
//! rustls alone rejects X.509 version 1 certificates, server certificates that are
//! marked as a CA, and server certificates that are themselves in the bundle.

mod chain;
mod handshake;
mod trust;

use std::sync::{Arc, LazyLock};

pub use chain::{Bundle, Usage};
pub use handshake::{verify_tls12_signature, verify_tls13_signature};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
pub use trust::Trust;

use crate::TransportError;

static PROVIDER: LazyLock<Arc<CryptoProvider>> =
    LazyLock::new(|| Arc::new(rustls::crypto::aws_lc_rs::default_provider()));

/// Builds a client's TLS settings. `identity` is the PEM of a certificate chain and of its key.
pub fn client_config(
    trust: Trust,
    identity: Option<(&[u8], &[u8])>,
) -> Result<rustls::ClientConfig, TransportError> {
    let builder = rustls::ClientConfig::builder_with_provider(PROVIDER.clone())
        .with_safe_default_protocol_versions()
        .map_err(|_| TransportError::invalid("TLS is not available"))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(trust));
    let Some((chain, key)) = identity else { return Ok(builder.with_no_client_auth()) };
    let pair = key_pair(chain, key)
        .map_err(|error| TransportError::invalid(format!("client certificate: {error}")))?;
    Ok(builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(pair))))
}

/// Reads a PEM certificate chain, leaf first, and checks that the PEM `key` belongs to it.
pub fn key_pair(chain: &[u8], key: &[u8]) -> Result<CertifiedKey, TransportError> {
    let chain: Vec<_> = CertificateDer::pem_slice_iter(chain).collect::<Result<_, _>>().unwrap_or_default();
    let leaf = chain.first().and_then(|leaf| chain::parse(leaf).ok());
    let leaf = leaf.ok_or_else(|| TransportError::invalid("the certificate is not valid PEM"))?;

    let key = PrivateKeyDer::from_pem_slice(key)
        .map_err(|_| TransportError::invalid("the key is not valid PEM"))?;
    let key = PROVIDER.key_provider.load_private_key(key).map_err(|_| {
        TransportError::invalid("the key is not an RSA (2048 bits or more), ECDSA or Ed25519 key")
    })?;

    if key.public_key().is_some_and(|public| public.as_ref() != leaf.public_key().raw) {
        return Err(TransportError::invalid("the key does not match the certificate"));
    }
    Ok(CertifiedKey::new(chain, key))
}
