//! The proof of identity that each login method sends.

use coffer_types::SecretBytes;
use serde_json::{Value as Json, json};

use super::oci;
use super::spec::{Auth, Kubernetes};
use crate::client::Request;
use crate::contract::{ProviderContext, Result, config};
use crate::credentials::jwt::RsaKey;
use crate::credentials::oauth::{self, SUBJECT_TOKEN_SECONDS, metadata_client, text};
use crate::credentials::{aws, gcp};
use crate::references::SecretKeySelector;
use crate::stores::cloud::utf8;

pub(super) const LABEL: &str = "Infisical";
const ACCOUNT_TOKEN_SECONDS: i64 = 600;
const METADATA_HOST: &str = "169.254.169.254";
const POD_TOKEN_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";
const TOKEN_VARIABLE: &str = "INFISICAL_KUBERNETES_SERVICE_ACCOUNT_TOKEN_PATH";
const KEY_VARIABLES: [&str; 2] =
    ["INFISICAL_GCP_IAM_SERVICE_ACCOUNT_KEY_FILE_PATH", "GOOGLE_APPLICATION_CREDENTIALS"];

/// Reads the credentials of the first login method that `auth` sets, and returns Infisical's name for the method with
/// the body of its login request. `None` if it sets no such method.
pub(super) async fn proof(auth: &Auth, context: &ProviderContext) -> Result<Option<(&'static str, Json)>> {
    let read = |selector| read(context, selector);
    // Every method but the first yields its name, the ID of the Infisical identity, and the proof for that identity.
    let (method, identity, mut body) = if let Some(auth) = &auth.universal {
        let id = read(&auth.client_id).await?;
        let secret = read(&auth.client_secret).await?;
        return Ok(Some(("universal", json!({"clientId": id, "clientSecret": secret}))));
    } else if let Some(auth) = &auth.azure {
        let identity = read(&auth.identity_id).await?;
        ("azure", identity, azure(context, &optional(context, &auth.resource).await?).await?)
    } else if let Some(auth) = &auth.gcp_id_token {
        let identity = read(&auth.identity_id).await?;
        ("gcp", identity.clone(), google_instance(context, &identity).await?)
    } else if let Some(auth) = &auth.gcp_iam {
        let identity = read(&auth.identity_id).await?;
        let path = read(&auth.service_account_key_file_path).await?;
        ("gcp", identity.clone(), google_key(context, &identity, &path).await?)
    } else if let Some(auth) = &auth.jwt {
        ("jwt", read(&auth.identity_id).await?, json!({"jwt": read(&auth.jwt).await?}))
    } else if let Some(auth) = &auth.ldap {
        let user = read(&auth.ldap_username).await?;
        let password = context.secret(&auth.ldap_password).await?;
        ("ldap", read(&auth.identity_id).await?, json!({"username": user, "password": utf8(&password)?}))
    } else if let Some(auth) = &auth.oci {
        ("oci", read(&auth.identity_id).await?, oci::proof(auth, context).await?)
    } else if let Some(auth) = &auth.kubernetes {
        let identity = read(&auth.identity_id).await?;
        ("kubernetes", identity, json!({"jwt": text(&kubernetes_token(auth, context).await?)?}))
    } else if let Some(auth) = &auth.aws {
        ("aws", read(&auth.identity_id).await?, aws::infisical_login(context).await?)
    } else {
        return Ok(None);
    };

    body["identityId"] = identity.into();
    Ok(Some((method, body)))
}

pub(super) async fn read(context: &ProviderContext, selector: &SecretKeySelector) -> Result<String> {
    Ok(text(&context.secret(selector).await?)?.to_owned())
}

/// The value of an optional reference, or "".
async fn optional(context: &ProviderContext, selector: &Option<SecretKeySelector>) -> Result<String> {
    match selector {
        Some(selector) if !selector.name.is_empty() => read(context, selector).await,
        _ => Ok(String::new()),
    }
}

/// The file that one of the operator's `variables` names. A store's author may not choose any other.
fn operator_path<'a>(context: &'a ProviderContext, path: &str, variables: &[&str]) -> Result<&'a str> {
    context.require_identity()?;
    let mut allowed = variables.iter().filter_map(|name| context.variable(name));
    allowed.find(|allowed| path.is_empty() || *allowed == path).ok_or_else(|| {
        config(format!("the file path must equal the operator's variable {}", variables.join(" or ")))
    })
}

async fn kubernetes_token(auth: &Kubernetes, context: &ProviderContext) -> Result<SecretBytes> {
    if let Some(account) = &auth.service_account_ref {
        return context.service_account_token(account, &account.audiences, ACCOUNT_TOKEN_SECONDS).await;
    }
    match optional(context, &auth.service_account_token_path).await?.as_str() {
        "" | POD_TOKEN_PATH => context.pod_token().await,
        path => context.read_file(operator_path(context, path, &[TOKEN_VARIABLE])?).await,
    }
}

async fn azure(context: &ProviderContext, resource: &str) -> Result<Json> {
    let default = format!("http://{METADATA_HOST}");
    let host = context.variable("AZURE_POD_IDENTITY_AUTHORITY_HOST").unwrap_or(&default);
    let mut request = Request::get(format!("{}/metadata/identity/oauth2/token", host.trim_end_matches('/')))
        .header("metadata", "true")
        .query("api-version", "2018-02-01")
        .query("resource", if resource.is_empty() { "https://management.azure.com/" } else { resource });
    if let Some(client) = context.variable("INFISICAL_AZURE_AUTH_CLIENT_ID") {
        request = request.query("client_id", client);
    }
    let (token, _) = oauth::grant(&metadata_client(context, LABEL)?, "GetMetadata", request).await?;
    Ok(json!({"jwt": text(&token)?}))
}

async fn google_instance(context: &ProviderContext, identity: &str) -> Result<Json> {
    Ok(json!({"jwt": text(&gcp::instance_id_token(context, LABEL, identity).await?)?}))
}

async fn google_key(context: &ProviderContext, identity: &str, path: &str) -> Result<Json> {
    let file = context.read_file(operator_path(context, path, &KEY_VARIABLES)?).await?;
    let file: Json = serde_json::from_slice(file.expose()).unwrap_or_default();
    let field =
        |name| file[name].as_str().ok_or_else(|| config(format!("the service account key has no {name}")));
    let expiry = context.clock().now().as_second() + SUBJECT_TOKEN_SECONDS;
    let claims = json!({"sub": field("client_email")?, "aud": identity, "exp": expiry});
    let key = RsaKey::from_pem(field("private_key")?.as_bytes())?;
    let jwt = key.sign_jwt(&[("kid", field("private_key_id")?)], &claims)?;
    Ok(json!({"jwt": text(&jwt)?}))
}
