//! An API object of any kind.
//!
//! `managedFields` is the largest part of most objects, so decoding keeps only the names of its managers.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference, Time};
use serde::{Deserialize, Deserializer};
use serde_json::{Value as Json, json};

use crate::tree::{self, Problem, Tree};

/// An object of any kind. `spec` and `status` stay untyped so that one malformed object cannot fail a list.
#[derive(Clone, Default, Deserialize)]
#[serde(from = "Parts")]
pub struct Object {
    /// The object's metadata, without `managedFields`.
    pub metadata: ObjectMeta,
    /// The names of the managers in `managedFields`.
    pub managers: Vec<String>,
    /// The object's `spec`, or null if it has none.
    pub spec: Json,
    /// The object's `status`, or null if it has none.
    pub status: Json,
    /// Why `spec` or `status` was decoded only in part: it is too deep or too large. Such an incomplete object may only
    /// be reported and deleted.
    pub problem: Option<Problem>,
}

/// An [`Object`] as it is deserialized, with separate limits for its `spec` and its `status`.
#[derive(Deserialize)]
struct Parts {
    #[serde(deserialize_with = "metadata")]
    metadata: (ObjectMeta, Vec<String>),
    #[serde(default)]
    spec: Tree,
    /// The status has higher limits. Only operators write it, and it repeats parts of the spec a few levels deeper,
    /// once for each store.
    #[serde(default)]
    status: Tree<{ tree::DEPTH + 10 }, { usize::MAX }>,
}

impl From<Parts> for Object {
    fn from(Parts { metadata: (metadata, managers), spec, status }: Parts) -> Self {
        Self {
            metadata,
            managers,
            spec: spec.json,
            status: status.json,
            problem: spec.problem.or(status.problem),
        }
    }
}

impl Object {
    /// Converts the object to JSON. If it is incomplete, [`tree::check`] fails for the result.
    pub fn into_json(self) -> Json {
        let members = [("metadata", json!(self.metadata)), ("spec", self.spec), ("status", self.status)];
        Tree { json: members.into_iter().collect(), problem: self.problem }.into_marked()
    }

    /// Returns the value of the label `key`, or "" if the object does not have it.
    pub fn label(&self, key: &str) -> &str {
        self.metadata.labels.as_ref().and_then(|labels| labels.get(key)).map_or("", String::as_str)
    }
}

/// Deserializes the fields of `metadata` that Coffer uses, and the names of the field managers.
fn metadata<'de, D: Deserializer<'de>>(deserializer: D) -> Result<(ObjectMeta, Vec<String>), D::Error> {
    #[derive(Deserialize)]
    struct Entry {
        manager: Option<String>,
    }

    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Fields {
        name: Option<String>,
        namespace: Option<String>,
        uid: Option<String>,
        resource_version: Option<String>,
        generation: Option<i64>,
        creation_timestamp: Option<Time>,
        deletion_timestamp: Option<Time>,
        labels: Option<BTreeMap<String, String>>,
        annotations: Option<BTreeMap<String, String>>,
        finalizers: Option<Vec<String>>,
        owner_references: Option<Vec<OwnerReference>>,
        managed_fields: Option<Vec<Entry>>,
    }

    let fields = Fields::deserialize(deserializer)?;
    let metadata = ObjectMeta {
        name: fields.name,
        namespace: fields.namespace,
        uid: fields.uid,
        resource_version: fields.resource_version,
        generation: fields.generation,
        creation_timestamp: fields.creation_timestamp,
        deletion_timestamp: fields.deletion_timestamp,
        labels: fields.labels,
        annotations: fields.annotations,
        finalizers: fields.finalizers,
        owner_references: fields.owner_references,
        ..ObjectMeta::default()
    };
    let managers = fields.managed_fields.into_iter().flatten().filter_map(|entry| entry.manager).collect();
    Ok((metadata, managers))
}
