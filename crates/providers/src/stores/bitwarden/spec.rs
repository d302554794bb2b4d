//! `spec.provider.bitwardensecretsmanager`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::credentials::CaProvider;
use crate::references::SecretKeySelector;

/// Reads and writes Bitwarden Secrets Manager through a bitwarden-sdk-server.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// URL of the bitwarden-sdk-server. The store is invalid without it.
    #[serde(default, rename = "bitwardenServerSDKURL")]
    pub(super) server_url: String,
    /// URL of the Bitwarden API, for the EU cloud or a self-hosted installation.
    #[serde(default, rename = "apiURL")]
    pub(super) api_url: String,
    /// URL of the identity service that belongs to `apiURL`.
    #[serde(default, rename = "identityURL")]
    pub(super) identity_url: String,
    /// The CA bundle that verifies the SDK server, as PEM or base64-encoded PEM.
    #[serde(default)]
    pub(super) ca_bundle: String,
    /// A Secret or ConfigMap that holds the CA bundle.
    pub(super) ca_provider: Option<CaProvider>,
    /// ID of the organization.
    #[serde(rename = "organizationID")]
    pub(super) organization: String,
    /// ID of the project in which names are looked up and secrets are created.
    #[serde(rename = "projectID")]
    pub(super) project: String,
    /// Credentials of a machine account.
    pub(super) auth: Auth,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Auth {
    /// Credentials stored in a Secret.
    pub(super) secret_ref: SecretRef,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct SecretRef {
    /// The access token.
    pub(super) credentials: SecretKeySelector,
}
