//! Reading and finding KV secrets.

use async_trait::async_trait;
use coffer_types::SecretBytes;
use coffer_types::time::Timestamp;
use serde_json::json;

use super::issuing::Engines;
use super::paths::Mount;
use super::{Api, kv, lease};
use crate::budget::Listing;
use crate::client::Method;
use crate::contract::{
    Document, FailureKind, Find, PropertyRoot, ProviderError, RemoteKey, RemoteRef, Result, SecretMap,
    SecretsClient, Validation, config, fetched_version,
};
use crate::pattern::NamePattern;

/// The most secrets and folders that one search may list.
const MAX_NAMES: usize = 100_000;
/// The deepest folder that a search enters.
const MAX_DEPTH: usize = 64;
const READ_FAILED: &str = "cannot read secret data from Vault";
const NO_METADATA: &str = "secret not found";

/// A client that reads and writes the secrets of one KV engine in Vault.
pub(crate) struct Client {
    pub(crate) api: Api,
    pub(crate) mount: Mount,
    /// Held while a push or deletion reads, changes and writes a secret, because KV v1 has no check-and-set.
    pub(super) writing: tokio::sync::Mutex<()>,
    engines: Engines,
}

#[async_trait]
impl SecretsClient for Client {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        if !remote.metadata {
            let path = self.mount.data(&remote.key)?;
            let Some(body) = self.read_version(&path, remote).await? else {
                return Err(self.absence(&path).await);
            };
            return kv::data_document(&body, self.mount.versioned);
        }

