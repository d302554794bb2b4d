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
use crate::contract::{
    Address, Capabilities, Clients, Diagnosis, EventSource, Evidence, Find, NameFilter, Operation,
    OwnIdentity, ProviderContext, Rejection, Result, Scope, Selectors, StoreBackend, Tested, Witness, config,
    lacks,
};

/// The `azurekv` provider.
pub(crate) struct AzureKeyVault;

#[async_trait]
impl StoreBackend for AzureKeyVault {
    const KEY: &'static str = "azurekv";
    const CAPABILITIES: Capabilities = Capabilities::ReadWrite;
    const SELECTORS: &'static [Selectors] = &[Selectors::ALL];
    const OPERATIONS: &'static [Operation] = &[Operation::Read, Operation::Find, Operation::Push];
    const ABSENCE: Evidence = Evidence::OwnError;
    const TESTED: Tested = Tested {
        witness: Witness::Mock,
        details: "a mock that verifies credentials, and compared with ESO 0.16.2 on that mock (without managed \
                  identity and `useAzureSDK`).",
    };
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

    fn own_identity(spec: &serde_json::Value) -> Option<OwnIdentity> {
        let identity = OwnIdentity::new(match spec["authType"].as_str()? {
            "ManagedIdentity" => "authType: ManagedIdentity",
            "WorkloadIdentity" if lacks(spec, &["serviceAccountRef"]) => {
                "authType: WorkloadIdentity without serviceAccountRef"
            }
            _ => return None,
        });
        Some(if spec["useAzureSDK"] == true { identity } else { identity.for_vendor() })
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        Ok(Clients::read_write(client::Client::connect(spec, context).await?))
    }

    /// Interprets a failed response during the check of a store. A 403 to the trial read denies only that key, because
    /// a token endpoint has already accepted the credentials.
    fn diagnose(rejection: Rejection) -> Option<Diagnosis> {
        (rejection.is_probe && rejection.status == 403).then_some(Diagnosis::KeyDenied)
    }

    fn filter_names(find: &Find) -> NameFilter<'_> {
        NameFilter { path: None, ..NameFilter::of(find) }
    }

    fn changed_names<'a>(spec: &Spec, source: &EventSource, id: &'a str) -> Vec<&'a str> {
        let EventSource::KeyVault { vault, .. } = source else { return Vec::new() };
        let url = coffer_http::request_url(&spec.vault_url).ok();
        let own = url.as_ref().and_then(|url| url.host_str()?.split('.').next()).unwrap_or_default();
        Vec::from_iter((vault.is_empty() || vault.eq_ignore_ascii_case(own)).then_some(id))
    }

    fn is_changed_key(_: &Spec, source: &EventSource, name: &str, key: &str) -> bool {
        let EventSource::KeyVault { kind, .. } = source else { return false };
        let mut parts = key.split('/');
        let (own_kind, own_name) = parts.next().zip(parts.next()).unwrap_or(("secret", key));
        // A certificate is also readable as a secret and as a key.
        (own_kind == *kind || *kind == "cert") && own_name.eq_ignore_ascii_case(name)
    }

    fn is_guarded(_: &Address) -> bool {
        true
    }
}
