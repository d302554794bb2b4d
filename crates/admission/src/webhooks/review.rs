//! Encodes the AdmissionReview that is sent to a webhook, and parses the one that it returns.
//!
//! Errors have upstream's wording, and quote nothing from an object or a patch.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use coffer_auth::ports::Admission;
use coffer_types::codec::{json, yaml};
use coffer_types::go::quote::go_quote as quote;
use coffer_types::meta::{Meta as _, split_api_version};
use coffer_types::status::{Cause, Details};
use coffer_types::{SecretBytes, Status, Value};

use super::Phase;
use crate::request::admission_request;
use crate::rule::Invocation;
use crate::webhook::{Pieces, ReviewVersion};

const KIND: &str = "AdmissionReview";
/// The only `patchType` that Kubernetes defines.
pub(super) const JSON_PATCH: &str = "JSONPatch";

fn api_version_of(version: ReviewVersion) -> &'static str {
    match version {
        ReviewVersion::V1 => "admission.k8s.io/v1",
        ReviewVersion::V1Beta1 => "admission.k8s.io/v1beta1",
    }
}

/// An object in JSON. Clones share the bytes, so that it is encoded once for all webhooks that receive the same kind.
#[derive(Clone)]
pub(super) struct Encoded(Bytes);

impl Encoded {
    /// Wraps an encoded object. It may be a Secret, so the bytes are wiped when the last clone is dropped.
    pub(super) fn new(bytes: Vec<u8>) -> Self {
        Self(Bytes::from_owner(SecretBytes::new(bytes)))
    }

    /// Returns the encoding of an absent object, such as the `oldObject` of a creation.
    pub(super) fn null() -> Self {
        Self(Bytes::from_static(b"null"))
    }
}

/// The `object` and `oldObject` of an AdmissionReview.
#[derive(Clone)]
pub(super) struct EncodedObjects {
    pub(super) object: Encoded,
    pub(super) old: Encoded,
}

