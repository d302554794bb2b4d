//! `spec.provider.volcengine`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::references::SecretKeySelector;

/// Secrets in Volcengine KMS.
#[derive(Deserialize, JsonSchema)]
pub struct Spec {
    /// The region, such as `cn-beijing`.
    pub(super) region: String,
    /// Defaults to the operator's OIDC role.
    pub(super) auth: Option<Auth>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Auth {
    /// An access key stored in Secrets.
    pub(super) secret_ref: Option<SecretRef>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct SecretRef {
    /// The access key ID.
    #[serde(rename = "accessKeyID")]
    pub(super) access_key_id: SecretKeySelector,
    /// The secret access key.
    pub(super) secret_access_key: SecretKeySelector,
    /// The session token of a temporary key.
    pub(super) token: Option<SecretKeySelector>,
}
