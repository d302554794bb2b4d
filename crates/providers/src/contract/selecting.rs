//! Enforces a store's [`Selectors`] on every read, whoever makes it.

use std::sync::Arc;

use async_trait::async_trait;
use coffer_types::SecretBytes;
use coffer_types::time::Timestamp;

use super::{
    Document, Find, PropertyRoot, PropertySupport, RemoteKey, RemoteRef, Result, Search, SecretMap,
    SecretsClient, Selectors, Support, Validation, config,
};
use crate::budget::Budget;
use crate::property;
use crate::stores::cloud;

/// Rejects the fields that `client` would ignore, and applies a [`PropertySupport::Shared`] property for it.
pub(super) struct SelectingClient {
    pub(super) client: Arc<dyn SecretsClient>,
    pub(super) selectors: Selectors,
}

impl SelectingClient {
    /// Checks `remote`, and returns it without a `latest` that the client would not understand.
    fn key(&self, remote: &RemoteKey) -> Result<RemoteKey> {
        self.selectors.check_key(remote)?;
        let has_versions = self.selectors.version != Support::Rejected;
        Ok(RemoteKey {
            version: if has_versions { remote.version.clone() } else { String::new() },
            ..remote.clone()
        })
    }

    /// The reference with which the client reads one value, and the property that is then left to apply.
    fn for_value<'a>(&self, reference: &'a RemoteRef) -> Result<(RemoteRef, &'a str)> {
        self.selectors.check_value(reference)?;
        let (own, left) = match self.selectors.property {
            PropertySupport::Shared => ("", reference.property.as_str()),
            _ => (reference.property.as_str(), ""),
        };
        Ok((RemoteRef { remote: self.key(&reference.remote)?, property: own.to_owned() }, left))
    }

    /// The reference with which the client splits a secret, or `None` if its property has to be read as one value.
    fn for_extract(&self, reference: &RemoteRef) -> Result<Option<RemoteRef>> {
        self.selectors.check_extract(reference)?;
        if self.selectors.extract_property == PropertySupport::Shared && !reference.property.is_empty() {
            return Ok(None);
        }
        Ok(Some(RemoteRef { remote: self.key(&reference.remote)?, property: reference.property.clone() }))
    }
}

#[async_trait]
impl SecretsClient for SelectingClient {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        self.client.fetch(&self.key(remote)?).await
    }

    async fn fetch_leased(&self, remote: &RemoteKey) -> Result<(Document, Option<Timestamp>)> {
        self.client.fetch_leased(&self.key(remote)?).await
    }

    fn value(&self, document: &Document, reference: &RemoteRef) -> Result<SecretBytes> {
        let (own, path) = self.for_value(reference)?;
        select(self.client.value(document, &own)?, path, &own.remote.key)
    }

    fn property_root(&self) -> PropertyRoot {
        self.client.property_root()
    }

    fn map(&self, document: &Document, reference: &RemoteRef) -> Result<SecretMap> {
        match self.for_extract(reference)? {
            Some(own) => self.client.map(document, &own),
            None => Ok(cloud::split(self.value(document, reference)?, &reference.property)),
        }
    }

    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap> {
        self.search(find).await.map(|search| search.values)
    }

    async fn search(&self, find: &Find) -> Result<Search> {
        self.selectors.check_find(find)?;
        self.client.search(find).await
    }

    async fn validate(&self) -> Result<Validation> {
        self.client.validate().await
    }

    async fn current_version(&self, key: &str) -> Result<Option<String>> {
        self.client.current_version(key).await
    }

    async fn version_date(&self, remote: &RemoteKey) -> Result<Option<Timestamp>> {
        self.client.version_date(&self.key(remote)?).await
    }

    async fn close(&self) {
        self.client.close().await;
    }

    fn shares_reads(&self) -> bool {
        self.client.shares_reads()
    }

    async fn get_secret(&self, reference: &RemoteRef) -> Result<SecretBytes> {
        let (own, path) = self.for_value(reference)?;
        let value = self.client.get_secret(&own).await?;
        if path.is_empty() {
            return Ok(value);
        }
        let path = path.to_owned();
        Budget::current().run(move |_| select(value.clone(), &path, &own.remote.key)).await?
    }

    async fn get_secret_map(&self, reference: &RemoteRef) -> Result<SecretMap> {
        match self.for_extract(reference)? {
            Some(own) => self.client.get_secret_map(&own).await,
            None => Ok(cloud::split(self.get_secret(reference).await?, &reference.property)),
        }
    }
}

/// The part of `value` at `path`, or all of it for "". A member whose name has dots takes precedence over a path.
fn select(value: SecretBytes, path: &str, key: &str) -> Result<SecretBytes> {
    if path.is_empty() {
        return Ok(value);
    }
    let text = str::from_utf8(value.expose()).unwrap_or_default();
    let missing = || {
        config(format!(
            "the secret {key} is no JSON with the property {path}; remove property to read all of it"
        ))
    };
    match cloud::dotted_member(text, path) {
        Some(found) => Ok(found.into()),
        None => property::require(text, path, missing).map(Into::into),
    }
}
