//! The store's operations, each with its own `.remoteRef` in templates.

use async_trait::async_trait;
use coffer_types::SecretBytes;

use super::endpoint::{Endpoint, Operation};
use super::select;
use crate::contract::{
    Document, Find, ProviderError, Push, PushRef, RemoteKey, RemoteRef, Result, SecretMap, SecretWriter,
    SecretsClient, Validation, config,
};
use crate::stores::cloud::utf8;

pub(super) struct Client {
    pub(super) endpoint: Endpoint,
    /// A template.
    pub(super) json_path: String,
    pub(super) namespace: String,
}

impl Client {
    fn variables(&self, RemoteRef { remote, property }: &RemoteRef) -> SecretMap {
        strings(&[
            ("key", &remote.key),
            ("version", &remote.version),
            ("property", property),
            ("namespace", &self.namespace),
        ])
    }

    async fn read(&self, remote: &RemoteRef) -> Result<Document> {
        self.endpoint.call(Operation::Read, self.variables(remote)).await.map(Document::new)
    }

    fn path(&self, remote: &RemoteRef) -> Result<SecretBytes> {
        self.endpoint.render("jsonPath", &self.json_path, &self.variables(remote))
    }
}

#[async_trait]
impl SecretsClient for Client {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        self.read(&RemoteRef { remote: remote.clone(), property: String::new() }).await
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes> {
        select::value(&document.content, utf8(&self.path(remote)?)?)
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap> {
        select::map(&document.content, utf8(&self.path(remote)?)?)
    }

    /// Templates can put the property into the request.
    fn shares_reads(&self) -> bool {
        false
    }

    async fn get_secret(&self, remote: &RemoteRef) -> Result<SecretBytes> {
        self.value(&self.read(remote).await?, remote)
    }

    async fn get_secret_map(&self, remote: &RemoteRef) -> Result<SecretMap> {
        self.map(&self.read(remote).await?, remote)
    }

    async fn get_all_secrets(&self, _: &Find) -> Result<SecretMap> {
        Err(config("not implemented: the webhook provider cannot find secrets"))
    }

    /// There is no request that is safe for every endpoint.
    async fn validate(&self) -> Result<Validation> {
        Ok(Validation::Unknown)
    }

    async fn current_version(&self, _: &str) -> Result<Option<String>> {
        Ok(None)
    }
}

#[async_trait]
impl SecretWriter for Client {
    async fn push(&self, push: &Push<'_>) -> Result<()> {
        let value = push.value()?;
        // The value comes first, so that a key named `remoteKey` cannot put it into the URL.
        let mut variables = SecretMap::from([(push.remote.key.clone(), value.clone())]);
        variables.extend(destination(push.remote)?);
        if !push.secret_key.is_empty() {
            variables.entry("secretKey".to_owned()).or_insert_with(|| push.secret_key.to_owned().into());
        }
        let pushed = self.endpoint.call(Operation::Push(&value), variables).await;
        pushed.map(drop).map_err(|error| error.context("failed to push webhook data"))
    }

    async fn delete(&self, remote: &PushRef) -> Result<()> {
        found(self.endpoint.call(Operation::Delete, destination(remote)?).await).map(drop)
    }

    async fn exists(&self, remote: &PushRef) -> Result<bool> {
        let mut variables = self.variables(&RemoteRef::default());
        variables.extend(strings(&[("key", &remote.key)]));
        variables.extend(destination(remote)?);
        found(self.endpoint.call(Operation::Exists, variables).await)
    }
}

fn destination(remote: &PushRef) -> Result<SecretMap> {
    match remote.key.as_str() {
        "" => Err(config("remote key must be defined")),
        key => Ok(strings(&[("remoteKey", key)])),
    }
}

fn strings(entries: &[(&str, &str)]) -> SecretMap {
    entries.iter().map(|&(name, value)| (name.to_owned(), value.to_owned().into())).collect()
}

fn found(result: Result<SecretBytes>) -> Result<bool> {
    match result {
        Err(ProviderError::NotFound) => Ok(false),
        result => result.map(|_| true),
    }
}
