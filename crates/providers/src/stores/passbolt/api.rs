//! The GPGAuth login, and requests within its session.

use std::sync::Arc;
use std::time::Duration;

use coffer_types::SecretBytes;
use coffer_types::time::Clock;
use serde_json::{Value as Json, json};

use super::key::Key;
use crate::client::{HttpClient, Request, Response};
use crate::contract::{ProviderError, Result};
use crate::credentials::TokenCache;
use crate::credentials::identifiers::is_uuid;
use crate::stores::cloud::{string, utf8};

const SESSION_COOKIES: [&str; 3] = ["passbolt_session", "CAKEPHP", "PHPSESSID"];

pub(super) struct Api {
    http: HttpClient,
    base: String,
    pub(super) key: Key,
    session: TokenCache<Session>,
}

#[derive(Clone, PartialEq)]
struct Session {
    /// The session cookie, as `NAME=VALUE`.
    cookie: SecretBytes,
    csrf_token: SecretBytes,
    user_id: String,
}

impl Api {
    pub(super) async fn connect(
        http: HttpClient,
        base: String,
        key: Key,
        clock: Arc<dyn Clock>,
    ) -> Result<Self> {
        let api = Self { http, base, key, session: TokenCache::new(clock) };
        api.session.get(api.login()).await?;
        Ok(api)
    }

    pub(super) async fn user_id(&self) -> Result<String> {
        Ok(self.session.get(self.login()).await?.user_id)
    }

    /// Returns the response's `body` member. Logs in again once if the session has ended.
    pub(super) async fn get(&self, call: &'static str, path: &str) -> Result<Json> {
        let session = self.session.get(self.login()).await?;
        let response = self.send_get(call, path, &session.cookie).await?;
        if !matches!(response.status, 401 | 403) {
            return body(&response, &session.cookie);
        }
        self.session.invalidate(&session).await;
        let session = self.session.get(self.login()).await?;
        body(&self.send_get(call, path, &session.cookie).await?, &session.cookie)
    }

    pub(super) async fn logout(&self) {
        let Some(Session { cookie, csrf_token, .. }) = self.session.take().await else { return };
        let request = Request::post(format!("{}/auth/logout.json", self.base))
            .secret_header("cookie", [cookie.expose(), b"; csrfToken=", csrf_token.expose()].concat())
            .secret_header("x-csrf-token", csrf_token);
        // A session that is left behind expires by itself.
        let _ = self.send("Logout", request).await;
    }

    async fn login(&self) -> Result<(Session, Option<Duration>)> {
        let request = Request::post(format!("{}/auth/login.json", self.base));
        let mut credentials = json!({"gpg_auth": {"keyid": self.key.fingerprint()}});
        let response = self.send("Challenge", request.clone().json(&credentials).idempotent(true)).await?;
        let header = response.header("x-gpgauth-user-auth-token");
        let header =
            header.ok_or_else(|| failure(&response, "").context("the server sent no login challenge"))?;
        let armored = percent_encoding::percent_decode_str(&header.replace('+', " "))
            .decode_utf8_lossy()
            .replace("\\ ", " ");

        let token = self.key.decrypt(&armored).await?;
        // Without this check, the server could have any of the user's secrets decrypted.
        let token = utf8(&token).ok().filter(|token| is_challenge(token));
        let token = token.ok_or_else(|| ProviderError::auth("the login challenge has an invalid format"))?;
        credentials["gpg_auth"]["user_token_result"] = token.into();

        let response = self.send("Login", request.json(&credentials)).await?;
        body(&response, &SecretBytes::default())?;
        let cookie =
            SESSION_COOKIES.iter().find_map(|name| Some(format!("{name}={}", set_cookie(&response, name)?)));
        let cookie =
            cookie.ok_or_else(|| ProviderError::auth("the login returned no session cookie"))?.into();

        let response = self.send_get("GetUser", "users/me.json", &cookie).await?;
        let user_id = string(&body(&response, &cookie)?, "id")?.to_owned();
        let csrf_token = set_cookie(&response, "csrfToken").unwrap_or_default().to_owned().into();
        Ok((Session { cookie, csrf_token, user_id }, None))
    }

    async fn send_get(&self, call: &'static str, path: &str, cookie: &SecretBytes) -> Result<Response> {
        self.send(call, Request::get(format!("{}/{path}", self.base)).secret_header("cookie", cookie)).await
    }

    async fn send(&self, call: &'static str, request: Request) -> Result<Response> {
        self.http.send(call, request.header("accept", "application/json")).await
    }
}

fn is_challenge(token: &str) -> bool {
    let parts: Vec<&str> = token.split('|').collect();
    matches!(parts[..], [first, "36", nonce, last] if first == last && first.starts_with("gpgauth") && is_uuid(nonce))
}

/// The value that the response last sets for a cookie.
fn set_cookie<'a>(response: &'a Response, name: &str) -> Option<&'a str> {
    let mut headers = response.headers.get_all("set-cookie").iter().rev();
    headers.find_map(|header| header.to_str().ok()?.split(';').next()?.strip_prefix(name)?.strip_prefix('='))
}

fn body(response: &Response, cookie: &SecretBytes) -> Result<Json> {
    if !response.is_success() {
        return Err(failure(response, utf8(cookie)?));
    }
    let mut envelope: Json = response.json()?;
    if envelope["header"]["status"] != "success" {
        return Err(failure(response, utf8(cookie)?));
    }
    let total = envelope["header"]["pagination"]["count"].as_u64();
    let listed = envelope["body"].as_array();
    if total.zip(listed).is_some_and(|(total, listed)| total > listed.len() as u64) {
        return Err(response.error("the server returned a partial list"));
    }
    Ok(envelope["body"].take())
}

fn failure(response: &Response, cookie: &str) -> ProviderError {
    if response.header("location").is_some_and(|location| location.contains("/mfa/verify")) {
        return ProviderError::auth("the user requires multi-factor authentication");
    }
    let envelope: Json = response.json().unwrap_or_default();
    let message = envelope["header"]["message"].as_str().unwrap_or_default();
    // The shared redaction sees the session only together with the cookie's name.
    let repeats_session = cookie.split_once('=').is_some_and(|(_, session)| message.contains(session));
    response.error(if repeats_session { "" } else { message })
}
