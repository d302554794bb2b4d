//! `spec.provider.beyondtrustworkloadcredentials`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::credentials::Trust;
use crate::references::SecretKeySelector;

/// BeyondTrust Workload Credentials.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// Credentials for the API.
    pub(super) auth: Auth,
    /// The API and site.
    pub(super) server: Server,
    /// The folder, or a dynamic secret's path.
    #[serde(default)]
    pub(crate) folder_path: String,
    #[serde(flatten)]
    pub(super) trust: Trust,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct Auth {
    /// An API key.
    pub(super) apikey: ApiKey,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct ApiKey {
    /// The key in a Secret.
    pub(super) token: SecretKeySelector,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Server {
    /// The HTTPS address of the API.
    pub(super) api_url: String,
    /// The site's UUID.
    pub(super) site_id: String,
}
