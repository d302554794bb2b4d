//! What the server asks kubelets: the logs of containers, and streams into them.

use std::path::PathBuf;

use bytes::Bytes;
use coffer_http::tls::{Trust, client_config};
use coffer_runtime::reload::Reloading;
use coffer_types::Value;
use http::{HeaderMap, Method, Request};
use http_body_util::Empty;
use hyper::body::Incoming;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;

/// Where a kubelet listens that does not say so.
const DEFAULT_PORT: i64 = 10250;

/// Why kubelets cannot be asked.
#[derive(Debug, thiserror::Error)]
pub enum KubeletError {
    /// The client certificate or its key.
    #[error("unable to load the kubelet client certificate: {0}")]
    Client(String),
    /// The certificate authority.
    #[error("unable to load the kubelet certificate authority: {0}")]
    Authority(String),
}

type HttpsClient = Client<HttpsConnector<HttpConnector>, Empty<Bytes>>;

/// A client of all kubelets.
pub struct Kubelets {
    client: Reloading<HttpsClient>,
    /// `--kubelet-preferred-address-types`.
    address_types: Vec<String>,
}

impl Kubelets {
    /// With PEM of a client certificate, its key, and the authority that kubelets are verified with.
    ///
    /// # Errors
    /// When one of them cannot be used.
    pub fn new(
        certificate: &[u8],
        key: &[u8],
        authority: &[u8],
        address_types: Vec<String>,
    ) -> Result<Self, KubeletError> {
        Ok(Self { client: Reloading::fixed(client(certificate, key, Some(authority))?), address_types })
    }

    /// Accepts any kubelet certificate, as kube-apiserver does without `--kubelet-certificate-authority`.
    ///
    /// # Errors
    /// When the client certificate or its key cannot be used.
    pub fn unverified(
        certificate: &[u8],
        key: &[u8],
        address_types: Vec<String>,
    ) -> Result<Self, KubeletError> {
        Ok(Self { client: Reloading::fixed(client(certificate, key, None)?), address_types })
    }

    /// Uses the files from which this client was created whenever they change. Without an `authority`, it then accepts
    /// any kubelet certificate.
    #[must_use]
    pub fn reloading(self, certificate: PathBuf, key: PathBuf, authority: Option<PathBuf>) -> Self {
        let paths = [certificate, key].into_iter().chain(authority).collect();
        let client = Reloading::new(self.client.current(), paths, |contents| {
            let authority = contents.get(2).map(|pem| pem.expose());
            client(contents[0].expose(), contents[1].expose(), authority).map_err(|error| error.to_string())
        });
        Self { client, ..self }
    }

    /// Where a node's kubelet listens.
    pub(crate) fn address(&self, node: &Value) -> Result<String, String> {
        let addresses = node.at(&["status", "addresses"]).and_then(Value::as_array).unwrap_or_default();
        let of_type = |kind: &String| addresses.iter().find(|one| one.str_at(&["type"]) == kind);
        let Some(found) = self.address_types.iter().find_map(of_type) else {
            let known: Vec<String> = addresses
                .iter()
                .map(|one| format!("{{{} {}}}", one.str_at(&["type"]), one.str_at(&["address"])))
                .collect();
            return Err(format!("no preferred addresses found; known addresses: [{}]", known.join(" ")));
        };
        let port = node.at(&["status", "daemonEndpoints", "kubeletEndpoint", "Port"]).and_then(Value::as_i64);
        let port = port.filter(|port| *port > 0).unwrap_or(DEFAULT_PORT);
        let host = found.str_at(&["address"]);
        // A node writes its own address: it must not be able to choose the path at another's kubelet with it.
        if !host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:".contains(&byte)) {
            return Err(format!("the node's address {} is not a valid host", crate::quote(host)));
        }
        Ok(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
    }

    /// The kubelet's answer, as it comes.
    pub(crate) async fn ask(
        &self,
        method: Method,
        address: &str,
        path: &str,
        headers: HeaderMap,
    ) -> Result<http::Response<Incoming>, String> {
        let url = format!("https://{address}{path}");
        let verb = if method == Method::GET { "Get" } else { "Post" };
        // Without the query: a command may hold what is secret.
        let failed =
            |why: &str| format!("{verb} {}: {why}", crate::quote(url.split('?').next().unwrap_or_default()));
        let request = Request::builder().method(method).uri(&url).body(Empty::new());
        let mut request = request.map_err(|_| failed("the address is not valid"))?;
        *request.headers_mut() = headers;
        self.client.current().request(request).await.map_err(|error| {
            let mut cause: &dyn std::error::Error = &error;
            while let Some(deeper) = cause.source() {
                cause = deeper;
            }
            failed(&cause.to_string())
        })
    }
}

fn client(certificate: &[u8], key: &[u8], authority: Option<&[u8]>) -> Result<HttpsClient, KubeletError> {
    let trust = match authority {
        Some(pem) => Trust::new(Some(pem))
            .map_err(|_| KubeletError::Authority("it contains no PEM certificate".to_owned()))?,
        None => Trust::insecure(),
    };
    let tls = client_config(trust, Some((certificate, key)))
        .map_err(|error| KubeletError::Client(error.to_string()))?;
    let connector = HttpsConnectorBuilder::new().with_tls_config(tls).https_only().enable_http1().build();
    Ok(Client::builder(TokioExecutor::new()).build(connector))
}
