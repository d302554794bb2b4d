//! Reads the credentials that providers need from the cluster. Each version of a Secret is read once, and each
//! connection records which versions it used.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use coffer_model::secret::Secret;
use coffer_providers::contract::{
    Access, AccessError, FailureKind, ProviderError, SecretMap, ServiceAccount,
};
use coffer_runtime::api::{Api, ApiError, CONFIG_MAPS, ObjectKey, SECRETS, SERVICE_ACCOUNTS};
use coffer_types::SecretBytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use crate::Lookup;
use crate::lookup::Snapshot;

/// Where a pod finds its own token.
const POD_TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";
/// The most credential Secrets that are cached. A full cache is cleared.
const MAX_CACHED: usize = 1024;

/// Reads and caches the Secrets with credentials, for all stores.
pub(crate) struct Credentials {
    api: Api,
    lookup: Arc<dyn Lookup>,
    cache: Mutex<HashMap<ObjectKey, CachedSecret>>,
    pod_token: bool,
}

/// The last known content of a Secret.
#[derive(Clone)]
struct CachedSecret {
    namespace_uid: Option<String>,
    version: String,
    data: Arc<SecretMap>,
}

impl Credentials {
    pub(crate) fn new(api: Api, lookup: Arc<dyn Lookup>, pod_token: bool) -> Self {
        Self { api, lookup, cache: Mutex::default(), pod_token }
    }

    /// Reads every Secret when it is needed. A command's pod is not the operator's, so its token is not used.
    pub(crate) fn for_command(client: kube::Client) -> Self {
        Self::new(Api::new(client), Arc::new(Snapshot::default()), false)
    }

    /// Returns the Secret's resource version according to the watch, or "" if there is no such Secret.
    pub(crate) fn version(&self, key: &ObjectKey) -> String {
        self.lookup.secret_version(key).unwrap_or_default()
    }

    /// Returns the cached content of a Secret, unless it was read in an earlier namespace of the same name.
    fn cached(&self, key: &ObjectKey) -> Option<CachedSecret> {
        let namespace_uid = self.lookup.namespace_uid(&key.namespace);
        self.cache.lock().get(key).filter(|it| it.namespace_uid == namespace_uid).cloned()
    }

    /// Returns the version and data of a Secret, if it exists. The cache is used while the watch shows the same
    /// version.
    pub(crate) async fn read(&self, key: &ObjectKey) -> Result<Option<(String, Arc<SecretMap>)>, ApiError> {
        let known = self.version(key);
        if !known.is_empty()
            && let Some(CachedSecret { version, data, .. }) = self.cached(key)
            && version == known
        {
            return Ok(Some((known, data)));
        }

        let namespace_uid = self.lookup.namespace_uid(&key.namespace);
        let secret: Option<Secret> = self.api.get(&SECRETS, key).await?;
        let Some(secret) = secret else { return Ok(None) };
        let version = secret.resource_version().to_owned();
        let data = Arc::new(secret.data);

        let mut cache = self.cache.lock();
        if MAX_CACHED <= cache.len() {
            cache.clear();
        }
        cache.insert(
            key.clone(),
            CachedSecret { namespace_uid, version: version.clone(), data: data.clone() },
        );
        Ok(Some((version, data)))
    }
}

/// One connection's access to credentials. It records which Secrets were read, and in which version.
pub struct Recording {
    credentials: Arc<Credentials>,
    read: Mutex<BTreeMap<ObjectKey, String>>,
    /// Whether the connection has used something that no watch covers, such as a ConfigMap or a token.
    pub(crate) unwatched: AtomicBool,
    /// During a revocation or deletion, the namespace whose deleted Secrets may be used with their last known values.
    cleanup_namespace: Option<String>,
    saved: OnceLock<SavedLogin>,
    deleted: Mutex<Option<Deleted>>,
    /// Set when a read finds no object.
    absent: Mutex<bool>,
}

/// Copies of the Secrets and ConfigMaps with which a generator logs in, by name. They let it revoke a credential after
/// the originals are deleted.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SavedLogin {
    /// Secrets with their data and labels.
    pub secrets: BTreeMap<String, Secret>,
    /// The data of ConfigMaps.
    pub config_maps: BTreeMap<String, BTreeMap<String, String>>,
}

