//! Reading the values of an environment and pushing to its definition.

use async_trait::async_trait;
use coffer_http::Options;
use coffer_types::SecretBytes;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value as Json, json};

use super::definition::{self, Stored};
use super::spec::{Login, Spec};
use crate::client::{HttpClient, Method, Request, Response};
use crate::contract::{
    Address, Destination, Document, Found, ProviderContext, ProviderError, Push, PushRef, RemoteKey,
    RemoteRef, Result, SecretMap, SecretWriter, SecretsClient, Validation, config, reject_property,
};
use crate::credentials::TokenCache;
use crate::credentials::oauth::{self, Grant, text};
use crate::https::segment;
use crate::json;
use crate::sjson::Slot;
use crate::stores::cloud::utf8;
use crate::stores::location::backend;
use crate::stores::support::{is_html, send_with_token};

/// The most levels of an object or list that is read.
const MAX_DEPTH: usize = 64;

pub(super) struct Client {
    http: HttpClient,
    spec: Spec,
    /// The URL of the environment.
    url: String,
    context: ProviderContext,
    token: TokenCache,
    /// Held during a push, which replaces the whole definition, so concurrent ones would conflict.
    pushing: tokio::sync::Mutex<()>,
}

/// Pulumi wraps every value, at every depth, in an object that also has its origin.
#[derive(Deserialize)]
struct Wrapped<'a> {
    #[serde(borrow)]
    value: Option<&'a RawValue>,
    #[serde(default)]
    unknown: bool,
}

impl Client {
    pub(super) async fn new(spec: Spec, context: &ProviderContext) -> Result<Self> {
        let path = [segment(&spec.organization)?, segment(&spec.project)?, segment(&spec.environment)?];
        let client = Self {
            http: context.http("Pulumi", Options::default())?,
            url: format!("{}/environments/{}", spec.api_url(), path.join("/")),
            spec,
            context: context.clone(),
            token: TokenCache::new(context.clock().clone()),
            pushing: tokio::sync::Mutex::default(),
        };
        client.token.get(client.login()).await?;
        Ok(client)
    }

    /// Returns the response, whatever its status.
    async fn send(&self, call: &'static str, request: Request) -> Result<Response> {
        let send = |token: &SecretBytes| {
            self.http.send(
                call,
                request.clone().secret_header("authorization", [b"token ", token.expose()].concat()),
            )
        };
        Ok(send_with_token(&self.token, || self.login(), send).await?.0)
    }

    async fn call(&self, call: &'static str, request: Request) -> Result<Response> {
        let response = self.send(call, request).await?;
        if response.is_success() {
            return Ok(response);
        }
        Err(response
            .error(response.json::<Json>().unwrap_or_default()["message"].as_str().unwrap_or_default()))
    }

    /// The environment's YAML and its entity tag.
    async fn definition(&self) -> Result<(SecretBytes, String)> {
        let current = self
            .call("GetEnvironment", Request::get(&self.url).header("accept", "application/x-yaml"))
            .await?;
        let tag = current
            .header("etag")
            .filter(|_| !is_html(&current))
            .ok_or_else(|| current.malformed())?
            .to_owned();
        Ok((current.body, tag))
    }

    /// What the environment's `definition` has at `key`. A secret there takes a further request.
    async fn stored(&self, definition: &SecretBytes, key: &str) -> Result<Stored> {
        let stored = definition::stored(utf8(definition)?, key)?;
        if !matches!(stored, Stored::Encrypted) {
            return Ok(stored);
        }
        let request = Request::get(format!("{}/decrypt", self.url)).header("accept", "application/x-yaml");
        // The error omits Pulumi's message, which can quote the definition.
        let decrypted = self.send("DecryptEnvironment", request).await?.success()?;
        if decrypted.header("etag").is_none() || is_html(&decrypted) {
            return Err(decrypted.malformed());
        }
        definition::stored(utf8(&decrypted.body)?, key)
    }

    async fn login(&self) -> Result<Grant> {
        let oidc = match self.spec.login()? {
            Login::Token(secret) => return Ok((self.context.secret_text(secret).await?, None)),
            Login::Oidc(oidc) => oidc,
        };

        let base = self.spec.api_url().trim_end_matches("/api/esc");
        let account = &oidc.service_account_ref;
        let audiences =
            if account.audiences.is_empty() { vec![base.to_owned()] } else { account.audiences.clone() };
        let subject =
            self.context.service_account_token(account, &audiences, oidc.expiration_seconds).await?;

        let body = json!({
            "audience": format!("urn:pulumi:org:{}", oidc.organization),
            "grant_type": "urn:ietf:params:oauth:grant-type:token-exchange",
            "subject_token_type": "urn:ietf:params:oauth:token-type:id_token",
            "requested_token_type": "urn:pulumi:token-type:access_token:organization",
            "subject_token": text(&subject)?,
            "expiration": oidc.expiration_seconds,
            "scope": "",
        });
        let grant =
            oauth::grant(&self.http, "Login", Request::post(format!("{base}/api/oauth/token")).json(&body));
        grant.await.map_err(|error| error.context("failed to get OIDC token"))
    }
}

