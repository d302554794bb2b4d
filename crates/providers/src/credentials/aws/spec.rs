//! AWS authentication as stores and generators declare it.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::references::{SecretKeySelector, ServiceAccountSelector};

/// AWS credentials. When empty, the operator's own credentials are used.
#[derive(Clone, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Auth {
    /// An access key that is stored in Secrets.
    pub secret_ref: Option<SecretRef>,
    /// IAM roles for service accounts (IRSA).
    pub jwt: Option<JwtAuth>,
}

/// An access key that is stored in Secrets.
#[derive(Clone, Default, Deserialize, JsonSchema)]
pub(crate) struct SecretRef {
    /// The access key ID.
    #[serde(default, rename = "accessKeyIDSecretRef")]
    pub access_key_id: SecretKeySelector,
    /// The secret access key.
    #[serde(default, rename = "secretAccessKeySecretRef")]
    pub secret_access_key: SecretKeySelector,
    /// The session token of temporary credentials.
    #[serde(rename = "sessionTokenSecretRef")]
    pub session_token: Option<SecretKeySelector>,
}

/// Exchanges a ServiceAccount token for the credentials of an IAM role.
#[derive(Clone, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct JwtAuth {
    /// A ServiceAccount with the annotation `eks.amazonaws.com/role-arn`.
    pub service_account_ref: Option<ServiceAccountSelector>,
}
