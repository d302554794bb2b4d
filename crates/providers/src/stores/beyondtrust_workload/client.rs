//! Requests to the API, and reading static secrets.

use async_trait::async_trait;
use coffer_http::Tls;
use coffer_types::SecretBytes;
use serde_json::Value as Json;
use serde_json::value::RawValue;

use super::{Spec, base_url};
use crate::budget;
use crate::client::{HttpClient, Method, Request, Response};
use crate::contract::{
    Document, FailureKind, Find, PropertyRoot, ProviderContext, ProviderError, RemoteKey, RemoteRef, Result,
    SecretMap, SecretsClient, Validation, config,
};
use crate::https::segment;
use crate::json;
use crate::pattern::NamePattern;
use crate::stores::cloud::{list, malformed, or, string};

const API_VERSION: &str = "2026-04-28";

pub(crate) struct Client {
    http: HttpClient,
    base: String,
    folder: String,
    token: SecretBytes,
}

impl Client {
    pub(crate) async fn new(spec: &Spec, context: &ProviderContext) -> Result<Self> {
        let tls = Tls { authority: spec.trust.authority(context).await?, identity: None };
        Ok(Self {
            http: context.http("BeyondTrustWorkloadCredentials", tls.into())?,
            base: base_url(spec)?,
            folder: spec.folder_path.clone(),
            token: context.secret_text(&spec.auth.apikey.token).await?,
        })
    }

    /// Sends a request, omitting empty parameters. Only a GET can be `NotFound`.
    pub(crate) async fn send(
        &self,
        call: &'static str,
        method: Method,
        path: &str,
        parameters: &[(&str, &str)],
    ) -> Result<Response> {
        let is_read = method == Method::GET;
        let mut request = Request::new(method, format!("{}/{path}", self.base))
            .bearer(&self.token)
            .header("bt-wlc-api-version", API_VERSION)
            .header("content-type", "application/json")
            .header("accept", "application/json");
        for (name, value) in parameters.iter().filter(|(_, value)| !value.is_empty()) {
            request = request.query(name, value);
        }
        let request = if is_read { request } else { request.header("content-length", "0") };

        let response = self.http.send(call, request).await?;
        if response.is_success() && response.body.is_empty() {
            return Ok(response);
        }
        let body: Json =
            if response.is_success() { response.json()? } else { response.json().unwrap_or_default() };
        let [error, message] = ["error", "message"].map(|field| body[field].as_str().unwrap_or_default());
        match response.status {
            200..300 if error.is_empty() => Ok(response),
            404 if is_read && !error.is_empty() => Err(ProviderError::not_found()),
            _ => Err(response.error(or(message, error))),
        }
    }

    /// Sends a GET. A 404 has no documented body and may be a gateway's, so it is `NotFound` only if the site is
    /// reachable.
    async fn get(&self, call: &'static str, path: &str, parameters: &[(&str, &str)]) -> Result<Response> {
        let result = self.send(call, Method::GET, path, parameters).await;
        if matches!(result, Err(ProviderError { kind: FailureKind::NotFound, .. })) {
            self.validate()
                .await
                .map_err(|error| error.context("cannot confirm that the secret is absent"))?;
        }
        result
    }

    async fn secret(&self, folder: &str, name: &str) -> Result<Response> {
        self.get("GetSecret", &format!("static/{}", segment(name)?), &[("folder", folder)]).await
    }
}

#[async_trait]
impl SecretsClient for Client {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        content(&self.secret(&self.folder, &remote.key).await?).map(Document::new)
    }

    fn value(&self, document: &Document, RemoteRef { property, .. }: &RemoteRef) -> Result<SecretBytes> {
        if property.is_empty() {
            return Ok(SecretBytes::clone(&document.content));
        }
        let value = values(&document.content)?.remove(property);
        value.ok_or_else(|| config(format!("property {property} not found in secret")).absent())
    }

    fn map(&self, document: &Document, _: &RemoteRef) -> Result<SecretMap> {
        values(&document.content)
    }

    fn property_root(&self) -> PropertyRoot {
        PropertyRoot::Document
    }

    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap> {
        let pattern = NamePattern::of(find).await?;
        let root = find.path.as_deref().map_or(self.folder.as_str(), |path| path.trim_end_matches('/'));
        let listing: Json =
            self.get("ListSecrets", "static", &[("path", root), ("recursive", "true")]).await?.json()?;

        let mut found = budget::Found::default();
        for item in list(&listing, "data")? {
            let path = string(item, "path")?;
            let (folder, name) = path.rsplit_once('/').unwrap_or(("", path));
            if !pattern.matches(name).await? {
                continue;
            }
            let response = match self.secret(or(folder, root), name).await {
                Err(ProviderError { kind: FailureKind::NotFound, .. }) => continue,
                result => result?,
            };
            let secret: Json = response.json()?;
            let has_no_value = secret["secret"].is_null() && secret["path"].is_string();
            if has_no_value || find.tags.iter().any(|(tag, value)| secret["metadata"]["tags"][tag] != *value)
            {
                continue;
            }
            for (key, value) in values(&content(&response)?)? {
                found.insert(format!("{path}/{key}"), value)?;
            }
        }

        let found = found.into_map();
        if found.is_empty() { Err(ProviderError::not_found()) } else { Ok(found) }
    }

    async fn validate(&self) -> Result<Validation> {
        match self.send("CheckSession", Method::GET, "session", &[]).await {
            Err(ProviderError { kind: FailureKind::NotFound, .. }) => Err(config("the site was not found")),
            result => result.map(|_| Validation::Ready),
        }
    }
}

/// Returns the `secret` object of a response. It uses the original text, because parsing and printing it can change
/// a number's last digit.
fn content(response: &Response) -> Result<SecretBytes> {
    let members = json::members(response.json::<&RawValue>()?.get()).unwrap_or_default();
    let values = json::member(&members, "secret").filter(|values| values.get().starts_with('{'));
    let text = values.and_then(|values| json::canonical(values.get(), true));
    text.map(Into::into).ok_or_else(|| malformed("secret"))
}

/// Splits a secret into its values. Strings are unquoted. Every other value, including null, stays JSON.
fn values(content: &SecretBytes) -> Result<SecretMap> {
    let members = std::str::from_utf8(content.expose()).ok().and_then(json::members);
    let members = members.ok_or_else(|| malformed("secret"))?.into_iter();
    let text = |value: &str| json::string(value).unwrap_or_else(|| value.to_owned());
    Ok(members.map(|(name, value)| (name, text(value.get()).into())).collect())
}
