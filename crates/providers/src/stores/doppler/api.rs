//! Authenticated and conditional requests to the Doppler API.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use coffer_http::Options;
use coffer_types::SecretBytes;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use super::NO_AUTH;
use super::spec::{Oidc, Spec, default_expiration, with_scheme};
use crate::client::{HttpClient, Method, Request, Response};
use crate::contract::{ProviderContext, ProviderError, Result, config};
use crate::credentials::TokenCache;
use crate::stores::cloud::{string, utf8};
use crate::stores::location::backend;
use crate::stores::support::{basic_auth, expiring_token, send_with_token};

/// The most responses that one store keeps for conditional requests.
const CACHE_LIMIT: usize = 1024;

pub(super) struct Api {
    http: HttpClient,
    base: String,
    pub(super) spec: Spec,
    context: ProviderContext,
    token: TokenCache,
    /// Downloads by their parameters. Each use is confirmed by the server, so nothing invalidates them.
    downloads: Mutex<HashMap<String, Arc<Response>>>,
    backend: tokio::sync::OnceCell<String>,
}

impl Api {
    pub(super) async fn new(spec: Spec, context: &ProviderContext) -> Result<Self> {
        let default = || with_scheme(context.variable("DOPPLER_BASE_URL").unwrap_or("api.doppler.com"));
        let api = Self {
            http: context.http("Doppler", Options::default())?,
            base: spec.base_url()?.unwrap_or_else(default),
            spec,
            context: context.clone(),
            token: TokenCache::new(context.clock().clone()),
            downloads: Mutex::default(),
            backend: tokio::sync::OnceCell::new(),
        };
        api.token.get(api.login()).await?;
        Ok(api)
    }

    /// Downloads secrets, omitting empty parameters.
    pub(super) async fn download(&self, parameters: &[(&str, &str)], accept: &str) -> Result<Arc<Response>> {
        let mut request =
            self.request(Method::GET, "configs/config/secrets/download").header("accept", accept);
        for (name, value) in self.location().iter().chain(parameters).filter(|(_, value)| !value.is_empty()) {
            request = request.query(name, value);
        }
        let key = format!("{parameters:?}");
        let cached = self.downloads.lock().get(&key).cloned();
        if let Some(tag) = cached.as_ref().and_then(|cached| cached.header("etag")) {
            request = request.header("if-none-match", tag);
        }
        let response = Arc::new(self.send("DownloadSecrets", request).await?);
        if response.status == 304 {
            return cached.ok_or_else(|| response.malformed());
        }
        let mut downloads = self.downloads.lock();
        downloads.remove(&key);
        if downloads.len() < CACHE_LIMIT && response.header("etag").is_some() {
            downloads.insert(key, response.clone());
        }
        Ok(response)
    }

    pub(super) async fn update(&self, mut body: Json) -> Result<()> {
        for (name, value) in self.location().into_iter().filter(|(_, value)| !value.is_empty()) {
            body[name] = value.into();
        }
        let request = self.request(Method::POST, "configs/config/secrets").json(&body);
        confirm(&self.send("UpdateSecrets", request).await?, "secrets")
    }

    pub(super) async fn check_token(&self) -> Result<()> {
        confirm(&self.send("ListProjects", self.request(Method::GET, "projects")).await?, "projects")
    }

    /// Returns the part of a pushed value's address that says where in Doppler it is. The token decides the workplace,
    /// and a service token also the config.
    pub(super) async fn backend(&self) -> Result<&String> {
        let identify = || async {
            let caller: Json = self.send("GetMe", self.request(Method::GET, "me")).await?.json()?;
            let mut project = self.spec.project.clone();
            let mut config = self.spec.config.clone();
            if project.is_empty() || config.is_empty() {
                let reserved = [("secrets", "DOPPLER_PROJECT,DOPPLER_CONFIG")];
                let names: Json = self.download(&reserved, "application/json").await?.json()?;
                project = string(&names, "DOPPLER_PROJECT")?.to_owned();
                config = string(&names, "DOPPLER_CONFIG")?.to_owned();
            }
            let workplace = string(&caller["workplace"], "slug")?;
            Ok(backend(
                "doppler",
                &self.base,
                &[("workplace", workplace), ("project", &project), ("config", &config)],
            ))
        };
        self.backend.get_or_try_init(identify).await
    }

    fn location(&self) -> [(&str, &str); 2] {
        [("project", &self.spec.project), ("config", &self.spec.config)]
    }

    fn request(&self, method: Method, path: &str) -> Request {
        Request::new(method, format!("{}/v3/{path}", self.base)).header("accept", "application/json")
    }

    async fn send(&self, call: &'static str, request: Request) -> Result<Response> {
        let send =
            |token: &SecretBytes| self.http.send(call, basic_auth(request.clone(), token.expose(), b""));
        let (response, token) = send_with_token(&self.token, || self.login(), send).await?;
        if response.is_success() || response.status == 304 {
            Ok(response)
        } else {
            Err(failure(&response, &token))
        }
    }

    async fn login(&self) -> Result<(SecretBytes, Option<Duration>)> {
        if let Some(reference) = &self.spec.auth.secret_ref {
            let token = self.context.secret_or(&reference.doppler_token, "dopplerToken").await?;
            return Ok((token.expose().trim_ascii().to_vec().into(), None));
        }
        let oidc = self.spec.auth.oidc_config.as_ref().ok_or_else(|| config(NO_AUTH))?;
        let token = self.service_account_token(oidc).await?;
        let body = json!({"identity": oidc.identity, "token": utf8(&token)?});
        let response = self.http.send("Login", self.request(Method::POST, "auth/oidc").json(&body)).await?;
        if !response.is_success() {
            return Err(failure(&response, &token).context("failed to get OIDC token"));
        }
        expiring_token(&response, &**self.context.clock())
    }

    /// Requests the token for the OIDC login. Its last audience names the store, so that a Doppler identity can
    /// trust just that one.
    async fn service_account_token(&self, oidc: &Oidc) -> Result<SecretBytes> {
        let context = &self.context;
        let account = &oidc.service_account_ref;
        let mut audiences =
            if account.audiences.is_empty() { vec![self.base.clone()] } else { account.audiences.clone() };
        audiences.push(if context.is_cluster_store() {
            format!("clusterSecretStore:{}", context.store_name())
        } else {
            format!("secretStore:{}:{}", context.namespace(None)?, context.store_name())
        });
        let seconds =
            if oidc.expiration_seconds > 0 { oidc.expiration_seconds } else { default_expiration() };
        context.service_account_token(account, &audiences, seconds).await
    }
}

/// Checks that a successful response is Doppler's and not a proxy's.
fn confirm(response: &Response, member: &str) -> Result<()> {
    let body: Json = response.json()?;
    if body["success"].as_bool().unwrap_or(!body[member].is_null()) {
        Ok(())
    } else {
        Err(response.malformed())
    }
}

fn failure(response: &Response, token: &SecretBytes) -> ProviderError {
    let body: Json = response.json().unwrap_or_default();
    let token = String::from_utf8_lossy(token.expose());
    // The shared redaction sees the token only in its Basic encoding.
    let messages = body["messages"].as_array().into_iter().flatten().filter_map(Json::as_str);
    let messages: Vec<&str> = messages.filter(|message| !message.contains(&*token)).collect();
    response.error(&messages.join("; ")).context("Doppler API Client Error")
}
