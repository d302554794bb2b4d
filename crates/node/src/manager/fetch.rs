//! Direct reads: the Cache and Get strategies, and the current value for a new pod.
//!
//! | strategy | a pod's first read | later reads | a later read fails |
//! |---|---|---|---|
//! | Watch | the new watch's list, or a GET if the watch is older than the pod | the watch | the last value |
//! | Cache | GET | GET once the TTL has passed, or while the object is absent | the last value |
//! | Get | GET | GET | an error |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coffer_runtime::api::ApiError;
use coffer_types::SecretBytes;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::Api;

use super::table::{Event, Key, Kind};
use super::{GetError, ObjectManager, Typed, VERSION_PATIENCE, Waiting, typed};
use crate::data_object::DataObject;
use crate::env::Sources;

const DEFAULT_TTL: Duration = Duration::from_secs(60);
const TTL_ANNOTATION: &str = "node.alpha.kubernetes.io/ttl";
/// How often a GET is repeated when a watch event overtakes it.
const ATTEMPTS: usize = 3;

/// `configMapAndSecretChangeDetectionStrategy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Deserialize)]
pub enum Strategy {
    /// One watch per object.
    #[default]
    #[serde(alias = "")]
    Watch,
    /// GET requests with a cache.
    Cache,
    /// A GET request for every use.
    Get,
}

impl ObjectManager {
    /// Takes the cache's TTL from the Node's annotations.
    pub(crate) fn set_ttl(&self, annotations: &BTreeMap<String, String>) {
        let seconds = annotations.get(TTL_ANNOTATION).and_then(|text| text.parse::<i64>().ok());
        self.0.state.lock().ttl = seconds.map(|seconds| Duration::from_secs(seconds.max(0).unsigned_abs()));
    }

    /// Registers a pod. Returns its new keys whose cached values may be older than the pod.
    pub(crate) fn register_new(&self, pod_uid: &str, keys: &BTreeSet<Key>) -> Vec<Key> {
        let state = self.0.state.lock();
        let known = |key: &Key| state.pods.get(pod_uid).is_some_and(|known| known.contains(key));
        let shared =
            keys.iter().filter(|key| !known(key) && state.objects.contains_key(key)).cloned().collect();
        drop(state);
        self.register(pod_uid, keys.clone());
        shared
    }

    /// Reads registered objects by the strategy's rules. Those in `unconfirmed` come from the server, and leave
    /// the set once that has succeeded.
    pub(crate) async fn read(&self, keys: &BTreeSet<Key>, unconfirmed: &mut BTreeSet<Key>) -> Objects {
        let mut objects = Objects::default();
        let mut unreachable: Option<ApiError> = None;
        for key in keys {
            let required = unconfirmed.contains(key) || self.0.strategy == Strategy::Get;
            let fetched = match &unreachable {
                _ if !required && !self.expired(key) => Ok(()),
                Some(error) => Err(error.clone()),
                None => self.fetch(key).await,
            };
            let mut found = self.get(key);
            if let Err(error) = fetched {
                unreachable = (error.code == 0).then(|| error.clone());
                if required || matches!(found, Err(GetError::NotSynced(_))) {
                    objects.retry = true;
                    let since =
                        self.0.state.lock().objects.get(key).map(|entry| entry.asked).unwrap_or_default();
                    found = Err(GetError::NotSynced(Waiting {
                        key: key.clone(),
                        since,
                        failure: Some(error.message),
                    }));
                }
            } else {
                unconfirmed.remove(key);
            }
            objects.found.insert((key.kind, key.name.clone()), found);
        }
        objects
    }

    /// The `type` of a registered Secret.
    pub(crate) fn secret_type(&self, secret: &DataObject) -> String {
        let key = Key::secret(&secret.namespace, &secret.name);
        self.0.state.lock().objects.get(&key).map(|entry| entry.secret_type.clone()).unwrap_or_default()
    }

    fn expired(&self, key: &Key) -> bool {
        let state = self.0.state.lock();
        let fetched =
            state.objects.get(key).filter(|entry| entry.value.is_some()).and_then(|entry| entry.fetched);
        let ttl = state.ttl.unwrap_or(DEFAULT_TTL);
        self.0.strategy == Strategy::Cache
            && fetched.is_none_or(|at| ttl <= self.0.clock.monotonic().saturating_sub(at))
    }

