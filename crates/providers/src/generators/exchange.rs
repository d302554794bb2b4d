//! The two halves of a token exchange: the ServiceAccount token that is sent, and the expiry of what comes back.

use std::time::Duration;

use coffer_types::SecretBytes;
use coffer_types::time::Timestamp;

use super::{expiry, jwt};
use crate::contract::{Identity, ProviderContext, ProviderError, Result, config};
use crate::references::ServiceAccountSelector;
use crate::stores::webhook::select;

/// The lifetime of the ServiceAccount token that is sent for an exchange. It is the shortest that the API server
/// grants.
const TOKEN_SECONDS: i64 = 600;
/// An expiry in a response that is below this number is a lifetime in seconds. As a Unix time, it would be before the
/// year 2001.
const EARLIEST_UNIX_TIME: f64 = 1e9;

/// Requests the ServiceAccount token that a Webhook generator exchanges for a credential. Fails if the API server would
/// accept its audience, because the endpoint could then act as the ServiceAccount.
pub(super) async fn token(identity: &Identity, context: &ProviderContext) -> Result<SecretBytes> {
    let Identity { service_account: name, audience } = identity;
    let account = ServiceAccountSelector { name: name.clone(), ..ServiceAccountSelector::default() };

    context.require_opt_in(&account).await?;
    if api_audiences(&account, context).await?.contains(audience) {
        return Err(config(
            "the API server accepts the audience in coffer.dev/identity, so the endpoint could act as the \
             ServiceAccount; choose an audience of the endpoint's own",
        ));
    }
    context.service_account_token(&account, std::slice::from_ref(audience), TOKEN_SECONDS).await
}

/// The audiences that the API server accepts. It issues a token for all of them if a request names none.
async fn api_audiences(account: &ServiceAccountSelector, context: &ProviderContext) -> Result<Vec<String>> {
    let token = context.service_account_token(account, &[], TOKEN_SECONDS).await?;
    let audiences = str::from_utf8(token.expose()).ok().and_then(jwt::audiences);
    audiences.ok_or_else(|| config("cannot learn the API server's audiences, because its token names none"))
}

/// Reads the expiry at `path` in a response. A lifetime counts from when the request was `sent`. Fails unless the
/// expiry is after `now`.
pub(super) fn expiry(body: &SecretBytes, path: &str, sent: Timestamp, now: Timestamp) -> Result<Timestamp> {
    let invalid = |problem: &str| ProviderError::retryable(format!("coffer.dev/expires: {problem}"));
    let text = select::scalar(body, path).map_err(|error| error.context("coffer.dev/expires"))?;

    let end = match text.parse::<f64>() {
        Ok(seconds) if seconds < EARLIEST_UNIX_TIME => {
            Duration::try_from_secs_f64(seconds).ok().and_then(|lifetime| sent.checked_add(lifetime).ok())
        }
        _ => expiry::parse(&text),
    };
    match end {
        None => Err(invalid("the response has neither a number of seconds nor a time there")),
        Some(end) if end <= now => Err(invalid("the token in the response has already expired")),
        Some(end) => Ok(end),
    }
}
