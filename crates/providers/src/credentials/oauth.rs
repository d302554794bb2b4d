//! Token endpoints and bearer tokens of the cloud providers.

use std::time::Duration;

use coffer_http::Options;
use coffer_types::SecretBytes;
use serde_json::Value as Json;

use crate::client::{HttpClient, Request, Response};
use crate::contract::{
    Cause, FailureKind, METADATA_DISABLED, METADATA_DISABLED_ERROR, ProviderContext, ProviderError, Result,
};

/// The lifetime of a credential that states none.
const DEFAULT_LIFETIME: Duration = Duration::from_secs(600);
/// Credentials are renewed at least this often, so that changed roles and annotations take effect.
const MAX_LIFETIME: Duration = Duration::from_secs(3600);
/// The timeout of a metadata service, which responds at once or does not exist.
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);
/// The lifetime of a ServiceAccount token that is exchanged at once.
pub(crate) const SUBJECT_TOKEN_SECONDS: i64 = 900;

/// An access token and its lifetime, as [`super::TokenCache`] takes them.
pub(crate) type Grant = (SecretBytes, Option<Duration>);

/// Sends a token request and reads the OAuth 2.0 response.
pub(crate) async fn grant(http: &HttpClient, call: &'static str, request: Request) -> Result<Grant> {
    let response = http.send(call, request.idempotent(true)).await?;
    if !response.is_success() {
        return Err(rejection(&response));
    }
    let body: Json = response.json()?;
    let token = body["access_token"].as_str().filter(|token| !token.is_empty());
    // Some of Azure's endpoints send the number as a string.
    let seconds = body["expires_in"].as_i64().or_else(|| body["expires_in"].as_str()?.parse().ok());
    Ok((token.ok_or_else(|| response.malformed())?.to_owned().into(), Some(lifetime(seconds))))
}

/// The error of a failed token request.
pub(crate) fn rejection(response: &Response) -> ProviderError {
    let body: Json = response.json().unwrap_or_default();
    let parts = [&body["error"], &body["error_description"], &body["error"]["message"]];
    match response.error(&parts.into_iter().filter_map(Json::as_str).collect::<Vec<_>>().join(": ")) {
        // OAuth rejects credentials with status 400.
        ProviderError { kind: FailureKind::Config, message, .. } => ProviderError::auth(message),
        other => other,
    }
}

/// The lifetime of a credential that expires at the Unix time `expiry`.
pub(crate) fn lifetime_until(context: &ProviderContext, expiry: Option<i64>) -> Option<Duration> {
    Some(lifetime(expiry.map(|expiry| expiry.saturating_sub(context.clock().now().as_second()))))
}

fn lifetime(seconds: Option<i64>) -> Duration {
    seconds.map_or(DEFAULT_LIFETIME, |seconds| {
        Duration::from_secs(seconds.try_into().unwrap_or(0)).min(MAX_LIFETIME)
    })
}

/// A client for an instance's metadata service. Every such login uses it, so that one variable disables all.
pub(crate) fn metadata_client(context: &ProviderContext, provider: &'static str) -> Result<HttpClient> {
    context.require_identity()?;
    if context.variable(METADATA_DISABLED) == Some("true") {
        return Err(ProviderError::auth(METADATA_DISABLED_ERROR.to_owned()).caused_by(Cause::NoIdentity));
    }
    let options = Options { timeout: METADATA_TIMEOUT, direct: true, ..Options::default() };
    context.http(provider, options)
}

/// A credential as a string without surrounding white space.
pub(crate) fn text(credential: &SecretBytes) -> Result<&str> {
    let text = std::str::from_utf8(credential.expose()).map(str::trim);
    text.map_err(|_| ProviderError::auth("the credential is not valid UTF-8"))
}

/// Whether `name`, such as a region, can be put into a host name without changing its domain.
pub(crate) fn is_host_label(name: &str) -> bool {
    (1..=63).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}
