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
use super::{GetError, ObjectManager, REQUEST_TIMEOUT, Typed, Waiting, typed};
use crate::data_object::DataObject;
use crate::env::Sources;

/// How long a cached Secret or ConfigMap is used under [`Strategy::Cache`], unless the Node has [`TTL_ANNOTATION`].
const DEFAULT_TTL: Duration = Duration::from_secs(60);
const TTL_ANNOTATION: &str = "node.alpha.kubernetes.io/ttl";
/// The most GET requests for one read of an object. It is repeated if another version is cached while a request is
/// under way.
const ATTEMPTS: usize = 3;

/// How the node learns of changes to Secrets and ConfigMaps: `configMapAndSecretChangeDetectionStrategy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Deserialize)]
pub enum Strategy {
    /// The node has one watch for each object.
    #[default]
    #[serde(alias = "")]
    Watch,
    /// The node sends a GET request when its cached value is older than the TTL.
    Cache,
    /// The node sends a GET request for every use.
    Get,
}

impl ObjectManager {
    /// Takes the cache's TTL from the Node's annotations.
    pub(crate) fn set_ttl(&self, annotations: &BTreeMap<String, String>) {
        let seconds = annotations.get(TTL_ANNOTATION).and_then(|text| text.parse::<i64>().ok());
        self.0.state.lock().ttl = seconds.map(|seconds| Duration::from_secs(seconds.max(0).unsigned_abs()));
    }

    /// Registers the Secrets and ConfigMaps that a pod refers to. It returns those that are new to the pod but were
    /// already cached, whose values may be older than the pod.
    pub(crate) fn register_new(&self, pod_uid: &str, keys: &BTreeSet<Key>) -> Vec<Key> {
        let state = self.0.state.lock();
        let is_registered =
            |key: &Key| state.pods.get(pod_uid).is_some_and(|registered| registered.contains(key));
        let already_cached = keys
            .iter()
            .filter(|key| !is_registered(key) && state.objects.contains_key(key))
            .cloned()
            .collect();
        drop(state);

        self.register(pod_uid, keys.clone());
        already_cached
    }

    /// Reads Secrets and ConfigMaps from the cache or the API server, as the change detection [`Strategy`] requires.
    /// The keys in `unconfirmed` are always requested, and are removed from the set once that has succeeded.
    pub(crate) async fn read(&self, keys: &BTreeSet<Key>, unconfirmed: &mut BTreeSet<Key>) -> Objects {
        let mut objects = Objects::default();
        // After a request without any response, the remaining objects get the same error without a request of
        // their own.
        let mut unreachable: Option<ApiError> = None;
        for key in keys {
            let needs_server = unconfirmed.contains(key) || self.0.strategy == Strategy::Get;
            let fetched = match &unreachable {
                _ if !needs_server && !self.expired(key) => Ok(()),
                Some(error) => Err(error.clone()),
                None => self.fetch(key).await,
            };

            let mut found = self.get(key);
            if let Err(error) = fetched {
                unreachable = (error.code == 0).then(|| error.clone());
                if needs_server || matches!(found, Err(GetError::NotSynced(_))) {
                    objects.needs_retry = true;
                    let since =
                        self.0.state.lock().objects.get(key).map(|entry| entry.since).unwrap_or_default();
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

    /// Returns the `type` of a registered Secret.
    pub(crate) fn secret_type(&self, secret: &DataObject) -> String {
        let key = Key::secret(&secret.namespace, &secret.name);
        self.0.state.lock().objects.get(&key).map(|entry| entry.secret_type.clone()).unwrap_or_default()
    }

    /// Whether the Cache strategy must request an object again, because it is absent or its value has outlived the TTL.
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
        let fetch_lock =
            self.0.state.lock().objects.get(key).map(|entry| entry.fetching.clone()).unwrap_or_default();

        let attempts = async {
            let _guard = fetch_lock.lock().await;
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
            () = self.0.clock.sleep(REQUEST_TIMEOUT) => Err(ApiError::unreachable("the request timed out")),
        }
    }

    /// Stores a response and returns true. It returns false instead if another version, which may be newer, has
    /// replaced `before` in the cache since the request was sent.
    fn accept(&self, key: &Key, before: Option<&DataObject>, found: Option<Typed>) -> bool {
        let version = |object: Option<&DataObject>| {
            object.map(|object| (object.uid.clone(), object.resource_version.clone()))
        };
        let mut state = self.0.state.lock();
        let Some(entry) = state.objects.get_mut(key) else { return true };
        entry.fetched = Some(self.0.clock.monotonic());
        entry.since = self.0.clock.now();

        let known = version(entry.value.as_deref());
        if entry.object.synced && known == version(found.as_ref().map(|(object, _)| object)) {
            return true;
        }
        if known != version(before) {
            return false;
        }

        // `Differs` restarts the watch, which could otherwise deliver an older version after this one.
        entry.object.synced = true;
        self.apply(&mut state, key, Event::Differs);
        self.store(&mut state, key, found);
        let _ = self.0.changed.send(key.clone());
        true
    }

    /// Sends one GET request. It returns `None` if the object does not exist.
    async fn request(&self, Key { kind, namespace, name }: &Key) -> Result<Option<Typed>, ApiError> {
        let client = self.0.client.clone();
        let clock = &self.0.clock;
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
    /// Whether a GET request has failed. No watch repeats it, so the caller must schedule another read.
    pub(crate) needs_retry: bool,
}

impl Objects {
    /// Returns an object, or `None` if it does not exist. The error says why it is still unknown.
    pub(crate) fn get(&self, kind: Kind, name: &str) -> Result<Option<Arc<DataObject>>, String> {
        match self.found.get(&(kind, name.to_owned())) {
            Some(Ok(object)) => Ok(Some(object.clone())),
            Some(Err(GetError::NotFound(..))) | None => Ok(None),
            Some(Err(error)) => Err(error.to_string()),
        }
    }

    /// Returns a Secret or ConfigMap that must exist. If it does not, the error is the kubelet's message.
    pub(crate) fn required(&self, kind: Kind, name: &str) -> Result<Arc<DataObject>, String> {
        self.get(kind, name)?.ok_or_else(|| GetError::NotFound(kind, name.to_owned()).to_string())
    }

    /// Returns a Secret's resourceVersion, or an empty string if it is absent or unknown.
    pub(crate) fn version(&self, name: &str) -> String {
        self.required(Kind::Secret, name).map(|secret| secret.resource_version.clone()).unwrap_or_default()
    }

    /// Whether the API server's response about some object is outstanding.
    pub(crate) fn awaits_response(&self) -> bool {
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