/// Whether a cleanup could do without a deleted object that it needs to log in.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Deleted {
    /// A Secret that a revocation or deletion needs to log in was deleted, and its last values were used instead, from
    /// the cache or from the [`SavedLogin`]. The server may no longer accept them.
    Copied,
    /// A Secret, ConfigMap or ServiceAccount that a revocation or deletion needs to log in was deleted and has no copy,
    /// or a token for the ServiceAccount was refused.
    Lost,
}

impl Recording {
    pub(crate) fn new(credentials: Arc<Credentials>) -> Self {
        Self {
            credentials,
            read: Mutex::default(),
            unwatched: AtomicBool::default(),
            cleanup_namespace: None,
            saved: OnceLock::new(),
            deleted: Mutex::default(),
            absent: Mutex::default(),
        }
    }

    /// Creates the access for a revocation or deletion in `namespace`. It falls back on the last known values of
    /// deleted Secrets, because deleting a namespace often removes the login first.
    pub(crate) fn for_cleanup(credentials: Arc<Credentials>, namespace: &str) -> Self {
        Self { cleanup_namespace: Some(namespace.to_owned()), ..Self::new(credentials) }
    }

    /// Lets a revocation log in with the `saved` copies of the Secrets and ConfigMaps that were deleted.
    pub fn fall_back_on(&self, saved: &SavedLogin) {
        self.saved.get_or_init(|| saved.clone());
    }

    fn saved(&self, namespace: &str) -> Option<&SavedLogin> {
        self.saved.get().filter(|_| self.cleanup_namespace.as_deref() == Some(namespace))
    }

    /// Whether a revocation or deletion has failed with `error` because an object that it needs to log in was deleted,
    /// so that only restoring that can help.
    pub fn explains(&self, error: &ProviderError) -> bool {
        let denied = matches!(error, ProviderError { kind: FailureKind::Auth, .. });
        self.deleted.lock().is_some_and(|deleted| deleted == Deleted::Lost || denied)
    }

    /// Whether an object that was read does not exist, even if a copy was used in its place.
    pub fn has_missed_an_object(&self) -> bool {
        *self.absent.lock()
    }

    fn record_missing(&self, namespace: &str, deleted: Deleted) {
        *self.absent.lock() = true;
        if self.cleanup_namespace.as_deref() == Some(namespace) {
            let mut worst = self.deleted.lock();
            *worst = (*worst).max(Some(deleted));
        }
    }

    async fn read_service_account(&self, namespace: &str, name: &str) -> Result<Object, AccessError> {
        self.unwatched.store(true, Ordering::Relaxed);
        let account =
            self.credentials.api.get::<Object>(&SERVICE_ACCOUNTS, &ObjectKey::new(namespace, name)).await;
        let account = account.map_err(AccessError::failed)?;
        account
            .ok_or_else(|| AccessError::not_found("serviceaccounts", name))
            .inspect_err(|_| self.record_missing(namespace, Deleted::Lost))
    }

    /// The Secrets that were read.
    pub fn secrets(&self) -> Vec<ObjectKey> {
        self.read.lock().keys().cloned().collect()
    }

    /// Whether every Secret that was read still has the same version.
    pub(crate) fn is_current(&self) -> bool {
        self.read.lock().iter().all(|(key, version)| self.credentials.version(key) == *version)
    }
}

#[async_trait]
impl Access for Recording {
    async fn secret(&self, namespace: &str, name: &str) -> Result<Arc<SecretMap>, AccessError> {
        let key = ObjectKey::new(namespace, name);
        let found = self.credentials.read(&key).await;
        // A failed read is recorded like an absent Secret, so that its creation is noticed.
        let version = found.iter().flatten().map(|(version, _)| version.clone()).next();
        self.read.lock().insert(key.clone(), version.unwrap_or_default());
        if let Some((_, data)) = found.map_err(AccessError::failed)? {
            return Ok(data);
        }

        let last = self.credentials.cached(&key).map(|it| it.data);
        let last = last.filter(|_| self.cleanup_namespace.as_deref() == Some(namespace));
        let last = last.or_else(|| Some(Arc::new(self.saved(namespace)?.secrets.get(name)?.data.clone())));
        self.record_missing(namespace, if last.is_some() { Deleted::Copied } else { Deleted::Lost });
        last.ok_or_else(|| AccessError::not_found("secrets", name))
    }

