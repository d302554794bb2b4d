//! The schema of SecretStore and ClusterSecretStore.

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};

use super::common::{Condition, LabelSelector};
use crate::crd::types::NamespaceName;

/// The provider and the rules for using it.
#[derive(JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Spec {
    /// Reserves the store for the operator with this --controller-class.
    controller: Option<String>,
    /// Settings of exactly one provider.
    #[schemars(schema_with = "providers")]
    provider: (),
    retry_settings: Option<RetrySettings>,
    /// Time between validations, in seconds or as a duration. Defaults to --store-requeue-interval.
    #[schemars(extend("x-kubernetes-int-or-string" = true))]
    refresh_interval: Option<serde_json::Value>,
    /// Restricts a ClusterSecretStore to namespaces that match any field of any entry.
    conditions: Option<Vec<Namespaces>>,
}

/// Retries of failed requests to the provider.
#[derive(JsonSchema)]
#[serde(rename_all = "camelCase")]
struct RetrySettings {
    /// Attempts after the first one.
    max_retries: Option<i32>,
    /// Time between attempts, such as `5s`.
    retry_interval: Option<String>,
}

#[derive(JsonSchema)]
#[serde(rename_all = "camelCase")]
struct Namespaces {
    namespace_selector: Option<LabelSelector>,
    /// Exact names.
    namespaces: Option<Vec<NamespaceName>>,
    /// Unanchored regular expressions in Go's syntax.
    namespace_regexes: Option<Vec<String>>,
}

/// The result of the last validation.
#[derive(JsonSchema)]
pub(super) struct Status {
    /// ReadOnly, WriteOnly or ReadWrite.
    capabilities: Option<String>,
    /// Ready reports whether the store is usable.
    conditions: Option<Vec<Condition>>,
}

fn providers(_: &mut SchemaGenerator) -> Schema {
    let members = super::store_schemas();
    json_schema!({"type": "object", "minProperties": 1, "maxProperties": 1, "properties": members})
}
