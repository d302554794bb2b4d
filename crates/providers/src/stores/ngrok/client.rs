//! Pushing to an ngrok vault.

use async_trait::async_trait;
use aws_lc_rs::digest::{SHA256, digest};
use coffer_types::SecretBytes;
use data_encoding::HEXLOWER;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use crate::client::{HttpClient, Method, PAGE_LIMIT, Request, Response};
use crate::contract::{ProviderError, Push, PushRef, Result, SecretWriter, Validation, config};
use crate::go_json;
use crate::https::segment;
use crate::stores::cloud::{Tags, list, malformed, or, string, tags_json, utf8};
use crate::stores::write_only::{self, WriteOnly};

const DESCRIPTION: &str = "Managed by External Secrets Operator";

pub(super) struct Client {
    pub(super) http: HttpClient,
    pub(super) base: String,
    pub(super) api_key: SecretBytes,
    pub(super) vault: String,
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

    /// The ID of the secret called `name` in `vault`, or without one, of the vault called `name`.
    async fn find_id(&self, name: &str, vault: Option<&str>) -> Result<Option<String>> {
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
                    return Ok(Some(string(item, "id")?.to_owned()));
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

    /// Looked up each time, because a vault can be renamed or recreated.
    async fn vault_id(&self) -> Result<String> {
        let id = self.find_id(&self.vault, None).await?;
        id.ok_or_else(|| ProviderError::Retryable(format!("vault {:?} not found", self.vault)))
    }

    async fn secret_id(&self, name: &str) -> Result<Option<String>> {
        match self.find_id(&self.vault, None).await? {
            Some(vault) => self.find_id(name, Some(&vault)).await,
            None => Ok(None),
        }
    }
}

#[async_trait]
impl SecretWriter for Client {
    async fn push(&self, push: &Push<'_>) -> Result<()> {
        let (name, value) = (&push.remote.key, write_only::value(push)?);
        let Metadata { description, metadata } = push.metadata_spec()?;
        let (description, mut metadata) = (description.unwrap_or_default(), metadata.unwrap_or_default());
        metadata.insert("_sha256".to_owned(), HEXLOWER.encode(digest(&SHA256, value.expose()).as_ref()));
        let mut body = json!({
            "value": utf8(&value)?,
            "metadata": utf8(&tags_json(metadata))?,
            "description": or(&description, DESCRIPTION),
        });
        let vault = self.vault_id().await?;
        let (call, request) = match self.find_id(name, Some(&vault)).await? {
            Some(id) => ("UpdateSecret", self.request(Method::PATCH, &secret_path(&id)?)),
            None => {
                body["name"] = json!(name);
                body["vault_id"] = json!(vault);
                ("CreateSecret", self.request(Method::POST, "vault_secrets"))
            }
        };
        string(&self.send(call, request.json(&body)).await?, "id").map(drop)
    }

    async fn delete(&self, remote: &PushRef) -> Result<()> {
        let Some(id) = self.secret_id(&remote.key).await? else { return Ok(()) };
        let response =
            self.http.send("DeleteSecret", self.request(Method::DELETE, &secret_path(&id)?)).await?;
        if response.status == 204 { Ok(()) } else { Err(failure(&response)) }
    }

    async fn exists(&self, remote: &PushRef) -> Result<bool> {
        Ok(self.secret_id(&remote.key).await?.is_some())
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

fn secret_path(id: &str) -> Result<String> {
    Ok(format!("vault_secrets/{}", segment(id)?))
}

fn failure(response: &Response) -> ProviderError {
    response.error(response.json::<Json>().unwrap_or_default()["msg"].as_str().unwrap_or_default())
}
