//! Small rules that several stores share.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_types::SecretBytes;
use coffer_types::time::{Clock, Timestamp};
use serde::Deserialize;

use crate::client::{Request, Response};
use crate::contract::{Result, Scope, config};
use crate::credentials::TokenCache;

/// Checks the namespace of a store's reference to a Secret, for a provider that has no per-namespace credentials. A
/// ClusterSecretStore must name one, and a SecretStore none but its own.
pub(crate) fn require_namespace(scope: &Scope, namespace: Option<&str>) -> Result<()> {
    if scope.is_referent(namespace) {
        return Err(config("cluster scope requires namespace"));
    }
    scope.check_namespace(namespace)
}

/// The warning for another namespace in a SecretStore, for providers whose upstream ignores it.
pub(crate) fn ignore_namespace(scope: &Scope, namespace: Option<&str>) -> Vec<String> {
    let warning = |_| "the credentials' namespace is ignored: a SecretStore reads only its own".to_owned();
    Vec::from_iter(scope.check_namespace(namespace).err().map(warning))
}

/// Checks the namespace of a store's reference to a Secret. A ClusterSecretStore must name one. A SecretStore that
/// names another than its own gets only a warning, because that is ignored.
pub(crate) fn require_or_ignore_namespace(scope: &Scope, namespace: Option<&str>) -> Result<Vec<String>> {
    if scope.cluster {
        require_namespace(scope, namespace)?;
    }
    Ok(ignore_namespace(scope, namespace))
}

/// Adds HTTP Basic credentials.
pub(crate) fn basic_auth(request: Request, user: &[u8], password: &[u8]) -> Request {
    let encoded = BASE64_STANDARD.encode(SecretBytes::new([user, b":", password].concat()));
    request.secret_header("authorization", format!("Basic {encoded}"))
}

/// The token and its lifetime from a login response with `token` and `expires_at`.
pub(crate) fn expiring_token(
    response: &Response,
    clock: &dyn Clock,
) -> Result<(SecretBytes, Option<Duration>)> {
    #[derive(Deserialize)]
    struct Login {
        token: String,
        expires_at: String,
    }
    let Login { token, expires_at } = response.json()?;
    let expiry: Timestamp = expires_at.parse().map_err(|_| response.malformed())?;
    Ok((token.into(), Some(expiry.duration_since(clock.now()).try_into().unwrap_or_default())))
}

/// Sends a request with the cached token, and once more after a 401 if a login gives another token.
pub(crate) async fn send_with_token<L, S>(
    cache: &TokenCache,
    login: impl Fn() -> L,
    send: impl Fn(&SecretBytes) -> S,
) -> Result<(Response, SecretBytes)>
where
    L: Future<Output = Result<(SecretBytes, Option<Duration>)>>,
    S: Future<Output = Result<Response>>,
{
    let token = cache.get(login()).await?;
    let response = send(&token).await?;
    if response.status != 401 {
        return Ok((response, token));
    }
    cache.invalidate(&token).await;
    let fresh = cache.get(login()).await?;
    Ok((if fresh == token { response } else { send(&fresh).await? }, fresh))
}

/// Whether a response is a web page, as proxies send.
pub(crate) fn is_html(response: &Response) -> bool {
    let starts_with = |text: &[u8], prefix: &str| {
        text.trim_ascii_start()
            .get(..prefix.len())
            .is_some_and(|start| start.eq_ignore_ascii_case(prefix.as_bytes()))
    };
    response.header("content-type").is_some_and(|kind| starts_with(kind.as_bytes(), "text/html"))
        || ["<html", "<!doctype html"].iter().any(|prefix| starts_with(response.body.expose(), prefix))
}
