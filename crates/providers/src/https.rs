//! The outbound client of `coffer-http`, and request helpers for providers.

pub use coffer_http::{Answer, BODY_LIMIT, DEADLINE, Https, HttpsError, Tls};
use http::{HeaderValue, Request};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::contract::{ProviderError, config};

/// A header that holds a credential.
pub(crate) fn credential(parts: &[&[u8]]) -> Result<HeaderValue, ProviderError> {
    let mut value = HeaderValue::from_bytes(&parts.concat())
        .map_err(|_| ProviderError::Auth("the token is not a valid header".to_owned()))?;
    value.set_sensitive(true);
    Ok(value)
}

/// The request with `body` as JSON, or without one; `wrong` when a part of it is not valid.
pub(crate) fn with_json(
    request: http::request::Builder,
    body: Option<Vec<u8>>,
    wrong: &str,
) -> Result<Request<Vec<u8>>, ProviderError> {
    let request = match &body {
        Some(_) => request.header(http::header::CONTENT_TYPE, "application/json"),
        None => request,
    };
    request.body(body.unwrap_or_default()).map_err(|_| config(wrong))
}

/// Escapes one segment of a path or a value of a query: everything but unreserved characters.
pub(crate) fn escape(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}

/// Escapes a name as one path segment. Rejects the names that would address a different resource.
pub fn segment(name: &str) -> Result<String, ProviderError> {
    match name {
        "" | "." | ".." => Err(config(format!("invalid name {name:?}"))),
        _ => Ok(escape(name)),
    }
}
