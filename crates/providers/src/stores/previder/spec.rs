//! `spec.provider.previder`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::references::SecretKeySelector;

/// Reads secrets from Previder Vault.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// Credentials for the API.
    pub(super) auth: Auth,
    /// The API URL. Defaults to Previder's.
    #[serde(default)]
    pub(super) base_uri: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Auth {
    /// A token stored in a Secret.
    pub(super) secret_ref: Option<SecretRef>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct SecretRef {
    /// The access token.
    pub(super) access_token: SecretKeySelector,
}
