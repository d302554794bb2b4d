//! `spec.provider.gitlab`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::credentials::Trust;
use crate::references::SecretKeySelector;

/// Reads GitLab CI/CD variables.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// GitLab's URL. Defaults to `https://gitlab.com`.
    #[serde(default)]
    url: String,
    /// Credentials for the API.
    pub(super) auth: Auth,
    /// ID or path of the project.
    #[serde(default, rename = "projectID")]
    pub(super) project: String,
    /// Also reads the project's ancestor groups.
    #[serde(default)]
    pub(super) inherit_from_groups: bool,
    /// Groups to read, parents first.
    #[serde(default, rename = "groupIDs")]
    pub(super) groups: Vec<String>,
    /// The environment scope of the variables.
    #[serde(default)]
    pub(super) environment: String,
    #[serde(flatten)]
    pub(super) trust: Trust,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct Auth {
    /// A token stored in a Secret.
    #[serde(rename = "SecretRef")]
    pub(super) secret_ref: SecretRef,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct SecretRef {
    /// A personal, project or group access token.
    #[serde(default)]
    pub(super) access_token: SecretKeySelector,
}

impl Spec {
    /// The root of the REST API, without a trailing slash.
    pub(super) fn api_url(&self) -> String {
        let url = if self.url.is_empty() { "https://gitlab.com" } else { self.url.trim_end_matches('/') };
        format!("{}/api/v4", url.trim_end_matches("/api/v4"))
    }
}
