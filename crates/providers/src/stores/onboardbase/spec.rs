//! `spec.provider.onboardbase`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::contract::{Result, config};
use crate::references::SecretKeySelector;
use crate::stores::cloud::or;

const PUBLIC_API: &str = "https://public.onboardbase.com/api/v1/";

/// Reads one Onboardbase environment.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("required" = ["apiHost", "auth", "environment", "project"]))]
pub struct Spec {
    /// Credentials for the API.
    pub(super) auth: Auth,
    /// The HTTPS address of the API.
    #[serde(default = "api_host")]
    api_host: String,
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

impl Spec {
    /// The root of the API, without a trailing slash.
    pub(super) fn api_url(&self) -> Result<&str> {
        let url = or(&self.api_host, PUBLIC_API).trim_end_matches('/');
        match coffer_http::request_url(url) {
            Ok(parsed) if parsed.scheme() == "https" && !url.contains(['?', '#', '@']) => Ok(url),
            _ => Err(config(format!("apiHost must be an HTTPS address, such as {PUBLIC_API}"))),
        }
    }
}

fn api_host() -> String {
    PUBLIC_API.to_owned()
}

fn development() -> String {
    "development".to_owned()
}
