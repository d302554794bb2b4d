//! `spec.provider.delinea`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::references::SecretKeySelector;

/// Delinea DevOps Secrets Vault.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// The tenant's name.
    pub(super) tenant: String,
    /// The client ID.
    pub(super) client_id: Credential,
    /// The client secret.
    pub(super) client_secret: Credential,
    /// The top-level domain. Defaults to `com`.
    #[serde(default)]
    pub(super) tld: String,
    /// Overrides the format of the API's URLs.
    #[serde(default)]
    pub(super) url_template: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Credential {
    /// The value itself.
    #[serde(default)]
    pub(super) value: String,
    /// The value in a Secret.
    pub(super) secret_ref: Option<SecretKeySelector>,
}
