//! The validating and conversion webhooks, at ESO's paths. They read nothing but the request.
//!
//! | Path | Purpose |
//! |---|---|
//! | `/validate-external-secrets-io-v1-externalsecret` | checks policies, data sources, duplicate keys and template targets, and warns about mistakes in Coffer's annotations |
//! | `/validate-external-secrets-io-v1-secretstore` | checks the provider's settings, without connecting |
//! | `/validate-external-secrets-io-v1-clustersecretstore` | the same, and the namespace patterns |
//! | `/convert` | converts between v1beta1 and v1 |
//!
//! A request may have up to 7 MiB. The process is ready while `tls.crt`, `tls.key` and `ca.crt` in `--cert-dir` are
//! valid for `--dns-name`, and exits if they are not within two minutes of its start. Its pod has neither a token nor
//! the CA's private key.
//!
//! These are the differences from ESO's webhook:
//!
//! - A store whose provider Coffer does not implement is denied.
//! - An update that leaves an invalid `spec` unchanged is allowed with a warning, so that finalizers can be removed.
//! - The paths with `v1beta1` and `/convert` are served for configurations that older releases of ESO left behind.
//!   v1alpha1 is not converted.
//! - A certificate that expires within `--lookahead-interval` causes a warning. ESO's webhook exits.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use coffer_model::tree::{self, Tree};
use coffer_resolver::{Error, ErrorKind};
use coffer_runtime::metrics::{DECADES, Family, Registry};
use coffer_runtime::serve::{Handler, Reply, reply, status_reply};
use coffer_types::time::Clock;
use http::{Method, Request, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value as Json, json};

use crate::context::mistakes::MAX_MISTAKES;
use crate::validation::{Problem, admit_store, check_names};

/// The largest request body. It fits two objects of the API server's largest size, as in controller-runtime.
const BODY_LIMIT: usize = 7 * 1024 * 1024;
const KINDS: [&str; 3] = ["ExternalSecret", "SecretStore", "ClusterSecretStore"];
/// The versions whose objects have the same fields.
const VERSIONS: [&str; 2] = ["external-secrets.io/v1", "external-secrets.io/v1beta1"];

/// Responds to AdmissionReviews and ConversionReviews.
pub struct Webhook {
    requests: Arc<Family>,
    in_flight: Arc<Family>,
    latency: Arc<Family>,
    clock: Option<Arc<dyn Clock>>,
}

impl Webhook {
    /// Creates the handler and registers its metrics.
    pub fn new(metrics: &Registry) -> Self {
        let webhook = Self {
            requests: metrics.counter(
                "controller_runtime_webhook_requests_total",
                "Webhook requests by path and HTTP status code.",
                &["webhook", "code"],
            ),
            in_flight: metrics.gauge(
                "controller_runtime_webhook_requests_in_flight",
                "Webhook requests that are being evaluated.",
                &["webhook"],
            ),
            latency: metrics.histogram(
                "controller_runtime_webhook_latency_seconds",
                "Time to evaluate a webhook request.",
                &["webhook"],
                DECADES,
            ),
            clock: None,
        };
        // An error rate needs both series from the start.
        for kind in KINDS {
            let path = format!("/validate-external-secrets-io-v1-{}", kind.to_lowercase());
            webhook.in_flight.set(&[&path], 0.0);
            for code in ["200", "500"] {
                webhook.requests.add(&[&path, code], 0.0);
            }
        }
        webhook
    }

    /// Also measures the latency of requests.
    #[must_use]
    pub fn with_clock(self, clock: Arc<dyn Clock>) -> Self {
        Self { clock: Some(clock), ..self }
    }
}

