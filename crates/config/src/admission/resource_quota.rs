//! The configuration of the ResourceQuota plugin.

use coffer_types::Value;
use coffer_types::codec::json::Decoded;
use coffer_types::meta::Meta as _;
use coffer_types::validation::field::{FieldError, Path};

use crate::document::{Fields, Rejected, Schema, Shape, strings};

const SCOPE: Fields =
    &[("scopeName", Shape::String), ("operator", Shape::String), ("values", Shape::List(&Shape::String))];

const LIMITED: Fields = &[
    ("apiGroup", Shape::String),
    ("resource", Shape::String),
    ("matchContains", Shape::List(&Shape::String)),
    ("matchScopes", Shape::List(&Shape::Struct("ScopedResourceSelectorRequirement", SCOPE))),
];

const SCHEMA: Schema = Schema {
    kind: "ResourceQuotaConfiguration",
    api_versions: &[super::V1],
    fields: &[("limitedResources", Shape::List(&Shape::Struct("LimitedResource", LIMITED)))],
};

const LEGACY: Schema = Schema {
    kind: "Configuration",
    api_versions: &["resourcequota.admission.k8s.io/v1beta1", "resourcequota.admission.k8s.io/v1alpha1"],
    fields: SCHEMA.fields,
};

/// An entry of the ResourceQuota plugin's `limitedResources`: a resource that a namespace may use only if it has a
/// quota for it.
#[derive(Debug, Clone, PartialEq)]
pub struct LimitedResource {
    /// The API group of the limited resource.
    pub group: String,
    /// The plural name of the limited resource, such as `pods`.
    pub resource: String,
    /// Substrings of the quota resource names that need a quota.
    pub match_contains: Vec<String>,
    /// The quota scopes, such as a priority class, in which an object needs a quota. Each is a requirement of a
    /// `scopeSelector`.
    pub match_scopes: Vec<Value>,
}

pub(super) fn read(document: Decoded) -> Result<Vec<LimitedResource>, Rejected> {
    let schema = if document.object.kind() == LEGACY.kind { LEGACY } else { SCHEMA };
    let tree = schema.check(document)?;
    let limited = Vec::from_iter(tree.items_at(&["limitedResources"]).iter().map(|item| LimitedResource {
        group: item.str_at(&["apiGroup"]).to_owned(),
        resource: item.str_at(&["resource"]).to_owned(),
        match_contains: strings(item, "matchContains"),
        match_scopes: item.items_at(&["matchScopes"]).to_vec(),
    }));

    let path = Path::new("limitedResources");
    let unnamed = limited.iter().enumerate().filter(|(_, item)| item.resource.is_empty());
    let errors = unnamed.map(|(index, _)| FieldError::required(&path.index(index).child("resource"), ""));
    Rejected::unless_empty(errors.collect()).map(|()| limited)
}
