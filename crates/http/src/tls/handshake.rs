//! The peer's proof that it holds its certificate's key, for every X.509 version.

use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::CertificateDer;
use rustls::{CertificateError, DigitallySignedStruct, Error};

use super::{PROVIDER, chain};

/// Verifies the peer's signature in a TLS 1.2 handshake. Unlike [`rustls::crypto::verify_tls12_signature`], it accepts
/// X.509 version 1 certificates.
pub fn verify_tls12_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let algorithms = &PROVIDER.signature_verification_algorithms;
    rustls::crypto::verify_tls12_signature(message, &readable(certificate)?, signature, algorithms)
}

/// Verifies the peer's signature in a TLS 1.3 handshake. Unlike [`rustls::crypto::verify_tls13_signature`], it accepts
/// X.509 version 1 certificates.
pub fn verify_tls13_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let algorithms = &PROVIDER.signature_verification_algorithms;
    rustls::crypto::verify_tls13_signature(message, &readable(certificate)?, signature, algorithms)
}

/// The certificate in a form that rustls parses, with the same key and names.
pub(super) fn readable(certificate: &[u8]) -> Result<CertificateDer<'static>, Error> {
    Ok(chain::Leaf::new(certificate).map_err(|_| CertificateError::BadEncoding)?.der)
}
