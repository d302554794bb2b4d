//! `spec.provider.passbolt`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::credentials::Trust;
use crate::references::SecretKeySelector;

/// Reads Passbolt resources.
#[derive(Deserialize, JsonSchema)]
pub struct Spec {
    /// The user's OpenPGP key.
    pub(super) auth: Auth,
    /// The HTTPS URL of the server.
    pub(super) host: String,
    #[serde(flatten)]
    pub(super) trust: Trust,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Auth {
    /// The passphrase of the key.
    pub(super) password_secret_ref: SecretKeySelector,
    /// The armored private key.
    pub(super) private_key_secret_ref: SecretKeySelector,
}