#[async_trait]
impl Handler for Webhook {
    async fn handle(&self, request: Request<Bytes>) -> Reply {
        let path = request.uri().path();
        let kind = validated_kind(path);
        if kind.is_none() && path != "/convert" {
            return status_reply(StatusCode::NOT_FOUND);
        }

        let started = self.clock.as_ref().map(|clock| (clock, clock.monotonic()));
        self.in_flight.add(&[path], 1.0);
        let response = match kind {
            Some(kind) => review(&request, "AdmissionReview", |request| admit(kind, request).into()),
            None => review(&request, "ConversionReview", convert),
        };
        self.in_flight.add(&[path], -1.0);
        if let Some((clock, started)) = started {
            self.latency.observe(&[path], clock.monotonic().saturating_sub(started).as_secs_f64());
        }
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

/// An AdmissionReview or a ConversionReview. Each object in it is decoded alone, so that none can fail the whole
/// review.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Review<'a> {
    api_version: Option<String>,
    kind: String,
    #[serde(borrow)]
    request: ReviewRequest<'a>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ReviewRequest<'a> {
    uid: Option<String>,
    operation: String,
    object: Tree,
    old_object: Tree,
    #[serde(rename = "desiredAPIVersion")]
    desired_api_version: String,
    #[serde(borrow)]
    objects: Option<Vec<&'a RawValue>>,
}

/// The fields of a response. Converted objects stay undecoded.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ReviewResponse {
    #[serde(flatten)]
    fields: Json,
    #[serde(skip_serializing_if = "Option::is_none")]
    converted_objects: Option<Vec<Box<RawValue>>>,
}

impl From<Json> for ReviewResponse {
    fn from(fields: Json) -> Self {
        Self { fields, converted_objects: None }
    }
}

/// Decodes a review of `kind`, lets `decide` respond to its request, and returns that in a review of the same
/// version.
fn review(
    request: &Request<Bytes>,
    kind: &str,
    decide: impl Fn(ReviewRequest<'_>) -> ReviewResponse,
) -> Reply {
    if request.method() != Method::POST {
        return status_reply(StatusCode::METHOD_NOT_ALLOWED);
    }
    let review = serde_json::from_slice::<Review<'_>>(request.body()).ok();
    let Some(Review { api_version, request, .. }) = review.filter(|review| review.kind == kind) else {
        return reply(
            StatusCode::BAD_REQUEST,
            "text/plain",
            format!("expected JSON of kind {kind} with a request\n"),
        );
    };

    let uid = json!(request.uid);
    let mut decision = decide(request);
    decision.fields["uid"] = uid;
    let Ok(response) = serde_json::to_string(&decision) else {
        return status_reply(StatusCode::INTERNAL_SERVER_ERROR);
    };
    let review = format!(r#"{{"apiVersion":{},"kind":"{kind}","response":{response}}}"#, json!(api_version));
    reply(StatusCode::OK, "application/json", review)
}

/// Validates the object of an admission request, and returns the fields of the response.
fn admit(kind: &str, request: ReviewRequest<'_>) -> Json {
    let object = &request.object.into_marked();
    let result = match kind {
        _ if request.operation == "DELETE" => Ok(Vec::new()),
        _ if object["kind"] != kind => Err(invalid(format!("the object is not of kind {kind}"))),
        _ if let Err(problem) = tree::check(object) => Err(invalid(problem)),
        "ExternalSecret" => {
            coffer_model::eso::validate_external_secret(object).map(|()| Vec::new()).map_err(invalid)
        }
        _ => admit_store(object, kind == "ClusterSecretStore"),
    };
    // A stored object that is invalid here must still be able to lose its finalizers.
    let same_spec = request.operation == "UPDATE"
        && object.is_object()
        && (request.old_object.json["spec"] == object["spec"]
            || request.old_object.problem.is_some() && tree::check(object).is_err());

    let mut warnings = match result {
        Ok(warnings) => warnings,
        Err(error) if same_spec => error.to_string().lines().map(str::to_owned).collect(),
        Err(error) => {
            let message = error.to_string();
            return json!({"allowed": false, "status": {"code": 403, "reason": "Forbidden", "message": message}});
        }
    };
    // The External Secrets Operator accepts any annotation, so even one that stops the refreshes is only a warning.
    warnings.extend(check_names(object).iter().take(MAX_MISTAKES).map(Problem::to_string));
    json!({"allowed": true, "status": {"code": 200}, "warnings": warnings})
}

fn invalid(message: impl Into<String>) -> Error {
    Error::new(ErrorKind::InvalidSpec, message)
}

/// Converts objects between the [`VERSIONS`], which changes only their `apiVersion`.
fn convert(request: ReviewRequest<'_>) -> ReviewResponse {
    let desired = request.desired_api_version.as_str();
    let convert_one = |object: &RawValue| -> Result<Box<RawValue>, Error> {
        let mut members: BTreeMap<String, &RawValue> = serde_json::from_str(object.get()).unwrap_or_default();
        let version = members.get("apiVersion").map_or("null", |version| version.get());
        let failure = || invalid(format!("cannot convert {version} to {desired:?}"));
        let from = serde_json::from_str::<String>(version).unwrap_or_default();
        if !VERSIONS.contains(&from.as_str()) || !VERSIONS.contains(&desired) {
            return Err(failure());
        }
        let new = to_raw_value(desired).map_err(|_| failure())?;
        members.insert("apiVersion".to_owned(), &new);
        to_raw_value(&members).map_err(|_| failure())
    };
    match request.objects.iter().flatten().copied().map(convert_one).collect::<Result<Vec<_>, _>>() {
        Ok(objects) => ReviewResponse {
            fields: json!({"result": {"status": "Success"}}),
            converted_objects: Some(objects),
        },
        Err(error) => json!({"result": {"status": "Failure", "message": error.to_string()}}).into(),
    }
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
            assert_eq!(
                admit("SecretStore", ReviewRequest::deserialize(&request).unwrap())["allowed"],
                allowed,
                "{request}"
            );
        }
    }

    #[test]
    fn other_versions_are_not_converted() {
        for object in [json!({"apiVersion": "external-secrets.io/v1alpha1"}), json!(1)] {
            let request = json!({"desiredAPIVersion": VERSIONS[0], "objects": [object]}).to_string();
            assert_eq!(
                convert(serde_json::from_str(&request).unwrap()).fields["result"]["status"],
                "Failure"
            );
        }
    }

    #[test]
    fn a_deep_object_is_denied_but_can_be_released_and_converted() {
        let deep = "[".repeat(10_000) + &"]".repeat(10_000);
        let object = format!(r#"{{"apiVersion":"{}","kind":"SecretStore","spec":{deep}}}"#, VERSIONS[1]);
        for (operation, old, allowed) in
            [("CREATE", "null", false), ("UPDATE", "{}", false), ("UPDATE", &object, true)]
        {
            let request = format!(r#"{{"operation":"{operation}","object":{object},"oldObject":{old}}}"#);
            let response = admit("SecretStore", serde_json::from_str(&request).unwrap());
            assert_eq!(response["allowed"], allowed);
            assert!(response.to_string().contains("limit of 100 levels"), "{response}");
        }
        let request = format!(r#"{{"desiredAPIVersion":"{}","objects":[{object}]}}"#, VERSIONS[0]);
        let response = serde_json::to_string(&convert(serde_json::from_str(&request).unwrap())).unwrap();
        assert!(response.contains(&object.replace("v1beta1", "v1")));
    }
}
