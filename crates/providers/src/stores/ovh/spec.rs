//! `spec.provider.ovh`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::credentials::Trust;
use crate::references::SecretKeySelector;

/// OVHcloud Secret Manager.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// The URL of the OKMS endpoint.
    pub(super) server: String,
    /// The UUID of the OKMS domain.
    pub(super) okmsid: String,
    /// Updates with check-and-set.
    #[serde(default)]
    pub(super) cas_required: bool,
    /// The time limit of a request, in seconds.
    #[serde(default = "default_timeout")]
    #[schemars(range(min = 1))]
    pub(super) okms_timeout: i32,
    /// The credentials. Set exactly one method.
    pub(super) auth: Auth,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct Auth {
    /// A client certificate.
    pub(super) mtls: Option<Mtls>,
    /// A bearer token.
    pub(super) token: Option<Token>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Mtls {
    /// The certificate, in PEM.
    pub(super) cert_secret_ref: SecretKeySelector,
    /// Its private key, in PEM.
    pub(super) key_secret_ref: SecretKeySelector,
    #[serde(flatten)]
    pub(super) trust: Trust,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Token {
    /// The token.
    pub(super) token_secret_ref: SecretKeySelector,
}

fn default_timeout() -> i32 {
    30
}
