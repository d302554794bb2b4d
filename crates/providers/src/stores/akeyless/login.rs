//! The proof of identity that each access type sends.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_http::Options;
use coffer_types::SecretBytes;
use serde_json::{Value as Json, json};

use super::LABEL;
use super::spec::{Auth, Jwt, JwtSource, Kubernetes};
use crate::client::Request;
use crate::contract::{ProviderContext, Result, config};
use crate::credentials::jwt::RsaKey;
use crate::credentials::oauth::{SUBJECT_TOKEN_SECONDS, rejection, text};
use crate::credentials::{aws, gcp};
use crate::references::{SecretKeySelector, ServiceAccountSelector};
use crate::stores::cloud::or;

pub(super) const ACCOUNT_TOKEN_SECONDS: i64 = 600;

/// Resolves the references of `auth` without a request to a cloud. Returns the access ID.
pub(super) async fn resolve(auth: &Auth, context: &ProviderContext) -> Result<SecretBytes> {
    if let Some(auth) = &auth.kubernetes_auth {
        return kubernetes_token(auth, context).await.map(|_| auth.access_id.clone().into());
    }
    if let Some(auth) = &auth.jwt_auth {
        return jwt(auth, context).await.map(|_| auth.access_id.clone().into());
    }
    if let Some(account) = &auth.service_account_ref {
        context.namespace(account.namespace.as_deref())?;
    }
    stored(auth, context).await.map(|[id, ..]| id)
}

/// The body of the `auth` command.
pub(super) async fn proof(auth: &Auth, context: &ProviderContext) -> Result<Json> {
    if let Some(auth) = &auth.kubernetes_auth {
        let token = kubernetes_token(auth, context).await?;
        return Ok(json!({
            "access-id": auth.access_id,
            "access-type": "k8s",
            "k8s-auth-config-name": auth.k8s_conf_name,
            "k8s-service-account-token": BASE64_STANDARD.encode(text(&token)?),
        }));
    }
    if let Some(auth) = &auth.jwt_auth {
        return jwt_proof(&auth.access_id, text(&jwt(auth, context).await?)?);
    }

    let [id, kind, parameter] = stored(auth, context).await?;
    let id = text(&id)?;
    let kind = text(&kind)?;
    let parameter = text(&parameter)?;
    let identity = match kind {
        "api_key" | "access_key" if parameter.is_empty() => {
            return Err(config("missing AccessTypeParam for Akeyless access key auth"));
        }
        "api_key" | "access_key" => {
            return Ok(json!({"access-id": id, "access-type": "access_key", "access-key": parameter}));
        }
        "jwt" => return jwt_proof(id, parameter),
        "aws_iam" => aws_identity(context, auth.service_account_ref.as_ref()).await?,
        "gcp" if auth.service_account_ref.is_some() => {
            return Err(config(
                "the access type gcp can log in only as the operator; remove serviceAccountRef, or use kubernetesAuth",
            ));
        }
        "gcp" => google_identity(context, or(parameter, "akeyless.io")).await?,
        #[cfg(feature = "azurekv")]
        "azure_ad" => super::azure::token(context, auth.service_account_ref.as_ref(), parameter).await?,
        #[cfg(not(feature = "azurekv"))]
        "azure_ad" => return Err(config("azure_ad is not supported in a build without the azurekv feature")),
        "k8s" => return Err(config("kubernetes auth configuration is required")),
        _ => return Err(config("accessType must be api_key, access_key, jwt, aws_iam, azure_ad or gcp")),
    };

    Ok(json!({"access-id": id, "access-type": kind, "cloud-id": BASE64_STANDARD.encode(identity)}))
}

fn jwt_proof(id: &str, token: &str) -> Result<Json> {
    if token.is_empty() {
        return Err(config("missing JWT for Akeyless jwt auth"));
    }
    Ok(json!({"access-id": id, "access-type": "jwt", "jwt": token}))
}

async fn jwt(auth: &Jwt, context: &ProviderContext) -> Result<SecretBytes> {
    match auth.source()? {
        JwtSource::Secret(secret) => context.secret_or(secret, "token").await,
        JwtSource::Account(account) => {
            let seconds = auth.expiration_seconds.unwrap_or(ACCOUNT_TOKEN_SECONDS);
            context.service_account_token(account, &account.audiences, seconds).await
        }
    }
}

