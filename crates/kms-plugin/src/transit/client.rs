//! Single requests to OpenBao or Vault, and the meaning of their responses.

use std::sync::Arc;

use coffer_http::{Answer, Transport, redact_url};
use coffer_runtime::reload::Reloading;
use coffer_types::SecretBytes;
use http::header::LOCATION;
use http::{Method, Request};
use serde_json::Value;

use crate::backend::BackendError;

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
    pub(super) transport: Reloading<Arc<dyn Transport>>,
    pub(super) address: String,
    pub(super) namespace: Option<String>,
}

impl Client {
    /// Sends a POST, or a GET if there is no body.
    ///
    /// A standby server that does not forward requests redirects them to the active one. As in Vault's own client, one
    /// redirect is followed, unless it leads from HTTPS to HTTP.
    pub(super) async fn call(
        &self,
        token: Option<&SecretBytes>,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, BackendError> {
        let mut url = format!("{}/v1/{path}", self.address);
        let mut response = self.send(token, &url, body).await?;
        if let Some(location) = redirect(&url, &response) {
            response = self.send(token, &location, body).await?;
            url = location;
        }
        interpret(&redact_url(&url), token, &response)
    }

    /// Returns the URL of `path` without credentials, for messages.
    pub(super) fn url(&self, path: &str) -> String {
        redact_url(&format!("{}/v1/{path}", self.address))
    }

    async fn send(
        &self,
        token: Option<&SecretBytes>,
        url: &str,
        body: Option<&Value>,
    ) -> Result<Answer, BackendError> {
        let mut request = Request::builder()
            .method(if body.is_some() { Method::POST } else { Method::GET })
            .uri(url)
            .header("Content-Type", "application/json")
            .header("X-Vault-Request", "true");
        if let Some(token) = token {
            request = request.header("X-Vault-Token", token.expose());
        }
        if let Some(namespace) = &self.namespace {
            request = request.header("X-Vault-Namespace", namespace.as_bytes());
        }
        let body = body.map(|body| body.to_string().into_bytes()).unwrap_or_default();
        let request = request.body(body).map_err(|_| {
            BackendError::Denied(
                "the token, the address or the namespace contains characters that are invalid in a request"
                    .to_owned(),
            )
        })?;

        let response = self.transport.current().exchange(request).await;
        response.map_err(|error| {
            BackendError::Unavailable(format!("{} cannot be reached: {error}", redact_url(url)))
        })
    }
}

/// The URL to which `response` redirects a request for `url`, if it may be followed.
fn redirect(url: &str, response: &Answer) -> Option<String> {
    let location = response.headers.get(LOCATION)?.to_str().ok()?;
    let keeps_tls =
        location.starts_with("https://") || (location.starts_with("http://") && url.starts_with("http://"));
    (matches!(response.status, 301 | 302 | 307 | 308) && keeps_tls).then(|| location.to_owned())
}

/// Returns the JSON of a successful response, or the error that the response stands for.
fn interpret(url: &str, token: Option<&SecretBytes>, response: &Answer) -> Result<Value, BackendError> {
    match response.status {
        200 => serde_json::from_slice(response.body.expose())
            .map_err(|_| BackendError::Unavailable(format!("{url} returned invalid JSON"))),
        300..400 => Err(BackendError::Unavailable(format!(
            "{url} returned a redirect that is not followed; only one is, to a full URL, and none from HTTPS to HTTP"
        ))),
        400 if String::from_utf8_lossy(response.body.expose()).contains("to an HTTPS server") => Err(
            BackendError::Unavailable(format!("{url} expects TLS, so its address must start with https://")),
        ),
        400 => Err(BackendError::Invalid(format!("{url} rejected the request (400){}", cause(response)))),
        403 if token.is_some() => Err(BackendError::Denied(format!("{url} rejected the token"))),
        403 => Err(BackendError::Denied(format!("{url} denied the request (403)"))),
        404 if is_from_the_server(response) => Err(BackendError::NoSuchKey(format!("{url} does not exist"))),
        404 => {
            Err(BackendError::Unavailable(format!("{url} returned a 404 that is not from OpenBao or Vault")))
        }
        status => {
            Err(BackendError::Unavailable(format!("{url} returned status {status}{}", cause(response))))
        }
    }
}

/// Whether an error has the server's format. A proxy's 404 says nothing about the key.
fn is_from_the_server(response: &Answer) -> bool {
    let body: Value = serde_json::from_slice(response.body.expose()).unwrap_or_default();
    body["errors"].as_array().is_some_and(|errors| errors.iter().all(Value::is_string))
}

/// Returns `: CAUSE` if the response contains one of the known phrases, and an empty string otherwise.
fn cause(response: &Answer) -> String {
    let body = String::from_utf8_lossy(response.body.expose());
    let known = CAUSES.iter().find(|(phrase, _)| body.contains(phrase));
    known.map(|(_, cause)| format!(": {cause}")).unwrap_or_default()
}
