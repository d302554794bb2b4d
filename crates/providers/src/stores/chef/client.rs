//! Signed requests for data bags.

use std::sync::Arc;

use async_trait::async_trait;
use aws_lc_rs::digest::{SHA256, digest};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_types::SecretBytes;
use coffer_types::time::Clock;

use super::Spec;
use crate::client::{HttpClient, Request};
use crate::contract::{
    Document, FailureKind, RemoteKey, RemoteRef, Result, SecretMap, SecretsClient, Validation, absent_if,
    config,
};
use crate::credentials::jwt::RsaKey;
use crate::https::segment;
use crate::json;
use crate::property;
use crate::stores::cloud::{malformed, members, read_all};

const NOT_AN_ITEM: &str = "invalid key format in data section. Expected value 'databagName/databagItemName'";
const NOT_A_BAG: &str = "invalid key format in dataFrom section. Expected only 'databagName'";
const API_VERSION: &str = "1";
/// Bytes of the signature in each header: 60 characters of base64.
const SIGNATURE_CHUNK: usize = 45;

pub(super) struct Client {
    pub(super) http: HttpClient,
    pub(super) spec: Spec,
    pub(super) key: RsaKey,
    pub(super) clock: Arc<dyn Clock>,
}

impl Client {
    /// Signs with version 1.3 of Chef's protocol, the only one that uses SHA-256.
    fn request(&self, path: &str) -> Result<Request> {
        let user = &self.spec.username;
        let request = Request::get(format!("{}{path}", self.spec.server_url));
        let path: String = request
            .build()?
            .uri()
            .path()
            .split('/')
            .filter(|part| !part.is_empty())
            .flat_map(|part| ["/", part])
            .collect();

        let time = self.clock.now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
        let hash = BASE64_STANDARD.encode(digest(&SHA256, b""));
        let signed = format!(
            "Method:GET\nPath:{path}\nX-Ops-Content-Hash:{hash}\nX-Ops-Sign:version=1.3\n\
             X-Ops-Timestamp:{time}\nX-Ops-UserId:{user}\nX-Ops-Server-API-Version:{API_VERSION}"
        );

        let mut request = request
            .header("accept", "application/json")
            .header("x-chef-version", "14.0.0")
            .header("x-ops-content-hash", hash)
            .header("x-ops-server-api-version", API_VERSION)
            .header("x-ops-sign", "algorithm=sha256;version=1.3")
            .header("x-ops-timestamp", time)
            .header("x-ops-userid", user);
        for (number, chunk) in (1..).zip(self.key.sign(signed.as_bytes())?.chunks(SIGNATURE_CHUNK)) {
            request = request
                .secret_header(&format!("x-ops-authorization-{number}"), BASE64_STANDARD.encode(chunk));
        }
        Ok(request)
    }

    /// Reads a JSON object, and encodes it again as upstream does.
    async fn get(&self, call: &'static str, path: &str) -> Result<Document> {
        let response = self.http.send(call, self.request(path)?).await?;
        if !response.is_success() {
            let body: serde_json::Value = response.json().unwrap_or_default();
            let is_missing =
                body["error"][0].as_str().is_some_and(|it| it.starts_with("Cannot load data bag"));
            return Err(absent_if(response.status == 404 && is_missing, response.error("")));
        }
        let text = std::str::from_utf8(response.body.expose()).unwrap_or_default();
        let object = json::canonical(text, true).filter(|text| text.starts_with('{'));
        object.map(|text| Document::new(text.into())).ok_or_else(|| response.malformed())
    }

    async fn item(&self, bag: &str, item: &str) -> Result<Document> {
        let document = self.get("GetDataBagItem", &format!("data/{}/{}", name(bag)?, name(item)?)).await?;
        // Chef requires an ID, so an object without one comes from something else.
        property::get(document.text()?, "id")?.ok_or_else(|| malformed("id"))?;
        Ok(document)
    }
}

#[async_trait]
impl SecretsClient for Client {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        let mut parts = remote.key.split('/');
        let (bag, item) = parts.next().zip(parts.next()).ok_or_else(|| config(NOT_AN_ITEM))?;
        self.item(bag, item).await
    }

    fn value(
        &self,
        document: &Document,
        RemoteRef { property: path, .. }: &RemoteRef,
    ) -> Result<SecretBytes> {
        if path.is_empty() {
            return Ok(SecretBytes::clone(&document.content));
        }
        let missing = || config(format!("property {path} not found in data bag item"));
        property::require(document.text()?, path, missing).map(Into::into)
    }

    fn map(&self, _: &Document, _: &RemoteRef) -> Result<SecretMap> {
        Err(config(NOT_A_BAG))
    }

    fn shares_reads(&self) -> bool {
        false
    }

    async fn get_secret_map(&self, remote: &RemoteRef) -> Result<SecretMap> {
        let bag = remote.remote.key.as_str();
        if bag.contains('/') {
            return Err(config(NOT_A_BAG));
        }
        let listing = self.get("ListDataBagItems", &format!("data/{}", name(bag)?)).await?;
        let items = members(&listing.content, "unable to list the data bag")?.into_keys().collect();
        let read = |item: String| async move {
            match self.item(bag, &item).await {
                // An item that was deleted since the listing does not make the whole bag absent.
                Err(crate::contract::ProviderError { kind: FailureKind::NotFound, .. }) => Ok(None),
                result => result.map(Some),
            }
        };
        read_all(items, read).await
    }

    async fn validate(&self) -> Result<Validation> {
        let user = self.get("GetUser", &format!("users/{}", segment(&self.spec.username)?)).await;
        let user = user.map_err(|error| error.context("unable to validate provided store"))?;
        // Chef Infra Server and goiardi use different fields.
        let name = property::get(user.text()?, "username")?.or(property::get(user.text()?, "name")?);
        name.map(|_| Validation::Ready).ok_or_else(|| malformed("username"))
    }
}

/// Accepts only a name that needs no escaping, as all of Chef's do. Servers disagree on how an escaped path is
/// signed.
fn name(name: &str) -> Result<&str> {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte);
    segment(name)?;
    if name.bytes().all(allowed) { Ok(name) } else { Err(config(format!("invalid name {name:?}"))) }
}
