//! Reading responses without quoting secrets.

use coffer_http::Answer;
use coffer_types::SecretBytes;
use http::{HeaderMap, StatusCode};
use serde::Deserialize;
use serde_json::Value as Json;

use super::Request;
use crate::contract::{ProviderError, Result};

/// The most characters of a server's message that an error repeats.
const MESSAGE_LIMIT: usize = 512;
/// The shortest credential or request value that is removed from a server's error message. Shorter ones would match
/// parts of ordinary words.
const MIN_REDACTED_LENGTH: usize = 4;
/// Bounds the work of removing a request's values from a server's error message: their number times its length. A
/// message that needs more is left out.
const REDACTION_LIMIT: usize = 64 << 20;

/// A response with any status.
pub struct Response {
    /// The HTTP status code.
    pub status: u16,
    /// The response's headers.
    pub headers: HeaderMap,
    /// The complete body.
    pub body: SecretBytes,
    request: Request,
    /// How many bytes of the reconcile's memory limit the response takes while it is held, decoded or not.
    pub(crate) room: usize,
}

impl Response {
    pub(super) fn new(Answer { status, headers, body }: Answer, request: Request, room: usize) -> Self {
        Self { status, headers, body, request, room }
    }

    /// Whether the status is 2xx.
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// The response if its status is 2xx, otherwise its error.
    pub fn success(self) -> Result<Self> {
        if self.is_success() { Ok(self) } else { Err(self.error("")) }
    }

    /// A header, if it is present and ASCII.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Parses the body, whatever the status. The error does not quote it.
    pub fn json<'a, T: Deserialize<'a>>(&'a self) -> Result<T> {
        serde_json::from_slice(self.body.expose()).map_err(|_| self.malformed())
    }

    /// The error for a body that is not what the service sends.
    pub fn malformed(&self) -> ProviderError {
        ProviderError::retryable(format!(
            "{}: unexpected response body (status {})",
            self.describe(),
            self.status
        ))
    }

    /// The error for a failed request; never [`FailureKind::NotFound`](crate::contract::FailureKind::NotFound). `message` is the message field of
    /// the service's error format, or "". Never pass the whole body.
    pub fn error(&self, message: &str) -> ProviderError {
        let status =
            StatusCode::from_u16(self.status).map_or(self.status.to_string(), |code| code.to_string());
        let separator = if message.is_empty() { "" } else { ": " };
        let text = format!("{}: {status}{separator}{}", self.describe(), self.redact(message));
        ProviderError::from_status(self.status, text)
    }

    /// The request's method and URL, without credentials or query.
    pub fn describe(&self) -> String {
        self.request.describe()
    }

    /// Shortens a server's message and removes the credentials and body values that the request carried.
    pub fn redact(&self, message: &str) -> String {
        let mut values = sent_values(&self.request);
        values.retain(|value| value.len() >= MIN_REDACTED_LENGTH);
        if REDACTION_LIMIT < values.len().saturating_mul(message.len()) {
            return "[redacted]".to_owned();
        }
        values.sort_by_key(|value| std::cmp::Reverse(value.len()));
        let redacted =
            values.iter().fold(message.to_owned(), |text, value| text.replace(value, "[redacted]"));
        redacted.chars().take(MESSAGE_LIMIT).collect()
    }
}

fn sent_values(request: &Request) -> Vec<String> {
    let body = request.body.expose();
    let mut values = vec![String::from_utf8_lossy(body).into_owned()];
    match serde_json::from_slice(body) {
        Ok(json) => collect_strings(json, &mut values),
        Err(_) => values.extend(form_urlencoded::parse(body).map(|(_, value)| value.into_owned())),
    }
    for (name, value) in &request.headers {
        if value.is_sensitive() || name == http::header::AUTHORIZATION {
            values.extend(String::from_utf8_lossy(value.as_bytes()).split(' ').map(str::to_owned));
        }
    }
    values
}

fn collect_strings(json: Json, values: &mut Vec<String>) {
    match json {
        Json::String(text) => values.extend([text.escape_debug().to_string(), text]),
        Json::Array(items) => items.into_iter().for_each(|item| collect_strings(item, values)),
        Json::Object(fields) => fields.into_iter().for_each(|(_, field)| collect_strings(field, values)),
        _ => {}
    }
}
