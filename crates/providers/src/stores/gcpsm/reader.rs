//! Reads values, labels and annotations.

use async_trait::async_trait;
use coffer_types::SecretBytes;
use serde_json::{Value as Json, json};

use super::client::Client;
use crate::client::Request;
use crate::contract::{
    Document, Find, PropertyRoot, ProviderError, RemoteKey, RemoteRef, Result, SecretMap, SecretsClient,
    Validation, config,
};
use crate::pattern::NamePattern;
use crate::stores::cloud::{self, Tags};
use crate::strategies::convert_keys;

const NOT_JSON: &str = "unable to unmarshal secret from JSON";

impl Client {
    async fn read(&self, key: String, version: &str) -> Result<Option<Document>> {
        let fall_back = version.is_empty() && self.spec.secret_version_selection_policy == "LatestOrFetch";
        let document = self.access(&key, cloud::or(version, "latest"), fall_back).await;
        document.map_err(|error| error.context("unable to access Secret from SecretManager Client"))
    }
}

#[async_trait]
impl SecretsClient for Client {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        if !remote.metadata {
            return self
                .read(remote.key.clone(), &remote.version)
                .await?
                .ok_or_else(ProviderError::not_found);
        }
        let secret = self.secret(&remote.key).await?.ok_or_else(ProviderError::not_found)?;
        let metadata = json!({"annotations": secret["annotations"], "labels": secret["labels"]});
        Ok(Document::new(metadata.to_string().into()))
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes> {
        if remote.remote.metadata {
            return metadata(&serde_json::from_slice(document.content.expose()).unwrap_or_default(), remote);
        }
        if !remote.property.is_empty() && !cloud::is_json(&document.content) {
            return Err(config(NOT_JSON));
        }
        cloud::value(document, remote)
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap> {
        cloud::members(&self.value(document, remote)?, NOT_JSON)
    }

    fn property_root(&self) -> PropertyRoot {
        PropertyRoot::Document
    }

    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap> {
        cloud::require_criteria(find)?;
        let pattern = NamePattern::of(find).await?;
        let path = find.path.as_deref().unwrap_or_default();
        let mut request = Request::get(&self.secrets);
        let filter = filter(&find.tags, path)?;
        if !filter.is_empty() {
            request = request.query("filter", &filter);
        }
        let secrets = self
            .list("ListSecrets", request, "secrets")
            .await
            .map_err(|error| error.context("failed to list secrets"))?;
        let mut names = Vec::from_iter(secrets.into_iter().map(|(name, _)| name));
        names.retain(|name| name.starts_with(path));
        let names = pattern.select(names).await?;
        convert_keys(&find.conversion, cloud::read_all(names, |name| self.read(name, "")).await?)
            .map_err(config)
    }

    async fn validate(&self) -> Result<Validation> {
        self.authenticate().await.map(|()| Validation::Ready)
    }
}

/// Builds the filter of a list. It rejects characters that no label or name can have, which would be read as
/// operators.
fn filter(labels: &Tags, path: &str) -> Result<String> {
    let mut words = labels.iter().flat_map(|(key, value)| [key.as_str(), value]).chain([path]);
    if let Some(word) = words.find(|word| !word.chars().all(|c| c.is_alphanumeric() || "-_*".contains(c))) {
        return Err(config(format!("invalid label or path {word:?} in find")));
    }
    let mut terms: Vec<_> = labels.iter().map(|(key, value)| format!("labels.{key}={value}")).collect();
    if !path.is_empty() {
        terms.push(format!("name:{path}"));
    }
    Ok(terms.join(" "))
}

fn metadata(secret: &Json, remote: &RemoteRef) -> Result<SecretBytes> {
    let encoded = |group: &str| match cloud::tags_of(&secret[group]) {
        tags if tags.is_empty() => b"null".to_vec(),
        tags => cloud::tags_json(tags).expose().to_vec(),
    };
    let property = remote.property.as_str();
    let key = &remote.remote.key;
    match (property, property.split_once('.')) {
        ("", _) => Ok([
            &br#"{"annotations":"#[..],
            &encoded("annotations"),
            br#","labels":"#,
            &encoded("labels"),
            b"}",
        ]
        .concat()
        .into()),
        ("annotations" | "labels", _) => Ok(encoded(property).into()),
        (_, Some((group @ ("annotations" | "labels"), name))) => match secret[group][name].as_str() {
            Some(value) => Ok(value.to_owned().into()),
            None => Err(config(format!(
                "{} with key {name} does not exist in secret {key}",
                group.trim_end_matches('s')
            ))
            .absent()),
        },
        _ => Err(config(format!(
            "invalid property {property}: metadata property should start with either annotations or labels"
        ))),
    }
}
