//! Encodes, decodes and validates the claims of service account tokens.

use coffer_types::time::Timestamp;
use serde_json::{Map, Value as Json, json};

/// The lifetime that the default projected token of a pod requests. Only a token with exactly this lifetime is extended
/// to a year, for clients that never reload it.
pub const WARN_ONLY_SECONDS: i64 = 60 * 60 + 7;
/// The lifetime to which a pod's default projected token is extended, for clients that never reload it: a year.
pub(crate) const EXTENDED_SECONDS: i64 = 24 * 365 * 60 * 60;
/// The tolerated clock skew between the issuer and the verifier.
pub(crate) const LEEWAY_SECONDS: i64 = 60;

/// Name and UID of an object that a token is bound to. `uid` is "" when unknown.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Bound {
    /// The name of the object that the token is bound to.
    pub name: String,
    /// The object's UID, or "" if it is unknown.
    pub uid: String,
}

/// The `kubernetes.io` claim, which names a token's service account and the objects that it is bound to.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Private {
    /// The namespace of the service account, the pod and the Secret.
    pub namespace: String,
    /// The service account.
    pub service_account: Bound,
    /// The pod that the token is bound to.
    pub pod: Option<Bound>,
    /// The Secret that the token is bound to.
    pub secret: Option<Bound>,
    /// The node of `pod`, or without a pod, the node that the token is bound to.
    pub node: Option<Bound>,
    /// For a token that was issued for longer than requested, the Unix time by which its client should have replaced
    /// it.
    pub warn_after: Option<i64>,
}

/// The registered claims of RFC 7519 that service account tokens use.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Public {
    /// The issuer, `iss`.
    pub issuer: String,
    /// The subject, `sub`, which is the service account's user name.
    pub subject: String,
    /// The audiences, `aud`.
    pub audiences: Vec<String>,
    /// The token's unique ID, `jti`.
    pub id: String,
    /// The expiry, `exp`, in Unix seconds.
    pub expires: Option<i64>,
    /// The start of the token's validity, `nbf`, in Unix seconds.
    pub not_before: Option<i64>,
    /// The time of issue, `iat`, in Unix seconds.
    pub issued_at: Option<i64>,
}

/// Builds the JSON claims of a new token.
pub fn encode(public: &Public, private: &Private) -> Map<String, Json> {
    let bound = |bound: &Bound| {
        let mut members = Map::new();
        for (field, text) in [("name", &bound.name), ("uid", &bound.uid)] {
            if !text.is_empty() {
                members.insert(field.to_owned(), json!(text));
            }
        }
        Json::Object(members)
    };

    let mut kubernetes = Map::new();
    kubernetes.insert("namespace".to_owned(), json!(private.namespace));
    kubernetes.insert("serviceaccount".to_owned(), bound(&private.service_account));
    for (field, object) in [("pod", &private.pod), ("secret", &private.secret), ("node", &private.node)] {
        if let Some(object) = object {
            kubernetes.insert(field.to_owned(), bound(object));
        }
    }
    if let Some(seconds) = private.warn_after {
        kubernetes.insert("warnafter".to_owned(), json!(seconds));
    }

    let mut claims = Map::new();
    claims.insert("aud".to_owned(), json!(public.audiences));
    for (name, seconds) in [("exp", public.expires), ("iat", public.issued_at), ("nbf", public.not_before)] {
        if let Some(seconds) = seconds {
            claims.insert(name.to_owned(), json!(seconds));
        }
    }
    for (name, text) in [("iss", &public.issuer), ("jti", &public.id), ("sub", &public.subject)] {
        if !text.is_empty() {
            claims.insert(name.to_owned(), json!(text));
        }
    }
    claims.insert("kubernetes.io".to_owned(), Json::Object(kubernetes));
    claims
}

/// Reads the registered claims, or returns `None` if one has the wrong type.
pub fn public(claims: &Map<String, Json>) -> Option<Public> {
    Some(Public {
        issuer: text(claims, "iss")?,
        subject: text(claims, "sub")?,
        audiences: match claims.get("aud") {
            None | Some(Json::Null) => Vec::new(),
            Some(Json::String(one)) => vec![one.clone()],
            Some(Json::Array(items)) => {
                items.iter().map(|item| item.as_str().map(str::to_owned)).collect::<Option<_>>()?
            }
            Some(_) => return None,
        },
        id: text(claims, "jti")?,
        expires: seconds(claims, "exp")?,
        not_before: seconds(claims, "nbf")?,
        issued_at: seconds(claims, "iat")?,
    })
}

/// Reads the `kubernetes.io` claim, or returns `None` if one of its fields has the wrong type.
pub fn private(claims: &Map<String, Json>) -> Option<Private> {
    let empty = Map::new();
    let kubernetes = match claims.get("kubernetes.io") {
        None | Some(Json::Null) => &empty,
        Some(Json::Object(members)) => members,
        Some(_) => return None,
    };

    let bound = |name: &str| -> Option<Option<Bound>> {
        match kubernetes.get(name) {
            None | Some(Json::Null) => Some(None),
            Some(Json::Object(members)) => {
                Some(Some(Bound { name: text(members, "name")?, uid: text(members, "uid")? }))
            }
            Some(_) => None,
        }
    };

    Some(Private {
        namespace: text(kubernetes, "namespace")?,
        service_account: bound("serviceaccount")?.unwrap_or_default(),
        pod: bound("pod")?,
        secret: bound("secret")?,
        node: bound("node")?,
        warn_after: seconds(kubernetes, "warnafter")?,
    })
}

/// Checks that the token is valid at `now`, allowing for [`LEEWAY_SECONDS`] of clock skew.
///
/// # Errors
/// Upstream's message, if the token is not valid yet, has expired or was issued in the future.
pub(crate) fn check_time(public: &Public, now: Timestamp) -> Result<(), &'static str> {
    let now = now.as_second();
    if public.not_before.is_some_and(|not_before| now.saturating_add(LEEWAY_SECONDS) < not_before) {
        return Err("service account token is not valid yet");
    }
    if public.expires.is_some_and(|expires| expires < now.saturating_sub(LEEWAY_SECONDS)) {
        return Err("service account token has expired");
    }
    if public.issued_at.is_some_and(|issued| now.saturating_add(LEEWAY_SECONDS) < issued) {
        return Err("service account token is issued in the future");
    }
    Ok(())
}

fn text(members: &Map<String, Json>, name: &str) -> Option<String> {
    match members.get(name) {
        None | Some(Json::Null) => Some(String::new()),
        Some(Json::String(text)) => Some(text.clone()),
        Some(_) => None,
    }
}

/// Reads an optional NumericDate as go-jose does, without its fraction. The outer `None` means a wrong type.
fn seconds(members: &Map<String, Json>, name: &str) -> Option<Option<i64>> {
    match members.get(name) {
        None | Some(Json::Null) => Some(None),
        Some(Json::Number(number)) => match (number.as_i64(), number.as_f64()) {
            (Some(whole), _) => Some(Some(whole)),
            // `as` saturates, so a date that is out of range becomes the earliest or latest one.
            (None, Some(fraction)) if fraction.is_finite() => Some(Some(fraction as i64)),
            _ => None,
        },
        Some(_) => None,
    }
}