#[async_trait]
impl SecretsClient for Client {
    async fn fetch(&self, RemoteKey { key, .. }: &RemoteKey) -> Result<Document> {
        if self.context.is_read_only() && definition::may_issue(utf8(&self.definition().await?.0)?) {
            self.context
                .allow_effect("opening an environment with providers or imports can issue a credential")?;
        }
        let request = Request::post(format!("{}/open", self.url)).header("content-length", "0");
        let opened = self.call("OpenEnvironment", request.idempotent(true)).await?;
        let session = segment(opened.json::<Json>()?["id"].as_str().ok_or_else(|| opened.malformed())?)?;
        let request = Request::get(format!("{}/open/{session}", self.url)).query("property", key);
        let response = self.call("ReadEnvironmentProperty", request).await?;
        Ok(Document::new(unwrap(response.json()?, key)?.get().to_owned().into()))
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes> {
        bytes(document.text()?, &remote.remote.key)
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap> {
        let not_an_object = || config(format!("the value of key {} is not an object", remote.remote.key));
        let members = json::members(document.text()?).ok_or_else(not_an_object)?;
        let entries = members.into_iter().map(|(name, member)| {
            let wrapped = serde_json::from_str(member.get()).map_err(|_| not_an_object())?;
            let value = bytes(unwrap(wrapped, &name)?.get(), &name)?;
            Ok((name, value))
        });
        entries.collect()
    }

    async fn validate(&self) -> Result<Validation> {
        Ok(Validation::Ready)
    }
}

#[async_trait]
impl SecretWriter for Client {
    fn recognizes_values(&self) -> bool {
        true
    }

    fn check_property(&self, property: &str) -> Result<()> {
        reject_property(property)
    }

    async fn push(&self, push: &Push<'_>) -> Result<()> {
        if push.secret_key.is_empty() {
            return Err(config("pushing the whole secret is not yet implemented"));
        }
        let value = push.text()?;

        let _turn = self.pushing.lock().await;
        let (current, tag) = self.definition().await?;
        let stored = self.stored(&current, &push.remote.key).await?;
        if matches!(stored, Stored::Secret(text) if text.as_bytes() == value.expose()) {
            return Ok(());
        }
        let yaml = definition::with_secret(utf8(&current)?, &push.remote.key, utf8(&value)?)?;
        // With this header, Pulumi rejects the update if the definition has changed since.
        let request = Request::new(Method::PATCH, &self.url).header("etag", tag);
        let request = request.header("content-type", "application/x-yaml").body(yaml);
        // The error omits Pulumi's message, which can quote the definition.

        let response = self.send("UpdateEnvironment", request).await?.success()?;
        if response.body.is_empty() {
            return Ok(());
        }
        let body: serde_json::Map<String, Json> = response.json()?;
        match body.get("diagnostics").and_then(Json::as_array) {
            Some(problems) if problems.iter().any(|problem| problem["severity"] != "warning") => {
                Err(config("Pulumi reports errors in the updated definition"))
            }
            _ => Ok(()),
        }
    }

    async fn delete(&self, _: &PushRef) -> Result<()> {
        Err(config("deleting secrets is currently not supported by Pulumi"))
    }

    async fn exists(&self, _: &PushRef) -> Result<bool> {
        Err(config("checking for a secret is currently not supported by Pulumi"))
    }

    async fn address_of(&self, Destination { remote, .. }: &Destination) -> Result<Address> {
        Ok(Address::new(backend("pulumi", &self.url.to_lowercase(), &[]), &remote.key, ""))
    }

    async fn inspect(&self, push: &Push<'_>) -> Result<Found> {
        Ok(match self.stored(&self.definition().await?.0, &push.remote.key).await? {
            Stored::Open(Slot::Vacant) => Found::Absent,
            Stored::Open(Slot::String(text)) | Stored::Secret(text) => {
                Found::by_value(push, Some(text.as_bytes()))
            }
            Stored::Open(Slot::Other) | Stored::Encrypted => Found::Foreign,
        })
    }
}

/// Returns the value inside Pulumi's wrapper. A missing one is not `NotFound`: upstream applies no deletion policy
/// to this provider.
fn unwrap<'a>(wrapped: Wrapped<'a>, key: &str) -> Result<&'a RawValue> {
    let value = wrapped.value.filter(|_| !wrapped.unknown);
    value.ok_or_else(|| ProviderError::retryable(format!("unable to get value for key {key}")))
}

/// A value as the bytes of a secret.
fn bytes(value: &str, key: &str) -> Result<SecretBytes> {
    let invalid = || config(format!("the value of key {key} is nested too deeply, or has an unknown part"));
    plain(value, MAX_DEPTH).as_deref().and_then(json::bytes).ok_or_else(invalid)
}

/// The JSON of `value` without the wrappers of its members and items, down to `depth` levels.
fn plain(value: &str, depth: usize) -> Option<String> {
    let inner = |wrapped: &RawValue| {
        let Wrapped { value, unknown } = serde_json::from_str(wrapped.get()).ok()?;
        plain(value.map_or("null", RawValue::get), depth.checked_sub(1)?).filter(|_| !unknown)
    };
    if let Some(members) = json::members(value) {
        let members =
            members.into_iter().map(|(name, member)| Some(format!("{}:{}", json!(name), inner(member)?)));
        return Some(format!("{{{}}}", members.collect::<Option<Vec<_>>>()?.join(",")));
    }
    match json::items(value) {
        Some(items) => {
            Some(format!("[{}]", items.into_iter().map(inner).collect::<Option<Vec<_>>>()?.join(",")))
        }
        None => Some(value.to_owned()),
    }
}
