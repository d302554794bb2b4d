//! Google Cloud authentication as stores declare it.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::references::{SecretKeySelector, ServiceAccountSelector};

/// Google Cloud credentials. The first method that is set applies.
#[derive(Clone, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Auth {
    /// A service account key that is stored in a Secret.
    pub secret_ref: Option<SecretRef>,
    /// Workload Identity on GKE.
    pub workload_identity: Option<WorkloadIdentity>,
    /// Workload Identity Federation, for clusters outside GKE.
    pub workload_identity_federation: Option<Federation>,
}

/// A service account key that is stored in a Secret.
#[derive(Clone, Default, Deserialize, JsonSchema)]
pub(crate) struct SecretRef {
    /// The key file, in JSON.
    #[serde(default, rename = "secretAccessKeySecretRef")]
    pub key: SecretKeySelector,
}

/// Workload Identity on GKE.
#[derive(Clone, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct WorkloadIdentity {
    /// The ServiceAccount to act as. Its annotation `iam.gke.io/gcp-service-account` may name
    /// a Google service account to impersonate.
    pub service_account_ref: ServiceAccountSelector,
    /// The cluster's region or zone. Defaults to the metadata server's value.
    #[serde(default)]
    pub cluster_location: String,
    /// The cluster's name. Defaults to the metadata server's value.
    #[serde(default)]
    pub cluster_name: String,
    /// The cluster's project. Defaults to the metadata server's value.
    #[serde(default, rename = "clusterProjectID")]
    pub cluster_project_id: String,
}

/// Needs exactly one of `credConfig`, `serviceAccountRef` and `awsSecurityCredentials`.
#[derive(Clone, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Federation {
    /// A credential configuration of type `external_account` in a ConfigMap.
    pub cred_config: Option<ConfigMapKey>,
    /// A ServiceAccount whose token is exchanged.
    pub service_account_ref: Option<ServiceAccountSelector>,
    /// An AWS access key whose identity is exchanged.
    pub aws_security_credentials: Option<AwsKey>,
    /// The full resource name of the identity pool's provider. Overrides the one in `credConfig`.
    pub audience: String,
    /// The URL that `credential_source.url` in `credConfig` must equal.
    pub external_token_endpoint: String,
    /// A Google service account to impersonate.
    #[schemars(length(min = 1), pattern(r"^.*@.*\.iam\.gserviceaccount\.com$"))]
    pub gcp_service_account_email: String,
}

/// One key of a ConfigMap.
#[derive(Clone, Deserialize, JsonSchema)]
pub(crate) struct ConfigMapKey {
    #[serde(flatten)]
    pub object: ObjectRef,
    /// The key in the ConfigMap.
    #[schemars(length(min = 1, max = 253), pattern(r"^[-._a-zA-Z0-9]+$"))]
    pub key: String,
}

/// An AWS access key and its region.
#[derive(Clone, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AwsKey {
    /// The AWS region.
    #[schemars(length(min = 1, max = 50), pattern(r"^[a-z0-9-]+$"))]
    pub region: String,
    /// A Secret with `aws_access_key_id`, `aws_secret_access_key` and, optionally, `aws_session_token`.
    pub aws_credentials_secret_ref: ObjectRef,
}

/// A Secret or a ConfigMap.
#[derive(Clone, Deserialize, JsonSchema)]
pub(crate) struct ObjectRef {
    /// The object's name.
    #[schemars(
        length(min = 1, max = 253),
        pattern(r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$")
    )]
    pub name: String,
    /// The object's namespace. Only a ClusterSecretStore can choose it.
    #[schemars(length(min = 1, max = 63), pattern(r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub namespace: Option<String>,
}
