//! The Secret manager. By default it has one watch per Secret that some pod refers to; see [`Strategy`].
//!
//! What happens when is decided by [`table`]; this file performs it over the API.
//! A value is served for as long as a pod refers to it, also while the watch is broken.

mod fetch;
pub mod table;

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use coffer_runtime::api::{ApiError, CONFIG_MAPS, Resource, SECRETS};
use coffer_runtime::list_watch::{self, Config, ListWatch, Update, Watchable};
use coffer_runtime::outage::Outages;
use coffer_types::time::{Clock, Timestamp, rfc3339};
use futures::StreamExt;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::Api;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::data_object::DataObject;
pub(crate) use fetch::Objects;
pub use fetch::Strategy;
use table::{Action, Event, Key, Kind, Object};

/// How long the answer to a question for a version is waited for.
const VERSION_PATIENCE: Duration = Duration::from_secs(30);
/// How many versions a periodic check requests at once.
const CONCURRENT_CHECKS: usize = 8;

/// Why an object cannot be given. Texts begin as the kubelet's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GetError {
    /// No pod refers to it.
    #[error("object \"{namespace}\"/\"{name}\" not registered")]
    NotRegistered {
        /// Namespace.
        namespace: String,
        /// Name.
        name: String,
    },
    /// The first answer of the server is not there yet.
    #[error("failed to sync {} cache: timed out waiting for the condition: {}", .0.key.kind.name(), .0)]
    NotSynced(Waiting),
    /// The server says that it does not exist.
    #[error("{} \"{}\" not found", .0.name(), .1)]
    NotFound(Kind, String),
}

/// A request whose first answer is waited for (field case N7).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Waiting {
    /// What was asked for.
    pub key: Key,
    /// Since when.
    pub since: Timestamp,
    /// Why the last attempt failed, when one did.
    pub failure: Option<String>,
}

impl fmt::Display for Waiting {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Key { kind, namespace, name } = &self.key;
        write!(
            formatter,
            "GET /api/v1/namespaces/{namespace}/{}?fieldSelector=metadata.name={name} has had no successful response since {}",
            kind.plural(),
            rfc3339(self.since),
        )?;
        match &self.failure {
            Some(failure) => write!(formatter, ": {failure}"),
            None => Ok(()),
        }
    }
}

/// The manager. Cheap to clone.
#[derive(Clone)]
pub struct ObjectManager(Arc<Inner>);

/// What happens to the watch of an immutable object.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Immutable {
    /// It ends, as in the kubelet, which spares the API server a watch from each node.
    StopWatching,
    /// It continues, so that an object that is deleted and created again arrives at once.
    KeepWatching,
}

struct Inner {
    strategy: Strategy,
    immutable: Immutable,
    client: kube::Client,
    clock: Arc<dyn Clock>,
    outages: Outages,
    /// Who is told that an object changed.
    changed: mpsc::UnboundedSender<Key>,
    /// Guards the objects and the pods that refer to them; never held across an await.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The node's override of the cache's TTL.
    ttl: Option<Duration>,
    objects: HashMap<Key, Entry>,
    /// What each pod (by UID) refers to, as it was registered last.
    pods: HashMap<String, BTreeSet<Key>>,
}

struct Entry {
    object: Object,
    value: Option<Arc<DataObject>>,
    /// A Secret's `type`.
    secret_type: String,
    /// Since when the first answer is waited for.
    asked: Timestamp,
    /// Why the last attempt to get it failed.
    failure: Option<String>,
    /// Ends the watch.
    stop: Option<CancellationToken>,
    /// Whether the server is being asked for its version.
    checking: bool,
    /// When it was last read with a GET, in monotonic time.
    fetched: Option<Duration>,
    /// Held during a GET, so that responses are applied in order.
    fetching: Arc<tokio::sync::Mutex<()>>,
}

impl ObjectManager {
    /// A manager, and the stream of objects that changed.
    pub fn new(client: kube::Client, clock: Arc<dyn Clock>) -> (Self, mpsc::UnboundedReceiver<Key>) {
        Self::with_strategy(client, clock, Strategy::Watch, Immutable::StopWatching)
    }

    pub(crate) fn with_strategy(
        client: kube::Client,
        clock: Arc<dyn Clock>,
        strategy: Strategy,
        immutable: Immutable,
    ) -> (Self, mpsc::UnboundedReceiver<Key>) {
        let (changed, receiver) = mpsc::unbounded_channel();
        let outages = Outages::grouped("watch", clock.clone());
        let inner = Inner { strategy, immutable, client, clock, outages, changed, state: Mutex::default() };
        (Self(Arc::new(inner)), receiver)
    }

