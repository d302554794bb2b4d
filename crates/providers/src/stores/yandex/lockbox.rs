//! Yandex Lockbox.

use std::collections::BTreeMap;

use async_trait::async_trait;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_types::SecretBytes;
use prost::Message;

use super::Spec;
use super::api::{Api, by_id};
use crate::contract::{
    Capabilities, Clients, Document, Evidence, Operation, OwnIdentity, PropertySupport, ProviderContext,
    RemoteKey, RemoteRef, Result, Scope, SecretMap, SecretsClient, Selectors, StoreBackend, Support, Tested,
    Validation, Witness, config,
};
use crate::go_json;
use crate::stores::cloud::malformed;

const GET: &str = "yandex.cloud.lockbox.v1.PayloadService/Get";
const GET_BY_NAME: &str = "yandex.cloud.lockbox.v1.PayloadService/GetEx";

/// The `yandexlockbox` provider.
pub struct Lockbox;

#[async_trait]
impl StoreBackend for Lockbox {
    const KEY: &'static str = "yandexlockbox";
    const CAPABILITIES: Capabilities = Capabilities::ReadOnly;
    const SELECTORS: &'static [Selectors] =
        &[Selectors { version: Support::Applied, property: PropertySupport::Applied, ..Selectors::KEY_ONLY }];
    const OPERATIONS: &'static [Operation] = &[Operation::Read];
    const ABSENCE: Evidence = Evidence::OwnError;
    const TESTED: Tested = Tested {
        witness: Witness::Mock,
        details: "a mock, shared with ESO 0.16.2 except for `byName`, `workloadIdentity` and the instance's \
                  service account.",
    };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        super::validate(spec, scope)
    }

    fn own_identity(spec: &serde_json::Value) -> Option<OwnIdentity> {
        super::own_identity(spec)
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        Ok(Clients::read_only(Client(
            Api::connect(spec, context, "Yandex/Lockbox", "lockbox-payload").await?,
        )))
    }
}

struct Client(Api);

#[async_trait]
impl SecretsClient for Client {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        let payload: Payload = match self.0.by_name(remote) {
            Some(request) => self.0.call::<NamedPayload>(GET_BY_NAME, &request).await?.into(),
            None => self.0.call(GET, &by_id(remote)).await?,
        };
        if payload.version_id.is_empty() && payload.entries.is_empty() {
            return Err(malformed("entries"));
        }
        Ok(Document::new(payload.encode_to_vec().into()).with_version(payload.version_id))
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes> {
        let key = &remote.property;
        if key.is_empty() {
            return Ok(go_json::object(
                &entries(document, |binary| BASE64_STANDARD.encode(binary).into())?,
                true,
            ));
        }
        self.map(document, remote)?
            .remove(key)
            .ok_or_else(|| config(format!("payload entry with key '{key}' not found")).absent())
    }

    fn map(&self, document: &Document, _: &RemoteRef) -> Result<SecretMap> {
        entries(document, SecretBytes::new)
    }

    async fn validate(&self) -> Result<Validation> {
        Ok(Validation::Ready)
    }
}

fn entries(document: &Document, encode_binary: fn(Vec<u8>) -> SecretBytes) -> Result<SecretMap> {
    let payload = Payload::decode(document.content.expose()).map_err(|_| malformed("entries"))?;
    let entry = |Entry { key, text, binary }| {
        let value = text.map(SecretBytes::from).or(binary.map(encode_binary));
        Ok((key, value.ok_or_else(|| malformed("value"))?))
    };
    payload.entries.into_iter().map(entry).collect()
}

#[derive(Message)]
struct Payload {
    #[prost(string, tag = "1")]
    version_id: String,
    #[prost(message, repeated, tag = "2")]
    entries: Vec<Entry>,
}

#[derive(Message)]
struct Entry {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(string, optional, tag = "2")]
    text: Option<String>,
    #[prost(bytes = "vec", optional, tag = "3")]
    binary: Option<Vec<u8>>,
}

#[derive(Message)]
struct NamedPayload {
    #[prost(string, tag = "2")]
    version_id: String,
    #[prost(btree_map = "string, bytes", tag = "3")]
    entries: BTreeMap<String, Vec<u8>>,
}

impl From<NamedPayload> for Payload {
    fn from(NamedPayload { version_id, entries }: NamedPayload) -> Self {
        // This response does not say which entries are text.
        let entries = entries.into_iter().map(|(key, value)| match String::from_utf8(value) {
            Ok(text) => Entry { key, text: Some(text), binary: None },
            Err(error) => Entry { key, text: None, binary: Some(error.into_bytes()) },
        });
        Self { version_id, entries: entries.collect() }
    }
}
