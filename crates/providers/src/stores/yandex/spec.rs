//! `spec.provider.yandexlockbox` and `spec.provider.yandexcertificatemanager`.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::references::{SecretKeySelector, ServiceAccountSelector};

/// Reads from one Yandex Cloud service.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// Defaults to `api.cloud.yandex.net:443`.
    #[serde(default)]
    pub(super) api_endpoint: String,
    /// If empty, the instance's account is used.
    pub(super) auth: Auth,
    /// The CA that verifies the API.
    pub(super) ca_provider: Option<CaProvider>,
    /// What keys mean. Defaults to `byID`.
    pub(super) fetching: Option<Fetching>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Auth {
    /// A service account's authorized key, as JSON.
    authorized_key_secret_ref: Option<SecretKeySelector>,
    /// Exchanges the token of a ServiceAccount.
    pub(super) workload_identity: Option<WorkloadIdentity>,
}

impl Auth {
    pub(super) fn authorized_key(&self) -> Option<&SecretKeySelector> {
        self.authorized_key_secret_ref.as_ref().filter(|selector| !selector.name.is_empty())
    }
}

#[derive(Clone, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct WorkloadIdentity {
    /// The ID of the Yandex Cloud service account.
    #[serde(rename = "iamServiceAccountID")]
    #[schemars(length(min = 1))]
    pub(super) iam_service_account_id: String,
    /// The ServiceAccount. It needs the `audiences` of the federation.
    pub(super) service_account_ref: ServiceAccountSelector,
    /// `HOST:PORT` of the token service. Defaults to `auth.yandex.cloud:443`.
    #[serde(default)]
    pub(super) token_exchange_endpoint: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct CaProvider {
    /// A PEM CA bundle.
    pub(super) cert_secret_ref: Option<SecretKeySelector>,
}

#[derive(Deserialize, JsonSchema)]
#[schemars(extend("minProperties" = 1, "maxProperties" = 1))]
pub(super) struct Fetching {
    /// Keys are IDs.
    #[serde(rename = "byID")]
    pub(super) by_id: Option<ById>,
    /// Keys are names in a folder.
    #[serde(rename = "byName")]
    pub(super) by_name: Option<ByName>,
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct ById {}

#[derive(Deserialize, JsonSchema)]
pub(super) struct ByName {
    /// The ID of the folder.
    #[serde(rename = "folderID")]
    pub(super) folder_id: String,
}
