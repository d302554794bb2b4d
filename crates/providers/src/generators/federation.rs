//! Exchanging a ServiceAccount token for the login of a registry.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_types::SecretBytes;
use serde_json::Value as Json;

use super::jwt;
use crate::client::Response;
use crate::contract::{ProviderContext, Result, SecretMap};
use crate::references::ServiceAccountSelector;

/// The lifetime of the ServiceAccount token that is exchanged for a registry's login. It is the API server's default.
const TOKEN_SECONDS: i64 = 3600;

/// A token of `account` for its own audiences.
pub(super) async fn identity(
    account: &ServiceAccountSelector,
    context: &ProviderContext,
) -> Result<SecretBytes> {
    let token = context.service_account_token(account, &account.audiences, TOKEN_SECONDS).await;
    token.map_err(|error| error.context("failed to fetch service account token"))
}

/// Builds the generated keys `auth` (base64 of `user:token`) and `expiry` from a registry's response, whose `token` is
/// a JWT.
pub(super) fn login(user: &str, response: &Response) -> Result<SecretMap> {
    let body: Json = response.json()?;
    let token = body["token"].as_str().unwrap_or_default();
    let expiry =
        jwt::expiry(token).ok_or_else(|| response.malformed().context("no token with an exp claim"))?;
    let auth = BASE64_STANDARD.encode(SecretBytes::from(format!("{user}:{token}")));
    Ok(SecretMap::from([("auth".to_owned(), auth.into()), ("expiry".to_owned(), expiry.to_string().into())]))
}
