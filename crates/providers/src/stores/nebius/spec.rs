//! `spec.provider.nebiusmysterybox`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::references::SecretKeySelector;

/// Reads from Nebius MysteryBox.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// For example, `api.nebius.cloud:443`.
    pub(super) api_domain: String,
    /// Credentials. Set exactly one method.
    pub(super) auth: Auth,
    /// The CA that verifies the API.
    pub(super) ca_provider: Option<CaProvider>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [{
    "rule": "has(self.serviceAccountCredsSecretRef) || has(self.tokenSecretRef)",
    "message": "either serviceAccountCredsSecretRef or tokenSecretRef must be set",
}]))]
pub(super) struct Auth {
    /// A service account's credentials, as JSON.
    pub(super) service_account_creds_secret_ref: Option<SecretKeySelector>,
    /// An IAM token.
    pub(super) token_secret_ref: Option<SecretKeySelector>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct CaProvider {
    /// A PEM CA bundle.
    pub(super) cert_secret_ref: Option<SecretKeySelector>,
}
