//! `spec.provider.nebiusmysterybox`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::references::{SecretKeySelector, ServiceAccountSelector};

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
    "rule": "has(self.serviceAccountCredsSecretRef) || has(self.tokenSecretRef) || has(self.workloadIdentity)",
    "message": "one of serviceAccountCredsSecretRef, tokenSecretRef and workloadIdentity must be set",
}]))]
pub(super) struct Auth {
    /// A service account's credentials, as JSON.
    pub(super) service_account_creds_secret_ref: Option<SecretKeySelector>,
    /// An IAM token.
    pub(super) token_secret_ref: Option<SecretKeySelector>,
    /// Exchanges the token of a Kubernetes ServiceAccount for an IAM token.
    pub(super) workload_identity: Option<WorkloadIdentity>,
}

#[derive(Deserialize, JsonSchema, Clone)]
#[serde(rename_all = "camelCase")]
pub(super) struct WorkloadIdentity {
    /// The ServiceAccount to request a token for.
    pub(super) service_account_ref: ServiceAccountSelector,
    /// ID of the Nebius service account that trusts it.
    #[serde(rename = "iamServiceAccountID")]
    #[schemars(extend("minLength" = 1, "pattern" = "^serviceaccount-[a-z][a-z0-9]{2}"))]
    pub(super) iam_account: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct CaProvider {
    /// A PEM CA bundle.
    pub(super) cert_secret_ref: Option<SecretKeySelector>,
}
