//! Credentials of the cluster for providers: read once for each version, and remembered by whom.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use coffer_model::secret::Secret;
use coffer_providers::contract::{Access, ProviderError, SecretMap, ServiceAccount};
use coffer_runtime::api::{Api, ApiError, CONFIG_MAPS, ObjectKey, SECRETS, SERVICE_ACCOUNTS};
use coffer_types::SecretBytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use crate::Lookup;
use crate::lookup::Snapshot;

/// Where a pod finds its own token.
const POD_TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";
/// The most credential Secrets that are remembered; more are forgotten all at once.
const REMEMBERED: usize = 1024;

/// The reader that all stores share.
pub(crate) struct Credentials {
    api: Api,
    lookup: Arc<dyn Lookup>,
    cache: Mutex<HashMap<ObjectKey, Remembered>>,
    pod_token: bool,
}

/// The last known content of a Secret.
#[derive(Clone)]
struct Remembered {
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

    /// The version that the watch knows; "" when there is no such Secret.
    pub(crate) fn version(&self, key: &ObjectKey) -> String {
        self.lookup.secret_version(key).unwrap_or_default()
    }

    /// `None` if the Secret was read in an earlier namespace of the same name.
    fn remembered(&self, key: &ObjectKey) -> Option<Remembered> {
        let namespace_uid = self.lookup.namespace_uid(&key.namespace);
        self.cache.lock().get(key).filter(|it| it.namespace_uid == namespace_uid).cloned()
    }

    /// The data with its version, if the Secret exists; no API read when the watch knows no newer one.
    pub(crate) async fn read(&self, key: &ObjectKey) -> Result<Option<(String, Arc<SecretMap>)>, ApiError> {
        let known = self.version(key);
        if !known.is_empty()
            && let Some(Remembered { version, data, .. }) = self.remembered(key)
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
        if REMEMBERED <= cache.len() {
            cache.clear();
        }
        cache.insert(key.clone(), Remembered { namespace_uid, version: version.clone(), data: data.clone() });
        Ok(Some((version, data)))
    }
}

/// One connection's view: what it read, in which version.
pub struct Recording {
    credentials: Arc<Credentials>,
    read: Mutex<BTreeMap<ObjectKey, String>>,
    /// Whether something was read that no watch tells about.
    pub(crate) unwatched: std::sync::atomic::AtomicBool,
    /// The namespace whose deleted Secrets may be used with their last known values.
    cleans_up: Option<String>,
    saved: OnceLock<SavedLogin>,
    deleted: Mutex<Option<Deleted>>,
    /// Set when a read finds no object. The store check resets it.
    pub(crate) absent: Mutex<bool>,
}

/// Copies of the objects with which a generator logs in, by their names.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct SavedLogin {
    /// Secrets with their data and labels.
    pub secrets: BTreeMap<String, Secret>,
    /// The data of ConfigMaps.
    pub config_maps: BTreeMap<String, BTreeMap<String, String>>,
}

/// What is known of a login that no longer exists in the cluster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Deleted {
    Remembered,
    Lost,
}

impl Recording {
    pub(crate) fn new(credentials: Arc<Credentials>) -> Self {
        let (read, unwatched, saved, deleted, absent) = Default::default();
        Self { credentials, read, unwatched, cleans_up: None, saved, deleted, absent }
    }

    /// A view that falls back on the last known values of the deleted Secrets of `namespace`.
    pub(crate) fn for_cleanup(credentials: Arc<Credentials>, namespace: &str) -> Self {
        Self { cleans_up: Some(namespace.to_owned()), ..Self::new(credentials) }
    }

    /// Lets a cleanup use `saved` in place of the objects that were deleted.
    pub fn fall_back_on(&self, saved: &SavedLogin) {
        self.saved.get_or_init(|| saved.clone());
    }

    fn saved(&self, namespace: &str) -> Option<&SavedLogin> {
        self.saved.get().filter(|_| self.cleans_up.as_deref() == Some(namespace))
    }

    /// Whether `error` lasts until a deleted object of that namespace is restored.
    pub fn explains(&self, error: &ProviderError) -> bool {
        let denied = matches!(error, ProviderError::Auth(_));
        self.deleted.lock().is_some_and(|deleted| deleted == Deleted::Lost || denied)
    }

    /// Whether an object that was read does not exist, even if a copy stood in for it.
    pub fn has_missed_an_object(&self) -> bool {
        *self.absent.lock()
    }

    fn note(&self, namespace: &str, deleted: Deleted) {
        *self.absent.lock() = true;
        if self.cleans_up.as_deref() == Some(namespace) {
            let mut worst = self.deleted.lock();
            *worst = (*worst).max(Some(deleted));
        }
    }

    async fn read_service_account(&self, namespace: &str, name: &str) -> Result<Object, String> {
        self.unwatched.store(true, std::sync::atomic::Ordering::Relaxed);
        let account =
            self.credentials.api.get::<Object>(&SERVICE_ACCOUNTS, &ObjectKey::new(namespace, name)).await;
        let account = account.map_err(|error| error.to_string())?;
        account
            .ok_or_else(|| format!("serviceaccounts {name:?} not found"))
            .inspect_err(|_| self.note(namespace, Deleted::Lost))
    }

