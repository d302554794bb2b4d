//! ClusterExternalSecret and ClusterPushSecret.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::common::{self, Condition, Name, NamespaceName};
use crate::{Labels, Selector};

/// The ExternalSecret and the namespaces that receive it.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterExternalSecretSpec {
    #[schemars(with = "super::external_secret::Spec")]
    pub external_secret_spec: Json,
    /// Name of the ExternalSecrets. Defaults to the name of this object.
    pub external_secret_name: Option<Name>,
    #[serde(default)]
    pub external_secret_metadata: ChildMetadata,
    /// Deprecated: use namespaceSelectors.
    pub namespace_selector: Option<Selector>,
    /// Selects the namespaces that match any entry.
    #[serde(default)]
    pub namespace_selectors: Vec<Selector>,
    /// Further namespaces by name. Deprecated: use namespaceSelectors.
    #[serde(default)]
    pub namespaces: Vec<NamespaceName>,
    /// Time between checks of all namespaces. Defaults to one hour. Changes apply immediately.
    pub refresh_time: Option<String>,
}

/// The PushSecret and the namespaces that receive it.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterPushSecretSpec {
    #[schemars(with = "super::push_secret::Spec")]
    pub push_secret_spec: Json,
    /// Name of the PushSecrets. Defaults to the name of this object.
    pub push_secret_name: Option<Name>,
    #[serde(default)]
    pub push_secret_metadata: ChildMetadata,
    /// Selects the namespaces that match any entry.
    #[serde(default)]
    pub namespace_selectors: Vec<Selector>,
    /// Time between checks of all namespaces. Defaults to one hour. Changes apply immediately.
    pub refresh_time: Option<String>,
}

/// Metadata of the created objects.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ChildMetadata {
    /// Replaces all their labels.
    pub labels: Labels,
    /// Replaces all their annotations.
    pub annotations: Labels,
}

/// The namespaces that have the ExternalSecret.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct ClusterExternalSecretStatus {
    /// Current name of the ExternalSecrets.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub external_secret_name: String,
    #[serde(flatten)]
    pub namespaces: Namespaces,
    /// Ready is True when the object is ready in every namespace.
    #[schemars(schema_with = "common::brief_conditions")]
    pub conditions: Vec<Condition>,
}

/// The namespaces that have the PushSecret.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct ClusterPushSecretStatus {
    /// Current name of the PushSecrets.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub push_secret_name: String,
    #[serde(flatten)]
    pub namespaces: Namespaces,
    /// Ready is True when the object is ready in every namespace.
    pub conditions: Vec<Condition>,
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Namespaces {
    /// Namespaces in which the object is not ready, is held back, or could not be written or deleted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failed_namespaces: Vec<Failure>,
    /// Namespaces in which the object is current or held back.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub provisioned_namespaces: Vec<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Failure {
    /// Name of the namespace.
    pub namespace: String,
    /// The error message.
    #[serde(default)]
    pub reason: String,
}

impl Failure {
    pub fn new(namespace: &str, reason: String) -> Self {
        Self { namespace: namespace.to_owned(), reason }
    }
}
