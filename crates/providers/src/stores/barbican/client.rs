//! Reading and finding Barbican secrets.

use async_trait::async_trait;
use coffer_types::SecretBytes;
use serde::Deserialize;
use serde_json::Value as Json;

use super::keystone::Api;
use crate::budget::Listing;
use crate::client::PAGE_LIMIT;
use crate::contract::{
    Cause, Document, Find, PropertyRoot, ProviderError, RemoteKey, RemoteRef, Result, SecretMap,
    SecretsClient, Validation, absent_if, config,
};
use crate::https::segment;

use crate::pattern::NamePattern;
use crate::stores::cloud::{members, read_all};

#[derive(Deserialize)]
struct Page {
    secrets: Vec<Listed>,
    total: usize,
}

#[derive(Deserialize)]
struct Listed {
    name: Option<String>,
    secret_ref: String,
}

impl Api {
    async fn payload(&self, id: &str) -> Result<Document> {
        let path = format!("secrets/{}/payload", segment(id)?);
        let mut accept = "text/plain";
        let mut response = self.get("GetPayload", &path, accept).await?;
        if response.status == 406 {
            accept = "application/octet-stream";
            response = self.get("GetPayload", &path, accept).await?;
        }

        if !response.is_success() {
            let body: Json = response.json().unwrap_or_default();
            let error = response.error(body["description"].as_str().unwrap_or_default());
            // Not `NotFound`: upstream applies no deletion policy to this provider.
            return Err(if body["code"] == 404 {
                let error = absent_if(body["description"].is_string(), error.context("no secret found"));
                error.caused_by(Cause::NoSuchSecret)
            } else {
                error
            });
        }

        // A payload has no structure, so only its type distinguishes it from a proxy's page.
        if response.status != 200
            || !response.header("content-type").is_some_and(|kind| kind.starts_with(accept))
        {
            return Err(response.malformed());
        }
        Ok(Document::new(response.body))
    }

    async fn list(&self) -> Result<Vec<Listed>> {
        let mut secrets = Vec::<Listed>::new();
        let mut total = None;
        let mut listing = Listing::default();
        for _ in 0..PAGE_LIMIT {
            // A deletion shifts the offsets, which would skip a secret. Pages overlap by one to detect it.
            let path = format!("secrets?limit=100&offset={}", secrets.len().saturating_sub(1));
            let response = self.get("ListSecrets", &path, "application/json").await?.success()?;
            listing.count(response.room)?;
            let page: Page = response.json()?;

            let mut listed = page.secrets.into_iter();
            let shifted = secrets
                .last()
                .is_some_and(|last| listed.next().is_none_or(|first| first.secret_ref != last.secret_ref));
            let stalled = listed.as_slice().is_empty() && page.total > 0;
            if *total.get_or_insert(page.total) != page.total || shifted || stalled {
                return Err(ProviderError::retryable(
                    "the secrets changed while they were listed".to_owned(),
                ));
            }

            secrets.extend(listed);
            if secrets.len() >= page.total {
                return Ok(secrets);
            }
        }
        Err(config(format!("the list has more than {PAGE_LIMIT} pages")))
    }
}

#[async_trait]
impl SecretsClient for Api {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        self.payload(&remote.key).await
    }

    fn value(&self, document: &Document, RemoteRef { property, .. }: &RemoteRef) -> Result<SecretBytes> {
        if property.is_empty() {
            return Ok(SecretBytes::clone(&document.content));
        }
        let value = split(&document.content)?.remove(property);
        value.ok_or_else(|| config(format!("property {property} not found in secret payload")).absent())
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap> {
        split(&self.value(document, remote)?)
    }

    fn property_root(&self) -> PropertyRoot {
        PropertyRoot::Document
    }

    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap> {
        if find.name.as_deref().is_none_or(str::is_empty) {
            return Err(config("find requires name.regexp"));
        }
        let pattern = NamePattern::of(find).await?;
        let secrets = self.list().await?;
        let mut ids = Vec::new();
        for secret in secrets {
            let name = secret.name.as_deref().unwrap_or_default();
            if find.is_in_path(name) && pattern.matches(name).await? {
                ids.push(secret.secret_ref.rsplit('/').next().unwrap_or_default().to_owned());
            }
        }
        if ids.is_empty() {
            return Err(ProviderError::retryable("no secrets found"));
        }
        read_all(ids, |id| async move { self.payload(&id).await.map(Some) }).await
    }

    async fn validate(&self) -> Result<Validation> {
        Ok(Validation::Unknown)
    }
}

fn split(payload: &SecretBytes) -> Result<SecretMap> {
    members(payload, "unable to read the payload")
}