/// Builds the body of a call. The encoded objects become part of it without being copied.
pub(super) fn encode_request(
    version: ReviewVersion,
    uid: &str,
    invocation: &Invocation,
    admission: &Admission<'_>,
    objects: EncodedObjects,
) -> Pieces {
    let mut request = admission_request(invocation, admission);
    request.set(&["uid"], uid);
    let mut encoded = Vec::with_capacity(1024);
    json::encode_untyped(&request, &mut encoded);
    // The request's closing brace is removed, so that the two objects can follow as its last members.
    encoded.pop();

    let mut head = format!(r#"{{"kind":"{KIND}","apiVersion":"{}","request":"#, api_version_of(version));
    head.push_str(&String::from_utf8_lossy(&encoded));
    head.push_str(r#","object":"#);

    let mut body = Pieces::from(head.into_bytes());
    body.push(objects.object.0);
    body.push(Bytes::from_static(br#","oldObject":"#));
    body.push(objects.old.0);
    body.push(Bytes::from_static(b"}}"));
    body
}

/// The `response` of the AdmissionReview that a webhook has returned.
#[derive(Debug)]
pub(super) struct Response {
    uid: String,
    pub(super) allowed: bool,
    /// A JSON patch, already decoded from base64. It is empty if the webhook returned none.
    pub(super) patch: Vec<u8>,
    pub(super) patch_type: Option<String>,
    /// The Status object with which the webhook explains a denial.
    pub(super) status: Option<Value>,
    pub(super) warnings: Vec<String>,
    /// The annotations that the webhook adds to the audit event: a map of strings, or null.
    pub(super) audit_annotations: Value,
}

/// The reason why the body that a webhook has returned cannot be used.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ResponseError {
    /// The body is not an AdmissionReview of the expected version, or a field has the wrong type.
    Undecodable(String),
    /// The review was decoded but breaks a rule, for example by having the wrong UID.
    Invalid(String),
}

/// Parses and validates the body that a webhook has returned for the request with this `uid`.
pub(super) fn parse_response(
    version: ReviewVersion,
    phase: Phase,
    uid: &str,
    body: &[u8],
) -> Result<Response, ResponseError> {
    let review = decode(body).map_err(ResponseError::Undecodable)?;
    check_type(version, &review).map_err(ResponseError::Undecodable)?;
    let Some(response) = review.present("response") else {
        return Err(ResponseError::Invalid("webhook response was absent".to_owned()));
    };
    let mut response = Response::of(response).map_err(ResponseError::Undecodable)?;

    match version {
        ReviewVersion::V1 => {
            check_identity(&review, &response, uid).map_err(ResponseError::Invalid)?;
            response.check_patch(phase).map_err(|message| ResponseError::Invalid(message.to_owned()))?;
        }
        // This version has no such checks. A validating webhook's patch is ignored, and any other is a JSON patch.
        ReviewVersion::V1Beta1 => {
            if phase == Phase::Validating {
                response.patch.clear();
            }
            response.patch_type = (!response.patch.is_empty()).then(|| JSON_PATCH.to_owned());
        }
    }
    Ok(response)
}

/// Decodes a body as JSON or, as upstream also allows, as YAML.
fn decode(body: &[u8]) -> Result<Value, String> {
    let is_json = body.iter().find(|byte| !byte.is_ascii_whitespace()) == Some(&b'{');
    let decoded = if is_json {
        json::peek_type(body).map_err(|error| error.0)?;
        json::decode_untyped(body)
    } else {
        yaml::decode_untyped(body)
    };

    let review = decoded.map_err(|error| error.0)?.object;
    if review.as_object().is_none() && !review.is_null() {
        let cause = format!(
            "json: cannot unmarshal {} into Go value of type struct {{ APIVersion string \"json:\\\"apiVersion,omitempty\\\"\"; Kind string \"json:\\\"kind,omitempty\\\"\" }}",
            review.json_kind()
        );
        return Err(format!("couldn't get version/kind; json parse error: {cause}"));
    }
    Ok(review)
}

/// Rejects a body that declares another kind or version. As in upstream's decoder, an omitted one is the expected one.
fn check_type(version: ReviewVersion, review: &Value) -> Result<(), String> {
    let expected = api_version_of(version);
    let api_version = if review.api_version().is_empty() { expected } else { review.api_version() };
    let kind = if review.kind().is_empty() { KIND } else { review.kind() };
    if kind == KIND && api_version == expected {
        return Ok(());
    }

    let known_versions = [ReviewVersion::V1, ReviewVersion::V1Beta1].map(api_version_of);
    if kind == KIND && known_versions.contains(&api_version) {
        let (_, from) = split_api_version(api_version);
        let (_, to) = split_api_version(expected);
        return Err(format!("converting ({from}.{KIND}) to ({to}.{KIND}): unknown conversion"));
    }
    Err(format!(
        "no kind {} is registered for version {} in scheme \"pkg/runtime/scheme.go:111\"",
        quote(kind),
        quote(api_version)
    ))
}

/// Checks that a `v1` review repeats the UID of the request, and states its kind and version explicitly.
fn check_identity(review: &Value, response: &Response, uid: &str) -> Result<(), String> {
    if response.uid != uid {
        return Err(format!("expected response.uid={}, got {}", quote(uid), quote(&response.uid)));
    }

    let (group, version) = split_api_version(review.api_version());
    let found = format!("{group}/{version}, Kind={}", review.kind());
    let expected = format!("{}, Kind={KIND}", api_version_of(ReviewVersion::V1));
    if found != expected {
        return Err(format!("expected webhook response of {expected}, got {found}"));
    }
    Ok(())
}

impl Response {
    /// Reads the fields of a `response`. One of the wrong type is reported as Go's JSON decoder would report it.
    fn of(response: &Value) -> Result<Self, String> {
        if response.as_object().is_none() {
            return Err(format!(
                "json: cannot unmarshal {} into Go struct field AdmissionReview.response of type v1.AdmissionResponse",
                response.json_kind()
            ));
        }

        let allowed = match response.present("allowed") {
            None => false,
            Some(Value::Bool(allowed)) => *allowed,
            Some(other) => return Err(type_error(other, "allowed", "bool")),
        };
        let warnings = read_warnings(response)?;
        let audit_annotations = read_audit_annotations(response)?;
        let status = match response.present("status") {
            Some(other) if other.as_object().is_none() => {
                return Err(type_error(other, "status", "v1.Status"));
            }
            status => status.cloned(),
        };
        let patch = read_patch(response)?;
        let uid = read_string(response, "uid", "types.UID")?.unwrap_or_default();
        let patch_type = read_string(response, "patchType", "v1.PatchType")?;

        Ok(Self { uid, allowed, patch, patch_type, status, warnings, audit_annotations })
    }

    /// Checks that a mutating webhook returns `patch` and `patchType` together, and a validating one returns neither.
    fn check_patch(&self, phase: Phase) -> Result<(), &'static str> {
        let has_patch = !self.patch.is_empty();
        match (phase, has_patch, self.patch_type.as_deref()) {
            (Phase::Mutating, true, None) => {
                Err("webhook returned response.patch but not response.patchType")
            }
            (Phase::Mutating, false, Some(_)) => {
                Err("webhook returned response.patchType but not response.patch")
            }
            (Phase::Mutating, true, Some("")) => Err("webhook returned invalid response.patchType of \"\""),
            (Phase::Validating, true, _) => Err("validating webhook may not return response.patch"),
            (Phase::Validating, false, Some(_)) => {
                Err("validating webhook may not return response.patchType")
            }
            (Phase::Mutating, true, Some(_)) | (_, false, None) => Ok(()),
        }
    }
}

fn read_string(response: &Value, field: &str, go_type: &str) -> Result<Option<String>, String> {
    match response.present(field) {
        None => Ok(None),
        Some(Value::String(string)) => Ok(Some(string.clone())),
        Some(other) => Err(type_error(other, field, go_type)),
    }
}

fn read_warnings(response: &Value) -> Result<Vec<String>, String> {
    let read_item = |item: &Value| match item {
        Value::String(warning) => Ok(warning.clone()),
        Value::Null => Ok(String::new()),
        other => Err(type_error(other, "warnings", "string")),
    };

    match response.present("warnings") {
        None => Ok(Vec::new()),
        Some(Value::Array(items)) => items.iter().map(read_item).collect(),
        Some(other) => Err(type_error(other, "warnings", "[]string")),
    }
}

fn read_audit_annotations(response: &Value) -> Result<Value, String> {
    const FIELD: &str = "auditAnnotations";
    let Some(annotations) = response.present(FIELD) else { return Ok(Value::Null) };
    let members =
        annotations.as_object().ok_or_else(|| type_error(annotations, FIELD, "map[string]string"))?;

    match members.values().find(|value| !matches!(value, Value::String(_) | Value::Null)) {
        Some(other) => Err(type_error(other, FIELD, "string")),
        None => Ok(annotations.clone()),
    }
}

fn read_patch(response: &Value) -> Result<Vec<u8>, String> {
    let encoded = read_string(response, "patch", "[]uint8")?.unwrap_or_default();
    STANDARD.decode(encoded).map_err(|error| match error {
        base64::DecodeError::InvalidByte(offset, _)
        | base64::DecodeError::InvalidLastSymbol { offset, .. } => {
            format!("illegal base64 data at input byte {offset}")
        }
        _ => "illegal base64 data".to_owned(),
    })
}

fn type_error(found: &Value, field: &str, go_type: &str) -> String {
    format!(
        "json: cannot unmarshal {} into Go struct field AdmissionResponse.response.{field} of type {go_type}",
        found.json_kind()
    )
}

/// Builds the status that the client receives when a webhook denies its request.
///
/// It keeps the reason and details of the webhook's own status. The code is at least 400, and the message names
/// the webhook.
pub(super) fn denial_status(webhook: &str, returned: Option<&Value>) -> Status {
    let returned = returned.unwrap_or(&Value::Null);
    let code = returned.get("code").and_then(Value::as_i64).unwrap_or_default();
    let reason = returned.str_at(&["reason"]);
    let denied = format!("admission webhook {} denied the request", quote(webhook));

    let mut status = Status::new(u16::try_from(code.clamp(400, 65_535)).unwrap_or(400), "", "");
    status.reason = reason.to_owned().into();
    status.message = match (returned.str_at(&["message"]), reason) {
        ("", "") => format!("{denied} without explanation"),
        ("", reason) => format!("{denied}: {reason}"),
        (message, _) => format!("{denied}: {message}"),
    };
    status.continue_token = returned.str_at(&["metadata", "continue"]).to_owned();
    status.details = returned.present("details").map(|details| Box::new(read_details(details)));
    status
}

fn read_details(details: &Value) -> Details {
    let string = |parent: &Value, field: &str| parent.str_at(&[field]).to_owned();
    let causes = details.items_at(&["causes"]).iter().map(|cause| Cause {
        reason: string(cause, "reason"),
        message: string(cause, "message"),
        field: string(cause, "field"),
    });
    let retry_after = details.get("retryAfterSeconds").and_then(Value::as_i64).unwrap_or_default();

    Details {
        name: string(details, "name"),
        group: string(details, "group"),
        kind: string(details, "kind"),
        uid: string(details, "uid"),
        causes: causes.collect(),
        retry_after_seconds: i32::try_from(retry_after).unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Cases of upstream's TestVerifyAdmissionResponse.
    #[test]
    fn answers_are_checked() {
        use Phase::{Mutating, Validating};
        use ReviewVersion::{V1, V1Beta1};
        let check = |version: ReviewVersion, phase: Phase, response: &str, expected: Result<(), &str>| {
            let kind = r#""kind":"AdmissionReview""#;
            let body =
                format!(r#"{{"apiVersion":"{}",{kind},"response":{response}}}"#, api_version_of(version));
            let found = parse_response(version, phase, "123", body.as_bytes()).map(drop);
            let expected = expected.map_err(|message| ResponseError::Invalid(message.to_owned()));
            assert_eq!(found, expected, "{version:?} {phase:?} {response}");
        };

        let wrong_uid = Err("expected response.uid=\"123\", got \"\"");
        for phase in [Mutating, Validating] {
            check(V1, phase, "null", Err("webhook response was absent"));
            check(V1Beta1, phase, "null", Err("webhook response was absent"));
            check(V1, phase, "{}", wrong_uid);
            check(V1Beta1, phase, "{}", Ok(()));
            check(V1, phase, r#"{"uid":"123"}"#, Ok(()));
        }

        let patch = STANDARD.encode("[{\"op\":\"add\",\"path\":\"/foo\",\"value\":\"bar\"}]");
        let with_patch = format!(r#"{{"uid":"123","patch":"{patch}"}}"#);
        let with_both = format!(r#"{{"uid":"123","patch":"{patch}","patchType":"JSONPatch"}}"#);
        let untyped = format!(r#"{{"uid":"123","patch":"{patch}","patchType":""}}"#);
        let with_type = r#"{"uid":"123","patchType":"JSONPatch"}"#;
        check(V1, Mutating, &with_patch, Err("webhook returned response.patch but not response.patchType"));
        check(V1, Mutating, with_type, Err("webhook returned response.patchType but not response.patch"));
        check(V1, Mutating, &untyped, Err("webhook returned invalid response.patchType of \"\""));
        check(V1, Mutating, &with_both, Ok(()));
        check(V1, Validating, &with_patch, Err("validating webhook may not return response.patch"));
        check(V1, Validating, &with_both, Err("validating webhook may not return response.patch"));
        check(V1, Validating, with_type, Err("validating webhook may not return response.patchType"));
        check(V1Beta1, Mutating, &with_patch, Ok(()));
        check(V1Beta1, Validating, &with_both, Ok(()));

        let body = format!(r#"{{"response":{with_both}}}"#);
        assert_eq!(
            parse_response(V1, Mutating, "123", body.as_bytes()).map(drop),
            Err(ResponseError::Invalid(
                "expected webhook response of admission.k8s.io/v1, Kind=AdmissionReview, got /, Kind="
                    .to_owned()
            ))
        );
        let beta = parse_response(V1Beta1, Mutating, "", body.as_bytes()).expect("nothing is checked");
        assert_eq!(beta.patch_type.as_deref(), Some(JSON_PATCH));
    }

    /// Cases of upstream's TestToStatusErr.
    #[test]
    fn refusals_are_statuses() {
        let check = |result: Option<&str>, expected: (u16, &str, &str)| {
            let result = result.map(|text| json::decode_untyped(text.as_bytes()).expect("JSON").object);
            let status = denial_status("foo", result.as_ref());
            assert_eq!((status.code, &*status.reason, status.message.as_str()), expected);
        };
        let denied = "admission webhook \"foo\" denied the request";
        check(None, (400, "", &format!("{denied} without explanation")));
        check(Some(r#"{"reason":"test"}"#), (400, "test", &format!("{denied}: test")));
        check(Some(r#"{"message":"m"}"#), (400, "", &format!("{denied}: m")));
        check(Some(r#"{"message":"m","reason":"r","code":200}"#), (400, "r", &format!("{denied}: m")));
        check(Some(r#"{"message":"m","code":403}"#), (403, "", &format!("{denied}: m")));
    }
}
