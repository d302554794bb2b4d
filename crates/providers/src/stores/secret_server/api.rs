//! Logins and authenticated requests.

use std::time::Duration;

use coffer_http::Tls;
use coffer_types::SecretBytes;
use serde_json::Value as Json;

use super::NO_AUTH;
use super::spec::Spec;
use crate::client::{HttpClient, Method, Request, Response};
use crate::contract::{ProviderContext, ProviderError, Result, config};
use crate::credentials::TokenCache;
use crate::credentials::oauth::grant;
use crate::stores::cloud::{list, string, utf8};

pub(super) struct Api {
    http: HttpClient,
    pub(super) url: String,
    /// The default site of new secrets.
    pub(super) site: u64,
    domain: String,
    login: Login,
    session: TokenCache<Session>,
    pub(super) context: ProviderContext,
}

enum Login {
    Token(SecretBytes),
    Password(SecretBytes, SecretBytes),
}

#[derive(Clone, PartialEq)]
struct Session {
    /// The address of Secret Server. A platform names it after the login.
    url: String,
    token: SecretBytes,
}

impl Api {
    pub(super) async fn new(spec: Spec, context: &ProviderContext) -> Result<Self> {
        let login = match (&spec.token, &spec.username, &spec.password) {
            (Some(token), ..) => Login::Token(token.0.resolve_text(context).await?),
            (None, Some(user), Some(password)) => {
                Login::Password(user.0.resolve(context).await?, password.0.resolve(context).await?)
            }
            _ => return Err(config(NO_AUTH)),
        };
        let tls = Tls { authority: spec.trust.authority(context).await?, identity: None };
        Ok(Self {
            http: context.http("SecretServer", tls.into())?,
            url: spec.server_url.trim_end_matches('/').to_owned(),
            site: spec.site(),
            domain: spec.domain,
            login,
            session: TokenCache::new(context.clock().clone()),
            context: context.clone(),
        })
    }

    /// Sends a request that `complete` gives a query or body. An expired token gets status 401 or 403.
    pub(super) async fn send(
        &self,
        call: &'static str,
        method: Method,
        path: &str,
        complete: impl Fn(Request) -> Request + Send + Sync,
    ) -> Result<Response> {
        let send = |Session { url, token }: &Session| {
            let request = Request::new(method.clone(), format!("{url}/api/v1/{path}"));
            self.http.send(call, complete(request).bearer(token))
        };
        let session = self.session.get(self.log_in()).await?;
        let response = send(&session).await?;
        if !matches!(response.status, 401 | 403) {
            return Ok(response);
        }
        self.session.invalidate(&session).await;
        let fresh = self.session.get(self.log_in()).await?;
        if fresh == session { Ok(response) } else { send(&fresh).await }
    }

    async fn log_in(&self) -> Result<(Session, Option<Duration>)> {
        let url = self.url.clone();
        let (user, password) = match &self.login {
            Login::Token(token) => return Ok((Session { url, token: token.clone() }, None)),
            Login::Password(user, password) => (utf8(user)?, utf8(password)?),
        };

        // A platform may respond to this path in any way, such as with a redirect to its login page.
        let server = self.is_healthy("api/v1/healthcheck").await;
        if server == Ok(true) {
            let mut form = vec![("grant_type", "password"), ("password", password), ("username", user)];
            if !self.domain.is_empty() {
                form.insert(0, ("domain", &self.domain));
            }
            let request = Request::post(format!("{url}/oauth2/token")).form(&form);
            let (token, lifetime) = grant(&self.http, "Login", request).await?;
            return Ok((Session { url, token }, lifetime));
        }

        let platform = self.is_healthy("health").await;
        if platform != Ok(true) {
            server.and(platform)?;
            let message = "serverURL is not the address of a healthy Secret Server or Delinea Platform";
            return Err(ProviderError::retryable(message.to_owned()));
        }
        let request = Request::post(format!("{url}/identity/api/oauth2/token/xpmplatform")).form(&[
            ("client_id", user),
            ("client_secret", password),
            ("grant_type", "client_credentials"),
            ("scope", "xpmheadless"),
        ]);
        let (token, lifetime) = grant(&self.http, "Login", request).await?;
        Ok((Session { url: self.default_vault(&token).await?, token }, lifetime))
    }

    async fn is_healthy(&self, path: &str) -> Result<bool> {
        let response = self.http.send("Health", Request::get(format!("{}/{path}", self.url))).await?;
        Ok(match response.json() {
            Ok(body @ Json::Object(_)) => body["healthy"] == true,
            _ => String::from_utf8_lossy(response.body.expose()).contains("Healthy"),
        })
    }

    async fn default_vault(&self, token: &SecretBytes) -> Result<String> {
        let request = Request::get(format!("{}/vaultbroker/api/vaults", self.url)).bearer(token);
        let body: Json = self.http.send("ListVaults", request).await?.success()?.json()?;
        let mut vaults = list(&body, "vaults")?.iter();
        let vault = vaults.find(|vault| vault["isDefault"] == true && vault["isActive"] == true);
        let url = string(&vault.ok_or_else(|| config("no configured vault found"))?["connection"], "url")?;
        if !url.starts_with("https://") && !self.url.starts_with("http://") {
            return Err(config("the platform's default vault does not use HTTPS"));
        }
        Ok(url.trim_end_matches('/').to_owned())
    }
}
