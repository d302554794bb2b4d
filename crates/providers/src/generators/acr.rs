//! Registry credentials for Azure Container Registry.

use std::time::Duration;

use async_trait::async_trait;
use coffer_http::Options;
use coffer_types::SecretBytes;
use coffer_types::time::Timestamp;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value as Json;

use super::jwt;
use crate::client::{HttpClient, Request};
use crate::contract::{
    Generated, Generator, GeneratorKind, OwnIdentity, ProviderContext, Result, SecretMap, Tested, Witness,
    config, first, lacks,
};
use crate::credentials::azure::{
    Application, CLIENT_ANNOTATION, Proof, TENANT_ANNOTATION, managed_identity_token,
};
use crate::credentials::identifiers::https_host;
use crate::credentials::oauth::text;
use crate::references::{SecretKeySelector, ServiceAccountSelector};
use crate::stores::azurekv::Cloud;

const USERNAME: &str = "00000000-0000-0000-0000-000000000000";
const REGISTRY_DOMAINS: [&str; 3] = [".azurecr.io", ".azurecr.us", ".azurecr.cn"];

pub(super) fn kind() -> GeneratorKind {
    let details = "a mock, shared with ESO 0.16.2 except for the instance metadata service and the operator's \
                   own workload identity.";
    GeneratorKind::of::<Spec>("ACRAccessToken", Tested { witness: Witness::Mock, details })
        .with_own_identity(own_identity)
}

