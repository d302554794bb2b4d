//! `spec.provider.chef`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::references::SecretKeySelector;

/// Reads data bags from a Chef server.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// The organization's URL, ending in a slash.
    pub(super) server_url: String,
    /// The user who signs requests.
    pub(super) username: String,
    /// The user's credentials.
    pub(super) auth: Auth,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Auth {
    /// A key stored in a Secret.
    pub(super) secret_ref: SecretRef,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct SecretRef {
    /// The PEM RSA private key.
    pub(super) private_key_secret_ref: SecretKeySelector,
}
