//! The token for Vault's `gcp` login.

use coffer_types::SecretBytes;
use serde_json::json;

use super::{Login, SecretRef, WorkloadIdentity};
use crate::client::Request;
use crate::contract::{ProviderContext, Result, config};
use crate::credentials::jwt::RsaKey;

/// The lifetime of the JWT. Vault rejects more than 15 minutes by default.
const LIFETIME_SECONDS: i64 = 600;

/// Returns the JWT for Vault's `gcp` login. With `key` or `identity`, a Google service account signs it for an `iam`
/// role. Otherwise it is the instance's, for a `gce` role.
pub(crate) async fn vault_jwt(
    context: &ProviderContext,
    key: Option<&SecretRef>,
    identity: Option<&WorkloadIdentity>,
    vault_address: &str,
    role: &str,
) -> Result<SecretBytes> {
    let login = Login::new(context)?;
    let expiry = context.clock().now().as_second() + LIFETIME_SECONDS;
    let claims = |email: &str| json!({"sub": email, "aud": format!("vault/{role}"), "exp": expiry});

    if let Some(key) = key {
        let file = login.key_file(key).await?;
        let field = |name| {
            file[name].as_str().ok_or_else(|| config(format!("the service account key has no {name}")))
        };
        let key = RsaKey::from_pem(field("private_key")?.as_bytes())?;
        return key.sign_jwt(&[("kid", field("private_key_id")?)], &claims(field("client_email")?));
    }

    let Some(identity) = identity else {
        let audience = format!("{}/vault/{role}", vault_address.trim_end_matches('/'));
        let request = login.metadata_request("instance/service-accounts/default/identity");
        return login.metadata(request.query("audience", &audience).query("format", "full")).await;
    };

    let email = login.linked_account(&identity.service_account_ref).await?;
    let email = email
        .ok_or_else(|| config("the ServiceAccount needs the annotation iam.gke.io/gcp-service-account"))?;
    let (token, _) = login.with_workload_identity(identity).await?;
    let body = json!({"payload": claims(&email).to_string()});
    let request = Request::post(login.account_url(&email, "signJwt")).bearer(&token).json(&body);
    Ok(login.iam("SignJwt", request, "signedJwt").await?.0)
}
