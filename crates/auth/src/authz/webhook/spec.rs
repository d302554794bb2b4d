//! A request as a `SubjectAccessReviewSpec`: for match conditions, on the wire and as a cache key.

use std::hash::{Hash as _, Hasher};

use coffer_types::Value;
use serde_json::Value as Json;

use crate::authz::selectors::{Requirement, Selectors};
use crate::ports::Attributes;

/// A webhook's decision is not cached if the request's attributes have this many bytes, because the client chooses
/// their size.
const MAX_CACHED_ATTRIBUTES: usize = 10_000;

/// Builds a request's SubjectAccessReview spec, which a webhook's CEL match conditions see as `request`. Empty fields
/// are present.
pub(super) fn condition_input(attributes: &Attributes, selectors: &Selectors) -> Value {
    let user = &attributes.user;
    let extra = user.extra.iter().map(|(key, values)| (key.clone(), list(values)));
    let mut spec = Value::from([
        ("user", Value::from(user.name.as_str())),
        ("uid", Value::from(user.uid.as_str())),
        ("groups", list(&user.groups)),
        ("extra", Value::Object(extra.collect())),
    ]);
    if !attributes.resource_request {
        spec.set(
            &["nonResourceAttributes"],
            [("path", attributes.path.as_str()), ("verb", attributes.verb.as_str())],
        );
        return spec;
    }

    let mut resource = Value::from(resource_fields(attributes));
    for (field, requirements) in [("fieldSelector", &selectors.fields), ("labelSelector", &selectors.labels)]
    {
        if !requirements.is_empty() {
            resource
                .set(&[field, "requirements"], Value::Array(requirements.iter().map(requirement).collect()));
        }
    }
    spec.set(&["resourceAttributes"], resource);
    spec
}

/// Converts a SubjectAccessReview spec from [`condition_input`] to the JSON that is sent to a webhook of API `version`.
pub(super) fn wire(mut spec: Value, version: &str) -> Json {
    if version == "v1beta1"
        && let Some(groups) = spec.remove(&["groups"])
    {
        spec.set(&["group"], groups);
    }
    without_empty_fields(&spec)
}

/// Returns the key under which a webhook's decision is cached: a digest of everything that the webhook is sent. Returns
/// `None` if the request is too large to cache.
pub(super) fn cache_key(attributes: &Attributes, selectors: &Selectors) -> Option<[u8; 32]> {
    let Attributes { user, resource_request, path, .. } = attributes;
    let fields = resource_fields(attributes).map(|(_, value)| value);
    let size = path.len() + fields.iter().map(|value| value.len()).sum::<usize>();
    if MAX_CACHED_ATTRIBUTES <= size {
        return None;
    }

    let mut encoded = Encoded(Vec::with_capacity(512));
    let path = (!resource_request).then_some(path);
    (&user.name, &user.uid, &user.groups, &user.extra, fields, path, selectors).hash(&mut encoded);
    aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, &encoded.0).as_ref().try_into().ok()
}

/// A `Hasher` that only collects its input, from which a SHA-256 cache key is then computed. `Hash` is prefix-free, so
/// different values give different bytes.
struct Encoded(Vec<u8>);

impl Hasher for Encoded {
    fn write(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    fn finish(&self) -> u64 {
        self.0.len() as u64
    }
}

fn resource_fields(attributes: &Attributes) -> [(&'static str, &str); 7] {
    [
        ("namespace", &attributes.namespace),
        ("verb", &attributes.verb),
        ("group", &attributes.group),
        ("version", &attributes.version),
        ("resource", &attributes.resource),
        ("subresource", &attributes.subresource),
        ("name", &attributes.name),
    ]
}

fn requirement(Requirement { key, operator, values }: &Requirement) -> Value {
    Value::from([
        ("key", Value::from(key.as_str())),
        ("operator", Value::from(*operator)),
        ("values", list(values)),
    ])
}

fn list(items: &[String]) -> Value {
    Value::Array(items.iter().map(|item| item.as_str().into()).collect())
}

fn without_empty_fields(value: &Value) -> Json {
    let is_empty = |value: &Value| match value {
        Value::Object(fields) => fields.is_empty(),
        Value::Array(items) => items.is_empty(),
        other => other.as_str() == Some(""),
    };
    match value {
        Value::Object(fields) => {
            let kept = fields.iter().filter(|(_, value)| !is_empty(value));
            kept.map(|(key, value)| (key.as_str(), without_empty_fields(value))).collect()
        }
        Value::Array(items) => items.iter().map(without_empty_fields).collect(),
        other => other.as_str().into(),
    }
}
