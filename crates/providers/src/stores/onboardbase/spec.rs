//! `spec.provider.onboardbase`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::references::SecretKeySelector;

/// Reads one Onboardbase environment.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("required" = ["apiHost", "auth", "environment", "project"]))]
pub struct Spec {
    /// Credentials for the API.
    pub(super) auth: Auth,
    /// Ignored: the public API is always used.
    #[serde(default = "api_host")]
    pub(super) api_host: String,
    /// The project.
    #[serde(default = "development")]
    pub(super) project: String,
    /// The environment.
    #[serde(default = "development")]
    pub(super) environment: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Auth {
    /// The API key.
    pub(super) api_key_ref: SecretKeySelector,
    /// The passcode that decrypts secrets.
    pub(super) passcode_ref: SecretKeySelector,
}

fn api_host() -> String {
    format!("{}/", super::API)
}

fn development() -> String {
    "development".to_owned()
}
