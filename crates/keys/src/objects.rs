//! Requests for API objects as JSON, and access to their fields.

use coffer_runtime::api::{Api, ApiError, ObjectKey, Resource, percent_encode};
use coffer_types::codec::json;
use serde_json::Value as Json;

pub(crate) const NAMESPACE: &str = "kube-system";
/// The start of the name of the empty Secret that shows whether a server encrypts.
pub(crate) const ENCRYPTION_PROBE: &str = "coffer-encryption-probe-";
pub(crate) const FIELD_MANAGER: &str = "coffer-keys";

/// Creates an object; a namespaced one in `kube-system`.
pub(crate) async fn create(api: &Api, resource: &Resource, mut body: Json) -> Result<(), ApiError> {
    body["apiVersion"] = resource.api_version().into();
    body["kind"] = resource.kind.into();
    api.create::<Json>(resource, &ObjectKey::new(NAMESPACE, ""), "", &body, FIELD_MANAGER).await.map(drop)
}

/// Lists objects by label; namespaced ones in `kube-system`.
pub(crate) async fn list(api: &Api, resource: &Resource, selector: &str) -> Result<Vec<Json>, ApiError> {
    let mut path = resource.path(NAMESPACE, "", "") + "?labelSelector=";
    percent_encode(selector, &mut path);
    match api.request::<Json>(get_request(&path)?).await?.get_mut("items").map(Json::take) {
        Some(Json::Array(items)) => Ok(items),
        _ => Err(ApiError::unreachable(format!("the response is not a list of {}", resource.plural))),
    }
}

pub(crate) fn get_request(path: &str) -> Result<http::Request<Vec<u8>>, ApiError> {
    http::Request::get(path).body(Vec::new()).map_err(|error| ApiError::unreachable(error.to_string()))
}

/// Returns the string at a JSON pointer, or an empty one.
pub(crate) fn text<'a>(object: &'a Json, pointer: &str) -> &'a str {
    object.pointer(pointer).and_then(Json::as_str).unwrap_or_default()
}

/// Returns the value of an object's annotation, or an empty string.
pub(crate) fn annotation<'a>(object: &'a Json, name: &str) -> &'a str {
    object["metadata"]["annotations"][name].as_str().unwrap_or_default()
}

pub(crate) fn to_json(value: &coffer_types::Value) -> Json {
    let mut encoded = Vec::new();
    json::encode_untyped(value, &mut encoded);
    serde_json::from_slice(&encoded).unwrap_or_default()
}
