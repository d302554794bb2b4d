//! `spec.provider.doppler`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::contract::{Result, config};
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
    /// The HTTPS address of the API. Defaults to `https://api.doppler.com`.
    #[serde(default)]
    host: String,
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

impl Spec {
    /// The store's own address of the API, if it has one.
    pub(super) fn base_url(&self) -> Result<Option<String>> {
        if self.host.is_empty() {
            return Ok(None);
        }
        let base = with_scheme(&self.host);
        match coffer_http::request_url(&base) {
            Ok(url) if url.scheme() == "https" && !base.contains(['?', '#', '@']) => Ok(Some(base)),
            _ => Err(config("host must be an HTTPS address, such as https://api.doppler.com")),
        }
    }
}

/// Turns a host or a URL into a URL without a trailing slash.
pub(super) fn with_scheme(host: &str) -> String {
    let scheme = if host.contains("://") { "" } else { "https://" };
    format!("{scheme}{}", host.trim_end_matches('/'))
}

pub(super) fn default_expiration() -> i64 {
    600
}
