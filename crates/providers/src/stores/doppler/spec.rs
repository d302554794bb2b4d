//! `spec.provider.doppler`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::references::{SecretKeySelector, ServiceAccountSelector};

/// Reads and writes the secrets of one Doppler config.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// Credentials for the Doppler API. Set exactly one method.
    pub(super) auth: Auth,
    /// The project. A service token implies it.
    #[serde(default)]
    pub(super) project: String,
    /// The config. A service token implies it.
    #[serde(default)]
    pub(super) config: String,
    /// Changes the case and separators of the names that `find` returns.
    #[serde(default)]
    #[schemars(extend("enum" = ["upper-camel", "camel", "lower-snake", "tf-var", "dotnet-env", "lower-kebab"]))]
    pub(super) name_transformer: String,
    /// Makes `find` return one file in this format, under the key `DOPPLER_SECRETS_FILE`.
    #[serde(default)]
    #[schemars(extend("enum" = ["json", "dotnet-json", "env", "yaml", "docker"]))]
    pub(super) format: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [{
    "rule": "has(self.secretRef) != has(self.oidcConfig)",
    "message": "Exactly one of 'secretRef' or 'oidcConfig' must be specified",
}]))]
pub(super) struct Auth {
    /// A token stored in a Secret.
    pub(super) secret_ref: Option<SecretRef>,
    /// Exchanges a ServiceAccount token for a short-lived Doppler token.
    pub(super) oidc_config: Option<Oidc>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct SecretRef {
    /// The token. `key` defaults to `dopplerToken`.
    pub(super) doppler_token: SecretKeySelector,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Oidc {
    /// ID of the service account identity in Doppler.
    pub(super) identity: String,
    /// The ServiceAccount whose token is exchanged.
    pub(super) service_account_ref: ServiceAccountSelector,
    /// Lifetime of the ServiceAccount token.
    #[serde(default = "default_expiration")]
    pub(super) expiration_seconds: i64,
}

pub(super) fn default_expiration() -> i64 {
    600
}
