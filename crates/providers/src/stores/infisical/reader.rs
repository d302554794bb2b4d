//! Reading and finding secrets.

use std::collections::BTreeSet;

use async_trait::async_trait;
use coffer_types::SecretBytes;
use serde::Deserialize;

use super::api::{Api, Secret, success};
use crate::budget;
use crate::contract::{
    Document, Find, PropertyRoot, ProviderError, RemoteKey, RemoteRef, Result, SecretMap, SecretsClient,
    Validation, config,
};
use crate::pattern::NamePattern;
use crate::property;
use crate::stores::cloud::{members, or};

/// The key in `find.tags` whose value lists the slugs of Infisical's tags. Its other keys are those of the metadata.
const SLUGS: &str = "infisical.com/tags";

#[derive(Deserialize)]
struct Listing {
    secrets: Vec<Secret>,
    #[serde(default)]
    imports: Vec<Listing>,
}

#[async_trait]
impl SecretsClient for Api {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        self.read(&remote.key, true).await?.map(Document::new).ok_or_else(ProviderError::not_found)
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes> {
        let path = &remote.property;
        let key = &remote.remote.key;
        if path.is_empty() {
            return Ok(SecretBytes::clone(&document.content));
        }
        let missing = || config(format!("property {path} does not exist in secret {key}"));
        property::require(document.text()?, path, missing).map(Into::into)
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap> {
        members(&self.value(document, remote)?, &format!("unable to unmarshal secret {}", remote.remote.key))
    }

    fn property_root(&self) -> PropertyRoot {
        PropertyRoot::Document
    }

    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap> {
        let pattern = NamePattern::of(find).await?;
        let slugs = find.tags.get(SLUGS).into_iter().flat_map(|list| list.split(','));
        let slugs = Vec::from_iter(slugs.map(str::trim).filter(|slug| !slug.is_empty()));
        if slugs.is_empty() && find.tags.contains_key(SLUGS) {
            return Err(config(format!("find.tags {SLUGS} lists no tag slugs")));
        }
        let has_tags = |secret: &Secret| {
            slugs.iter().all(|slug| secret.has_tag(slug))
                && find.tags.iter().all(|(key, value)| key == SLUGS || secret.has_metadata(key, value))
        };
        let folder = self.folder(find.path.as_deref().unwrap_or_default());
        let Listing { secrets, imports } = self.list(&folder, true).await?;

        let mut found = budget::Found::default();
        let mut seen = BTreeSet::from_iter(secrets.iter().map(|secret| secret.secret_key.clone()));
        for secret in secrets {
            if has_tags(&secret) && pattern.matches(&secret.secret_key).await? {
                let remedy = "narrow find.path or find.name, or turn off recursive";
                found.insert_unique(secret.secret_key.clone(), secret.value()?, remedy)?;
            }
        }
        // As in Infisical, a folder's own secret hides an imported one. Of those, the first import wins.
        for secret in imports.into_iter().flat_map(|import| import.secrets) {
            if seen.insert(secret.secret_key.clone())
                && has_tags(&secret)
                && pattern.matches(&secret.secret_key).await?
            {
                found.insert(secret.secret_key.clone(), secret.value()?)?;
            }
        }
        Ok(found.into_map())
    }

    async fn validate(&self) -> Result<Validation> {
        let listed = self.list(or(&self.spec.secrets_scope.secrets_path, "/"), false).await;
        listed
            .map(|_| Validation::Ready)
            .map_err(|error| error.context("cannot read secrets with provided project scope"))
    }

    async fn close(&self) {
        self.log_out().await;
    }
}

impl Api {
    async fn list(&self, folder: &str, imports: bool) -> Result<Listing> {
        let scope = &self.spec.secrets_scope;
        let request = self
            .query("v3/secrets/raw", folder, scope.expand_secret_references, imports)
            .query("recursive", &scope.recursive.to_string());
        success(self.send("GetSecretsV3", request).await?)?.json()
    }
}
