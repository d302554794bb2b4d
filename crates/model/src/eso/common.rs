//! Field types that several kinds share.

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::json;

/// The name of an object.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, JsonSchema)]
#[schemars(extend("minLength" = 1, "maxLength" = 253))]
#[schemars(extend("pattern" = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$"))]
pub struct Name(pub String);

/// The name of a namespace.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, JsonSchema)]
#[schemars(extend("minLength" = 1, "maxLength" = 63, "pattern" = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
pub struct NamespaceName(pub String);

/// The kind of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum StoreKind {
    #[default]
    SecretStore,
    ClusterSecretStore,
}

/// Replaces the matches of a regular expression in each key.
#[derive(Debug, Clone, PartialEq, Deserialize, JsonSchema)]
pub struct RegexpRewrite {
    /// A regular expression in Go's syntax.
    pub source: String,
    /// The replacement. `$1` and `${name}` refer to groups.
    pub target: String,
}

/// Computes each key with a template.
#[derive(Debug, Clone, PartialEq, Deserialize, JsonSchema)]
pub struct TransformRewrite {
    /// A Go template in which `.value` is the current key.
    pub template: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
#[schemars(extend("required" = ["status", "type"]))]
pub struct Condition {
    /// Name of the condition.
    #[serde(rename = "type")]
    pub kind: String,
    /// True or False.
    pub status: String,
    /// Cause of the status, as an identifier.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// Explanation of the status.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// Time of the last change of status.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[schemars(schema_with = "time")]
    pub last_transition_time: String,
}

impl Condition {
    /// Creates a condition of the type `kind`, whose status is True if `holds`. `last_transition_time` may be empty.
    pub fn new(
        kind: &str,
        (holds, reason, message): (bool, &str, &str),
        last_transition_time: String,
    ) -> Self {
        Self {
            kind: kind.to_owned(),
            status: if holds { "True" } else { "False" }.to_owned(),
            reason: reason.to_owned(),
            message: message.to_owned(),
            last_transition_time,
        }
    }

    /// Finds the condition of the type Ready.
    pub fn ready(conditions: &[Self]) -> Option<&Self> {
        conditions.iter().find(|condition| condition.kind == "Ready")
    }

    /// Whether the condition's status is True.
    pub fn holds(&self) -> bool {
        self.status == "True"
    }
}

/// The schema of the conditions of an ExternalSecret.
pub(super) fn ready_or_deleted(generator: &mut SchemaGenerator) -> Schema {
    let mut condition = Condition::json_schema(generator).to_value();
    condition["properties"]["type"]["enum"] = json!(["Ready", "Deleted"]);
    json_schema!({"type": "array", "items": condition})
}

/// The schema of conditions without a reason and a time.
pub(super) fn brief_conditions(generator: &mut SchemaGenerator) -> Schema {
    let mut condition = Condition::json_schema(generator).to_value();
    if let Some(fields) = condition["properties"].as_object_mut() {
        fields.retain(|name, _| name != "reason" && name != "lastTransitionTime");
    }
    json_schema!({"type": "array", "items": condition})
}

pub(super) fn time(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "string", "format": "date-time"})
}

pub(super) fn key(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "description": "A key of a Secret or ConfigMap.",
        "type": "string", "minLength": 1, "maxLength": 253, "pattern": "^[-._a-zA-Z0-9]+$",
    })
}

pub(super) fn decoding(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "description": "Decodes each value. Auto tries both base64 alphabets and otherwise keeps the value.",
        "type": "string", "enum": ["Auto", "Base64", "Base64URL", "None"],
    })
}

/// The schema of an object with exactly one member. The CRD generator adds the possible members, which the providers
/// declare.
pub(super) fn one_member(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "object", "minProperties": 1, "maxProperties": 1})
}
