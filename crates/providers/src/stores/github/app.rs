//! Requests as an installation of a GitHub App.

use std::sync::Arc;
use std::time::Duration;

use coffer_http::Options;
use coffer_types::SecretBytes;
use coffer_types::time::Clock;
use serde_json::{Value as Json, json};

use super::Spec;
use crate::client::{HttpClient, Method, Request, Response};
use crate::contract::{ProviderContext, Result};
use crate::credentials::TokenCache;
use crate::credentials::jwt::RsaKey;
use crate::https::segment;
use crate::stores::support::{expiring_token, send_with_token};

/// Seconds by which a JWT is backdated, to allow for clock drift.
const CLOCK_DRIFT: i64 = 60;
/// Seconds until a JWT expires. GitHub allows at most ten minutes.
const JWT_LIFETIME: i64 = 300;

pub(super) struct App {
    http: HttpClient,
    base: String,
    id: i64,
    installation: i64,
    key: RsaKey,
    token: TokenCache,
    clock: Arc<dyn Clock>,
}

impl App {
    pub(super) async fn new(spec: &Spec, context: &ProviderContext) -> Result<Self> {
        let key = context.secret(&spec.auth.private_key).await.and_then(|pem| RsaKey::from_pem(pem.expose()));
        Ok(Self {
            http: context.http("GitHub", Options::default())?,
            base: spec.api_url(),
            id: spec.app,
            installation: spec.installation,
            key: key.map_err(|error| error.context("could not get private key"))?,
            token: TokenCache::new(context.clock().clone()),
            clock: context.clock().clone(),
        })
    }

    pub(super) fn request(&self, method: Method, path: &str) -> Request {
        request(method, &self.base, path)
    }

    /// Returns the response, whatever its status.
    pub(super) async fn send(&self, call: &'static str, request: Request) -> Result<Response> {
        let send = |token: &SecretBytes| self.http.send(call, request.clone().bearer(token));
        Ok(send_with_token(&self.token, || self.login(), send).await?.0)
    }

    pub(super) async fn get(&self, call: &'static str, path: &str) -> Result<Response> {
        expect(self.send(call, self.request(Method::GET, path)).await?, &[200])
    }

    async fn login(&self) -> Result<(SecretBytes, Option<Duration>)> {
        let id = self.id.to_string();
        let installation = self.installation.to_string();
        let request = token_request(&self.base, &id, &installation, &self.key, &*self.clock)?;
        expiring_token(&expect(self.http.send("Login", request).await?, &[201])?, &*self.clock)
    }
}

/// The request for an installation token, signed with the key of `app`.
pub(crate) fn token_request(
    base: &str,
    app: &str,
    installation: &str,
    key: &RsaKey,
    clock: &dyn Clock,
) -> Result<Request> {
    let now = clock.now().as_second();
    let claims = json!({"iss": app, "iat": now - CLOCK_DRIFT, "exp": now + JWT_LIFETIME});
    let path = format!("app/installations/{}/access_tokens", segment(installation)?);
    Ok(request(Method::POST, base, &path).bearer(&key.sign_jwt(&[], &claims)?))
}

/// Starts a request to GitHub's API. It follows a redirect, which GitHub sends for a renamed repository.
fn request(method: Method, base: &str, path: &str) -> Request {
    Request::new(method, format!("{base}/{path}"))
        .header("accept", "application/vnd.github+json")
        .header("x-github-api-version", "2022-11-28")
        .follow_redirect()
}

/// The response if it has one of `statuses`, otherwise GitHub's error.
pub(crate) fn expect(response: Response, statuses: &[u16]) -> Result<Response> {
    if statuses.contains(&response.status) {
        return Ok(response);
    }
    Err(response.error(response.json::<Json>().unwrap_or_default()["message"].as_str().unwrap_or_default()))
}
