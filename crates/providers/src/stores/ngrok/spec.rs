//! `spec.provider.ngrok`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::references::SecretKeySelector;

pub(super) const API_URL: &str = "https://api.ngrok.com";

/// Writes secrets to an ngrok vault.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// The API URL.
    #[serde(default)]
    #[schemars(extend("default" = API_URL))]
    pub(super) api_url: String,
    /// Credentials for the API.
    #[schemars(extend("minProperties" = 1, "maxProperties" = 1))]
    pub(super) auth: Auth,
    /// The vault, which must exist.
    pub(super) vault: Vault,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Auth {
    /// An API key.
    pub(super) api_key: Option<ApiKey>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct ApiKey {
    /// The key, stored in a Secret.
    pub(super) secret_ref: Option<SecretKeySelector>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct Vault {
    /// The name of the vault.
    pub(super) name: String,
}
