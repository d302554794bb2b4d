//! Reading from DevOps Secrets Vault.

use std::time::Duration;

use async_trait::async_trait;
use coffer_http::Options;
use coffer_types::SecretBytes;
use serde_json::value::RawValue;
use serde_json::{Value as Json, json};

use super::spec::Spec;
use crate::client::{HttpClient, Request};
use crate::contract::{
    Document, PropertyRoot, ProviderContext, ProviderError, RemoteKey, RemoteRef, Result, SecretMap,
    SecretsClient, Validation, absent_if, config,
};
use crate::credentials::TokenCache;
use crate::credentials::oauth::{Grant, is_host_label, rejection};
use crate::https::segment;
use crate::json;
use crate::property;
use crate::stores::cloud::{malformed, or, string, utf8};
use crate::stores::support::send_with_token;

const URL_TEMPLATE: &str = "https://%s.secretsvaultcloud.%s/v1/%s%s";

pub(super) struct Client {
    http: HttpClient,
    spec: Spec,
    id: SecretBytes,
    secret: SecretBytes,
    token: TokenCache,
}

impl Client {
    pub(super) async fn new(spec: Spec, context: &ProviderContext) -> Result<Self> {
        Ok(Self {
            http: context.http("Delinea", Options::default())?,
            id: spec.client_id.resolve(context).await?,
            secret: spec.client_secret.resolve(context).await?,
            token: TokenCache::new(context.clock().clone()),
            spec,
        })
    }

    async fn login(&self) -> Result<Grant> {
        let id = utf8(&self.id)?;
        let secret = utf8(&self.secret)?;
        let body = json!({"grant_type": "client_credentials", "client_id": id, "client_secret": secret});
        let request = Request::post(url(&self.spec, "token", "")?).json(&body).idempotent(true);
        let response = self.http.send("Login", request).await?;
        if !response.is_success() {
            return Err(rejection(&response));
        }
        let body: Json = response.json()?;
        let lifetime = body["expiresIn"].as_u64().map(Duration::from_secs);
        Ok((string(&body, "accessToken")?.to_owned().into(), lifetime))
    }
}

#[async_trait]
impl SecretsClient for Client {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        let segments = remote.key.trim_matches('/').split('/').map(segment).collect::<Result<Vec<_>>>()?;
        // The service also accepts colons as separators.
        let address = url(&self.spec, "secrets", &format!("/{}", segments.join("/").replace("%3A", ":")))?;
        let send = |token: &SecretBytes| self.http.send("GetSecret", Request::get(&address).bearer(token));
        let (response, _) = send_with_token(&self.token, || self.login(), send).await?;

        let body: Json = response.json().unwrap_or_default();
        if !response.is_success() {
            let message = body["message"].as_str().unwrap_or_default();
            let is_missing = response.status == 404 && message.starts_with("unable to find item");
            return Err(absent_if(is_missing, response.error(message)));
        }

        // The text of `data` is used, because parsing and printing it can change a number's last digit.
        let members = json::members(response.json::<&RawValue>()?.get()).unwrap_or_default();
        let data = match (&body["data"], json::member(&members, "data")) {
            (Json::Null, Some(_)) if body["path"].is_string() => Some(String::new()),
            (Json::Object(_), Some(data)) => json::canonical(data.get(), true),
            _ => None,
        };
        Ok(Document::new(data.ok_or_else(|| response.malformed())?.into()))
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes> {
        if remote.property.is_empty() || document.content.is_empty() {
            return Ok(SecretBytes::clone(&document.content));
        }
        property::require(document.text()?, &remote.property, ProviderError::not_found).map(Into::into)
    }

    fn map(&self, document: &Document, _: &RemoteRef) -> Result<SecretMap> {
        let members = json::members(document.text()?).unwrap_or_default().into_iter();
        let values = members.map(|(name, value)| Some((name, json::bytes(value.get())?)));
        values.collect::<Option<_>>().ok_or_else(|| malformed("data"))
    }

    fn property_root(&self) -> PropertyRoot {
        PropertyRoot::Document
    }

    async fn validate(&self) -> Result<Validation> {
        Ok(Validation::Ready)
    }
}

/// Fills the template's placeholders with the tenant, the top-level domain, `resource` and `path`.
pub(super) fn url(spec: &Spec, resource: &str, path: &str) -> Result<String> {
    let tenant = &spec.tenant;
    let tld = or(&spec.tld, "com");
    if !is_host_label(tenant) || !tld.split('.').all(is_host_label) {
        return Err(config("tenant and tld must be parts of a host name"));
    }
    match or(&spec.url_template, URL_TEMPLATE).split("%s").collect::<Vec<_>>()[..] {
        [start, domain, api, gap, end] => {
            Ok([start, tenant, domain, tld, api, resource, gap, path, end].concat())
        }
        _ => Err(config("urlTemplate must contain %s four times")),
    }
}
