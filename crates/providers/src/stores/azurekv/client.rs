//! Requests to a vault.

use coffer_http::Options;
use coffer_types::SecretBytes;
use futures::FutureExt as _;
use serde_json::Value as Json;

use super::Spec;
use crate::budget::Listing;
use crate::client::{HttpClient, Method, PAGE_LIMIT, Request, Response};
use crate::contract::{ProviderContext, ProviderError, Result, config};
use crate::credentials::TokenCache;
use crate::credentials::azure::LABEL;
use crate::https::segment;
use crate::stores::cloud::{list, malformed, string};
use crate::stores::support::send_with_token;

pub(super) struct Client {
    pub spec: Spec,
    pub context: ProviderContext,
    pub http: HttpClient,
    tokens: TokenCache,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Kind {
    Secret,
    Certificate,
    Key,
}

/// The names that go with a [`Kind`].
pub(super) struct Names {
    pub noun: &'static str,
    pub delete: &'static str,
    get: &'static str,
    not_found: &'static str,
}

/// The object that a remote key, `[secret/|cert/|key/]NAME`, refers to.
#[derive(Clone, Copy)]
pub(super) struct Object<'a> {
    pub kind: Kind,
    pub name: &'a str,
}

impl<'a> Object<'a> {
    pub(super) fn parse(key: &'a str) -> Result<Self> {
        let mut parts = key.split('/');
        let (kind, name) = match (parts.next(), parts.next()) {
            (_, None) => (Kind::Secret, key),
            (Some("secret"), Some(name)) => (Kind::Secret, name),
            (Some("cert"), Some(name)) => (Kind::Certificate, name),
            (Some("key"), Some(name)) => (Kind::Key, name),
            (_, Some(name)) => return Err(config(format!("unknown Azure Keyvault object Type for {name}"))),
        };
        Ok(Self { kind, name })
    }

    pub(super) fn names(self) -> Names {
        let (noun, get, delete, not_found) = match self.kind {
            Kind::Secret => ("secret", "GetSecret", "DeleteSecret", "SecretNotFound"),
            Kind::Certificate => {
                ("certificate", "GetCertificate", "DeleteCertificate", "CertificateNotFound")
            }
            Kind::Key => ("key", "GetKey", "DeleteKey", "KeyNotFound"),
        };
        Names { noun, delete, get, not_found }
    }

    pub(super) fn path(self) -> Result<String> {
        Ok(format!("{}s/{}", self.names().noun, segment(self.name)?))
    }
}

impl Client {
    pub(super) async fn connect(spec: Spec, context: &ProviderContext) -> Result<Self> {
        let http = context.http(LABEL, Options::default())?;
        let tokens = TokenCache::new(context.clock().clone());
        let client = Self { spec, context: context.clone(), http, tokens };
        client.authenticate().await?;
        Ok(client)
    }

    pub(super) async fn authenticate(&self) -> Result<()> {
        self.tokens.get(self.log_in().boxed()).await.map(drop)
    }

    pub(super) fn request(&self, method: Method, path: &str) -> Request {
        Request::new(method, self.url(path))
            .query("api-version", if self.spec.use_azure_sdk { "7.4" } else { "7.0" })
    }

    /// Sends a request that returns one object.
    pub(super) async fn call(&self, call: &'static str, request: Request) -> Result<Json> {
        bundle(&self.send(call, request).await?)
    }

    /// Reads a version of `object`; "" is the latest.
    pub(super) async fn get(&self, object: Object<'_>, version: &str) -> Result<Option<Json>> {
        let version = if version.is_empty() { String::new() } else { segment(version)? };
        let request = self.request(Method::GET, &format!("{}/{version}", object.path()?));
        let response = self.send(object.names().get, request).await?;
        let missing = response.status == 404 && failure(&response)["code"] == object.names().not_found;
        (!missing).then(|| bundle(&response)).transpose()
    }

    /// The names of the secrets whose listed item `is_wanted` accepts.
    pub(super) async fn list_secrets(&self, is_wanted: impl Fn(&Json) -> bool) -> Result<Vec<String>> {
        let mut names = Vec::new();
        let mut request = self.request(Method::GET, "secrets");
        let mut listing = Listing::default();
        for _ in 0..PAGE_LIMIT {
            let page = body(&self.send("GetSecrets", request).await?)?;
            for item in list(&page, "value")? {
                let name = id_suffix(item)?;
                if is_wanted(item) {
                    names.push(listing.name(name)?);
                }
            }
            let Some(link) = page["nextLink"].as_str().filter(|link| !link.is_empty()) else {
                return Ok(names);
            };
            // Only the link's query is used, so the token never goes to another host.
            let (_, query) = link.split_once('?').ok_or_else(|| malformed("nextLink"))?;
            request = Request::get(self.url(&format!("secrets?{query}")));
        }
        Err(ProviderError::retryable(format!("the list of secrets has more than {PAGE_LIMIT} pages")))
    }

    pub(super) async fn send(&self, call: &'static str, request: Request) -> Result<Response> {
        let send = |token: &SecretBytes| self.http.send(call, request.clone().bearer(token));
        Ok(send_with_token(&self.tokens, || self.log_in().boxed(), send).await?.0)
    }

    fn url(&self, path: &str) -> String {
        format!("{}/{path}", self.spec.vault_url.trim_end_matches('/'))
    }
}

/// The end of an ID: the version of an object, or the name of a list item.
pub(super) fn id_suffix(object: &Json) -> Result<&str> {
    let id = string(&object["key"], "kid").or_else(|_| string(object, "id"))?;
    Ok(id.rsplit('/').next().unwrap_or_default())
}

pub(super) fn bundle(response: &Response) -> Result<Json> {
    let object = body(response)?;
    id_suffix(&object)?;
    Ok(object)
}

fn body(response: &Response) -> Result<Json> {
    if response.is_success() {
        return response.json();
    }
    Err(response.error(failure(response)["message"].as_str().unwrap_or_default()))
}

pub(super) fn failure(response: &Response) -> Json {
    response.json::<Json>().unwrap_or_default()["error"].clone()
}
