//! What the stores that cannot be read have in common.

use std::sync::Arc;

use async_trait::async_trait;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_types::SecretBytes;

use super::cloud::tags_json;
use crate::contract::{
    Clients, Document, Find, Push, RemoteKey, RemoteRef, Result, SecretMap, SecretWriter, SecretsClient,
    Validation, config,
};

/// The client of a store that accepts values but never returns them.
#[async_trait]
pub(super) trait WriteOnly: SecretWriter + 'static {
    /// The error of every read.
    const READ_ERROR: &'static str;

    /// Whether the store works with these credentials.
    async fn validate(&self) -> Result<Validation>;
}

/// Wraps the client of a write-only store. Its reader can validate the store, and fails every read.
pub(super) fn clients(client: impl WriteOnly) -> Clients {
    let client = Arc::new(client);
    Clients { reader: Arc::new(Reader(client.clone())), writer: Some(client) }
}

/// The value to push. Upstream encodes a whole Secret as an object of base64 strings.
pub(super) fn value(push: &Push<'_>) -> Result<SecretBytes> {
    if !push.secret_key.is_empty() {
        return push.text();
    }
    let data = push.secret.data.iter();
    Ok(tags_json(data.map(|(key, value)| (key.clone(), BASE64_STANDARD.encode(value.expose()))).collect()))
}

struct Reader<W>(Arc<W>);

#[async_trait]
impl<W: WriteOnly> SecretsClient for Reader<W> {
    async fn fetch(&self, _: &RemoteKey) -> Result<Document> {
        Err(config(W::READ_ERROR))
    }

    fn value(&self, _: &Document, _: &RemoteRef) -> Result<SecretBytes> {
        Err(config(W::READ_ERROR))
    }

    fn map(&self, _: &Document, _: &RemoteRef) -> Result<SecretMap> {
        Err(config(W::READ_ERROR))
    }

    async fn get_all_secrets(&self, _: &Find) -> Result<SecretMap> {
        Err(config(W::READ_ERROR))
    }

    async fn validate(&self) -> Result<Validation> {
        self.0.validate().await
    }
}