        let path = self.mount.metadata(&remote.key)?;
        let Some(body) = self.read(&path, "").await? else {
            // As in ESO, missing metadata does not trigger the deletion policy.
            let error = self.absence(&path).await;
            return Err(if error.is_not_found() { config(NO_METADATA).absent() } else { error });
        };
        let metadata = kv::metadata(&body)?;
        Ok(Document::new(kv::canonical(&json!(metadata).to_string())?.into()))
    }

    async fn fetch_leased(&self, remote: &RemoteKey) -> Result<(Document, Option<Timestamp>)> {
        if self.mount.versioned || remote.metadata {
            return Ok((self.fetch(remote).await?, None));
        }
        let start = self.api.context().clock().now();
        let body = self.read_version(&self.mount.data(&remote.key)?, remote).await?;
        let body = body.ok_or_else(ProviderError::not_found)?;
        let document =
            Document { changes: lease::next_rotation(&body, start), ..kv::data_document(&body, false)? };
        Ok((document, Box::pin(lease::examine(&self.api, &body, start)).await.0))
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes> {
        kv::value(document.text()?, &remote.property)
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap> {
        kv::map(self.value(document, remote)?)
    }

    fn property_root(&self) -> PropertyRoot {
        PropertyRoot::Document
    }

    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap> {
        let pattern = NamePattern::of(find).await?;
        let mut wanted = Vec::new();
        // The path is not cleaned: its spelling is part of the resulting keys.
        let root = find.path.as_ref().map(|path| format!("{path}/")).unwrap_or_default();
        let relative_root = self.mount.relative(&root);
        for listed in self.walk(relative_root.to_owned()).await? {
            let name = format!("{root}{}", &listed[relative_root.len()..]);
            let key = self.mount.key_of(&listed);
            if pattern.matches(&name).await? && self.has_tags(&key, find).await? {
                wanted.push((name, key));
            }
        }
        kv::all(self, wanted).await
    }

    async fn current_version(&self, key: &str) -> Result<Option<String>> {
        if !self.mount.versioned {
            return Ok(None);
        }
        let Some(path) = self.mount.versions(key) else { return fetched_version(self, key).await };
        match self.read(&path, "").await {
            Ok(Some(body)) => kv::current_version(&body, self.api.context().clock().now()),
            Ok(None) => Err(ProviderError::not_found()),
            // Policies often allow only the data path.
            Err(ProviderError { kind: FailureKind::Auth, .. }) => fetched_version(self, key).await,
            Err(error) => Err(error),
        }
    }

    async fn version_date(&self, remote: &RemoteKey) -> Result<Option<Timestamp>> {
        // A read of another engine can issue a credential.
        if !self.mount.versioned {
            return Ok(None);
        }
        let body = self.read(&self.mount.data(&remote.key)?, &remote.version).await?;
        Ok(body.as_ref().and_then(kv::created))
    }

    async fn validate(&self) -> Result<Validation> {
        self.api.validate().await.map_err(|error| match error.kind {
            FailureKind::Auth => error.context("invalid vault credentials"),
            _ => error,
        })
    }

    async fn close(&self) {
        self.api.close().await;
    }
}

impl Client {
    pub(crate) fn new(api: Api, mount: Mount) -> Self {
        Self { api, mount, writing: tokio::sync::Mutex::default(), engines: Engines::default() }
    }

    /// The entries of one folder. Subfolders end with a slash.
    async fn list(&self, folder: &str) -> Result<Vec<String>> {
        let request =
            self.api.request(Method::GET, &self.mount.literal_metadata(folder)?)?.query("list", "true");
        let body = self.api.read("ListSecrets", request).await.map_err(|error| error.context(READ_FAILED))?;
        kv::list_keys(&body.ok_or_else(ProviderError::not_found)?)
    }

    pub(super) async fn read(&self, path: &str, version: &str) -> Result<Option<SecretBytes>> {
        if !self.mount.versioned {
            Box::pin(self.engines.admit(&self.api, path)).await?;
        }
        let request = self.api.request(Method::GET, path)?;
        let request = if version.is_empty() { request } else { request.query("version", version) };
        self.api.read("ReadSecretData", request).await.map_err(|error| error.context(READ_FAILED))
    }

    /// Returns the error for a `path` at which Vault has no secret. It is `NotFound` unless the store says KV v2 and
    /// the mount is v1, where every v2 path would look deleted.
    async fn absence(&self, path: &str) -> ProviderError {
        if !self.mount.versioned {
            return ProviderError::not_found();
        }
        match Box::pin(self.api.is_kv_v1(path)).await {
            Ok(true) => config("the mount is KV v1, but the store has version v2"),
            Ok(false) => ProviderError::not_found(),
            Err(error) => error.context(READ_FAILED),
        }
    }

    pub(super) async fn metadata(&self, key: &str) -> Result<kv::Metadata> {
        let body = self.read(&self.mount.metadata(key)?, "").await?;
        kv::metadata(&body.ok_or_else(|| config(NO_METADATA))?)
    }

    pub(crate) async fn has_tags(&self, name: &str, Find { tags, .. }: &Find) -> Result<bool> {
        if tags.is_empty() {
            return Ok(true);
        }
        let metadata = self.metadata(name).await?;
        Ok(tags.iter().all(|(tag, value)| metadata.get(tag) == Some(value)))
    }

    /// Reads the data of `remote`. KV v1 ignores a version, but a store of that kind can still name the `data/` path of
    /// a KV v2 mount.
    async fn read_version(&self, path: &str, remote: &RemoteKey) -> Result<Option<SecretBytes>> {
        if !self.mount.versioned && !remote.is_latest() && !path.split('/').any(|part| part == "data") {
            return Err(config("KV v1 has no versions; remove version to read the current value"));
        }
        self.read(path, &remote.version).await
    }

    /// The names of all secrets below `root`.
    pub(crate) async fn walk(&self, root: String) -> Result<Vec<String>> {
        let mut folders = vec![(root, 0)];
        let mut names = Vec::new();
        let mut listed = 0;
        let mut listing = Listing::default();
        while let Some((folder, depth)) = folders.pop() {
            let entries = match self.list(&folder).await {
                // The folder's last secret was deleted during the search.
                Err(ProviderError { kind: FailureKind::NotFound, .. }) if depth > 0 => continue,
                Err(ProviderError { kind: FailureKind::NotFound, .. }) => {
                    return Err(self.absence(&self.mount.literal_metadata(&folder)?).await);
                }
                entries => entries?,
            };
            listed += entries.len();
            if listed > MAX_NAMES || depth > MAX_DEPTH {
                return Err(config(format!(
                    "more than {MAX_NAMES} secrets or {MAX_DEPTH} levels: narrow find.path"
                )));
            }
            for entry in entries {
                let name = listing.name(format!("{folder}{entry}"))?;
                if entry.ends_with('/') { folders.push((name, depth + 1)) } else { names.push(name) }
            }
        }
        Ok(names)
    }
}
