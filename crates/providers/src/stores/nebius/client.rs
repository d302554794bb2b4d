//! Reading MysteryBox secrets.

use std::sync::Arc;

use async_trait::async_trait;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_types::SecretBytes;
use coffer_types::time::Clock;
use prost::Message;

use super::login::Credentials;
use crate::client::grpc::{Address, GrpcClient};
use crate::contract::{
    Document, ProviderContext, ProviderError, RemoteKey, RemoteRef, Result, SecretMap, SecretsClient,
    Validation,
};
use crate::credentials::TokenCache;
use crate::credentials::oauth::Grant;
use crate::go_json;
use crate::stores::cloud::malformed;

const GET: &str = "nebius.mysterybox.v1.PayloadService/Get";
const GET_BY_KEY: &str = "nebius.mysterybox.v1.PayloadService/GetByKey";

pub(super) struct Client {
    grpc: GrpcClient,
    address: Address,
    credentials: Credentials,
    token: TokenCache,
    clock: Arc<dyn Clock>,
}

impl Client {
    pub(super) async fn connect(
        grpc: GrpcClient,
        address: Address,
        credentials: Credentials,
        context: &ProviderContext,
    ) -> Result<Self> {
        let clock = context.clock().clone();
        let client = Self { grpc, address, credentials, token: TokenCache::new(clock.clone()), clock };
        client.token.get(client.login()).await?;
        Ok(client)
    }

    async fn login(&self) -> Result<Grant> {
        let grant = self.credentials.login(&self.grpc, &*self.clock).await;
        grant.map_err(|error| error.context("failed to retrieve iam token by credentials"))
    }

    /// Reads the entry `key`, or all entries if it is empty.
    async fn read(&self, remote: &RemoteKey, key: &str) -> Result<Document> {
        let method = if key.is_empty() { GET } else { GET_BY_KEY };
        let request =
            Get { secret_id: remote.key.clone(), version_id: remote.version.clone(), key: key.to_owned() };
        let reply =
            self.grpc.call_with_token(&self.address, method, &request, &self.token, || self.login()).await?;
        if reply.is_not_found() {
            return Err(ProviderError::not_found());
        }
        let payload: Payload = reply.message()?;
        if payload.version_id.is_empty() && payload.data.is_empty() {
            return Err(malformed("data"));
        }
        Ok(Document::new(payload.encode_to_vec().into()).with_version(payload.version_id))
    }
}

#[async_trait]
impl SecretsClient for Client {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        self.read(remote, "").await
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes> {
        if remote.property.is_empty() {
            return Ok(go_json::object(
                &entries(document, |binary| BASE64_STANDARD.encode(binary).into())?,
                true,
            ));
        }
        self.map(document, remote)?.remove(&remote.property).ok_or_else(|| malformed("data"))
    }

    fn map(&self, document: &Document, _: &RemoteRef) -> Result<SecretMap> {
        entries(document, SecretBytes::new)
    }

    /// Returns false, so that each property gets its own request. The service selects the property, and reports a
    /// missing one as not found.
    fn shares_reads(&self) -> bool {
        false
    }

    async fn get_secret(&self, remote: &RemoteRef) -> Result<SecretBytes> {
        self.value(&self.read(&remote.remote, &remote.property).await?, remote)
    }

    async fn validate(&self) -> Result<Validation> {
        Ok(Validation::Ready)
    }
}

fn entries(document: &Document, encode_binary: fn(Vec<u8>) -> SecretBytes) -> Result<SecretMap> {
    let payload = Payload::decode(document.content.expose()).map_err(|_| malformed("data"))?;
    let entry = |Entry { key, text, binary }| {
        let value = text.map(SecretBytes::from).or(binary.map(encode_binary));
        Ok((key, value.ok_or_else(|| malformed("payload"))?))
    };
    payload.data.into_iter().map(entry).collect()
}

#[derive(Message)]
struct Get {
    #[prost(string, tag = "1")]
    secret_id: String,
    #[prost(string, tag = "2")]
    version_id: String,
    #[prost(string, tag = "3")]
    key: String,
}

/// The response of both methods. A single entry has the encoding of a list of one.
#[derive(Message)]
struct Payload {
    #[prost(string, tag = "1")]
    version_id: String,
    #[prost(message, repeated, tag = "2")]
    data: Vec<Entry>,
}

#[derive(Message)]
struct Entry {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(string, optional, tag = "12")]
    text: Option<String>,
    #[prost(bytes = "vec", optional, tag = "13")]
    binary: Option<Vec<u8>>,
}
