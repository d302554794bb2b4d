//! `spec.provider.onepassword`.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Deserialize;

use crate::references::SecretKeySelector;

/// Reads and writes 1Password items through a Connect server.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// URL of the Connect server.
    pub(super) connect_host: String,
    /// Vault names or IDs, each with a unique number. The lowest number is searched first.
    #[schemars(extend("additionalProperties" = {"type": "integer"}))]
    pub(super) vaults: BTreeMap<String, i64>,
    /// Credentials for the Connect server.
    pub(super) auth: Auth,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Auth {
    /// Credentials stored in a Secret.
    pub(super) secret_ref: SecretRef,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct SecretRef {
    /// The Connect access token.
    #[serde(rename = "connectTokenSecretRef")]
    pub(super) token: SecretKeySelector,
}
