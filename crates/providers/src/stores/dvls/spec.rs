//! `spec.provider.dvls`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::references::SecretKeySelector;

/// Devolutions Server.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// The server's address.
    pub(super) server_url: String,
    /// The vault's name or UUID. Without it, each key starts with its vault.
    #[serde(default)]
    pub(super) vault: String,
    /// Allows an HTTP address.
    #[serde(default)]
    pub(super) insecure: bool,
    /// The application identity.
    pub(super) auth: Auth,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Auth {
    /// Credentials in Secrets.
    pub(super) secret_ref: Application,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Application {
    /// The application key.
    pub(super) app_id: SecretKeySelector,
    /// The application secret.
    pub(super) app_secret: SecretKeySelector,
}
