//! Reading and finding variables.

use async_trait::async_trait;
use coffer_types::SecretBytes;
use serde::Deserialize;

use super::api::Api;
use crate::budget::Listing;
use crate::client::{PAGE_LIMIT, Response};
use crate::contract::{
    Document, Find, ProviderError, RemoteKey, RemoteRef, Result, SecretMap, SecretsClient, Validation, config,
};
use crate::https::segment;
use crate::pattern::NamePattern;
use crate::property;
use crate::stores::cloud::{members, read_all};

const PAGE_SIZE: usize = 100;

#[derive(Deserialize)]
pub(super) struct Resource {
    /// `ACCOUNT:variable:ID`.
    id: String,
    #[serde(default)]
    annotations: Vec<Annotation>,
}

#[derive(Deserialize)]
struct Annotation {
    name: String,
    value: String,
}

impl Resource {
    pub(super) fn has(&self, name: &str, value: &str) -> bool {
        self.annotations.iter().any(|annotation| annotation.name == name && annotation.value == value)
    }
}

#[async_trait]
impl SecretsClient for Api {
    async fn fetch(&self, RemoteKey { key, .. }: &RemoteKey) -> Result<Document> {
        let id = match key.splitn(3, ':').collect::<Vec<_>>()[..] {
            ["variable", id] => id,
            [account, "variable", id] if account == self.account()? => id,
            _ => key,
        };
        self.variable(id).await
    }

    fn value(
        &self,
        document: &Document,
        RemoteRef { property: path, .. }: &RemoteRef,
    ) -> Result<SecretBytes> {
        if path.is_empty() {
            return Ok(SecretBytes::clone(&document.content));
        }
        let missing = || config(format!("cannot find secret data for key: {path:?}"));
        property::require(document.text()?, path, missing).map(Into::into)
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap> {
        members(&self.value(document, remote)?, &format!("unable to unmarshal secret {}", remote.remote.key))
    }

    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap> {
        let pattern = NamePattern::of(find).await?;
        let mut ids = Vec::new();
        let mut listing = Listing::default();
        for page in 0..PAGE_LIMIT {
            let query = format!("?kind=variable&limit={PAGE_SIZE}&offset={}", page * PAGE_SIZE);
            let resources: Vec<Resource> = self.get("ListResources", "resources", &query).await?.json()?;
            for resource in &resources {
                let id = resource.id.splitn(3, ':').last().unwrap_or_default();
                let is_set = |(name, value): (&String, &String)| resource.has(name, value);
                // Every variable is in a folder, if only in the root policy.
                let is_in_path = find.is_in_path(&format!("/{id}"));
                if is_in_path && find.tags.iter().all(is_set) && pattern.matches(id).await? {
                    ids.push(listing.name(id)?);
                }
            }
            if resources.len() < PAGE_SIZE {
                return read_all(ids, |id| async move { self.variable(&id).await.map(Some) }).await;
            }
        }
        Err(ProviderError::retryable(format!("the variables fill more than {PAGE_LIMIT} pages")))
    }

    async fn validate(&self) -> Result<Validation> {
        Ok(Validation::Ready)
    }
}

impl Api {
    /// Reads a variable. A missing one is not `NotFound`: Conjur sends the same response for a forbidden one.
    async fn variable(&self, id: &str) -> Result<Document> {
        let response = self.get("RetrieveSecret", "secrets", &format!("/variable/{}", segment(id)?)).await?;
        value_of(response).map(Document::new)
    }
}

pub(super) fn value_of(response: Response) -> Result<SecretBytes> {
    // The body is the bare value, so only its type distinguishes it from a proxy's page.
    if response.header("content-type").is_none_or(|kind| kind.starts_with("text/html")) {
        return Err(response.malformed());
    }
    Ok(response.body)
}
