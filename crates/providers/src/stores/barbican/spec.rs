//! `spec.provider.barbican`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::references::SecretKeySelector;

/// Reads secrets from OpenStack Barbican.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// The URL of Keystone.
    #[serde(default, rename = "authURL")]
    pub(super) auth_url: String,
    /// The project.
    #[serde(default)]
    pub(super) tenant_name: String,
    /// The domain of the user and the project.
    #[serde(default)]
    pub(super) domain_name: String,
    /// The region. Defaults to the first.
    #[serde(default)]
    pub(super) region: String,
    /// Credentials for Keystone.
    pub(super) auth: Auth,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct Auth {
    /// The user name. Set exactly one field.
    #[schemars(extend("minProperties" = 1, "maxProperties" = 1))]
    pub(super) username: Username,
    /// The password.
    pub(super) password: Password,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Username {
    /// The name itself.
    #[serde(default)]
    pub(super) value: String,
    /// The name, stored in a Secret.
    pub(super) secret_ref: Option<SecretKeySelector>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Password {
    /// The password, stored in a Secret.
    pub(super) secret_ref: SecretKeySelector,
}
