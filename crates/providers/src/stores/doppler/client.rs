//! Reading and pushing Doppler secrets.

use std::collections::BTreeMap;

use async_trait::async_trait;
use coffer_types::SecretBytes;
use serde_json::json;

use super::api::Api;
use crate::client::Response;
use crate::contract::{
    Address, Destination, Document, Find, Found, ProviderError, Push, PushRef, RemoteKey, RemoteRef, Result,
    SecretMap, SecretWriter, SecretsClient, Validation, reject_property,
};
use crate::pattern::NamePattern;
use crate::stores::cloud::{members, utf8};
use crate::stores::support::is_html;

const JSON: &str = "application/json";
const FILE_KEY: &str = "DOPPLER_SECRETS_FILE";

#[async_trait]
impl SecretsClient for Api {
    async fn fetch(&self, RemoteKey { key, .. }: &RemoteKey) -> Result<Document> {
        let read = async {
            let value = secrets(&*self.download(&[("secrets", key)], JSON).await?)?.remove(key);
            // Not `NotFound`: upstream applies no deletion policy to this provider.
            value.ok_or_else(|| {
                ProviderError::retryable(format!("Doppler API Client Error: secret '{key}' not found"))
                    .absent()
            })
        };
        read.await.map(Document::new).map_err(|error| error.context(&format!("could not get secret {key}")))
    }

    fn value(&self, document: &Document, _: &RemoteRef) -> Result<SecretBytes> {
        Ok(SecretBytes::clone(&document.content))
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap> {
        members(&document.content, &format!("unable to unmarshal secret {}", remote.remote.key))
    }

    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap> {
        let pattern = NamePattern::of(find).await?;
        let found = self.whole_config(&self.spec.name_transformer, &self.spec.format).await;
        let mut found = found.map_err(|error| error.context("could not get secrets"))?;
        found.retain(|name, _| name.starts_with(find.path.as_deref().unwrap_or_default()));
        pattern.select_values(found).await
    }

    async fn validate(&self) -> Result<Validation> {
        self.check_token().await.map(|()| Validation::Ready)
    }
}

#[async_trait]
impl SecretWriter for Api {
    fn recognizes_values(&self) -> bool {
        true
    }

    fn check_property(&self, property: &str) -> Result<()> {
        reject_property(property)
    }

    async fn push(&self, push: &Push<'_>) -> Result<()> {
        let key = &push.remote.key;
        let value = push.text()?;
        let pushed = self.update(json!({"secrets": {key: utf8(&value)?}})).await;
        pushed.map_err(|error| error.context(&format!("could not push secrets {key}")))
    }

    async fn delete(&self, PushRef { key, .. }: &PushRef) -> Result<()> {
        let change = json!({"name": key, "originalName": key, "value": null, "shouldDelete": true});
        let deleted = self.update(json!({"change_requests": [change]})).await;
        deleted.map_err(|error| error.context(&format!("could not delete secrets {key}")))
    }

    async fn exists(&self, remote: &PushRef) -> Result<bool> {
        Ok(self.whole_config("", "").await?.contains_key(&remote.key))
    }

    async fn address_of(&self, Destination { remote, .. }: &Destination) -> Result<Address> {
        Ok(Address::new(self.backend().await?, &remote.key, ""))
    }

    async fn inspect(&self, push: &Push<'_>) -> Result<Found> {
        let secrets = self.whole_config("", "").await?;
        Ok(Found::by_value(push, secrets.get(&push.remote.key).map(SecretBytes::expose)))
    }
}

impl Api {
    async fn whole_config(&self, transformer: &str, format: &str) -> Result<SecretMap> {
        let accept = if matches!(format, "" | "json") { JSON } else { "text/plain" };
        let response =
            self.download(&[("name_transformer", transformer), ("format", format)], accept).await?;
        let found = match format {
            "" => secrets(&response)?,
            _ if response.body.is_empty() || is_html(&response) => SecretMap::new(),
            _ => SecretMap::from([(FILE_KEY.to_owned(), response.body.clone())]),
        };
        // Every config has DOPPLER_PROJECT and two more reserved secrets, so it is never empty.
        if found.is_empty() { Err(response.malformed()) } else { Ok(found) }
    }
}

fn secrets(response: &Response) -> Result<SecretMap> {
    let values: BTreeMap<String, String> = response.json()?;
    Ok(values.into_iter().map(|(name, value)| (name, value.into())).collect())
}
