//! The `azurekv` section of a store.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::references::{SecretKeySelector, ServiceAccountSelector};

/// Azure Key Vault.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// The vault's address, such as `https://example.vault.azure.net`.
    pub(super) vault_url: String,
    /// The authentication method.
    #[serde(default)]
    #[schemars(extend("default" = "ServicePrincipal"))]
    pub(super) auth_type: AuthType,
    /// The Microsoft Entra tenant. `ServicePrincipal` requires it.
    pub(super) tenant_id: Option<String>,
    /// The Azure cloud, which selects the login endpoint.
    #[serde(default)]
    #[schemars(extend("default" = "PublicCloud"))]
    pub(super) environment_type: Cloud,
    /// An application's credentials in Secrets. `ServicePrincipal` requires them.
    pub(super) auth_secret_ref: Option<AuthSecrets>,
    /// The ServiceAccount for `WorkloadIdentity`. Defaults to the operator's own.
    pub(super) service_account_ref: Option<ServiceAccountSelector>,
    /// The client ID of a user-assigned identity for `ManagedIdentity`.
    #[serde(default)]
    pub(super) identity_id: String,
    /// Selects the behaviour of ESO's newer Azure client. `customCloudConfig` requires it.
    #[serde(default, rename = "useAzureSDK")]
    #[schemars(extend("x-keep-default" = true))]
    pub(super) use_azure_sdk: bool,
    /// The endpoints of Azure Stack or another private cloud.
    pub(super) custom_cloud_config: Option<CustomCloud>,
}

#[derive(Clone, Copy, Default, Deserialize, JsonSchema)]
pub(super) enum AuthType {
    #[default]
    ServicePrincipal,
    ManagedIdentity,
    WorkloadIdentity,
}

#[derive(Clone, Copy, Default, PartialEq, Deserialize, JsonSchema)]
pub(crate) enum Cloud {
    #[default]
    #[serde(rename = "PublicCloud")]
    Public,
    #[serde(rename = "USGovernmentCloud")]
    UsGovernment,
    #[serde(rename = "ChinaCloud")]
    China,
    #[serde(rename = "GermanCloud")]
    German,
    #[serde(rename = "AzureStackCloud")]
    Stack,
}

/// An application's credentials.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct AuthSecrets {
    /// The application's client ID.
    pub(super) client_id: Option<SecretKeySelector>,
    /// The tenant, for `WorkloadIdentity`.
    pub(super) tenant_id: Option<SecretKeySelector>,
    /// The client secret.
    pub(super) client_secret: Option<SecretKeySelector>,
    /// A certificate with its RSA key, in PEM or in PKCS#12 without a password.
    pub(super) client_certificate: Option<SecretKeySelector>,
}

/// The endpoints of a private cloud.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct CustomCloud {
    /// The login endpoint.
    pub(super) active_directory_endpoint: String,
    /// Has no effect: the vault announces its token audience.
    #[serde(rename = "keyVaultEndpoint")]
    _key_vault_endpoint: Option<String>,
    /// Has no effect: `vaultUrl` is the full address.
    #[serde(rename = "keyVaultDNSSuffix")]
    _key_vault_dns_suffix: Option<String>,
    /// Has no effect: Resource Manager is not called.
    #[serde(rename = "resourceManagerEndpoint")]
    _resource_manager_endpoint: Option<String>,
}
