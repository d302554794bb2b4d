//! Server certificates for mocks.

use std::sync::Arc;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::TlsAcceptor;

use crate::peers::Pki;

/// A server certificate, issued by a CA of its own.
#[derive(Clone)]
pub struct Certificate {
    ca_pem: String,
    pub(super) acceptor: TlsAcceptor,
}

impl Certificate {
    /// Issues a certificate for `localhost`, `127.0.0.1` and `hosts`.
    ///
    /// # Panics
    /// If a host name is invalid or there is no temporary directory.
    pub fn issue(hosts: &[&str]) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let pki = Pki::create(directory.path());
        pki.certificate("mock", "mock", &[], &[&["localhost", "127.0.0.1"], hosts].concat());
        let chain = vec![CertificateDer::from_pem_file(pki.path("mock.crt")).expect("a certificate")];
        let key = PrivateKeyDer::from_pem_file(pki.path("mock.key")).expect("a key");
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let mut config = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key))
            .expect("a TLS configuration");
        // HTTP/1.1 is preferred, so only gRPC clients get HTTP/2.
        config.alpn_protocols = vec![b"http/1.1".to_vec(), b"h2".to_vec()];
        let ca_pem = std::fs::read_to_string(pki.path("ca.crt")).expect("the CA certificate");
        Self { ca_pem, acceptor: Arc::new(config).into() }
    }

    /// The CA certificate that clients must trust.
    pub fn ca_pem(&self) -> &str {
        &self.ca_pem
    }
}
