//! Status schemas of PushSecret, ClusterExternalSecret and ClusterPushSecret.

use schemars::JsonSchema;

use super::common::{BriefCondition, Condition, Time};
use crate::push_secret::spec::Pushed;

/// The result of the last push.
#[derive(JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct PushSecret {
    /// Start of the last successful push.
    #[schemars(extend("nullable" = true))]
    refresh_time: Option<Time>,
    /// Generation and metadata hash at the last successful push.
    synced_resource_version: Option<String>,
    /// Pushed entries by store and destination. The Delete policy removes these.
    synced_push_secrets: Option<Pushed>,
    /// Ready reports whether the last push succeeded.
    conditions: Option<Vec<Condition>>,
}

/// The namespaces that have the ExternalSecret.
#[derive(JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct ClusterExternalSecret {
    /// Current name of the ExternalSecrets.
    external_secret_name: Option<String>,
    #[serde(flatten)]
    namespaces: Namespaces<BriefCondition>,
}

/// The namespaces that have the PushSecret.
#[derive(JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct ClusterPushSecret {
    /// Current name of the PushSecrets.
    push_secret_name: Option<String>,
    #[serde(flatten)]
    namespaces: Namespaces<Condition>,
}

#[derive(JsonSchema)]
#[serde(rename_all = "camelCase")]
struct Namespaces<C> {
    /// Namespaces in which the object is not ready, is held back, or could not be written or deleted.
    failed_namespaces: Option<Vec<Failure>>,
    /// Namespaces in which the object is current or held back.
    provisioned_namespaces: Option<Vec<String>>,
    /// Ready is True when the object is ready in every namespace.
    conditions: Option<Vec<C>>,
}

#[derive(JsonSchema)]
struct Failure {
    /// Name of the namespace.
    namespace: String,
    /// The error message.
    reason: Option<String>,
}
