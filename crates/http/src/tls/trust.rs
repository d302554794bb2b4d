//! Verification of servers.

use std::sync::{Arc, LazyLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, OtherError, SignatureScheme};

use super::{Bundle, PROVIDER, Usage, handshake};
use crate::TransportError;

/// The system's root certificates. They are loaded on first use, so that plain HTTP and private CAs work on a
/// machine without any.
static SYSTEM: LazyLock<Bundle> =
    LazyLock::new(|| Bundle::from_der(rustls_native_certs::load_native_certs().certs));

/// The servers that a client accepts.
#[derive(Debug)]
pub struct Trust {
    bundle: Option<Bundle>,
    system_roots: bool,
    server_name: Option<ServerName<'static>>,
    checks_name: bool,
    insecure: bool,
}

impl Trust {
    /// Trusts a PEM bundle, or the system's roots if there is none.
    pub fn new(bundle: Option<&[u8]>) -> Result<Self, TransportError> {
        let bundle = bundle.map(Bundle::from_pem).transpose()?;
        Ok(Self {
            system_roots: bundle.is_none(),
            bundle,
            server_name: None,
            checks_name: true,
            insecure: false,
        })
    }

    /// Accepts any certificate, for a kubeconfig's `insecure-skip-tls-verify`.
    pub fn insecure() -> Self {
        Self { bundle: None, system_roots: false, server_name: None, checks_name: false, insecure: true }
    }

    /// Also trusts the system's roots.
    pub(crate) fn with_system_roots(self) -> Self {
        Self { system_roots: true, ..self }
    }

    /// Expects `name` in the certificate instead of the host of the URL.
    pub fn with_server_name(self, name: &str) -> Result<Self, TransportError> {
        let name = name
            .to_owned()
            .try_into()
            .map_err(|_| TransportError::invalid("the TLS server name is invalid"))?;
        Ok(Self { server_name: Some(name), ..self })
    }

    /// Accepts a certificate for any name. That is safe only with a CA that signs no other server's.
    #[must_use]
    pub fn with_any_name(self) -> Self {
        Self { checks_name: false, ..self }
    }
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.insecure {
            return Ok(ServerCertVerified::assertion());
        }

        let verify = |bundle: &Bundle| bundle.verify(leaf, intermediates, Usage::Server, now);
        let mut result = self.bundle.as_ref().map_or(Err(webpki::Error::UnknownIssuer), verify);
        if result.is_err() && self.system_roots {
            result = verify(&SYSTEM);
        }
        result.map_err(|error| match error {
            webpki::Error::UnknownIssuer => CertificateError::UnknownIssuer,
            webpki::Error::InvalidSignatureForPublicKey => CertificateError::BadSignature,
            webpki::Error::CertExpired { time, not_after } => {
                CertificateError::ExpiredContext { time, not_after }
            }
            other => CertificateError::Other(OtherError(Arc::new(other))),
        })?;

        if self.checks_name {
            let name = self.server_name.as_ref().unwrap_or(host);
            rustls::client::verify_server_name(
                &ParsedCertificate::try_from(&handshake::readable(leaf)?)?,
                name,
            )?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        handshake::verify_tls12_signature(message, leaf, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        handshake::verify_tls13_signature(message, leaf, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        PROVIDER.signature_verification_algorithms.supported_schemes()
    }
}
