//! Sessions of the Password Safe API.

use std::time::Duration;

use coffer_http::Options;
use coffer_types::SecretBytes;
use parking_lot::Mutex;
use serde_json::Value as Json;

use super::NO_AUTH;
use super::spec::{Server, Spec};
use crate::client::{HttpClient, Method, Request, Response};
use crate::contract::{ProviderContext, Result, config};
use crate::credentials::TokenCache;
use crate::credentials::oauth::{Grant, grant};
use crate::stores::cloud::{string, utf8};
use crate::stores::support::send_with_token;
use crate::stores::unverified;

const TIMEOUT_SECONDS: u64 = 45;

pub(super) struct Api {
    http: HttpClient,
    login: Login,
    cookies: TokenCache,
    pub(super) server: Server,
    /// The user of the latest session, who owns pushed secrets.
    pub(super) user: Mutex<Json>,
    /// Held while a password is checked out. Concurrent reads would share a request and end it for each other.
    pub(super) checkout: tokio::sync::Mutex<()>,
    pub(super) context: ProviderContext,
}

enum Login {
    Key(SecretBytes),
    Client(SecretBytes, SecretBytes),
}

impl Api {
    pub(super) async fn new(Spec { auth, server }: Spec, context: &ProviderContext) -> Result<Self> {
        let login = match (&auth.api_key, &auth.client_id, &auth.client_secret) {
            (Some(key), ..) => Login::Key(key.resolve_text(context).await?),
            (None, Some(id), Some(secret)) => {
                Login::Client(id.resolve_text(context).await?, secret.resolve_text(context).await?)
            }
            _ => return Err(config(NO_AUTH)),
        };
        let mut options = Options::default();
        let seconds = u64::try_from(server.client_time_out_seconds).ok().filter(|seconds| *seconds > 0);
        options.timeout = Duration::from_secs(seconds.unwrap_or(TIMEOUT_SECONDS));
        if let (Some(certificate), Some(key)) = (&auth.certificate, &auth.certificate_key) {
            let certificate = certificate.resolve_text(context).await?.expose().to_vec();
            options.tls.identity = Some((certificate, key.resolve_text(context).await?));
        }
        let advice = server.unverified().map(unverified::notice);
        Ok(Self {
            http: context.http("BeyondTrust", options)?.with_certificate_advice(advice),
            login,
            cookies: TokenCache::new(context.clock().clone()),
            server,
            user: Mutex::default(),
            checkout: tokio::sync::Mutex::default(),
            context: context.clone(),
        })
    }

    pub(super) fn request(&self, method: Method, path: &str) -> Request {
        Request::new(method, format!("{}/{path}", self.server.api_url.trim().trim_end_matches('/')))
    }

    /// A request that names the configured API version.
    pub(super) fn versioned(&self, method: Method, path: &str) -> Request {
        match self.server.api_version.as_str() {
            "" => self.request(method, path),
            version => self.request(method, path).query("version", version),
        }
    }

    /// Sends a request in the session and requires success. Error bodies are free text, so none is quoted.
    pub(super) async fn send(&self, call: &'static str, request: Request) -> Result<Response> {
        self.respond(call, request).await?.success()
    }

    /// Sends a request in the session, and returns the response whatever its status.
    pub(super) async fn respond(&self, call: &'static str, request: Request) -> Result<Response> {
        let send = |cookies: &SecretBytes| {
            self.http.send(call, request.clone().secret_header("cookie", cookies.expose()))
        };
        Ok(send_with_token(&self.cookies, || self.sign_in(), send).await?.0)
    }

    pub(super) async fn ensure_session(&self) -> Result<()> {
        self.cookies.get(self.sign_in()).await.map(drop)
    }

    pub(super) async fn sign_out(&self) {
        if let Some(cookies) = self.cookies.take().await {
            let request =
                self.request(Method::POST, "Auth/Signout").secret_header("cookie", cookies.expose());
            // An abandoned session expires by itself.
            let _ = self.http.send("SignOut", request.header("content-length", "0")).await;
        }
    }

    async fn sign_in(&self) -> Result<Grant> {
        // IIS rejects a POST without a length.
        let request = self.request(Method::POST, "Auth/SignAppIn").header("content-length", "0");
        let request = match &self.login {
            Login::Key(key) => {
                request.secret_header("authorization", [b"PS-Auth key=", key.expose()].concat())
            }
            Login::Client(id, secret) => {
                let login = self.request(Method::POST, "Auth/connect/token").form(&[
                    ("client_id", utf8(id)?),
                    ("client_secret", utf8(secret)?),
                    ("grant_type", "client_credentials"),
                ]);
                request.bearer(&grant(&self.http, "GetToken", login).await?.0)
            }
        };

        let response = self.http.send("SignIn", request.idempotent(true)).await?.success()?;
        let cookies = response.headers.get_all("set-cookie").iter();
        let cookies: Vec<&str> =
            cookies.filter_map(|cookie| cookie.to_str().ok()?.split(';').next()).collect();
        if cookies.is_empty() {
            return Err(response.malformed());
        }
        *self.user.lock() = response.json()?;
        Ok((cookies.join("; ").into(), None))
    }
}

/// The secrets of a listing. API version 3.2 wraps them in an object.
pub(super) fn listed(response: &Response) -> Result<Vec<Json>> {
    let body: Json = response.json()?;
    body.as_array().or(body["Data"].as_array()).cloned().ok_or_else(|| response.malformed())
}

/// The first listed secret that has this title. Like the server, this ignores case.
pub(super) fn titled(response: &Response, title: &str) -> Result<Option<Json>> {
    for secret in listed(response)? {
        if string(&secret, "Title")?.trim().to_lowercase() == title.trim().to_lowercase() {
            return Ok(Some(secret));
        }
    }
    Ok(None)
}
