//! Pushing and deleting KV secrets.

use std::collections::BTreeMap;

use async_trait::async_trait;
use serde_json::json;

use super::{Client, kv};
use crate::client::Method;
use crate::contract::{
    ProviderError, Push, PushRef, RemoteKey, Result, SecretWriter, SecretsClient as _, config,
};
use crate::{go_json, json};

/// Holds the ownership marker. KV v1 has no metadata, so there it is a field of the secret.
const METADATA: &str = "custom_metadata";
const MARKER: &str = "managed-by";
const OWNER: &str = "external-secrets";

/// The fields of a secret as JSON text, so that numbers keep their precision.
type Fields = BTreeMap<String, String>;

/// A secret before a write.
#[derive(Default)]
struct Current {
    /// `None` if it is absent or deleted.
    fields: Option<Fields>,
    /// The version for check-and-set; 0 if there never was one.
    version: u64,
    managed: bool,
}

#[async_trait]
impl SecretWriter for Client {
    async fn push(&self, push: &Push<'_>) -> Result<()> {
        let (PushRef { key, property }, value) = (push.remote, push.value()?);
        let _writing = self.writing.lock().await;
        let current = self.current(key).await?;
        if current.fields.is_some() && !current.managed {
            return Err(config("secret not managed by external-secrets"));
        }
        let fields = updated(current.fields.as_ref(), property, value.expose())?;
        if current.fields.as_ref() == Some(&fields) {
            return Ok(());
        }
        // The marker comes first: data without it could never be updated again.
        if self.mount.versioned && !current.managed {
            self.put(&self.mount.metadata(key)?, json!({METADATA: {MARKER: OWNER}}).to_string()).await?;
        }
        self.store(key, fields, current.version).await
    }

    async fn delete(&self, PushRef { key, property }: &PushRef) -> Result<()> {
        let _writing = self.writing.lock().await;
        let Current { fields: Some(mut fields), version, managed: true } = self.current(key).await? else {
            return Ok(());
        };
        if !property.is_empty() {
            if fields.remove(property).is_none() {
                return Ok(());
            }
            if !fields.is_empty() {
                return self.store(key, fields, version).await;
            }
        }
        self.remove(&self.mount.data(key)?, &format!("could not delete secret {key}")).await?;
        if self.mount.versioned {
            self.remove(&self.mount.metadata(key)?, &format!("could not delete secret metadata {key}"))
                .await?;
        }
        Ok(())
    }

    async fn exists(&self, PushRef { key, property }: &PushRef) -> Result<bool> {
        let document = self.fetch(&RemoteKey { key: key.clone(), ..RemoteKey::default() }).await;
        match document.and_then(|document| kv::value(document.text()?, property)) {
            Ok(_) => Ok(true),
            Err(error) if error == ProviderError::NotFound || error == kv::missing(property) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

impl Client {
    async fn current(&self, key: &str) -> Result<Current> {
        let Some(body) = self.read(&self.mount.data(key)?, "").await? else { return Ok(Current::default()) };
        let kv::Entry { object, version } = kv::entry(&body, self.mount.versioned)?;
        let version = version.unwrap_or_default();
        let Some(object) = object else { return Ok(Current { version, ..Current::default() }) };
        let mut fields = parse_fields(object.expose()).ok_or_else(kv::unreadable)?;
        let metadata = if self.mount.versioned {
            self.metadata(key).await?
        } else {
            fields.remove(METADATA);
            kv::metadata(&body)?
        };
        let managed = metadata.get(MARKER).is_some_and(|owner| owner == OWNER);
        Ok(Current { fields: Some(fields), version, managed })
    }

    async fn store(&self, key: &str, mut fields: Fields, version: u64) -> Result<()> {
        let body = if self.mount.versioned {
            format!(r#"{{"data":{},"options":{{"cas":{version}}}}}"#, encode(&fields))
        } else {
            fields.insert(METADATA.to_owned(), json!({MARKER: OWNER}).to_string());
            encode(&fields)
        };
        self.put(&self.mount.data(key)?, body).await
    }

    async fn put(&self, path: &str, body: String) -> Result<()> {
        let request = self.api.request(Method::PUT, path)?.header("content-type", "application/json");
        self.api.write("WriteSecretData", request.body(body)).await.map(drop)
    }

    async fn remove(&self, path: &str, failure: &str) -> Result<()> {
        let request = self.api.request(Method::DELETE, path)?;
        self.api.write("DeleteSecret", request).await.map(drop).map_err(|error| error.context(failure))
    }
}

/// The fields after setting one property, or after replacing all with the JSON object `value`.
fn updated(current: Option<&Fields>, property: &str, value: &[u8]) -> Result<Fields> {
    if property.is_empty() {
        let what = if current.is_some() { "incoming secret value" } else { "vault secret" };
        return parse_fields(value)
            .ok_or_else(|| config(format!("error unmarshalling {what}: invalid JSON format")));
    }
    let mut fields = current.cloned().unwrap_or_default();
    match fields.insert(property.to_owned(), kv::canonical(&go_json::string(value, true))?) {
        Some(old) if !old.starts_with('"') => Err(config(format!("error converting {property} to string"))),
        _ => Ok(fields),
    }
}

fn parse_fields(object: &[u8]) -> Option<Fields> {
    let object = kv::canonical(std::str::from_utf8(object).ok()?).ok()?;
    Some(json::members(&object)?.into_iter().map(|(name, value)| (name, value.get().to_owned())).collect())
}

fn encode(fields: &Fields) -> String {
    let members: Vec<_> = fields.iter().map(|(name, value)| format!("{}:{value}", json!(name))).collect();
    format!("{{{}}}", members.join(","))
}
