//! The client with which the server fetches container logs from kubelets and opens streams into containers.

use std::path::PathBuf;

use bytes::Bytes;
use coffer_http::tls::{Trust, client_config};
use coffer_runtime::reload::Reloading;
use coffer_types::Value;
use coffer_types::validation::field::go_quote;
use http::{HeaderMap, Method, Request};
use http_body_util::Empty;
use hyper::body::Incoming;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;

/// The port of a kubelet whose Node does not report one.
const DEFAULT_PORT: i64 = 10250;

/// Why the client for kubelets cannot be built.
#[derive(Debug, thiserror::Error)]
pub enum KubeletError {
    /// The client certificate or its key is invalid.
    #[error("unable to load the kubelet client certificate: {0}")]
    Client(String),
    /// The bundle that verifies kubelets is invalid.
    #[error("unable to load the kubelet certificate authority: {0}")]
    Authority(String),
}

type HttpsClient = Client<HttpsConnector<HttpConnector>, Empty<Bytes>>;

/// An HTTPS client for the kubelets of all nodes.
pub struct Kubelets {
    client: Reloading<HttpsClient>,
    /// `--kubelet-preferred-address-types`: the types of a Node's addresses to try, in order.
    address_types: Vec<String>,
}

impl Kubelets {
    /// Creates a client from PEM: its certificate, its key, and the authority that verifies kubelets.
    ///
    /// # Errors
    /// When the certificate, the key or the authority cannot be used.
    pub fn new(
        certificate: &[u8],
        key: &[u8],
        authority: &[u8],
        address_types: Vec<String>,
    ) -> Result<Self, KubeletError> {
        Ok(Self { client: Reloading::fixed(client(certificate, key, Some(authority))?), address_types })
    }

    /// Creates a client that accepts any kubelet certificate, as kube-apiserver does without
    /// `--kubelet-certificate-authority`.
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

    /// Makes the client reload its certificate, key and authority whenever these files change. Without an
    /// `authority`, the reloaded client accepts any kubelet certificate.
    #[must_use]
    pub fn reloading(self, certificate: PathBuf, key: PathBuf, authority: Option<PathBuf>) -> Self {
        let paths = [certificate, key].into_iter().chain(authority).collect();
        let client = Reloading::new(self.client.current(), paths, |contents| {
            let authority = contents.get(2).map(|pem| pem.expose());
            client(contents[0].expose(), contents[1].expose(), authority).map_err(|error| error.to_string())
        });
        Self { client, ..self }
    }

    /// Returns the `host:port` of a Node's kubelet, from the first preferred type of address that the Node has.
    pub(crate) fn address(&self, node: &Value) -> Result<String, String> {
        let addresses = node.at(&["status", "addresses"]).and_then(Value::as_array).unwrap_or_default();
        let of_type = |kind: &String| addresses.iter().find(|address| address.str_at(&["type"]) == kind);
        let Some(found) = self.address_types.iter().find_map(of_type) else {
            let known: Vec<String> = addresses
                .iter()
                .map(|address| format!("{{{} {}}}", address.str_at(&["type"]), address.str_at(&["address"])))
                .collect();
            return Err(format!("no preferred addresses found; known addresses: [{}]", known.join(" ")));
        };

        let port = node.at(&["status", "daemonEndpoints", "kubeletEndpoint", "Port"]).and_then(Value::as_i64);
        let port = port.filter(|port| *port > 0).unwrap_or(DEFAULT_PORT);

        let host = found.str_at(&["address"]);
        // A node reports its own address. It must not be able to inject a path, and so direct the request at an
        // endpoint of another kubelet.
        if !host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:".contains(&byte)) {
            return Err(format!("the node's address {} is not a valid host", go_quote(host)));
        }
        Ok(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
    }

    /// Sends a request without a body to the kubelet at `address`, and returns its streaming response.
    pub(crate) async fn send(
        &self,
        method: Method,
        address: &str,
        path: &str,
        headers: HeaderMap,
    ) -> Result<http::Response<Incoming>, String> {
        let url = format!("https://{address}{path}");
        let verb = if method == Method::GET { "Get" } else { "Post" };
        // Errors omit the query, because the command of an exec may hold a secret.
        let failed =
            |why: &str| format!("{verb} {}: {why}", go_quote(url.split('?').next().unwrap_or_default()));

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
