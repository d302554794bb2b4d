//! The validating and conversion webhooks, at ESO's paths. They read nothing but the request.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use coffer_providers::contract::Scope;
use coffer_providers::registry;
use coffer_runtime::metrics::{Family, Registry};
use coffer_runtime::serve::{Handler, Reply, reply, status_reply};
use http::{Method, Request, StatusCode};
use serde_json::{Value as Json, json};

use crate::store::spec::Store;

/// Room for two objects of the API server's largest size, as in controller-runtime.
const BODY_LIMIT: usize = 7 * 1024 * 1024;
const KINDS: [&str; 3] = ["ExternalSecret", "SecretStore", "ClusterSecretStore"];
/// The versions whose objects have the same fields.
const VERSIONS: [&str; 2] = ["external-secrets.io/v1", "external-secrets.io/v1beta1"];

/// Responds to AdmissionReviews and ConversionReviews.
pub struct Webhook {
    requests: Arc<Family>,
}

impl Webhook {
    /// Creates the handler and registers its metric.
    pub fn new(metrics: &Registry) -> Self {
        let help = "Webhook requests by path and HTTP status code.";
        Self {
            requests: metrics.counter(
                "controller_runtime_webhook_requests_total",
                help,
                &["webhook", "code"],
            ),
        }
    }
}

#[async_trait]
impl Handler for Webhook {
    async fn handle(&self, request: Request<Bytes>) -> Reply {
        let path = request.uri().path();
        let response = match validated_kind(path) {
            Some(kind) => review(&request, "AdmissionReview", |request| admit(kind, request)),
            None if path == "/convert" => review(&request, "ConversionReview", convert),
            None => return status_reply(StatusCode::NOT_FOUND),
        };
        self.requests.increment(&[path, response.status().as_str()]);
        response
    }

    fn body_limit(&self) -> usize {
        BODY_LIMIT
    }
}

fn validated_kind(path: &str) -> Option<&'static str> {
    let (version, name) = path.strip_prefix("/validate-external-secrets-io-")?.split_once('-')?;
    KINDS.into_iter().find(|kind| matches!(version, "v1" | "v1beta1") && kind.to_lowercase() == name)
}

/// Unwraps a review, and wraps the decision in one of the same version.
fn review(request: &Request<Bytes>, kind: &str, decide: impl Fn(&Json) -> Json) -> Reply {
    if request.method() != Method::POST {
        return status_reply(StatusCode::METHOD_NOT_ALLOWED);
    }
    let review: Json = serde_json::from_slice(request.body()).unwrap_or_default();
    if review["kind"] != kind || !review["request"].is_object() {
        return reply(
            StatusCode::BAD_REQUEST,
            "text/plain",
            format!("expected JSON of kind {kind} with a request\n"),
        );
    }
    let mut response = decide(&review["request"]);
    response["uid"] = review["request"]["uid"].clone();
    let review = json!({"apiVersion": review["apiVersion"], "kind": kind, "response": response});
    reply(StatusCode::OK, "application/json", review.to_string())
}

fn admit(kind: &str, request: &Json) -> Json {
    let object = &request["object"];
    let result = match kind {
        _ if request["operation"] == "DELETE" => Ok(Vec::new()),
        _ if object["kind"] != kind => Err(format!("the object is not of kind {kind}")),
        "ExternalSecret" => crate::validate_external_secret(object).map(|()| Vec::new()),
        _ => validate_store(object, kind == "ClusterSecretStore"),
    };
    // A stored object that is invalid here must still be able to lose its finalizers.
    let same_spec = request["operation"] == "UPDATE"
        && object.is_object()
        && request["oldObject"]["spec"] == object["spec"];
    let warnings = match result {
        Ok(warnings) => warnings,
        Err(message) if same_spec => message.lines().map(str::to_owned).collect(),
        Err(message) => {
            return json!({"allowed": false, "status": {"code": 403, "reason": "Forbidden", "message": message}});
        }
    };
    json!({"allowed": true, "status": {"code": 200}, "warnings": warnings})
}

/// Returns the warnings about a valid store.
fn validate_store(object: &Json, cluster: bool) -> Result<Vec<String>, String> {
    let store = Store::parse(object, cluster).ok_or("the store has no name")?;
    store.check_conditions()?;
    store.refresh_interval?;
    let (key, spec) = store.provider?;
    let scope = Scope { cluster, store: store.key.name, namespace: store.key.namespace };
    registry::store(&key)
        .ok_or_else(|| {
            format!("failed to find registered store backend for type: {key}, name: {}", scope.store)
        })?
        .check(&spec, &scope)
        .map_err(|error| error.to_string())
}

fn convert(request: &Json) -> Json {
    let known = |version: &Json| VERSIONS.iter().any(|known| version == known);
    let desired = &request["desiredAPIVersion"];
    let mut objects = request["objects"].as_array().cloned().unwrap_or_default();
    for object in &mut objects {
        let version = &object.get("apiVersion").cloned().unwrap_or_default();
        if !known(version) || !known(desired) {
            return json!({"result": {"status": "Failure", "message": format!("cannot convert {version} to {desired}")}});
        }
        object["apiVersion"] = desired.clone();
    }
    json!({"result": {"status": "Success"}, "convertedObjects": objects})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn malformed_requests_are_rejected() {
        const PATH: &str = "/validate-external-secrets-io-v1-secretstore";
        let webhook = Webhook::new(&Registry::default());
        for (method, path, body, status) in [
            ("GET", PATH, String::new(), 405),
            ("POST", PATH, "[".repeat(100_000), 400),
            ("POST", PATH, r#"{"kind": "AdmissionReview", "request": 1}"#.to_owned(), 400),
            ("POST", "/convert", r#"{"kind": "AdmissionReview", "request": {}}"#.to_owned(), 400),
            ("POST", "/validate-external-secrets-io-v2-secretstore", String::new(), 404),
        ] {
            let request = Request::builder().method(method).uri(path).body(body.into()).unwrap();
            assert_eq!(webhook.handle(request).await.status(), status, "{method} {path}");
        }
    }

    #[test]
    fn an_invalid_object_can_be_released_but_not_created_or_changed() {
        let store = |provider: &str| json!({"kind": "SecretStore", "metadata": {"name": "s"}, "spec": {"provider": {provider: {}}}});
        for (operation, object, allowed) in [
            ("CREATE", store("unknown"), false),
            ("CREATE", Json::Null, false),
            ("UPDATE", store("other"), false),
            ("UPDATE", store("unknown"), true),
            ("DELETE", Json::Null, true),
        ] {
            let request = json!({"operation": operation, "object": object, "oldObject": store("unknown")});
            assert_eq!(admit("SecretStore", &request)["allowed"], allowed, "{request}");
        }
    }

    #[test]
    fn other_versions_are_not_converted() {
        for object in [json!({"apiVersion": "external-secrets.io/v1alpha1"}), json!(1)] {
            let response = convert(&json!({"desiredAPIVersion": VERSIONS[0], "objects": [object]}));
            assert_eq!(response["result"]["status"], "Failure");
        }
    }
}
