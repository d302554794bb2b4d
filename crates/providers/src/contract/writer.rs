//! Writing to a store.

use std::collections::BTreeMap;

use async_trait::async_trait;
use coffer_types::SecretBytes;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;

use super::{Result, SecretMap, config, parse};
use crate::go_json;

const METADATA_API_VERSION: &str = "kubernetes.external-secrets.io/v1alpha1";
const METADATA_KIND: &str = "PushSecretMetadata";

/// Pushes to one store with one set of credentials.
#[async_trait]
pub trait SecretWriter: Send + Sync {
    /// Creates or updates a remote secret.
    async fn push(&self, push: &Push<'_>) -> Result<()>;

    /// Deletes a remote secret or one property of it. Succeeds if it is already absent.
    async fn delete(&self, remote: &PushRef) -> Result<()>;

    /// Whether the remote secret or property exists. An unclear response is an error.
    async fn exists(&self, remote: &PushRef) -> Result<bool>;
}

/// The destination of a push.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PushRef {
    /// The remote key.
    pub key: String,
    /// The property within it, or "".
    pub property: String,
}

/// The Secret that a PushSecret reads, after templating.
#[derive(Clone, Default)]
pub struct SourceSecret {
    /// Its name.
    pub name: String,
    /// Its namespace.
    pub namespace: String,
    /// Its type, or "".
    pub secret_type: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Its annotations.
    pub annotations: BTreeMap<String, String>,
    /// Its values.
    pub data: SecretMap,
}

/// One entry of a PushSecret.
#[derive(Clone, Copy)]
pub struct Push<'a> {
    /// The source.
    pub secret: &'a SourceSecret,
    /// The key to push, or "" for the whole Secret.
    pub secret_key: &'a str,
    /// The destination.
    pub remote: &'a PushRef,
    /// The entry's provider-specific `metadata`.
    pub metadata: Option<&'a Json>,
}

impl Push<'_> {
    /// The value at `secret_key`, or the whole Secret as a JSON object of strings without HTML escaping.
    pub fn value(&self) -> Result<SecretBytes> {
        let key = self.secret_key;
        if key.is_empty() {
            return Ok(go_json::object(&self.secret.data, false));
        }
        let value = self.secret.data.get(key).cloned();
        value.ok_or_else(|| config(format!("failed to find secret key in secret with key: {key}")))
    }

    /// The `spec` of the entry's PushSecretMetadata, or the default if there is none.
    pub fn metadata_spec<T: DeserializeOwned + Default>(&self) -> Result<T> {
        let prefix = format!("failed to parse {METADATA_API_VERSION} {METADATA_KIND}");
        let Some(metadata) = self.metadata.filter(|metadata| !metadata.is_null()) else {
            return Ok(T::default());
        };
        let Envelope { api_version, kind, spec } = parse(metadata, &prefix)?;
        if api_version != METADATA_API_VERSION {
            return Err(config(format!(
                "unexpected apiVersion {api_version:?}, expected {METADATA_API_VERSION:?}"
            )));
        }
        if kind != METADATA_KIND {
            return Err(config(format!("unexpected kind {kind:?}, expected {METADATA_KIND:?}")));
        }
        if spec.is_null() { Ok(T::default()) } else { parse(&spec, &prefix) }
    }
}

#[derive(Deserialize, Default)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Envelope {
    api_version: String,
    kind: String,
    spec: Json,
}
