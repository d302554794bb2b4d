//! Single requests to OpenBao or Vault, and the meaning of their responses.

use std::sync::Arc;

use coffer_http::{Answer, Transport, redact_url};
use coffer_types::SecretBytes;
use http::{Method, Request};
use serde_json::Value;

use crate::kms_plugin::BackendError;

/// Phrases in the server's errors, and what they mean. An error itself is never shown: it may quote the request.
const CAUSES: [(&str, &str); 6] = [
    ("is sealed", "the server is sealed"),
    ("soft-deleted", "the key is soft-deleted"),
    ("key not found", "the key does not exist"),
    ("too old", "the key's version is below min_decryption_version"),
    ("message authentication failed", "another key encrypted this value"),
    ("CIDR", "this address is not allowed to log in"),
];

pub(super) struct Client {
    pub(super) transport: Arc<dyn Transport>,
    pub(super) address: String,
    pub(super) namespace: Option<String>,
}

impl Client {
    /// Sends a POST, or a GET if there is no body.
    pub(super) async fn call(
        &self,
        token: Option<&SecretBytes>,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, BackendError> {
        let mut request = Request::builder()
            .method(if body.is_some() { Method::POST } else { Method::GET })
            .uri(format!("{}/v1/{path}", self.address))
            .header("Content-Type", "application/json")
            .header("X-Vault-Request", "true");
        if let Some(token) = token {
            request = request.header("X-Vault-Token", token.expose());
        }
        if let Some(namespace) = &self.namespace {
            request = request.header("X-Vault-Namespace", namespace);
        }
        let body = body.map(|body| body.to_string().into_bytes()).unwrap_or_default();
        let request = request.body(body).map_err(|_| {
            BackendError::Denied(
                "the token, the address or the namespace contains characters that are invalid in a request"
                    .to_owned(),
            )
        })?;

        let url = self.url(path);
        let response = self.transport.exchange(request).await;
        let response = response
            .map_err(|error| BackendError::Unavailable(format!("{url} cannot be reached: {error}")))?;
        match response.status {
            200 => serde_json::from_slice(response.body.expose())
                .map_err(|_| BackendError::Unavailable(format!("{url} returned invalid JSON"))),
            300..400 => {
                Err(BackendError::Unavailable(format!("{url} returned a redirect, which is not followed")))
            }
            400 if String::from_utf8_lossy(response.body.expose()).contains("to an HTTPS server") => {
                Err(BackendError::Unavailable(format!(
                    "{url} expects TLS, so its address must start with https://"
                )))
            }
            400 => {
                Err(BackendError::Invalid(format!("{url} rejected the request (400){}", cause(&response))))
            }
            403 if token.is_some() => Err(BackendError::Denied(format!("{url} rejected the token"))),
            403 => Err(BackendError::Denied(format!("{url} denied the request (403)"))),
            404 => Err(BackendError::NoSuchKey(format!("{url} does not exist"))),
            status => {
                Err(BackendError::Unavailable(format!("{url} returned status {status}{}", cause(&response))))
            }
        }
    }

    /// The URL of `path`, for messages.
    pub(super) fn url(&self, path: &str) -> String {
        redact_url(&format!("{}/v1/{path}", self.address))
    }
}

fn cause(response: &Answer) -> String {
    let body = String::from_utf8_lossy(response.body.expose());
    let known = CAUSES.iter().find(|(phrase, _)| body.contains(phrase));
    known.map(|(_, cause)| format!(": {cause}")).unwrap_or_default()
}
