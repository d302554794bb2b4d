//! The bodies of responses and watch events.

use std::borrow::Cow;
use std::convert::Infallible;

use bytes::Bytes;
use http::StatusCode;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use serde_json::{Value as Json, json};

pub(super) type Response = http::Response<UnsyncBoxBody<Bytes, Infallible>>;

pub(super) fn text(code: u16, text: String) -> Response {
    let mut response = Response::new(Full::new(Bytes::from(text)).boxed_unsync());
    *response.status_mut() = StatusCode::from_u16(code).expect("a status code");
    response
}

pub(super) fn success(object: &Json) -> Response {
    text(200, object.to_string())
}

/// A Status with the reason that kube-apiserver usually gives for `code`.
pub(super) fn failure(code: u16, message: &str) -> Response {
    let reason = match code {
        403 => "Forbidden",
        404 => "NotFound",
        405 => "MethodNotAllowed",
        409 => "Conflict",
        410 => "Expired",
        422 => "Invalid",
        429 => "TooManyRequests",
        504 => "Timeout",
        _ => "InternalError",
    };
    failure_with_reason(code, reason, message)
}

pub(super) fn failure_with_reason(code: u16, reason: &str, message: &str) -> Response {
    let status = json!({
        "kind": "Status", "apiVersion": "v1", "status": "Failure",
        "reason": reason, "message": message, "code": code, "metadata": {},
    });
    text(code, status.to_string())
}

pub(super) fn not_found() -> Response {
    failure(404, "not found")
}

/// An object, or its PartialObjectMetadata.
pub(super) fn shown(object: &Json, metadata_only: bool) -> Cow<'_, Json> {
    if !metadata_only {
        return Cow::Borrowed(object);
    }
    let mut partial = json!({"kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1"});
    partial["metadata"] = object["metadata"].clone();
    Cow::Owned(partial)
}

/// Formats one watch event. The type precedes the object, as in the events of kube-apiserver.
pub(super) fn event(kind: &str, object: &Json) -> Bytes {
    format!("{{\"type\":\"{kind}\",\"object\":{object}}}\n").into()
}
