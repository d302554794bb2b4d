//! Reading and finding items.

use serde_json::value::RawValue;
use std::collections::BTreeSet;

use async_trait::async_trait;
use coffer_types::SecretBytes;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::api::{Api, Item};
use crate::budget::Listing;
use crate::client::PAGE_LIMIT;
use crate::contract::{
    Document, Find, PropertyRoot, ProviderError, RemoteKey, RemoteRef, Result, SecretMap, SecretsClient,
    Validation, config,
};
use crate::json;
use crate::pattern::NamePattern;
use crate::stores::cloud;

pub(super) const STATIC_SECRET: &str = "STATIC_SECRET";

#[derive(Deserialize)]
struct Page {
    items: Option<Vec<Item>>,
    next_page: Option<String>,
}

#[async_trait]
impl SecretsClient for Api {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        let key = &remote.key;
        let version = if remote.is_latest() { Ok(0) } else { remote.version.parse() };
        let version = version.map_err(|_| config("version must be a number or latest"))?;
        let Some(item) = self.describe(key).await? else { return Err(self.absence(key).await) };
        self.content(key, &item.item_type, version).await.map(Document::new)
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes> {
        if remote.property.is_empty() && document.content.is_empty() {
            return Err(config(format!(
                "invalid value received, found no value string : {}",
                remote.remote.key
            )));
        }
        cloud::value(document, remote)
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap> {
        cloud::members(&self.value(document, remote)?, "unable to unmarshal secret from JSON")
    }

    fn property_root(&self) -> PropertyRoot {
        PropertyRoot::Document
    }

    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap> {
        cloud::require_criteria(find)?;
        if find.tags.values().any(String::is_empty) {
            return Err(config("the values of find.tags name Akeyless's tags, so none may be empty"));
        }
        let pattern = NamePattern::of(find).await?;
        let folder = match find.path.as_deref().map(|path| path.trim_matches('/')) {
            None => String::new(),
            Some("") => "/".to_owned(),
            Some(path) => format!("/{path}/"),
        };
        // A listing takes one tag, and an item needs them all.
        let mut tags = find.tags.values().map(String::as_str);
        let mut listing = Listing::default();
        let mut names =
            BTreeSet::from_iter(self.list(&folder, tags.next().unwrap_or_default(), &mut listing).await?);
        for tag in tags {
            let tagged = BTreeSet::from_iter(self.list(&folder, tag, &mut listing).await?);
            names.retain(|name| tagged.contains(name));
        }
        names.retain(|name| name.starts_with(&folder));
        let read = |key| async move {
            match self.fetch(&RemoteKey { key, ..RemoteKey::default() }).await {
                // It was deleted during the search.
                Err(error) if error.is_not_found() => Ok(None),
                document => Ok(Some(document?).filter(|document| !document.content.is_empty())),
            }
        };
        cloud::read_all(pattern.select(names).await?, read).await
    }

    /// Like upstream, this checks only that the server is reachable.
    async fn validate(&self) -> Result<Validation> {
        self.probe().await.map(|_| Validation::Ready)
    }
}

impl Api {
    /// The error for an item whose description gave a 404. A proxy's can look the same, so a listing has to agree.
    async fn absence(&self, key: &str) -> ProviderError {
        let name = format!("/{}", key.trim_start_matches('/'));
        match self.list(&name, "", &mut Listing::default()).await {
            Ok(names) if names.contains(&name) => {
                ProviderError::retryable("the item is listed, but has no description")
            }
            Ok(_) => ProviderError::not_found(),
            Err(error) => error.context("cannot confirm that the item is absent"),
        }
    }

    /// The value of an item. Version 0 is the latest.
    pub(super) async fn content(&self, name: &str, kind: &str, version: i32) -> Result<SecretBytes> {
        let versioned = |mut body: Json| {
            body["version"] = version.into();
            if self.spec.ignore_cache {
                body["ignore-cache"] = "true".into();
            }
            body
        };

        let (command, body) = match kind {
            STATIC_SECRET => ("get-secret-value", versioned(json!({"names": [name]}))),
            "ROTATED_SECRET" => ("get-rotated-secret-value", versioned(json!({"names": name}))),
            "CERTIFICATE" => ("get-certificate-value", versioned(json!({"name": name}))),
            "DYNAMIC_SECRET" if version != 0 => {
                return Err(config("a dynamic secret has no versions; remove version"));
            }
            "DYNAMIC_SECRET" => {
                self.context.allow_effect("each read of a dynamic secret issues a new credential")?;
                ("get-dynamic-secret-value", json!({"name": name}))
            }
            _ => return Err(config(format!("invalid item type: {kind}"))),
        };

        let response = self.call(command, body).await?;
        let body = response.json::<&RawValue>()?.get();
        let value = match kind {
            STATIC_SECRET => json::field(body, name).filter(|value| value.starts_with('"')),
            "ROTATED_SECRET" => json::field(body, "value").map_or(Some(body), |value| {
                let inner = json::field(value, "payload").or_else(|| json::field(value, "target_value"));
                value.starts_with('{').then(|| inner.unwrap_or(value))
            }),
            _ => Some(body),
        };
        value.and_then(json::bytes).ok_or_else(|| response.malformed())
    }

    async fn list(&self, folder: &str, tag: &str, listing: &mut Listing) -> Result<Vec<String>> {
        let kinds = ["static-secret", "dynamic-secret", "rotated-secret"];
        let mut body = json!({"filter": folder, "type": kinds, "minimal-view": tag.is_empty(), "tag": tag});
        let mut names = Vec::new();
        for _ in 0..PAGE_LIMIT {
            let Page { items, next_page } = self.call("list-items", body.clone()).await?.json()?;
            let items = items.unwrap_or_default();
            let is_end =
                |token: &String| token.is_empty() || (items.is_empty() && body["pagination-token"] == *token);
            let next_page = next_page.filter(|token| !is_end(token));
            for item in items {
                names.push(listing.name(item.item_name)?);
            }
            match next_page {
                Some(token) => body["pagination-token"] = token.into(),
                None => return Ok(names),
            }
        }
        Err(ProviderError::retryable(format!("the items fill more than {PAGE_LIMIT} pages")))
    }
}
