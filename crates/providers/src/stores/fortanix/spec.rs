//! `spec.provider.fortanix`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::references::SecretKeySelector;

/// Fortanix Data Security Manager.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// Defaults to `https://sdkms.fortanix.com`.
    #[serde(default)]
    pub(super) api_url: String,
    /// The application's API key.
    pub(super) api_key: Option<ApiKey>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct ApiKey {
    /// The key in a Secret.
    pub(super) secret_ref: Option<SecretKeySelector>,
}
