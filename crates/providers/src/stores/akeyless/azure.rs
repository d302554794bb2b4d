//! The Azure Resource Manager token that the `azure_ad` access type sends.

use coffer_types::SecretBytes;

use super::LABEL;
use super::login::ACCOUNT_TOKEN_SECONDS;
use crate::client::Request;
use crate::contract::{ProviderContext, Result, config};
use crate::credentials::azure::{Application, Proof, managed_identity_token};
use crate::credentials::oauth::{self, metadata_client};
use crate::references::ServiceAccountSelector;

const CLIENT_ANNOTATION: &str = "azure.workload.identity/client-id";
const TENANT_ANNOTATION: &str = "azure.workload.identity/tenant-id";

/// Obtains the token. `id` is the default client ID of `account`, or without one the object ID of a managed
/// identity.
pub(super) async fn token(
    context: &ProviderContext,
    account: Option<&ServiceAccountSelector>,
    id: &str,
) -> Result<SecretBytes> {
    let (authority, resource) = cloud(context);
    let application = match account {
        Some(account) => Some(workload(context, account, id).await?),
        None if id.is_empty() => operator(context).await?,
        None => None,
    };

    let grant = match application {
        Some(application) => {
            let authority = context.variable("AZURE_AUTHORITY_HOST").unwrap_or(authority);
            application.token(context, authority, resource).await?
        }
        None if id.is_empty() => {
            managed_identity_token(context, context.variable("AZURE_CLIENT_ID").unwrap_or_default(), resource)
                .await?
        }
        None => {
            let host =
                context.variable("AZURE_POD_IDENTITY_AUTHORITY_HOST").unwrap_or("http://169.254.169.254");
            let request =
                Request::get(format!("{}/metadata/identity/oauth2/token", host.trim_end_matches('/')))
                    .header("metadata", "true")
                    .query("api-version", "2018-02-01")
                    .query("resource", &format!("{resource}/"))
                    .query("object_id", id);
            oauth::grant(&metadata_client(context, LABEL)?, "GetMetadata", request).await?
        }
    };
    Ok(grant.0)
}

/// The login endpoint and the resource of the operator's cloud.
fn cloud(context: &ProviderContext) -> (&'static str, &'static str) {
    let name = context.variable("AZURE_ENVIRONMENT").or_else(|| context.variable("AZURE_CLOUD"));
    match name.unwrap_or_default().trim().to_lowercase().as_str() {
        "azureusgovernment" | "azureusgovernmentcloud" => {
            ("https://login.microsoftonline.us", "https://management.usgovcloudapi.net")
        }
        "azurechinacloud" | "azurechinacloud21vianet" => {
            ("https://login.chinacloudapi.cn", "https://management.chinacloudapi.cn")
        }
        _ => ("https://login.microsoftonline.com", "https://management.azure.com"),
    }
}

async fn workload(
    context: &ProviderContext,
    selector: &ServiceAccountSelector,
    id: &str,
) -> Result<Application> {
    let annotations = context.service_account(selector).await?.annotations;
    let setting = |annotation: &str, default: &str, source: &str| {
        let candidates = [annotations.get(annotation).map_or("", String::as_str), default];
        let found = candidates.into_iter().find(|value| !value.is_empty()).map(str::to_owned);
        found.ok_or_else(|| config(format!("annotate the service account with {annotation} or set {source}")))
    };
    let client_id = setting(CLIENT_ANNOTATION, id, "accessTypeParam")?;
    let tenant = setting(
        TENANT_ANNOTATION,
        context.variable("AZURE_TENANT_ID").unwrap_or_default(),
        "AZURE_TENANT_ID",
    )?;
    let audiences = [&selector.audiences[..], &["api://AzureADTokenExchange".to_owned()]].concat();
    let token = context.service_account_token(selector, &audiences, ACCOUNT_TOKEN_SECONDS).await?;
    Ok(Application { tenant, client_id, proof: Proof::Federated(token) })
}

/// The application in the operator's environment, in the order of Azure's default credential.
async fn operator(context: &ProviderContext) -> Result<Option<Application>> {
    let Some((tenant, client)) = context.variable("AZURE_TENANT_ID").zip(context.variable("AZURE_CLIENT_ID"))
    else {
        return Ok(None);
    };
    let proof = if let Some(secret) = context.variable("AZURE_CLIENT_SECRET") {
        Proof::Secret(secret.to_owned().into())
    } else if let Some(path) = context.variable("AZURE_CLIENT_CERTIFICATE_PATH") {
        Proof::Certificate(context.read_file(path).await?)
    } else if let Some(path) = context.variable("AZURE_FEDERATED_TOKEN_FILE") {
        Proof::Federated(context.read_file(path).await?)
    } else {
        return Ok(None);
    };
    Ok(Some(Application { tenant: tenant.to_owned(), client_id: client.to_owned(), proof }))
}