    /// The Secrets that were read.
    pub fn secrets(&self) -> Vec<ObjectKey> {
        self.read.lock().keys().cloned().collect()
    }

    /// Whether every Secret is still what it was.
    pub(crate) fn is_current(&self) -> bool {
        self.read.lock().iter().all(|(key, version)| self.credentials.version(key) == *version)
    }
}

#[async_trait]
impl Access for Recording {
    async fn secret(&self, namespace: &str, name: &str) -> Result<Arc<SecretMap>, String> {
        let key = ObjectKey::new(namespace, name);
        let found = self.credentials.read(&key).await;
        // A failure is remembered as absence, so that a creation is noticed.
        let version = found.iter().flatten().map(|(version, _)| version.clone()).next();
        self.read.lock().insert(key.clone(), version.unwrap_or_default());
        if let Some((_, data)) = found.map_err(|error| error.to_string())? {
            return Ok(data);
        }
        let last = self.credentials.remembered(&key).map(|it| it.data);
        let last = last.filter(|_| self.cleans_up.as_deref() == Some(namespace));
        let last = last.or_else(|| Some(Arc::new(self.saved(namespace)?.secrets.get(name)?.data.clone())));
        self.note(namespace, if last.is_some() { Deleted::Remembered } else { Deleted::Lost });
        last.ok_or_else(|| format!("secrets {name:?} not found"))
    }

    async fn config_map(&self, namespace: &str, name: &str) -> Result<BTreeMap<String, String>, String> {
        self.unwatched.store(true, std::sync::atomic::Ordering::Relaxed);
        #[derive(Deserialize)]
        struct ConfigMap {
            #[serde(default)]
            data: Option<BTreeMap<String, String>>,
        }
        let key = ObjectKey::new(namespace, name);
        let map: Option<ConfigMap> =
            self.credentials.api.get(&CONFIG_MAPS, &key).await.map_err(|error| error.to_string())?;
        let data = map.map(|map| map.data.unwrap_or_default());
        *self.absent.lock() |= data.is_none();
        let data = data.or_else(|| self.saved(namespace)?.config_maps.get(name).cloned());
        data.ok_or_else(|| format!("configmaps {name:?} not found"))
            .inspect_err(|_| self.note(namespace, Deleted::Lost))
    }

    async fn service_account_token(
        &self,
        namespace: &str,
        name: &str,
        audiences: &[String],
        seconds: i64,
    ) -> Result<SecretBytes, String> {
        self.unwatched.store(true, std::sync::atomic::Ordering::Relaxed);
        let mut body = json!({
            "apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest",
            "spec": {"expirationSeconds": seconds},
        });
        if !audiences.is_empty() {
            body["spec"]["audiences"] = audiences.into();
        }
        let key = ObjectKey::new(namespace, name);
        let answer: Json = self
            .credentials
            .api
            .create(&SERVICE_ACCOUNTS, &key, "token", &body, "")
            .await
            .inspect_err(|error| {
                // A terminating namespace issues no tokens.
                if matches!(error.code, 403 | 404) {
                    self.note(namespace, Deleted::Lost);
                    *self.absent.lock() = error.code == 404;
                }
            })
            .map_err(|error| error.to_string())?;
        match answer["status"]["token"].as_str() {
            Some(token) => Ok(SecretBytes::from(token.to_owned())),
            None => Err("the answer holds no token".to_owned()),
        }
    }

    async fn secret_labels(&self, namespace: &str, name: &str) -> Result<BTreeMap<String, String>, String> {
        // Records the version, so that a change of labels replaces the connection.
        self.secret(namespace, name).await?;
        let secret = self.credentials.api.get::<Object>(&SECRETS, &ObjectKey::new(namespace, name)).await;
        let secret = secret.map_err(|error| error.to_string())?;
        let saved = || self.saved(namespace)?.secrets.get(name)?.metadata.labels.clone();
        secret
            .map(|it| it.metadata.labels)
            .or_else(saved)
            .ok_or_else(|| format!("secrets {name:?} not found"))
    }

    async fn service_account_labels(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<BTreeMap<String, String>, String> {
        Ok(self.read_service_account(namespace, name).await?.metadata.labels)
    }

    async fn service_account(&self, namespace: &str, name: &str) -> Result<ServiceAccount, String> {
        let Object { metadata, secrets } = self.read_service_account(namespace, name).await?;
        let secrets = secrets.into_iter().map(|secret| secret.name).collect();
        Ok(ServiceAccount { annotations: metadata.annotations, secrets })
    }

    async fn pod_token(&self) -> Result<SecretBytes, String> {
        if !self.credentials.pod_token {
            return Err("only the operator's own pod can log in to this store".to_owned());
        }
        self.unwatched.store(true, std::sync::atomic::Ordering::Relaxed);
        let read = tokio::fs::read_to_string(POD_TOKEN).await;
        let text = read.map_err(|error| format!("cannot read {POD_TOKEN}: {error}"))?;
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
