//! `spec.provider.github`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::contract::{Result, config};
use crate::references::SecretKeySelector;

const NO_ENVIRONMENTS: &str = "Dependabot secrets do not support environments";

/// Writes GitHub Actions or Dependabot secrets as a GitHub App.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [{
    "rule": "self.secretType != 'Dependabot' || !has(self.environment) || size(self.environment) == 0",
    "message": NO_ENVIRONMENTS,
}]))]
pub struct Spec {
    /// URL of GitHub or of a GitHub Enterprise installation.
    #[serde(default = "default_url")]
    url: String,
    /// Has no effect: secrets do not use the upload API.
    #[serde(rename = "uploadURL")]
    _upload_url: Option<String>,
    /// Credentials of the app.
    pub(super) auth: Auth,
    /// ID of the app.
    #[serde(rename = "appID")]
    pub(super) app: i64,
    /// ID of the app's installation in the organization.
    #[serde(rename = "installationID")]
    pub(super) installation: i64,
    /// The organization, or the owner of `repository`.
    pub(super) organization: String,
    /// Writes secrets of this repository instead of the organization.
    #[serde(default)]
    pub(super) repository: String,
    /// Writes secrets of this environment of `repository`.
    #[serde(default)]
    pub(super) environment: String,
    /// Which repositories can use an organization secret. If unset, an existing secret keeps its
    /// visibility and a new one gets `private`.
    #[serde(default)]
    #[schemars(extend("enum" = ["all", "private"]))]
    pub(super) org_secret_visibility: String,
    /// Which of GitHub's secrets are written. Dependabot has no environments.
    #[serde(default)]
    #[schemars(with = "String", extend("default" = "Actions", "enum" = ["Actions", "Dependabot"]))]
    pub(super) secret_type: SecretType,
}

#[derive(Deserialize, Default, Clone, Copy, PartialEq)]
pub(super) enum SecretType {
    #[default]
    Actions,
    Dependabot,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Auth {
    /// The app's RSA private key, as PEM.
    pub(super) private_key: SecretKeySelector,
}

impl Spec {
    /// The segment of the API's paths that selects the type of secret.
    pub(super) fn service(&self) -> Result<&'static str> {
        match self.secret_type {
            SecretType::Actions => Ok("actions"),
            SecretType::Dependabot if self.environment.is_empty() => Ok("dependabot"),
            SecretType::Dependabot => Err(config(NO_ENVIRONMENTS)),
        }
    }

    /// The root of the REST API, without a trailing slash.
    pub(super) fn api_url(&self) -> String {
        let url = self.url.trim_end_matches('/');
        let host = url.split('/').nth(2).unwrap_or_default();
        match url {
            "" | "https://github.com" => "https://api.github.com".to_owned(),
            _ if url.ends_with("/api/v3") || host.starts_with("api.") || host.contains(".api.") => {
                url.to_owned()
            }
            _ => format!("{url}/api/v3"),
        }
    }
}

fn default_url() -> String {
    "https://github.com/".to_owned()
}
