//! How a store or generator declares that a spec logs in as the operator itself.

use serde_json::Value as Json;

/// The part of a spec that may log in with the operator's own token, variables, files or metadata service.
///
/// It enforces nothing: [`super::ProviderContext`] withholds the identity whatever a spec says.
pub struct OwnIdentity {
    /// Describes that part. Errors and warnings quote it.
    pub(crate) field: &'static str,
    /// Whether only a cloud vendor gets the proof of the identity, and no address that the spec's author has chosen.
    pub(crate) is_for_vendor: bool,
    pub(crate) condition: Option<Condition>,
}

/// A reference to a key of another object, and whether its content selects the operator's identity.
pub(crate) enum Condition {
    Secret(Json, fn(&[u8]) -> bool),
    ConfigMap(Json, fn(&str) -> bool),
}

impl OwnIdentity {
    pub(crate) fn new(field: &'static str) -> Self {
        Self { field, is_for_vendor: false, condition: None }
    }

    pub(crate) fn for_vendor(self) -> Self {
        Self { is_for_vendor: true, ..self }
    }

    pub(crate) fn only_if(self, condition: Condition) -> Self {
        Self { condition: Some(condition), ..self }
    }
}

/// The first of `fields` that is set.
pub(crate) fn first<'a>(object: &Json, fields: &[&'a str]) -> Option<&'a str> {
    fields.iter().copied().find(|field| !object[field].is_null() && object[field] != "")
}

/// Whether none of `fields` is set.
pub(crate) fn lacks(object: &Json, fields: &[&str]) -> bool {
    first(object, fields).is_none()
}