    /// Notes what a pod refers to. New references are added before dropped ones are taken away, so that
    /// a shared object never loses its watch in between. No network.
    pub fn register(&self, pod_uid: &str, references: BTreeSet<Key>) {
        let mut state = self.0.state.lock();
        let before = state.pods.insert(pod_uid.to_owned(), references.clone()).unwrap_or_default();
        for key in references.difference(&before) {
            self.apply(&mut state, key, Event::ReferenceAdded);
        }
        for key in before.difference(&references) {
            self.apply(&mut state, key, Event::ReferenceDropped);
        }
    }

    /// Forgets a pod. Idempotent.
    pub fn unregister(&self, pod_uid: &str) {
        let mut state = self.0.state.lock();
        for key in state.pods.remove(pod_uid).unwrap_or_default() {
            self.apply(&mut state, &key, Event::ReferenceDropped);
        }
    }

    /// The UIDs of the pods that refer to an object.
    pub fn pods_of(&self, key: &Key) -> Vec<String> {
        let state = self.0.state.lock();
        let mut pods: Vec<String> =
            state.pods.iter().filter(|(_, keys)| keys.contains(key)).map(|(uid, _)| uid.clone()).collect();
        pods.sort();
        pods
    }

    /// The object as the watch knows it.
    pub fn get(&self, key: &Key) -> Result<Arc<DataObject>, GetError> {
        let state = self.0.state.lock();
        let Some(entry) = state.objects.get(key) else {
            return Err(GetError::NotRegistered { namespace: key.namespace.clone(), name: key.name.clone() });
        };
        match (&entry.value, entry.object.synced) {
            (Some(value), _) => Ok(value.clone()),
            (None, true) => Err(GetError::NotFound(key.kind, key.name.clone())),
            (None, false) => Err(GetError::NotSynced(Waiting {
                key: key.clone(),
                since: entry.asked,
                failure: entry.failure.clone(),
            })),
        }
    }

    /// Asks the server for the versions of all that a pod refers to; whatever its watch has not told is
    /// watched anew (field case N1). Only metadata is asked for, nothing is waited for, and what
    /// still waits for its first answer is left alone.
    pub fn check(&self, pod_uid: &str) {
        let keys = self.0.state.lock().pods.get(pod_uid).cloned().unwrap_or_default();
        for key in keys {
            if let Some(stop) = self.begin_check(&key) {
                tokio::spawn(self.clone().compare(key, stop));
            }
        }
    }

    /// Like [`Self::check`], but once for each object of all pods, and it waits for the responses.
    pub(crate) async fn check_all(&self) {
        let keys: Vec<Key> = self.0.state.lock().objects.keys().cloned().collect();
        let check = |key: Key| async move {
            if let Some(stop) = self.begin_check(&key) {
                self.clone().compare(key, stop).await;
            }
        };
        futures::stream::iter(keys).for_each_concurrent(CONCURRENT_CHECKS, check).await;
    }

    /// Marks an object as being checked, if it needs that. Returns the token that ends its watch.
    fn begin_check(&self, key: &Key) -> Option<CancellationToken> {
        let mut state = self.0.state.lock();
        let entry = state.objects.get_mut(key)?;
        if self.0.strategy != Strategy::Watch || !entry.object.synced || entry.checking {
            return None;
        }
        entry.checking = true;
        Some(entry.stop.clone().unwrap_or_default())
    }

    async fn compare(self, key: Key, stop: CancellationToken) {
        let found = tokio::select! {
            () = stop.cancelled() => None,
            () = self.0.clock.sleep(VERSION_PATIENCE) => None,
            found = self.version(&key) => found.ok(),
        };
        let mut state = self.0.state.lock();
        let Some(entry) = state.objects.get_mut(&key) else { return };
        entry.checking = false;
        let known = entry.value.as_ref().map(|value| (value.uid.clone(), value.resource_version.clone()));
        // A watch that was started since then has begun with a list of its own.
        if found.is_some_and(|found| found != known) && !stop.is_cancelled() {
            self.apply(&mut state, &key, Event::Differs);
        }
    }

    /// UID and resourceVersion of an object, when it exists.
    async fn version(&self, key: &Key) -> Result<Option<(String, String)>, kube::Error> {
        let Key { kind, namespace, name } = key;
        let client = self.0.client.clone();
        let metadata = match kind {
            Kind::Secret => {
                let found = Api::<Secret>::namespaced(client, namespace).get_metadata_opt(name).await?;
                found.map(|object| object.metadata)
            }
            Kind::ConfigMap => {
                let found = Api::<ConfigMap>::namespaced(client, namespace).get_metadata_opt(name).await?;
                found.map(|object| object.metadata)
            }
        };
        Ok(metadata.map(|metadata| {
            (metadata.uid.unwrap_or_default(), metadata.resource_version.unwrap_or_default())
        }))
    }

    /// Ends all watches.
    pub fn close(&self) {
        for (_, entry) in self.0.state.lock().objects.drain() {
            if let Some(stop) = entry.stop {
                stop.cancel();
            }
        }
    }

