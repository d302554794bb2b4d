//! Serves documents that a client can cache by their `ETag`.

use http::header::{ETAG, HeaderName, HeaderValue, IF_NONE_MATCH};
use http::{HeaderMap, Response, StatusCode};

use crate::body::Body;
use crate::handlers::call::Call;
use crate::respond;

/// Returns the tag of a document as upstream computes it: its SHA-512 in upper-case hex, without quotes.
pub(crate) fn etag(bytes: &[u8]) -> String {
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA512, bytes);
    data_encoding::HEXUPPER.encode(digest.as_ref())
}

/// Responds with the document and the `ETag` `hash`, or with 304 if `If-None-Match` names that tag.
pub(crate) fn tagged(call: &Call, hash: &str, bytes: Vec<u8>, content_type: &'static str) -> Response<Body> {
    let quoted = format!("\"{hash}\"");
    let is_cached = call
        .headers
        .get_all(IF_NONE_MATCH)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .any(|tag| tag.trim().trim_start_matches("W/") == quoted);

    let mut response = if is_cached {
        respond::raw(StatusCode::NOT_MODIFIED, content_type, "")
    } else {
        let mut parts = Response::new(());
        parts.headers_mut().insert(http::header::CONTENT_TYPE, HeaderValue::from_static(content_type));
        respond::compressed(parts, bytes, &call.headers)
    };
    if let Ok(value) = HeaderValue::from_str(&quoted) {
        response.headers_mut().insert(ETAG, value);
    }
    response
}

/// Returns the request's `Host` header, which discovery reports as the server's address. It defaults to `localhost`.
pub(crate) fn host(headers: &HeaderMap) -> String {
    const AUTHORITY: HeaderName = http::header::HOST;
    headers.get(AUTHORITY).and_then(|value| value.to_str().ok()).unwrap_or("localhost").to_owned()
}
