//! Azure Key Vault: secrets, certificates and keys.

mod auth;
mod client;
mod jwk;
mod reader;
mod spec;
mod writer;

use async_trait::async_trait;
pub(crate) use spec::Cloud;
pub use spec::Spec;

use super::cloud;
use crate::contract::{Capabilities, Clients, ProviderContext, Result, Scope, StoreBackend, config};

/// The `azurekv` provider.
pub struct AzureKeyVault;

#[async_trait]
impl StoreBackend for AzureKeyVault {
    const KEY: &'static str = "azurekv";
    const CAPABILITIES: Capabilities = Capabilities::ReadWrite;
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        let secrets = spec.auth_secret_ref.as_ref();
        cloud::check_namespaces(
            scope,
            &[
                (
                    "AuthSecretRef.ClientID",
                    secrets.and_then(|refs| refs.client_id.as_ref()?.namespace.as_deref()),
                ),
                (
                    "AuthSecretRef.ClientSecret",
                    secrets.and_then(|refs| refs.client_secret.as_ref()?.namespace.as_deref()),
                ),
                (
                    "ServiceAccountRef",
                    spec.service_account_ref.as_ref().and_then(|account| account.namespace.as_deref()),
                ),
            ],
        )?;
        let message = match &spec.custom_cloud_config {
            Some(_) if !spec.use_azure_sdk => {
                "CustomCloudConfig requires UseAzureSDK to be set to true - the legacy SDK does not support custom clouds"
            }
            Some(custom) if custom.active_directory_endpoint.is_empty() => {
                "activeDirectoryEndpoint is required in CustomCloudConfig"
            }
            None if spec.environment_type == Cloud::Stack => {
                "CustomCloudConfig is required when EnvironmentType is AzureStackCloud"
            }
            _ => return Ok(Vec::new()),
        };
        Err(config(message))
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        Some(spec.vault_url.clone())
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        Ok(Clients::read_write(client::Client::connect(spec, context).await?))
    }
}
