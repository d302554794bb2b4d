//! `spec.provider.cloudrusm`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::references::SecretKeySelector;

/// Reads from Cloud.ru Secret Manager.
#[derive(Deserialize, JsonSchema)]
pub struct Spec {
    /// Credentials for Cloud.ru.
    pub(super) auth: Auth,
    /// The UUID of the project. Required.
    #[serde(default, rename = "projectID")]
    pub(super) project_id: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Auth {
    /// An access key. Required.
    pub(super) secret_ref: Option<AccessKey>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct AccessKey {
    /// The key's ID.
    #[serde(rename = "accessKeyIDSecretRef")]
    pub(super) id: SecretKeySelector,
    /// The key's secret.
    #[serde(rename = "accessKeySecretSecretRef")]
    pub(super) secret: SecretKeySelector,
}
