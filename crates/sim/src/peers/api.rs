//! Calls an API server from the test's own process. Each start of kubectl takes CPU time from the server that it
//! waits for.

use std::path::Path;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_types::codec::yaml;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde_json::Value;

use super::http::{Answer, connect, exchange};
use super::until;

/// A client for frequent requests.
pub struct Api {
    /// `HOST:PORT`.
    address: String,
    tls: Arc<ClientConfig>,
}

impl Api {
    /// For the first cluster and user of a kubeconfig. That user needs a client certificate.
    pub(super) fn new(kubeconfig: &Path) -> Self {
        let config =
            yaml::decode_untyped(&std::fs::read(kubeconfig).expect("a kubeconfig")).expect("YAML").object;
        let field = |kind: &str, name: &str| {
            let entries = config.at(&[&format!("{kind}s")]).and_then(|it| it.as_array()).expect("a list");
            entries[0].str_at(&[kind, name])
        };
        let pem = |kind: &str, name: &str| match field(kind, name) {
            "" => BASE64_STANDARD.decode(field(kind, &format!("{name}-data"))).expect("base64"),
            file => std::fs::read(file).expect("a file of the kubeconfig"),
        };
        let certificates =
            |kind, name| Vec::from_iter(CertificateDer::pem_slice_iter(&pem(kind, name)).flatten());

        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates("cluster", "certificate-authority"));
        let key = PrivateKeyDer::from_pem_slice(&pem("user", "client-key")).expect("a client key");
        let tls =
            ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
                .with_safe_default_protocol_versions()
                .expect("a version of TLS")
                .with_root_certificates(roots)
                .with_client_auth_cert(certificates("user", "client-certificate"), key)
                .expect("a client certificate");
        Self {
            address: field("cluster", "server").trim_start_matches("https://").to_owned(),
            tls: Arc::new(tls),
        }
    }

    /// The body of `path`, if the server responds with 200.
    pub fn text(&self, path: &str) -> Option<String> {
        let response = self.request("GET", path, &[], "")?;
        (response.status == 200).then_some(response.body)
    }

    /// Sends a patch with the media type `application/FORMAT`, and returns the object.
    ///
    /// # Panics
    /// When the server rejects it.
    pub fn patch(&self, path: &str, format: &str, patch: &Value) -> Value {
        let media_type = format!("application/{format}");
        let response = self
            .request("PATCH", path, &[("Content-Type", &media_type)], &patch.to_string())
            .expect("a response");
        assert!(response.status < 300, "{path}: {}", response.body);
        serde_json::from_str(&response.body).expect("JSON")
    }

    fn request(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> Option<Answer> {
        let (host, _) = self.address.rsplit_once(':')?;
        let session =
            ClientConnection::new(self.tls.clone(), ServerName::try_from(host.to_owned()).ok()?).ok()?;
        let stream = StreamOwned::new(session, connect(&self.address)?);
        exchange(stream, &self.address, (method, path), headers, body)
    }

    /// The object or list at `path`, if there is one.
    pub fn object(&self, path: &str) -> Option<Value> {
        serde_json::from_str(&self.text(path)?).ok()
    }

    /// Waits until `path` exists and its body contains `text`.
    ///
    /// # Panics
    /// When that does not happen in time.
    pub fn wait_for(&self, path: &str, text: &str) {
        until(&format!("{path} to have {text:?}"), || self.text(path).filter(|body| body.contains(text)));
    }
}
