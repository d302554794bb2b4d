//! Serves documents that a client can cache by their `ETag`.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use coffer_types::Status;
use http::header::{ETAG, HeaderName, HeaderValue, IF_NONE_MATCH};
use http::{HeaderMap, Response, StatusCode};

use crate::body::Body;
use crate::handlers::call::Call;
use crate::{gzip, respond};

/// A document that is built once and sent many times. Its tag and its compressed form are computed at their first use.
pub(crate) struct Document {
    pub(crate) bytes: Bytes,
    tag: OnceLock<String>,
    compressed: OnceLock<Bytes>,
}

impl From<Vec<u8>> for Document {
    fn from(bytes: Vec<u8>) -> Self {
        Self { bytes: bytes.into_boxed_slice().into(), tag: OnceLock::new(), compressed: OnceLock::new() }
    }
}

impl Document {
    /// The [`etag`] of the content.
    pub(crate) fn tag(&self) -> &str {
        self.tag.get_or_init(|| etag(&self.bytes))
    }

    fn response(&self, content_type: &'static str, headers: &HeaderMap) -> Response<Body> {
        if self.bytes.len() <= respond::GZIP_THRESHOLD || !respond::accepts_gzip(headers) {
            return respond::raw(StatusCode::OK, content_type, self.bytes.clone());
        }
        let compressed = self.compressed.get_or_init(|| gzip::compress(&self.bytes).into());
        let mut response = respond::raw(StatusCode::OK, content_type, compressed.clone());
        respond::set_gzip_headers(response.headers_mut());
        response
    }
}

/// Returns the tag of a document as upstream computes it: its SHA-512 in upper-case hex, without quotes.
pub(crate) fn etag(bytes: &[u8]) -> String {
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA512, bytes);
    data_encoding::HEXUPPER.encode(digest.as_ref())
}

/// Responds with the document and the `ETag` `hash`, or with 304 if `If-None-Match` names that tag. A 304
/// does not build the document.
pub(crate) async fn tagged(
    call: &Call,
    hash: &str,
    document: impl Future<Output = Result<Arc<Document>, Status>>,
    content_type: &'static str,
) -> Result<Response<Body>, Status> {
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
        document.await?.response(content_type, &call.headers)
    };
    if let Ok(value) = HeaderValue::from_str(&quoted) {
        response.headers_mut().insert(ETAG, value);
    }
    Ok(response)
}

/// Returns the request's `Host` header, which discovery reports as the server's address. It defaults to `localhost`.
pub(crate) fn host(headers: &HeaderMap) -> String {
    const AUTHORITY: HeaderName = http::header::HOST;
    headers.get(AUTHORITY).and_then(|value| value.to_str().ok()).unwrap_or("localhost").to_owned()
}
