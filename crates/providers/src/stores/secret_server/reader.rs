//! Locating and reading secrets.

use std::convert::identity;

use async_trait::async_trait;
use coffer_types::SecretBytes;
use serde_json::Value as Json;

use super::api::Api;
use super::secret::{attach, content, encode, is_named, member, normalize, text};
use crate::client::{Method, PAGE_LIMIT, Request};
use crate::contract::{
    Document, ProviderError, RemoteKey, RemoteRef, Result, SecretMap, SecretsClient, Validation, config,
};
use crate::https::segment;
use crate::json;
use crate::property;
use crate::stores::cloud::{is_json, list, malformed};

const PAGE_SIZE: usize = 30;
const AMBIGUOUS: &str =
    "multiple secrets found with the same name; use an ID, a path or folderId:<id>/<name>";

impl Api {
    /// Finds a secret by path, ID or name, without its files. `folder` restricts a search by name.
    pub(super) async fn locate(&self, key: &str, folder: Option<u64>) -> Result<Option<Json>> {
        let (folder, name) = match folder_prefix(key) {
            Some((folder, name)) => (Some(folder), name),
            None if key.starts_with('/') => {
                let secret = self.get(0, |request| request.query("secretPath", key)).await?;
                if secret.is_none() {
                    // A gateway's 404 has a `message` too, so make sure that the API is reached.
                    self.validate().await?;
                }
                return Ok(secret);
            }
            None => {
                if let Ok(id) = key.parse()
                    && let Some(secret) = self.get(id, identity).await?
                {
                    return Ok(Some(secret));
                }
                (folder, key)
            }
        };
        match self.search(name, folder).await?[..] {
            [] => Ok(None),
            [_, _, ..] => Err(config(AMBIGUOUS)),
            [id] => self.get(id, identity).await,
        }
    }

    async fn get(&self, id: u64, query: impl Fn(Request) -> Request + Send + Sync) -> Result<Option<Json>> {
        let response = self.send("GetSecret", Method::GET, &format!("secrets/{id}"), query).await?;
        if response.status == 404 && response.json().is_ok_and(|body: Json| body["message"].is_string()) {
            return Ok(None);
        }
        normalize(&response.success()?.json()?).map(Some)
    }

    /// The IDs of the secrets that have this name.
    pub(super) async fn search(&self, name: &str, folder: Option<u64>) -> Result<Vec<u64>> {
        if name.is_empty() {
            return Err(config("the name of a secret must not be empty"));
        }
        let mut ids = Vec::new();
        for page in 0..PAGE_LIMIT {
            let query = |request: Request| {
                request
                    .query("paging.filter.searchText", name)
                    .query("paging.filter.searchField", "Name")
                    .query("paging.filter.doNotCalculateTotal", "true")
                    .query("paging.filter.isExactMatch", "true")
                    .query("paging.take", &PAGE_SIZE.to_string())
                    .query("paging.skip", &(page * PAGE_SIZE).to_string())
            };

            let body: Json =
                self.send("SearchSecrets", Method::GET, "secrets", query).await?.success()?.json()?;
            let records = list(&body, "records")?;
            for record in records {
                let found = member(record, "Name").as_str().ok_or_else(|| malformed("name"))?;
                let parent = member(record, "FolderID").as_i64().ok_or_else(|| malformed("folderId"));
                if found.to_lowercase() == name.to_lowercase()
                    && (folder.is_none() || folder == u64::try_from(parent?).ok())
                {
                    ids.push(member(record, "ID").as_u64().ok_or_else(|| malformed("id"))?);
                }
            }
            if records.len() < PAGE_SIZE {
                return Ok(ids);
            }
        }
        Err(ProviderError::retryable("the search has too many pages"))
    }

    /// Downloads the file of an item, if it has one.
    pub(super) async fn download(&self, id: &Json, item: &mut Json) -> Result<()> {
        if item["IsFile"] == true && item["FileAttachmentID"] != 0 && item["Filename"] != "" {
            let path = format!("secrets/{id}/fields/{}", segment(text(item, "Slug"))?);
            let response = self.send("GetFile", Method::GET, &path, identity).await?.success()?;
            let is_page = response.header("content-type").is_some_and(|kind| kind.starts_with("text/html"));
            if is_page && !text(item, "Filename").contains(".htm") {
                return Err(response.malformed());
            }
            attach(item, &response.body);
        }
        Ok(())
    }
}

#[async_trait]
impl SecretsClient for Api {
    async fn fetch(&self, RemoteKey { key, .. }: &RemoteKey) -> Result<Document> {
        // Not `NotFound`: upstream applies the deletion policy only to a missing property.
        let missing = || ProviderError::retryable(format!("secret {key:?} not found"));
        let mut secret = self.locate(key, None).await?.ok_or_else(missing)?;
        let id = secret["ID"].clone();
        let items = secret["Items"].as_array_mut().filter(|items| !items.is_empty());
        for item in items.ok_or_else(|| config("secret contains no fields"))? {
            self.download(&id, item).await?;
        }
        Ok(Document::new(secret.to_string().into()))
    }

    fn value(&self, document: &Document, RemoteRef { property, .. }: &RemoteRef) -> Result<SecretBytes> {
        let secret = parse(document)?;
        if property.is_empty() {
            let is_binary = |item: &Json| std::str::from_utf8(content(item).expose()).is_err();
            if list(&secret, "Items")?.iter().any(is_binary) {
                return Err(config("the secret has a binary file, which JSON cannot hold; set property"));
            }
            return Ok(encode(&secret).into());
        }
        let first = &secret["Items"][0];
        if is_json(&content(first))
            && let Some(value) = property::get(text(first, "ItemValue"), property)?
        {
            return Ok(value.into());
        }
        let item = list(&secret, "Items")?.iter().find(|item| is_named(item, property));
        item.map(content).ok_or_else(ProviderError::not_found)
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap> {
        if !remote.property.is_empty() {
            let value = self.value(document, remote)?;
            return Ok(object(&value).unwrap_or_else(|| SecretMap::from([(remote.property.clone(), value)])));
        }
        let secret = parse(document)?;
        let items = list(&secret, "Items")?;
        let name = |item: &Json| {
            let name =
                [text(item, "Slug"), text(item, "FieldName")].into_iter().find(|name| !name.is_empty());
            name.map_or_else(|| item["FieldID"].to_string(), str::to_owned)
        };
        let fields = || items.iter().map(|item| (name(item), content(item))).collect();
        Ok(object(&content(&secret["Items"][0])).unwrap_or_else(fields))
    }

    async fn validate(&self) -> Result<Validation> {
        self.search("external-secrets-validation-check", None).await.map(|_| Validation::Ready)
    }
}

/// The parts of `folderId:ID/NAME`.
pub(super) fn folder_prefix(key: &str) -> Option<(u64, &str)> {
    let (id, name) = key.strip_prefix("folderId:")?.split_once('/')?;
    Some((id.parse().ok()?, name)).filter(|(id, name)| *id > 0 && !name.is_empty())
}

fn parse(document: &Document) -> Result<Json> {
    serde_json::from_slice(document.content.expose()).map_err(|_| malformed("items"))
}

fn object(value: &SecretBytes) -> Option<SecretMap> {
    let members = json::members(std::str::from_utf8(value.expose()).ok()?)?.into_iter();
    members.map(|(name, value)| Some((name, json::bytes(value.get())?))).collect()
}