/// Requests a login for Azure Container Registry.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Spec {
    /// The credentials. Set one method.
    auth: Auth,
    /// The registry's host name.
    registry: String,
    /// The Microsoft Entra tenant.
    #[serde(default)]
    tenant_id: String,
    /// Limits the token: `repository:NAME:pull`.
    #[serde(default)]
    scope: String,
    /// The Azure cloud.
    #[serde(default)]
    #[schemars(extend("default" = "PublicCloud"))]
    environment_type: Cloud,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct Auth {
    /// An application with a client secret.
    service_principal: Option<ServicePrincipal>,
    /// The managed identity of the host.
    managed_identity: Option<ManagedIdentity>,
    /// Exchanges a ServiceAccount token.
    workload_identity: Option<WorkloadIdentity>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct ServicePrincipal {
    /// The application's credentials.
    secret_ref: ClientSecret,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
struct ClientSecret {
    /// The client ID.
    client_id: SecretKeySelector,
    /// The client secret.
    client_secret: SecretKeySelector,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct ManagedIdentity {
    /// The identity's client ID or resource ID.
    #[serde(default)]
    identity_id: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct WorkloadIdentity {
    /// Defaults to the operator's own.
    service_account_ref: Option<ServiceAccountSelector>,
}

fn own_identity(spec: &serde_json::Value) -> Option<OwnIdentity> {
    let auth = &spec["auth"];
    match first(auth, &["servicePrincipal", "managedIdentity", "workloadIdentity"])? {
        "managedIdentity" => Some(OwnIdentity::new("auth.managedIdentity")),
        "workloadIdentity" if lacks(&auth["workloadIdentity"], &["serviceAccountRef"]) => {
            Some(OwnIdentity::new("auth.workloadIdentity without serviceAccountRef"))
        }
        _ => None,
    }
}

#[async_trait]
impl Generator for Spec {
    async fn issue(&self, context: &ProviderContext) -> Result<Generated> {
        let host = https_host(&format!("https://{}", self.registry))
            .filter(|_| !self.registry.contains(['/', '?', '#']))
            .ok_or_else(|| config("registry must be a host name"))?;
        let entra = self.entra_token(&host, context).await?;
        let http = context.http("Azure/ContainerRegistry", Options::default())?;
        let form =
            [("grant_type", "access_token"), ("tenant", &self.tenant_id), ("access_token", text(&entra)?)];
        let mut token = self.request(&http, "exchange", &form, "refresh_token").await?;
        if !self.scope.is_empty() {
            let form =
                [("grant_type", "refresh_token"), ("scope", &self.scope), ("refresh_token", text(&token)?)];
            token = self.request(&http, "token", &form, "access_token").await?;
        }
        let data = [("username".to_owned(), USERNAME.to_owned().into()), ("password".to_owned(), token)];
        let generated = Generated::from(SecretMap::from(data));
        let expiry = generated.data.get("password").and_then(|token| jwt::expiry(text(token).ok()?));
        let end = expiry.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        Ok(generated.until(end.and_then(|end| Timestamp::UNIX_EPOCH.checked_add(end).ok())))
    }
}

impl Spec {
    async fn entra_token(&self, host: &str, context: &ProviderContext) -> Result<SecretBytes> {
        let (resource_manager, service_management) = audiences(self.environment_type)?;
        let (application, resource) =
            if let Some(ServicePrincipal { secret_ref }) = &self.auth.service_principal {
                if self.tenant_id.is_empty() {
                    return Err(config("servicePrincipal requires tenantId"));
                }
                let client_id = text(&context.secret(&secret_ref.client_id).await?)?.to_owned();
                let proof = Proof::Secret(context.secret(&secret_ref.client_secret).await?);
                (Application { tenant: self.tenant_id.clone(), client_id, proof }, resource_manager)
            } else if let Some(identity) = &self.auth.managed_identity {
                require_azure_registry(host)?;
                return Ok(managed_identity_token(context, &identity.identity_id, resource_manager).await?.0);
            } else if let Some(identity) = &self.auth.workload_identity {
                (identity.application(host, context).await?, service_management)
            } else {
                return Err(config("auth must set servicePrincipal, managedIdentity or workloadIdentity"));
            };
        Ok(application.token(context, self.environment_type.endpoints().0, resource).await?.0)
    }

    /// Calls one of the registry's OAuth endpoints and returns the token in `field`.
    async fn request(
        &self,
        http: &HttpClient,
        endpoint: &str,
        form: &[(&str, &str)],
        field: &str,
    ) -> Result<SecretBytes> {
        let form = [form, &[("service", self.registry.as_str())]].concat();
        let request = Request::post(format!("https://{}/oauth2/{endpoint}", self.registry)).form(&form);
        let response = http.send("GetToken", request.idempotent(true)).await?;

        let body: Json = response.json().unwrap_or_default();
        if !response.is_success() {
            return Err(response.error(body["errors"][0]["message"].as_str().unwrap_or_default()));
        }
        let token = body[field].as_str().filter(|token| !token.is_empty());
        Ok(token.ok_or_else(|| response.malformed())?.to_owned().into())
    }
}

impl WorkloadIdentity {
    async fn application(&self, host: &str, context: &ProviderContext) -> Result<Application> {
        let Some(account) = &self.service_account_ref else {
            require_azure_registry(host)?;
            return Application::of_operator(context).await;
        };
        let mut annotations = context.service_account(account).await?.annotations;
        let [client_id, tenant] = [CLIENT_ANNOTATION, TENANT_ANNOTATION].map(|name| {
            annotations
                .remove(name)
                .ok_or_else(|| config(format!("service account is missing annotation: {name}")))
        });
        Ok(Application {
            client_id: client_id?,
            tenant: tenant?,
            proof: Proof::of_account(context, account).await?,
        })
    }
}

/// The token audiences of Resource Manager and of Service Management.
fn audiences(cloud: Cloud) -> Result<(&'static str, &'static str)> {
    Ok(match cloud {
        Cloud::Public => ("https://management.azure.com", "https://management.core.windows.net/"),
        Cloud::UsGovernment => {
            ("https://management.usgovcloudapi.net", "https://management.core.usgovcloudapi.net/")
        }
        Cloud::China => ("https://management.chinacloudapi.cn", "https://management.core.chinacloudapi.cn/"),
        Cloud::German => ("https://management.microsoftazure.de", "https://management.core.cloudapi.de/"),
        Cloud::Stack => return Err(config("AzureStackCloud is not supported: it has no fixed endpoints")),
    })
}

/// Rejects a registry outside Azure, so that a generator's author cannot receive the operator's token by naming
/// their own server.
fn require_azure_registry(host: &str) -> Result<()> {
    if REGISTRY_DOMAINS.iter().any(|domain| host.ends_with(domain)) {
        return Ok(());
    }
    let domains = REGISTRY_DOMAINS.join(", ");
    Err(config(format!("with the operator's identity, registry must end in one of {domains}")))
}