    /// Replaces the cached value with the server's.
    pub(crate) async fn fetch(&self, key: &Key) -> Result<(), ApiError> {
        let turn =
            self.0.state.lock().objects.get(key).map(|entry| entry.fetching.clone()).unwrap_or_default();
        let attempts = async {
            let _turn = turn.lock().await;
            for _ in 0..ATTEMPTS {
                let before = self.get(key).ok();
                if self.accept(key, before.as_deref(), self.request(key).await?) {
                    break;
                }
            }
            Ok(())
        };
        tokio::select! {
            done = attempts => done,
            () = self.0.clock.sleep(VERSION_PATIENCE) => Err(ApiError::unreachable("the request timed out")),
        }
    }

    /// Stores a response, unless the watch has meanwhile delivered another version, which may be newer.
    fn accept(&self, key: &Key, before: Option<&DataObject>, found: Option<Typed>) -> bool {
        let version =
            |object: Option<&DataObject>| object.map(|one| (one.uid.clone(), one.resource_version.clone()));
        let mut state = self.0.state.lock();
        let Some(entry) = state.objects.get_mut(key) else { return true };
        (entry.fetched, entry.asked) = (Some(self.0.clock.monotonic()), self.0.clock.now());
        let known = version(entry.value.as_deref());
        if entry.object.synced && known == version(found.as_ref().map(|(object, _)| object)) {
            return true;
        }
        if known != version(before) {
            return false;
        }
        // Restarts the watch, which could otherwise deliver an older version.
        entry.object.synced = true;
        self.apply(&mut state, key, Event::Differs);
        self.store(&mut state, key, found);
        let _ = self.0.changed.send(key.clone());
        true
    }

    async fn request(&self, Key { kind, namespace, name }: &Key) -> Result<Option<Typed>, ApiError> {
        let (client, clock) = (self.0.client.clone(), &self.0.clock);
        let found = match kind {
            Kind::Secret => Api::<Secret>::namespaced(client, namespace)
                .get(name)
                .await
                .map(|secret| typed(secret, clock.monotonic())),
            Kind::ConfigMap => Api::<ConfigMap>::namespaced(client, namespace)
                .get(name)
                .await
                .map(|map| (DataObject::from_config_map(map, clock.monotonic()), String::new())),
        };
        match found.map_err(ApiError::from) {
            Ok((object, _)) if object.name != *name => {
                Err(ApiError::unreachable("the response is not the requested object"))
            }
            Err(error) if error.reason == "NotFound" => Ok(None),
            found => found.map(Some),
        }
    }
}

/// One version of each object that a pod refers to, so that its files, variables and report agree.
#[derive(Default)]
pub(crate) struct Objects {
    found: BTreeMap<(Kind, String), Result<Arc<DataObject>, GetError>>,
    /// Whether a request failed that no watch will repeat.
    pub(crate) retry: bool,
}

impl Objects {
    /// `None` if the object does not exist.
    pub(crate) fn get(&self, kind: Kind, name: &str) -> Result<Option<Arc<DataObject>>, String> {
        match self.found.get(&(kind, name.to_owned())) {
            Some(Ok(object)) => Ok(Some(object.clone())),
            Some(Err(GetError::NotFound(..))) | None => Ok(None),
            Some(Err(error)) => Err(error.to_string()),
        }
    }

    pub(crate) fn required(&self, kind: Kind, name: &str) -> Result<Arc<DataObject>, String> {
        self.get(kind, name)?.ok_or_else(|| GetError::NotFound(kind, name.to_owned()).to_string())
    }

    /// A Secret's resourceVersion, or "".
    pub(crate) fn version(&self, name: &str) -> String {
        self.required(Kind::Secret, name).map(|secret| secret.resource_version.clone()).unwrap_or_default()
    }

    /// Whether some object is still unknown.
    pub(crate) fn waits(&self) -> bool {
        self.found.values().any(|found| matches!(found, Err(GetError::NotSynced(_))))
    }
}

impl Sources for Objects {
    fn secret(&self, name: &str) -> Result<Option<BTreeMap<String, SecretBytes>>, String> {
        Ok(self.get(Kind::Secret, name)?.map(|object| object.data.clone()))
    }

    fn config_map(&self, name: &str) -> Result<Option<BTreeMap<String, SecretBytes>>, String> {
        Ok(self.get(Kind::ConfigMap, name)?.map(|object| object.data.clone()))
    }
}
