//! `spec.provider.pulumi`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::contract::{Result, config};
use crate::references::{SecretKeySelector, ServiceAccountSelector};

const DEFAULT_URL: &str = "https://api.pulumi.com/api/esc";

/// Reads and writes a Pulumi ESC environment.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [{
    "rule": "has(self.auth) != has(self.accessToken)",
    "message": "Exactly one of 'auth' or deprecated 'accessToken' must be specified",
}]))]
pub struct Spec {
    /// The URL of the ESC API.
    #[serde(default = "default_url")]
    api_url: String,
    /// Credentials. Set exactly one method.
    auth: Option<Auth>,
    /// Deprecated: use `auth.accessToken`.
    access_token: Option<AccessToken>,
    /// The organization.
    pub(super) organization: String,
    /// The project.
    pub(super) project: String,
    /// The environment.
    pub(super) environment: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [{
    "rule": "has(self.accessToken) != has(self.oidcConfig)",
    "message": "Exactly one of 'accessToken' or 'oidcConfig' must be specified",
}]))]
struct Auth {
    /// A stored access token.
    access_token: Option<AccessToken>,
    /// Exchanges a ServiceAccount token.
    oidc_config: Option<Oidc>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct AccessToken {
    /// The Secret that holds the token.
    #[serde(default)]
    secret_ref: SecretKeySelector,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Oidc {
    /// The organization that trusts the cluster.
    pub(super) organization: String,
    /// The ServiceAccount whose token is sent.
    pub(super) service_account_ref: ServiceAccountSelector,
    /// Lifetime of both tokens.
    #[serde(default = "default_expiration")]
    #[schemars(range(min = 600))]
    pub(super) expiration_seconds: i64,
}

/// The one method that a spec sets.
pub(super) enum Login<'a> {
    Token(&'a SecretKeySelector),
    Oidc(&'a Oidc),
}

impl Spec {
    /// The root of the API, without a trailing slash.
    pub(super) fn api_url(&self) -> &str {
        if self.api_url.is_empty() { DEFAULT_URL } else { self.api_url.trim_end_matches('/') }
    }

    pub(super) fn login(&self) -> Result<Login<'_>> {
        let (token, oidc) =
            self.auth.as_ref().map_or((&None, &None), |auth| (&auth.access_token, &auth.oidc_config));
        match (token, oidc, &self.access_token) {
            (Some(token), None, None) | (None, None, Some(token)) => Ok(Login::Token(&token.secret_ref)),
            (None, Some(oidc), None) => Ok(Login::Oidc(oidc)),
            _ => Err(config(
                "exactly one of auth.accessToken, auth.oidcConfig and accessToken must be specified",
            )),
        }
    }
}

fn default_url() -> String {
    DEFAULT_URL.to_owned()
}

fn default_expiration() -> i64 {
    600
}