    fn apply(&self, state: &mut State, key: &Key, event: Event) {
        let entry = state.objects.entry(key.clone()).or_insert_with(|| Entry {
            object: Object::default(),
            value: None,
            secret_type: String::new(),
            asked: self.0.clock.now(),
            failure: None,
            stop: None,
            checking: false,
            fetched: None,
            fetching: Arc::default(),
        });
        let (object, actions) = table::step(entry.object, event);
        entry.object = object;
        for action in actions {
            match action {
                Action::StartWatch if self.0.strategy != Strategy::Watch => {}
                Action::StartWatch => {
                    let stop = CancellationToken::new();
                    entry.stop = Some(stop.clone());
                    tokio::spawn(self.clone().watch(key.clone(), stop));
                }
                Action::StopWatch => {
                    if let Some(stop) = entry.stop.take() {
                        stop.cancel();
                    }
                }
                Action::Notify => {
                    // The receiver is gone only when the agent is.
                    let _ = self.0.changed.send(key.clone());
                }
                Action::Forget => {
                    state.objects.remove(key);
                    return;
                }
            }
        }
    }

    /// One answer of the watch.
    fn observe(&self, key: &Key, stop: &CancellationToken, found: Option<Typed>) {
        let mut state = self.0.state.lock();
        if !stop.is_cancelled() {
            self.store(&mut state, key, found);
        }
    }

    fn store(&self, state: &mut State, key: &Key, found: Option<Typed>) {
        let Some(entry) = state.objects.get_mut(key) else { return };
        let (value, secret_type) = found.unzip();
        entry.secret_type = secret_type.unwrap_or_default();
        let value = value.map(Arc::new);
        let same = match (&entry.value, &value) {
            (Some(old), Some(new)) => old.uid == new.uid && old.resource_version == new.resource_version,
            (None, None) => entry.object.synced,
            _ => false,
        };
        let may_stop_watch = self.0.immutable == Immutable::StopWatching;
        let immutable = may_stop_watch && value.as_ref().is_some_and(|value| value.immutable);
        entry.value = value;
        entry.failure = None;
        self.apply(state, key, Event::Observed { changed: !same, immutable });
    }

    async fn watch(self, key: Key, stop: CancellationToken) {
        let clock = self.0.clock.clone();
        match key.kind {
            Kind::Secret => {
                self.follow::<Secret>(&SECRETS, key, stop, |secret| typed(secret, clock.monotonic())).await;
            }
            Kind::ConfigMap => {
                self.follow::<ConfigMap>(&CONFIG_MAPS, key, stop, |map| {
                    (DataObject::from_config_map(map, clock.monotonic()), String::new())
                })
                .await;
            }
        }
    }

    async fn follow<K: Watchable>(
        &self,
        resource: &Resource,
        key: Key,
        stop: CancellationToken,
        data: impl Fn(K) -> Typed,
    ) {
        let config = Config::default().fields(&format!("metadata.name={}", key.name));
        let source = ListWatch::new(self.0.client.clone(), resource, &key.namespace, config);
        let mut updates = source.without_streaming().updates(&*self.0.clock);
        let subject = format!("{}/{}/{}", resource.plural, key.namespace, key.name);

        let mut initial = None;
        while let Some(Some(update)) = stop.run_until_cancelled(updates.next()).await {
            match update {
                Update::Event(event) => match event {
                    list_watch::Event::Init => initial = None,
                    list_watch::Event::InitApply(object) => initial = Some(data(object)),
                    list_watch::Event::InitDone => self.observe(&key, &stop, initial.take()),
                    list_watch::Event::Apply(object) => self.observe(&key, &stop, Some(data(object))),
                    list_watch::Event::Delete(_) => self.observe(&key, &stop, None),
                },
                Update::Current => self.0.outages.succeeded(&subject),
                Update::Failed(error) => self.failed(&key, &subject, error),
                _ => {}
            }
        }
        self.0.outages.forget(&subject);
    }

    /// The last known value goes on being served. Before the first one, the pods that wait report the failure.
    fn failed(&self, key: &Key, subject: &str, error: ApiError) {
        let mut state = self.0.state.lock();
        let Some(entry) = state.objects.get_mut(key) else { return };
        if entry.object.synced {
            self.0.outages.failed(subject, &error);
        } else {
            tracing::debug!(subject, %error, "a watch is not established yet");
        }
        entry.failure = Some(error.message);
    }

    /// The outages of all watches of the node.
    pub(crate) fn outages(&self) -> &Outages {
        &self.0.outages
    }
}

/// An object and, for a Secret, its `type`.
type Typed = (DataObject, String);

fn typed(mut secret: Secret, seen: Duration) -> Typed {
    let secret_type = secret.type_.take().unwrap_or_default();
    (DataObject::from_secret(secret, seen), secret_type)
}
