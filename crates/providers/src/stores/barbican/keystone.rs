//! Logging in to Keystone, whose catalog gives Barbican's address.

use std::sync::Arc;
use std::time::Duration;

use coffer_http::Options;
use coffer_types::SecretBytes;
use coffer_types::time::{Clock, Timestamp};
use serde_json::{Value as Json, json};

use super::spec::{Login, Method, Spec};
use crate::client::{HttpClient, Request, Response};
use crate::contract::{ProviderContext, Result, config};
use crate::credentials::TokenCache;
use crate::stores::cloud::{string, utf8};

pub(super) struct Api {
    pub(super) http: HttpClient,
    login: Request,
    region: String,
    session: TokenCache<Session>,
    clock: Arc<dyn Clock>,
}

#[derive(Clone, PartialEq)]
struct Session {
    token: SecretBytes,
    endpoint: String,
}

impl Api {
    pub(super) async fn new(spec: Spec, context: &ProviderContext) -> Result<Self> {
        let auth = credentials(&spec, context).await?;
        let api = Self {
            http: context.http("Barbican", Options::default())?,
            login: Request::post(token_url(&spec.auth_url)?).json(&json!({"auth": auth})),
            region: spec.region,
            session: TokenCache::new(context.clock().clone()),
            clock: context.clock().clone(),
        };
        api.session.get(api.log_in()).await?;
        Ok(api)
    }

    /// Returns the response, whatever its status. A rejected token is replaced once.
    pub(super) async fn get(&self, call: &'static str, path: &str, accept: &str) -> Result<Response> {
        let send = |Session { token, endpoint }: &Session| {
            let request = Request::get(format!("{endpoint}/v1/{path}")).header("accept", accept);
            self.http.send(call, request.secret_header("x-auth-token", token.expose()))
        };
        let session = self.session.get(self.log_in()).await?;
        let response = send(&session).await?;
        if response.status != 401 {
            return Ok(response);
        }
        self.session.invalidate(&session).await;
        let fresh = self.session.get(self.log_in()).await?;
        send(&fresh).await
    }

    async fn log_in(&self) -> Result<(Session, Option<Duration>)> {
        let response = self.http.send("Login", self.login.clone()).await?.success();
        let response = response.map_err(|error| error.context("barbican provider authentication failed"))?;
        let token = response.header("x-subject-token").ok_or_else(|| response.malformed())?.to_owned();
        let body: Json = response.json()?;
        let expiry: Timestamp =
            string(&body["token"], "expires_at")?.parse().map_err(|_| response.malformed())?;
        let endpoint = self.endpoint(&body["token"]["catalog"]).ok_or_else(|| {
            config(format!("the catalog has no public key-manager endpoint for the region {:?}", self.region))
        })?;
        let lifetime = expiry.duration_since(self.clock.now()).try_into().unwrap_or_default();
        Ok((Session { token: token.into(), endpoint }, Some(lifetime)))
    }

    fn endpoint(&self, catalog: &Json) -> Option<String> {
        let services = catalog.as_array()?.iter().filter(|service| service["type"] == "key-manager");
        let mut endpoints = services.filter_map(|service| service["endpoints"].as_array()).flatten();
        let region = self.region.as_str();
        let found = endpoints.find(|endpoint| {
            endpoint["interface"] == "public"
                && (region.is_empty() || endpoint["region"] == region || endpoint["region_id"] == region)
        })?;
        Some(found["url"].as_str()?.trim_end_matches('/').trim_end_matches("/v1").to_owned())
    }
}

/// The member `auth` of the request for a token.
async fn credentials(spec: &Spec, context: &ProviderContext) -> Result<Json> {
    let Login { method, name, secret } = spec.auth.login()?;
    let name = match &name.secret_ref {
        Some(selector) if name.value.is_empty() => context.secret(selector).await?,
        _ => name.value.clone().into(),
    };
    let secret = context.secret(secret).await?;
    let name = utf8(&name)?;
    let secret = utf8(&secret)?;

    match method {
        // An application credential has its own scope, and Keystone rejects a request for one.
        Method::Application => Ok(json!({"identity": {
            "methods": ["application_credential"], "application_credential": {"id": name, "secret": secret},
        }})),
        Method::Password if spec.domain_name.is_empty() => {
            Err(config("domainName is required to log in with a user name"))
        }
        Method::Password => {
            let domain = json!({"name": spec.domain_name});
            let user = json!({"name": name, "password": secret, "domain": domain});
            let mut auth = json!({"identity": {"methods": ["password"], "password": {"user": user}}});
            if !spec.tenant_name.is_empty() {
                auth["scope"] = json!({"project": {"name": spec.tenant_name, "domain": domain}});
            }
            Ok(auth)
        }
    }
}

pub(super) fn token_url(auth_url: &str) -> Result<String> {
    match auth_url.trim_end_matches('/') {
        "" => Err(config("authURL is required")),
        url if url.ends_with("/v2.0") => Err(config("Identity API v2.0 is not supported: use a v3 authURL")),
        url => Ok(format!("{}/v3/auth/tokens", url.trim_end_matches("/v3"))),
    }
}
