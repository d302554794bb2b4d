//! Reads from Secrets Manager.

mod search;
mod versions;
mod writer;

use async_trait::async_trait;
use coffer_types::SecretBytes;
use coffer_types::time::Timestamp;
use serde_json::{Value as Json, json};

use super::names::Names;
use super::spec::Deletion;
use super::{extract, tags};
use crate::contract::{
    Document, Find, PropertyRoot, ProviderContext, ProviderError, RemoteKey, RemoteRef, Result, SecretMap,
    SecretsClient, Validation,
};
use crate::credentials::aws::{Api, Failure};
use crate::stores::cloud::{self, string};

pub(super) struct SecretsManager {
    api: Api,
    names: Names,
    deletion: Deletion,
    context: ProviderContext,
    /// Held during a push, so that pushes of two properties do not overwrite each other.
    writing: tokio::sync::Mutex<()>,
}

impl SecretsManager {
    pub(super) fn new(api: Api, names: Names, deletion: Deletion, context: &ProviderContext) -> Self {
        Self { api, names, deletion, context: context.clone(), writing: tokio::sync::Mutex::default() }
    }

    async fn read(&self, name: String, version: &str) -> Result<Option<Document>> {
        let Some(secret) = self.get_value(name, version).await? else { return Ok(None) };
        let version = secret["VersionId"].as_str().unwrap_or_default();
        Ok(Some(Document::new(payload(&secret)?).with_version(version)))
    }

    async fn get_value(&self, name: String, version: &str) -> Result<Option<Json>> {
        let input = match version.strip_prefix("uuid/") {
            Some(id) => json!({"SecretId": name, "VersionId": id}),
            None => json!({"SecretId": name, "VersionStage": cloud::or(version, "AWSCURRENT")}),
        };
        match self.api.look_up("GetSecretValue", &input).await {
            Ok(secret) => Ok(secret),
            Err(Failure { code, error })
                if code == "InvalidParameterException"
                    && error.to_string().contains("was marked for deletion") =>
            {
                Ok(None)
            }
            // As in ESO, a secret in its recovery window does not trigger the deletion policy.
            Err(Failure { code, error })
                if code == "InvalidRequestException"
                    && ["marked for deletion", "marked deleted"]
                        .iter()
                        .any(|it| error.message.contains(it)) =>
            {
                Err(error.absent())
            }
            Err(failure) => Err(failure.into()),
        }
    }

    async fn describe(&self, name: &str) -> Result<Option<Json>> {
        let secret = self.api.look_up("DescribeSecret", &json!({"SecretId": name})).await?;
        if let Some(secret) = &secret {
            string(secret, "ARN")?;
        }
        Ok(secret)
    }
}

#[async_trait]
impl SecretsClient for SecretsManager {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        let name = self.names.of(&remote.key);
        if !remote.metadata {
            return self.read(name, &remote.version).await?.ok_or_else(ProviderError::not_found);
        }
        // As in ESO, missing metadata does not trigger the deletion policy.
        let secret = self.describe(&name).await?;
        let secret = secret.ok_or_else(|| {
            ProviderError::retryable(format!("cannot read the tags of {name}: no such secret")).absent()
        })?;
        Ok(Document::new(cloud::tags_json(tags::decode(&secret["Tags"]))))
    }

    async fn version_date(&self, remote: &RemoteKey) -> Result<Option<Timestamp>> {
        let secret = self.get_value(self.names.of(&remote.key), &remote.version).await?;
        Ok(secret.and_then(|it| cloud::unix_time(&it["CreatedDate"])))
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes> {
        cloud::value(document, remote)
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap> {
        extract(document, remote)
    }

    fn property_root(&self) -> PropertyRoot {
        PropertyRoot::Document
    }

    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap> {
        self.find(find).await
    }

    async fn validate(&self) -> Result<Validation> {
        self.api.validate().await
    }
}

fn payload(secret: &Json) -> Result<SecretBytes> {
    if secret["SecretBinary"].is_string() {
        return cloud::binary(secret, "SecretBinary");
    }
    Ok(string(secret, "SecretString")?.to_owned().into())
}

/// The name in `id`, which is a name or an ARN with a random suffix.
fn secret_name(id: &str) -> &str {
    id.split_once(":secret:").and_then(|(_, rest)| rest.rsplit_once('-')).map_or(id, |(name, _)| name)
}
