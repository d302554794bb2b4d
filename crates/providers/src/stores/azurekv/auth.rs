//! Chooses the identity and the token audience for a store.

use super::client::Client;
use super::spec::{AuthType, Cloud};
use crate::client::Method;
use crate::contract::{ProviderError, Result, config};
use crate::credentials::azure::{
    Application, CLIENT_ANNOTATION, Proof, TENANT_ANNOTATION, managed_identity_token,
};
use crate::credentials::identifiers::https_host;
use crate::credentials::oauth::{Grant, text};
use crate::references::{SecretKeySelector, ServiceAccountSelector};

const NO_TENANT: &str = "missing tenantID in store config";
const NO_CREDENTIALS: &str = "missing accessKeyID/secretAccessKey in store config";

impl Cloud {
    /// The login endpoint and Key Vault's token audience.
    pub(crate) fn endpoints(self) -> (&'static str, &'static str) {
        match self {
            Self::Public | Self::Stack => ("https://login.microsoftonline.com", "https://vault.azure.net"),
            Self::UsGovernment => ("https://login.microsoftonline.us", "https://vault.usgovcloudapi.net"),
            Self::China => ("https://login.chinacloudapi.cn", "https://vault.azure.cn"),
            Self::German => ("https://login.microsoftonline.de", "https://vault.microsoftazure.de"),
        }
    }
}

impl Client {
    pub(super) async fn log_in(&self) -> Result<Grant> {
        let spec = &self.spec;
        let standard = spec.environment_type.endpoints().0;
        let authority = spec
            .custom_cloud_config
            .as_ref()
            .map_or(standard, |custom| custom.active_directory_endpoint.trim_end_matches('/'));
        let (application, is_operator) = match (spec.auth_type, &spec.service_account_ref) {
            (AuthType::ManagedIdentity, _) => {
                return managed_identity_token(&self.context, &spec.identity_id, &self.audience(true).await?)
                    .await;
            }
            (AuthType::ServicePrincipal, _) => (self.service_principal().await?, false),
            (AuthType::WorkloadIdentity, Some(account)) => (self.workload_identity(account).await?, false),
            (AuthType::WorkloadIdentity, None) => (Application::of_operator(&self.context).await?, true),
        };
        let configured = self.context.variable("AZURE_AUTHORITY_HOST").map(|url| url.trim_end_matches('/'));
        if is_operator && authority != standard && Some(authority) != configured {
            return Err(config(
                "with the operator's identity, activeDirectoryEndpoint must equal AZURE_AUTHORITY_HOST",
            ));
        }
        application.token(&self.context, authority, &self.audience(is_operator).await?).await
    }

    /// Returns the audience of the vault's tokens. It must match the vault's domain, so that a store's author
    /// cannot receive the operator's token by naming their own server.
    async fn audience(&self, is_operator: bool) -> Result<String> {
        let standard = self.spec.environment_type.endpoints().1;
        if is_within(&self.spec.vault_url, standard) || !(is_operator || self.spec.use_azure_sdk) {
            return Ok(standard.to_owned());
        }
        let audience =
            if self.spec.use_azure_sdk { self.announced_audience().await? } else { standard.to_owned() };
        if !is_within(&self.spec.vault_url, &audience) {
            return Err(config(format!(
                "vaultUrl must be an HTTPS address in the domain of its token audience {audience:.200}"
            )));
        }
        Ok(audience)
    }

    /// The audience in the vault's challenge to a request without a token.
    async fn announced_audience(&self) -> Result<String> {
        let response = self.http.send("GetChallenge", self.request(Method::GET, "keys")).await?;
        let mut parameters = response.header("www-authenticate").unwrap_or_default().split([' ', ',']);
        let value = parameters
            .find_map(|pair| pair.strip_prefix("resource=").or_else(|| pair.strip_prefix("scope=")));
        let value = value.ok_or_else(|| {
            ProviderError::retryable(format!("{}: no authentication challenge", response.describe()))
        })?;
        Ok(value.trim_matches('"').trim_end_matches("/.default").to_owned())
    }

    async fn service_principal(&self) -> Result<Application> {
        let tenant = self.spec.tenant_id.clone().ok_or_else(|| config(NO_TENANT))?;
        let secrets = self
            .spec
            .auth_secret_ref
            .as_ref()
            .ok_or_else(|| config("missing secretRef in provider config"))?;
        let client_id =
            self.resolve(secrets.client_id.as_ref()).await?.ok_or_else(|| config(NO_CREDENTIALS))?;
        let proof = match (&secrets.client_secret, &secrets.client_certificate) {
            (Some(secret), None) => Proof::Secret(self.context.secret(secret).await?),
            (None, Some(certificate)) => Proof::Certificate(self.context.secret(certificate).await?),
            (None, None) => return Err(config(NO_CREDENTIALS)),
            (Some(_), Some(_)) => return Err(config("both clientSecret and clientCredentials set")),
        };
        Ok(Application { tenant, client_id, proof })
    }

    async fn workload_identity(&self, selector: &ServiceAccountSelector) -> Result<Application> {
        let mut annotations = self.context.service_account(selector).await?.annotations;
        let secrets = self.spec.auth_secret_ref.as_ref().filter(|_| !self.spec.use_azure_sdk);
        let client_id = self.resolve(secrets.and_then(|refs| refs.client_id.as_ref())).await?;
        let client_id = match (client_id, annotations.remove(CLIENT_ANNOTATION)) {
            (Some(_), Some(_)) => return Err(config("multiple clientID found. Check secretRef and serviceAccountRef")),
            (first, second) => first.or(second).ok_or_else(|| {
                config(format!("missing clientID: either serviceAccountRef or service account annotation '{CLIENT_ANNOTATION}' is missing"))
            })?,
        };
        let tenant = self.resolve(secrets.and_then(|refs| refs.tenant_id.as_ref())).await?;
        let tenant = tenant.or_else(|| self.spec.tenant_id.clone()).filter(|tenant| !tenant.is_empty());
        let annotated = annotations.remove(TENANT_ANNOTATION);
        if tenant.is_some() && annotated.is_some() && !self.spec.use_azure_sdk {
            return Err(config(
                "multiple tenantID found. Check secretRef, 'spec.provider.azurekv.tenantId', and serviceAccountRef",
            ));
        }
        let tenant =
            tenant.or(annotated).or_else(|| self.context.variable("AZURE_TENANT_ID").map(str::to_owned));
        let tenant = tenant.ok_or_else(|| config(NO_TENANT))?;
        Ok(Application { tenant, client_id, proof: Proof::of_account(&self.context, selector).await? })
    }

    async fn resolve(&self, selector: Option<&SecretKeySelector>) -> Result<Option<String>> {
        let Some(selector) = selector else { return Ok(None) };
        Ok(Some(text(&self.context.secret(selector).await?)?.to_owned()).filter(|value| !value.is_empty()))
    }
}

/// Whether `vault` is served over HTTPS from a subdomain of the host of `audience`.
fn is_within(vault: &str, audience: &str) -> bool {
    https_host(vault)
        .zip(https_host(audience))
        .is_some_and(|(vault, domain)| vault.ends_with(&format!(".{domain}")))
}