    async fn config_map(&self, namespace: &str, name: &str) -> Result<BTreeMap<String, String>, AccessError> {
        self.unwatched.store(true, Ordering::Relaxed);
        #[derive(Deserialize)]
        struct ConfigMap {
            #[serde(default)]
            data: Option<BTreeMap<String, String>>,
        }
        let key = ObjectKey::new(namespace, name);
        let map: Option<ConfigMap> =
            self.credentials.api.get(&CONFIG_MAPS, &key).await.map_err(AccessError::failed)?;
        let data = map.map(|map| map.data.unwrap_or_default());
        *self.absent.lock() |= data.is_none();
        let data = data.or_else(|| self.saved(namespace)?.config_maps.get(name).cloned());
        data.ok_or_else(|| AccessError::not_found("configmaps", name))
            .inspect_err(|_| self.record_missing(namespace, Deleted::Lost))
    }

    async fn service_account_token(
        &self,
        namespace: &str,
        name: &str,
        audiences: &[String],
        seconds: i64,
    ) -> Result<SecretBytes, AccessError> {
        self.unwatched.store(true, Ordering::Relaxed);
        let mut body = json!({
            "apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest",
            "spec": {"expirationSeconds": seconds},
        });
        if !audiences.is_empty() {
            body["spec"]["audiences"] = audiences.into();
        }

        let key = ObjectKey::new(namespace, name);
        let response: Json =
            self.credentials.api.create(&SERVICE_ACCOUNTS, &key, "token", &body, "").await.map_err(
                |error| {
                    // A terminating namespace issues no tokens.
                    if matches!(error.code, 403 | 404) {
                        self.record_missing(namespace, Deleted::Lost);
                        *self.absent.lock() = error.code == 404;
                    }
                    AccessError { is_absent: error.code == 404, message: error.to_string() }
                },
            )?;
        match response["status"]["token"].as_str() {
            Some(token) => Ok(SecretBytes::from(token.to_owned())),
            None => Err(AccessError::failed("the answer holds no token")),
        }
    }

    async fn secret_labels(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<BTreeMap<String, String>, AccessError> {
        // Records the version, so that a change of labels replaces the connection.
        self.secret(namespace, name).await?;
        let secret = self.credentials.api.get::<Object>(&SECRETS, &ObjectKey::new(namespace, name)).await;
        let secret = secret.map_err(AccessError::failed)?;
        let saved = || self.saved(namespace)?.secrets.get(name)?.metadata.labels.clone();
        secret
            .map(|it| it.metadata.labels)
            .or_else(saved)
            .ok_or_else(|| AccessError::not_found("secrets", name))
    }

    async fn service_account_labels(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<BTreeMap<String, String>, AccessError> {
        Ok(self.read_service_account(namespace, name).await?.metadata.labels)
    }

    async fn service_account(&self, namespace: &str, name: &str) -> Result<ServiceAccount, AccessError> {
        let Object { metadata, secrets } = self.read_service_account(namespace, name).await?;
        let secrets = secrets.into_iter().map(|secret| secret.name).collect();
        Ok(ServiceAccount { annotations: metadata.annotations, secrets })
    }

    async fn pod_token(&self) -> Result<SecretBytes, AccessError> {
        if !self.credentials.pod_token {
            return Err(AccessError::failed("only the operator's own pod can log in to this store"));
        }
        self.unwatched.store(true, Ordering::Relaxed);
        let read = tokio::fs::read_to_string(POD_TOKEN).await;
        let text = read.map_err(|error| AccessError::failed(format!("cannot read {POD_TOKEN}: {error}")))?;
        Ok(SecretBytes::from(text.trim().to_owned()))
    }
}

/// A ServiceAccount, or a Secret without its data.
#[derive(Deserialize, Default)]
#[serde(default)]
struct Object {
    metadata: Metadata,
    secrets: Vec<Metadata>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Metadata {
    name: String,
    labels: BTreeMap<String, String>,
    annotations: BTreeMap<String, String>,
}
