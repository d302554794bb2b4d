//! Sessions and commands.

use std::time::Duration;

use coffer_http::Tls;
use coffer_types::SecretBytes;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::spec::{PUBLIC_API, Spec};
use super::{LABEL, login};
use crate::client::{HttpClient, Request, Response};
use crate::contract::{ProviderContext, Result, config};
use crate::credentials::TokenCache;
use crate::credentials::oauth::{lifetime_until, text};

/// The start and the end of the host names whose API has `api` in place of `vault`.
const VAULT_HOSTS: [(&str, &str); 2] = [("vault.", ".akeyless.io"), ("vault-akeyless.", ".secondfront.com")];

pub(super) struct Api {
    http: HttpClient,
    pub(super) spec: Spec,
    /// The URL of the API or of a gateway, without a trailing slash.
    pub(super) url: String,
    pub(super) access_id: SecretBytes,
    pub(super) context: ProviderContext,
    session: TokenCache<Session>,
    /// Held during a write, so that writes of two properties do not overwrite each other.
    pub(super) writing: tokio::sync::Mutex<()>,
}

#[derive(Clone, PartialEq)]
struct Session {
    /// The URL that accepted the login.
    base: String,
    token: SecretBytes,
}

#[derive(Deserialize)]
pub(super) struct Item {
    pub(super) item_name: String,
    #[serde(default)]
    pub(super) item_type: String,
    pub(super) item_tags: Option<Vec<String>>,
}

impl Api {
    pub(super) async fn new(spec: Spec, context: &ProviderContext) -> Result<Self> {
        let access_id = login::resolve(&spec.auth, context).await?;
        let tls = Tls { authority: spec.trust.authority(context).await?, identity: None };
        let http = context.http(LABEL, tls.into())?;
        let session = TokenCache::new(context.clock().clone());
        Ok(Self {
            http,
            url: api_url(spec.url(context.variable("AKEYLESS_URL")))?,
            spec,
            access_id,
            context: context.clone(),
            session,
            writing: tokio::sync::Mutex::default(),
        })
    }

    /// Sends an empty command to the configured URL.
    pub(super) async fn probe(&self) -> Result<Response> {
        let request = Request::post(&self.url).header("content-type", "application/json");
        self.http.send("Probe", request.header("content-length", "0")).await
    }

    pub(super) async fn describe(&self, name: &str) -> Result<Option<Item>> {
        let response = self.send("describe-item", json!({"name": name})).await?;
        if response.status == 404 && !message(&response).is_empty() {
            return Ok(None);
        }
        success(response)?.json().map(Some)
    }

    /// Runs a command and returns its response, which is a JSON object.
    pub(super) async fn call(&self, command: &'static str, body: Json) -> Result<Response> {
        success(self.send(command, body).await?)
    }

    async fn send(&self, command: &'static str, body: Json) -> Result<Response> {
        let session = self.session.get(self.login()).await?;
        let response = self.http.send(command, session.request(command, body.clone())?).await?;
        if response.status != 401 {
            return Ok(response);
        }
        self.session.invalidate(&session).await;
        let session = self.session.get(self.login()).await?;
        self.http.send(command, session.request(command, body)?).await
    }

    async fn login(&self) -> Result<(Session, Option<Duration>)> {
        let base = self.base().await?;
        // Boxed, so that the rare login does not enlarge the future of every call.
        let proof = Box::pin(login::proof(&self.spec.auth, &self.context)).await?;
        let request = Request::post(format!("{base}/auth")).json(&proof).idempotent(true);
        let response = success(self.http.send("auth", request).await?);
        let response = response.map_err(|error| error.context("authentication failed"))?;
        let body: Json = response.json()?;
        let token = body["token"].as_str().ok_or_else(|| response.malformed())?.to_owned().into();
        Ok((Session { base, token }, lifetime_until(&self.context, body["creds"]["expiry"].as_i64())))
    }

    /// Returns the base URL of commands. A gateway serves this version of the API either at the configured URL or
    /// at `/v2`.
    async fn base(&self) -> Result<String> {
        let url = self.url.as_str();
        if url == PUBLIC_API
            || url.ends_with("/v2")
            || String::from_utf8_lossy(self.probe().await?.body.expose()).contains("unknown command")
        {
            return Ok(url.to_owned());
        }
        Ok(format!("{}/v2", origin(url)?))
    }
}

impl Session {
    fn request(&self, command: &str, mut body: Json) -> Result<Request> {
        let token = text(&self.token)?;
        body[if token.starts_with("u-") { "uid-token" } else { "token" }] = token.into();
        // Each read of a dynamic secret creates credentials.
        let repeatable = command.starts_with("get-") && !command.contains("dynamic")
            || matches!(command, "describe-item" | "list-items");
        Ok(Request::post(format!("{}/{command}", self.base)).json(&body).execute_once(!repeatable))
    }
}

/// The API for a configured address. That may lack its scheme, or name the vault of one of Akeyless's own regions.
pub(super) fn api_url(address: &str) -> Result<String> {
    let address = if address.contains("://") { address.to_owned() } else { format!("https://{address}") };
    let invalid = || config("invalid akeyless GW API URL");
    let mut url = coffer_http::request_url(&address).map_err(|_| invalid())?;
    let host = url.host_str().unwrap_or_default();
    let is_vault = VAULT_HOSTS.iter().any(|(start, end)| host.starts_with(start) && host.ends_with(end));
    if !is_vault {
        return Ok(address.trim_end_matches('/').to_owned());
    }
    url.set_host(Some(&host.replacen("vault", "api", 1))).map_err(|_| invalid())?;
    Ok(url.origin().ascii_serialization())
}

/// The scheme, host and port of `url`.
pub(super) fn origin(url: &str) -> Result<String> {
    let uri: http::Uri = url.parse().unwrap_or_default();
    let origin =
        uri.scheme().zip(uri.authority()).map(|(scheme, authority)| format!("{scheme}://{authority}"));
    origin.ok_or_else(|| config("invalid akeyless GW API URL"))
}

fn success(response: Response) -> Result<Response> {
    if !response.is_success() {
        return Err(response.error(&message(&response)));
    }
    if response.json::<Json>()?.is_object() { Ok(response) } else { Err(response.malformed()) }
}

fn message(response: &Response) -> String {
    response.json::<Json>().unwrap_or_default()["error"].as_str().unwrap_or_default().to_owned()
}