/// The access ID, the access type and its optional parameter.
async fn stored(auth: &Auth, context: &ProviderContext) -> Result<[SecretBytes; 3]> {
    let auth = &auth.secret_ref;
    let id = context.secret(&auth.access_id).await;
    let id = id.map_err(|error| error.context("could not fetch accessID secret"))?;
    let kind = context.secret(&auth.access_type).await;
    let kind = kind.map_err(|error| error.context("could not fetch AccessType secret"))?;
    if auth.access_type_param.name.is_empty() {
        return Ok([id, kind, Vec::new().into()]);
    }
    let parameter = context.secret(&auth.access_type_param).await;
    Ok([id, kind, parameter.map_err(|error| error.context("could not fetch AccessTypeParam secret"))?])
}

/// Returns the token for the Kubernetes login. A ServiceAccount's legacy token takes precedence over a new one.
async fn kubernetes_token(auth: &Kubernetes, context: &ProviderContext) -> Result<SecretBytes> {
    let Some(selector) = &auth.service_account_ref else {
        let secret =
            auth.secret_ref.as_ref().ok_or_else(|| config("can't determine k8s service account jwt"))?;
        return context.secret_or(secret, "token").await;
    };
    for name in context.service_account(selector).await.unwrap_or_default().secrets {
        let secret =
            SecretKeySelector { name, namespace: selector.namespace.clone(), key: "token".to_owned() };
        if let Ok(token) = context.secret(&secret).await {
            return Ok(token);
        }
    }
    context.service_account_token(selector, &selector.audiences, ACCOUNT_TOKEN_SECONDS).await
}

/// Returns the signed `GetCallerIdentity` request of Vault's AWS login, under Akeyless's field names.
/// Without an `account`, the operator's own credentials sign it.
async fn aws_identity(
    context: &ProviderContext,
    account: Option<&ServiceAccountSelector>,
) -> Result<SecretBytes> {
    let jwt = account.map(|it| aws::JwtAuth { service_account_ref: Some(it.clone()) });
    let signed = aws::vault_login(context, aws::Identity { jwt, ..aws::Identity::default() }, "").await?;
    let identity = json!({
        "sts_request_method": signed["iam_http_request_method"],
        "sts_request_url": signed["iam_request_url"],
        "sts_request_headers": signed["iam_request_headers"],
        "sts_request_body": signed["iam_request_body"],
    });
    Ok(identity.to_string().into())
}

/// An ID token of the operator's service account key, or else of the instance.
async fn google_identity(context: &ProviderContext, audience: &str) -> Result<SecretBytes> {
    let Some(path) = context.variable("GOOGLE_APPLICATION_CREDENTIALS") else {
        return gcp::instance_id_token(context, LABEL, audience).await;
    };

    let file: Json = serde_json::from_slice(context.read_file(path).await?.expose()).unwrap_or_default();
    let field = |name: &str| {
        file[name]
            .as_str()
            .ok_or_else(|| config("GOOGLE_APPLICATION_CREDENTIALS must name a service account key"))
    };
    let url = field("token_uri")?;
    let now = context.clock().now().as_second();
    let claims = json!({
        "iss": field("client_email")?, "aud": url, "target_audience": audience,
        "iat": now, "exp": now + SUBJECT_TOKEN_SECONDS,
    });
    let key = RsaKey::from_pem(field("private_key")?.as_bytes())?;
    let assertion = key.sign_jwt(&[("kid", field("private_key_id")?)], &claims)?;

    let form =
        [("grant_type", "urn:ietf:params:oauth:grant-type:jwt-bearer"), ("assertion", text(&assertion)?)];
    let request = Request::post(url).form(&form).idempotent(true);
    let response = context.http(LABEL, Options::default())?.send("GetIdToken", request).await?;
    if !response.is_success() {
        return Err(rejection(&response));
    }
    let body: Json = response.json()?;
    Ok(body["id_token"].as_str().ok_or_else(|| response.malformed())?.to_owned().into())
}
