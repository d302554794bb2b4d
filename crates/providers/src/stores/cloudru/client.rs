//! Reading Cloud.ru secrets.

use std::time::Duration;

use async_trait::async_trait;
use coffer_http::Options;
use coffer_types::SecretBytes;
use prost::Message;
use serde_json::Value as Json;

use super::messages::{
    ACCESS_BY_ID, ACCESS_BY_PATH, AccessById, AccessByPath, GET_TOKEN, GetToken, Matches, PayloadById,
    PayloadByPath, SEARCH, Search, Token,
};
use super::{Spec, access_key, is_uuid};
use crate::client::Request;
use crate::client::grpc::{Address, GrpcClient, Reply};
use crate::contract::{
    Document, Find, PropertyRoot, ProviderContext, ProviderError, RemoteKey, RemoteRef, Result, SecretMap,
    SecretsClient, Validation, config,
};
use crate::credentials::TokenCache;
use crate::credentials::oauth::{Grant, text};
use crate::stores::cloud::{list, malformed, or, read_all, string};
use crate::strategies::convert_keys;
use crate::{json, property};

const PROVIDER: &str = "CloudRu/SecretManager";
const DISCOVERY_URL: &str = "https://api.cloud.ru/endpoints";
const LATEST: &str = "latest";

pub(super) struct Client {
    grpc: GrpcClient,
    iam: Address,
    secrets: Address,
    key_id: SecretBytes,
    key_secret: SecretBytes,
    token: TokenCache,
    project_id: String,
}

impl Client {
    pub(super) async fn connect(spec: &Spec, context: &ProviderContext) -> Result<Self> {
        let key = access_key(spec)?;
        let key_id = context.secret_text(&key.id).await?;
        let key_secret = context.secret_text(&key.secret).await?;
        if key_id.is_empty() || key_secret.is_empty() {
            return Err(ProviderError::auth("the access key's ID and secret must not be empty"));
        }
        let (iam, secrets) =
            discover(context).await.map_err(|error| error.context("discover cloud.ru API endpoints"))?;
        let grpc = GrpcClient::new(context, PROVIDER, None)?;
        let token = TokenCache::new(context.clock().clone());
        Ok(Self { grpc, iam, secrets, key_id, key_secret, token, project_id: spec.project_id.clone() })
    }

    async fn login(&self) -> Result<Grant> {
        let request =
            GetToken { key_id: text(&self.key_id)?.to_owned(), secret: text(&self.key_secret)?.to_owned() };
        let Token { access_token, expires_in } = self.grpc.call(&self.iam, GET_TOKEN, &request).await?;
        if access_token.is_empty() {
            return Err(malformed("access_token"));
        }
        Ok((access_token.into(), Some(Duration::from_secs(expires_in.try_into().unwrap_or(0)))))
    }

    async fn call(&self, method: &'static str, message: &impl Message) -> Result<Reply> {
        self.grpc.call_with_token(&self.secrets, method, message, &self.token, || self.login()).await
    }

    async fn read_by_id(&self, secret_id: String, version: &str) -> Result<Option<Document>> {
        let request = AccessById { secret_id, version: or(version, LATEST).to_owned() };
        document(&self.call(ACCESS_BY_ID, &request).await?, |message: PayloadById| message.data)
    }

    async fn read_by_path(&self, path: String, version: &str) -> Result<Option<Document>> {
        let version = (or(version, LATEST) != LATEST).then(|| version.parse()).transpose();
        let version = version.map_err(|_| config("invalid secret version: expected a number or 'latest'"))?;
        let request = AccessByPath { project_id: self.project_id.clone(), path, version };
        document(&self.call(ACCESS_BY_PATH, &request).await?, |message: PayloadByPath| message.payload)
    }
}

#[async_trait]
impl SecretsClient for Client {
    async fn fetch(&self, RemoteKey { key, version, .. }: &RemoteKey) -> Result<Document> {
        let found = if is_uuid(key) {
            self.read_by_id(key.clone(), version).await?
        } else {
            self.read_by_path(key.clone(), version).await?
        };
        found.ok_or_else(ProviderError::not_found)
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes> {
        let path = remote.property.trim();
        let key = &remote.remote.key;
        if path.is_empty() {
            return Ok(SecretBytes::clone(&document.content));
        }
        let text = document.text()?;
        json::members(text).ok_or_else(|| not_json(key))?;
        let found = property::get(text, path)?.map(Into::into);
        found.ok_or_else(|| {
            config(format!("the requested property {path:?} does not exist in secret {key:?}")).absent()
        })
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap> {
        let members = json::members(document.text()?).ok_or_else(|| not_json(&remote.remote.key))?;
        Ok(members.into_iter().map(|(name, value)| (name, json::raw_bytes(value))).collect())
    }

    fn property_root(&self) -> PropertyRoot {
        PropertyRoot::Document
    }

    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap> {
        if find.tags.is_empty() && find.name.is_none() && find.path.is_none() {
            return Err(config("at least one of the following fields must be set: tags, name, path"));
        }
        let request = Search {
            project_id: self.project_id.clone(),
            path: find.path.clone().unwrap_or_default(),
            depth: -1,
            labels: find.tags.clone(),
            regex: find.name.clone().unwrap_or_default(),
        };
        let Matches { secrets } = self.call(SEARCH, &request).await?.message()?;
        let ids = secrets.iter().map(|secret| secret.id.clone()).collect();
        let mut values = read_all(ids, |id| self.read_by_id(id, LATEST)).await?;
        let found = secrets.into_iter().filter_map(|secret| Some((secret.path, values.remove(&secret.id)?)));
        convert_keys(&find.conversion, found.collect()).map_err(config)
    }

    async fn validate(&self) -> Result<Validation> {
        Ok(Validation::Unknown)
    }
}

/// The addresses of IAM and Secret Manager.
async fn discover(context: &ProviderContext) -> Result<(Address, Address)> {
    if let (Some(iam), Some(secrets)) =
        (context.variable("CLOUDRU_IAM_ADDRESS"), context.variable("CLOUDRU_CSM_ADDRESS"))
    {
        return Ok((Address::parse(iam)?, Address::parse(secrets)?));
    }
    let http = context.http(PROVIDER, Options::default())?;
    let body: Json = http.send("ListEndpoints", Request::get(DISCOVERY_URL)).await?.success()?.json()?;
    let address = |id: &str| match list(&body, "endpoints")?.iter().find(|endpoint| endpoint["id"] == id) {
        Some(endpoint) => Address::parse(string(endpoint, "address")?),
        None => Err(ProviderError::retryable(format!("{id} API is not available"))),
    };
    Ok((address("iam")?, address("secret-manager")?))
}

fn document<M: Message + Default>(
    reply: &Reply,
    payload: fn(M) -> Option<Vec<u8>>,
) -> Result<Option<Document>> {
    if reply.is_not_found() {
        return Ok(None);
    }
    let value = payload(reply.message()?).ok_or_else(|| malformed("payload"))?;
    Ok(Some(Document::new(value.into())))
}

fn not_json(key: &str) -> ProviderError {
    config(format!("expecting the secret {key:?} in JSON format"))
}
