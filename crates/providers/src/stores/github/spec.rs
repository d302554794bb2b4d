//! `spec.provider.github`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::references::SecretKeySelector;

/// Writes GitHub Actions secrets as a GitHub App.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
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
    /// visibility and a new one gets `all`.
    #[serde(default)]
    #[schemars(extend("enum" = ["all", "private"]))]
    pub(super) org_secret_visibility: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Auth {
    /// The app's RSA private key, as PEM.
    pub(super) private_key: SecretKeySelector,
}

impl Spec {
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
