//! `spec.provider.ibm`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::references::SecretKeySelector;

/// IBM Cloud Secrets Manager.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// The credentials. Set exactly one method.
    pub(super) auth: Auth,
    /// The instance's endpoint. Must be set.
    #[serde(default)]
    pub(super) service_url: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("minProperties" = 1, "maxProperties" = 1))]
pub(super) struct Auth {
    /// An API key stored in a Secret.
    pub(super) secret_ref: Option<ApiKey>,
    /// The operator's compute resource token.
    pub(super) container_auth: Option<Container>,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ApiKey {
    /// The API key.
    pub(super) secret_api_key_secret_ref: SecretKeySelector,
    /// The URL of the IAM service.
    pub(super) iam_endpoint: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Container {
    /// Name of the trusted profile.
    pub(super) profile: String,
    /// A file in `/var/run/secrets/tokens`.
    #[serde(default)]
    pub(super) token_location: String,
    /// The URL of the IAM service.
    #[serde(default)]
    pub(super) iam_endpoint: String,
}
