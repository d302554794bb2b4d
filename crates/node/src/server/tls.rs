//! The server's certificate and the verification of its clients'.

use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use coffer_http::tls::{self, Bundle, Usage};
use coffer_runtime::reload::Reloading;
use coffer_runtime::serve::Certificate;
use coffer_types::SecretBytes;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, ServerConfig, SignatureScheme};
use tokio_rustls::TlsAcceptor;

/// A self-signed certificate that exists only in memory.
pub struct KeyPair {
    /// The certificate, in PEM.
    pub certificate: String,
    /// The certificate's private key, in PEM.
    pub key: SecretBytes,
}

impl KeyPair {
    /// Generates a certificate for `address` whose subject is the user `coffer` in `group`.
    pub(super) fn generate(group: &str, address: IpAddr) -> Result<Self, String> {
        let generate = || {
            let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
            let mut parameters = rcgen::CertificateParams::new([address.to_string()])?;
            parameters.distinguished_name.push(rcgen::DnType::CommonName, "coffer");
            parameters.distinguished_name.push(rcgen::DnType::OrganizationName, group);
            Ok(Self { certificate: parameters.self_signed(&key)?.pem(), key: key.serialize_pem().into() })
        };
        generate().map_err(|error: rcgen::Error| format!("cannot generate a certificate: {error}"))
    }
}

/// Builds the server's TLS settings.
/// A client may omit its certificate, but one that it presents must chain to `clients`.
pub(super) fn acceptor(
    certificate: Certificate,
    clients: Option<ClientAuthority>,
) -> Result<TlsAcceptor, String> {
    let builder =
        ServerConfig::builder_with_provider(default_provider().into()).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string())?;
    let builder = match clients {
        Some(clients) => builder.with_client_cert_verifier(Arc::new(clients)),
        None => builder.with_no_client_auth(),
    };
    Ok(Arc::new(builder.with_cert_resolver(Arc::new(certificate))).into())
}

/// The certificate authorities that sign the certificates of the server's clients.
#[derive(Debug)]
pub(super) struct ClientAuthority(Reloading<Arc<Bundle>>);

impl ClientAuthority {
    pub(super) fn fixed(pem: &[u8]) -> Result<Self, String> {
        Ok(Self(Reloading::fixed(bundle(pem)?)))
    }

    /// Reads the authorities from a file. Each handshake uses the file's present content.
    pub(super) fn from_file(path: &Path) -> Result<Self, String> {
        let first = bundle(&std::fs::read(path).map_err(|error| format!("clientCAFile: {error}"))?)?;
        Ok(Self(Reloading::new(first, vec![path.to_owned()], |contents| bundle(contents[0].expose()))))
    }
}

fn bundle(pem: &[u8]) -> Result<Arc<Bundle>, String> {
    Bundle::from_pem(pem).map(Arc::new).map_err(|error| format!("clientCAFile: {error}"))
}

impl ClientCertVerifier for ClientAuthority {
    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.0.current().verify(leaf, intermediates, Usage::Client, now);
        verified.map(|()| ClientCertVerified::assertion()).map_err(|error| Error::General(error.to_string()))
    }

    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        tls::verify_tls12_signature(message, leaf, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        tls::verify_tls13_signature(message, leaf, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        default_provider().signature_verification_algorithms.supported_schemes()
    }
}
