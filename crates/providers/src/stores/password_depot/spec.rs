//! `spec.provider.passworddepot`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::references::SecretKeySelector;

/// Reads entries of a Password Depot database.
#[derive(Deserialize, JsonSchema)]
pub struct Spec {
    /// The server's host name, without a port.
    pub(super) host: String,
    /// The name of the database.
    pub(super) database: String,
    /// Credentials for the server.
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
    /// A Secret with `username` and `password`.
    pub(super) credentials: Option<SecretKeySelector>,
}
