//! Registry credentials for Google Artifact Registry and Container Registry.

use async_trait::async_trait;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::contract::{
    Generated, Generator, GeneratorKind, ProviderContext, Result, SecretMap, Tested, Witness,
};
use crate::credentials::gcp::{self, Federation, Login, SecretRef};
use crate::references::ServiceAccountSelector;

pub(super) fn kind() -> GeneratorKind {
    let details = "a mock, shared with ESO 0.16.2 for keys and Workload Identity (federation and default \
                   credentials had only the mock).";
    GeneratorKind::of::<Spec>("GCRAccessToken", Tested { witness: Witness::Mock, details })
        .with_own_identity(|spec| gcp::own_identity(spec, &spec["auth"]))
}

/// Requests a login for Google's container registries.
#[derive(Clone, Deserialize, JsonSchema)]
pub(super) struct Spec {
    /// The credentials. Empty uses the operator's.
    auth: Auth,
    /// Has no effect: a token has no project.
    #[serde(rename = "projectID")]
    _project_id: String,
}

#[derive(Clone, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct Auth {
    /// A service account key in a Secret.
    secret_ref: Option<SecretRef>,
    /// Workload Identity on GKE.
    workload_identity: Option<WorkloadIdentity>,
    /// Workload Identity Federation.
    workload_identity_federation: Option<Federation>,
}

// Unlike a store's, it requires the cluster's location and name.
#[derive(Clone, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct WorkloadIdentity {
    /// The ServiceAccount to act as.
    service_account_ref: ServiceAccountSelector,
    /// The cluster's region or zone.
    cluster_location: String,
    /// The cluster's name.
    cluster_name: String,
    /// The cluster's project.
    #[serde(default, rename = "clusterProjectID")]
    cluster_project_id: String,
}

#[async_trait]
impl Generator for Spec {
    async fn issue(&self, context: &ProviderContext) -> Result<Generated> {
        let auth = self.auth.clone();
        let auth = gcp::Auth {
            secret_ref: auth.secret_ref,
            workload_identity: auth.workload_identity.map(|identity| gcp::WorkloadIdentity {
                service_account_ref: identity.service_account_ref,
                cluster_location: identity.cluster_location,
                cluster_name: identity.cluster_name,
                cluster_project_id: identity.cluster_project_id,
            }),
            workload_identity_federation: auth.workload_identity_federation,
        };
        let start = context.clock().now().as_second();
        let (token, lifetime) = Login::new(context)?.token(&auth).await?;
        let expiry = start.saturating_add_unsigned(lifetime.unwrap_or_default().as_secs());
        let data = [
            ("username", "oauth2accesstoken".to_owned().into()),
            ("password", token),
            ("expiry", expiry.to_string().into()),
        ];
        Ok(Generated::from(SecretMap::from(data.map(|(key, value)| (key.to_owned(), value))))
            .dated_by("expiry"))
    }
}
