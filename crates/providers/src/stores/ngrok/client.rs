//! Pushing to an ngrok vault.

use async_trait::async_trait;
use aws_lc_rs::digest::{SHA256, digest};
use coffer_types::SecretBytes;
use data_encoding::HEXLOWER;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use crate::client::{HttpClient, Method, PAGE_LIMIT, Request, Response};
use crate::contract::{
    Address, Destination, Found, ProviderError, Push, PushRef, Result, SecretWriter, Validation, config,
    reject_property,
};
use crate::go_json;
use crate::https::segment;
use crate::stores::cloud::{Tags, list, malformed, or, string, tags_json, utf8};
use crate::stores::location::{KnownId, backend};
use crate::stores::write_only::{self, WriteOnly};

const DESCRIPTION: &str = "Managed by External Secrets Operator";
/// The member of a secret's metadata that holds the digest of its value, and marks it as pushed.
const DIGEST: &str = "_sha256";

pub(super) struct Client {
    pub(super) http: HttpClient,
    pub(super) base: String,
    pub(super) api_key: SecretBytes,
    pub(super) vault: String,
    pub(super) known_vault: KnownId,
}

#[derive(Deserialize, Default)]
#[serde(default, deny_unknown_fields)]
struct Metadata {
    description: Option<String>,
    metadata: Option<Tags>,
}

impl Client {
    fn request(&self, method: Method, path: &str) -> Request {
        Request::new(method, format!("{}/{path}", self.base))
            .header("ngrok-version", "2")
            .bearer(&self.api_key)
    }

    async fn send(&self, call: &'static str, request: Request) -> Result<Json> {
        let response = self.http.send(call, request).await?;
        if response.is_success() { response.json() } else { Err(failure(&response)) }
    }

    /// The secret called `name` in `vault`, or without one, the vault called `name`.
    async fn find(&self, name: &str, vault: Option<&str>) -> Result<Option<Json>> {
        let (call, path, field) = match vault {
            Some(_) => ("ListSecrets", "vault_secrets", "secrets"),
            None => ("ListVaults", "vaults", "vaults"),
        };
        let filter = format!("obj.name == {}", go_json::string(name.as_bytes(), false));
        let mut request = self.request(Method::GET, path).query("filter", &filter);
        for _ in 0..PAGE_LIMIT {
            let page = self.send(call, request).await?;
            for item in list(&page, field)? {
                if string(item, "name")? == name
                    && (vault.is_none() || vault == Some(string(&item["vault"], "id")?))
                {
                    return string(item, "id").map(|_| Some(item.clone()));
                }
            }
            if page["next_page_uri"].is_null() {
                return Ok(None);
            }
            let next = string(&page, "next_page_uri")?;
            // Only the query is used, so that the API key never goes to another host.
            let (_, query) = next.split_once('?').ok_or_else(|| malformed("next_page_uri"))?;
            request = self.request(Method::GET, &format!("{path}?{query}"));
        }
        Err(config(format!("the list has more than {PAGE_LIMIT} pages")))
    }

    /// Returns the ID of the store's vault. It is looked up each time, because a vault can be renamed or recreated.
    async fn find_vault(&self) -> Result<Option<String>> {
        let Some(vault) = self.find(&self.vault, None).await? else { return Ok(None) };
        let id = string(&vault, "id")?;
        self.known_vault.confirm("vault", id).map(|()| Some(id.to_owned()))
    }

    async fn vault_id(&self) -> Result<String> {
        let id = self.find_vault().await?;
        id.ok_or_else(|| ProviderError::retryable(format!("vault {:?} not found", self.vault)))
    }

    async fn secret(&self, name: &str) -> Result<Option<Json>> {
        match self.find_vault().await? {
            Some(vault) => self.find(name, Some(&vault)).await,
            None => Ok(None),
        }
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
        let name = &push.remote.key;
        let value = write_only::value(push)?;
        let Metadata { description, metadata } = push.metadata_spec()?;
        let description = description.unwrap_or_default();
        let mut metadata = metadata.unwrap_or_default();
        metadata.insert(DIGEST.to_owned(), hex_digest(&value));
        let mut body = json!({
            "value": utf8(&value)?,
            "metadata": utf8(&tags_json(metadata))?,
            "description": or(&description, DESCRIPTION),
        });

        let vault = self.vault_id().await?;
        let (call, request) = match self.find(name, Some(&vault)).await? {
            Some(secret) => ("UpdateSecret", self.request(Method::PATCH, &secret_path(&secret)?)),
            None => {
                body["name"] = json!(name);
                body["vault_id"] = json!(vault);
                ("CreateSecret", self.request(Method::POST, "vault_secrets"))
            }
        };
        string(&self.send(call, request.json(&body)).await?, "id").map(drop)
    }

    async fn delete(&self, remote: &PushRef) -> Result<()> {
        let Some(secret) = self.secret(&remote.key).await? else { return Ok(()) };
        let response =
            self.http.send("DeleteSecret", self.request(Method::DELETE, &secret_path(&secret)?)).await?;
        if response.status == 204 { Ok(()) } else { Err(failure(&response)) }
    }

    async fn exists(&self, remote: &PushRef) -> Result<bool> {
        Ok(self.secret(&remote.key).await?.is_some())
    }

    /// Resolves the address with the vault's ID, which alone distinguishes accounts.
    async fn address_of(&self, Destination { remote, .. }: &Destination) -> Result<Address> {
        let vault = self.known_vault.get(self.vault_id()).await?;
        Ok(Address::new(backend("ngrok", &self.base, &[("vault", &vault)]), &remote.key, ""))
    }

    async fn inspect(&self, push: &Push<'_>) -> Result<Found> {
        let Some(secret) = self.secret(&push.remote.key).await? else { return Ok(Found::Absent) };
        let metadata: Json =
            secret["metadata"].as_str().and_then(|text| text.parse().ok()).unwrap_or_default();
        let equal = write_only::value(push).is_ok_and(|value| metadata[DIGEST] == hex_digest(&value));
        Ok(Found::present(push, equal).with_marker(metadata[DIGEST].is_string()))
    }
}

#[async_trait]
impl WriteOnly for Client {
    const READ_ERROR: &'static str = "not implemented - the ngrok provider only supports write operations";

    async fn validate(&self) -> Result<Validation> {
        self.vault_id().await?;
        let page = self.send("ListSecrets", self.request(Method::GET, "vault_secrets")).await;
        let page = page.map_err(|error| error.context("store is not allowed to list secrets"))?;
        list(&page, "secrets").map(|_| Validation::Ready)
    }
}

fn secret_path(secret: &Json) -> Result<String> {
    Ok(format!("vault_secrets/{}", segment(string(secret, "id")?)?))
}

fn hex_digest(value: &SecretBytes) -> String {
    HEXLOWER.encode(digest(&SHA256, value.expose()).as_ref())
}

fn failure(response: &Response) -> ProviderError {
    response.error(response.json::<Json>().unwrap_or_default()["msg"].as_str().unwrap_or_default())
}
