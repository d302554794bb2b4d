//! Caches the Secrets and ConfigMaps that pods refer to. By default it has one watch per object; see [`Strategy`].
//!
//! The state machine in [`table`] decides when a watch starts and stops, and this file carries that out. A value is
//! served for as long as a pod refers to it, even while its watch is broken.
//!
//! Under `Watch`, the kubelet sends only the watch, and none for an immutable object. The node also sends one GET
//! of each object's metadata per `syncFrequency`, however many pods use it, to notice a missed event. For an immutable
//! object, which can only be deleted and created again, it sends a tenth as many.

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

/// How long a GET of an object, or of its version, may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// How many objects' versions are requested at once in the periodic check for lost watch events.
const CONCURRENT_CHECKS: usize = 8;
/// An object whose watch has ended because it is immutable is checked in one of this many periods. Users make objects
/// immutable to spare the API server, and a new pod reads the current value anyway.
const IMMUTABLE_PERIODS: u32 = 10;

/// Why the manager cannot provide an object. The messages begin like the kubelet's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum GetError {
    /// No registered pod refers to the object.
    #[error("object \"{namespace}\"/\"{name}\" not registered")]
    Unregistered {
        /// The object's namespace.
        namespace: String,
        /// The object's name.
        name: String,
    },
    /// The server's first response about the object has not arrived yet.
    #[error("failed to sync {} cache: timed out waiting for the condition: {}", .0.key.kind.name(), .0)]
    NotSynced(Waiting),
    /// The server has reported that the object does not exist.
    #[error("{} \"{}\" not found", .0.name(), .1)]
    NotFound(Kind, String),
}

/// A request for an object that has had no successful response yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Waiting {
    /// The requested object.
    pub key: Key,
    /// When the wait began.
    pub since: Timestamp,
    /// The error of the last attempt, if one has failed.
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

/// The cache of the Secrets and ConfigMaps that the node's pods refer to. Clones share it.
#[derive(Clone)]
pub(crate) struct ObjectManager(Arc<Inner>);

/// What happens to the watch of an immutable object.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Immutable {
    /// The watch ends, as in the kubelet, which spares the API server a watch from each node.
    StopWatching,
    /// The watch continues, so that an object that is deleted and created again arrives at once.
    KeepWatching,
}

struct Inner {
    strategy: Strategy,
    immutable: Immutable,
    client: kube::Client,
    clock: Arc<dyn Clock>,
    outages: Outages,
    /// Receives the key of each object that has changed.
    changed: mpsc::UnboundedSender<Key>,
    /// The objects and the pods that refer to them. The lock is never held across an await.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The TTL of cached objects from the Node's annotation, if it has one.
    ttl: Option<Duration>,
    objects: HashMap<Key, Entry>,
    /// The objects that each pod refers to, by the pod's UID.
    pods: HashMap<String, BTreeSet<Key>>,
}

/// The cached value of one object, and the state of the requests for it.
struct Entry {
    /// How many pods refer to the object, and the state of its watch.
    object: Object,
    /// The last known value. It is `None` if the object does not exist, or if the server has not responded yet.
    value: Option<Arc<DataObject>>,
    /// The `type` of a Secret, or "" for a ConfigMap.
    secret_type: String,
    /// When the object was first registered or last fetched, which is reported as the start of a wait.
    since: Timestamp,
    /// The error of the last attempt to get the object, until one succeeds.
    failure: Option<String>,
    /// The token that ends the object's watch, while it has one.
    stop: Option<CancellationToken>,
    /// Whether a request for the object's version is in flight.
    checking: bool,
    /// The number of periodic checks that have left the object out since the last one, because it is immutable.
    skipped_checks: u32,
    /// When the object was last read with a GET, in monotonic time.
    fetched: Option<Duration>,
    /// Held during a GET, so that responses are applied in order.
    fetching: Arc<tokio::sync::Mutex<()>>,
}

impl ObjectManager {
    /// Creates a manager, and a channel that receives the key of each object that changes.
    pub(crate) fn new(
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

    /// Sets the objects that a pod refers to, and starts or stops their watches. It does not wait for the server.
    pub(crate) fn register(&self, pod_uid: &str, references: BTreeSet<Key>) {
        let mut state = self.0.state.lock();
        let before = state.pods.insert(pod_uid.to_owned(), references.clone()).unwrap_or_default();
        for key in references.difference(&before) {
            self.apply(&mut state, key, Event::ReferenceAdded);
        }
        for key in before.difference(&references) {
            self.apply(&mut state, key, Event::ReferenceDropped);
        }
    }

    /// Drops all references of a pod. It does nothing for an unknown pod.
    pub(crate) fn unregister(&self, pod_uid: &str) {
        let mut state = self.0.state.lock();
        for key in state.pods.remove(pod_uid).unwrap_or_default() {
            self.apply(&mut state, &key, Event::ReferenceDropped);
        }
    }

    /// The UIDs of the pods that refer to an object.
    pub(crate) fn pods_of(&self, key: &Key) -> Vec<String> {
        let state = self.0.state.lock();
        let mut pods: Vec<String> =
            state.pods.iter().filter(|(_, keys)| keys.contains(key)).map(|(uid, _)| uid.clone()).collect();
        pods.sort();
        pods
    }

    /// Returns the cached object, without a request to the server.
    pub(crate) fn get(&self, key: &Key) -> Result<Arc<DataObject>, GetError> {
        let state = self.0.state.lock();
        let Some(entry) = state.objects.get(key) else {
            return Err(GetError::Unregistered { namespace: key.namespace.clone(), name: key.name.clone() });
        };
        match (&entry.value, entry.object.synced) {
            (Some(value), _) => Ok(value.clone()),
            (None, true) => Err(GetError::NotFound(key.kind, key.name.clone())),
            (None, false) => Err(GetError::NotSynced(Waiting {
                key: key.clone(),
                since: entry.since,
                failure: entry.failure.clone(),
            })),
        }
    }

    /// Looks for lost watch events: compares the version of each cached object with the server's, and restarts the
    /// watch of one that differs. It waits for the responses.
    pub(crate) async fn check_all(&self) {
        let keys: Vec<Key> = self.0.state.lock().objects.keys().cloned().collect();
        let check = |key: Key| async move {
            if let Some(stop) = self.begin_check(&key) {
                self.clone().compare(key, stop).await;
            }
        };
        futures::stream::iter(keys).for_each_concurrent(CONCURRENT_CHECKS, check).await;
    }

    /// Marks an object as being compared with the server's version, and returns the token that ends its watch. Returns
    /// `None` unless objects are watched, this one has had its first response and is due, and no comparison is under way.
    fn begin_check(&self, key: &Key) -> Option<CancellationToken> {
        let mut state = self.0.state.lock();
        let entry = state.objects.get_mut(key)?;
        if self.0.strategy != Strategy::Watch || !entry.object.synced || entry.checking {
            return None;
        }
        if entry.object.frozen && entry.skipped_checks + 1 < IMMUTABLE_PERIODS {
            entry.skipped_checks += 1;
            return None;
        }
        entry.checking = true;
        Some(entry.stop.clone().unwrap_or_default())
    }

    /// Requests an object's version from the server, and restarts its watch if the cached version differs.
    async fn compare(self, key: Key, stop: CancellationToken) {
        let found = tokio::select! {
            () = stop.cancelled() => None,
            () = self.0.clock.sleep(REQUEST_TIMEOUT) => None,
            found = self.version(&key) => found.ok(),
        };

        let mut state = self.0.state.lock();
        let Some(entry) = state.objects.get_mut(&key) else { return };
        entry.checking = false;
        // A check that has failed is repeated in the next period.
        if found.is_some() {
            entry.skipped_checks = 0;
        }
        let known = entry.value.as_ref().map(|value| (value.uid.clone(), value.resource_version.clone()));
        // If `stop` was cancelled, any newer watch has begun with its own list, and needs no restart.
        if found.is_some_and(|found| found != known) && !stop.is_cancelled() {
            self.apply(&mut state, &key, Event::Differs);
        }
    }

    /// Requests the UID and resourceVersion of an object. Returns `None` if it does not exist.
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
    pub(crate) fn close(&self) {
        for (_, entry) in self.0.state.lock().objects.drain() {
            if let Some(stop) = entry.stop {
                stop.cancel();
            }
        }
    }

    /// Feeds `event` to the object's state machine, and carries out the resulting actions.
    fn apply(&self, state: &mut State, key: &Key, event: Event) {
        let entry = state.objects.entry(key.clone()).or_insert_with(|| Entry {
            object: Object::default(),
            value: None,
            secret_type: String::new(),
            since: self.0.clock.now(),
            failure: None,
            stop: None,
            checking: false,
            skipped_checks: 0,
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
                    // The receiver is dropped only when its owner shuts down.
                    let _ = self.0.changed.send(key.clone());
                }
                Action::Forget => {
                    state.objects.remove(key);
                    return;
                }
            }
        }
    }

    /// Stores what a watch has reported about an object, unless `stop` has ended that watch in the meantime.
    fn observe(&self, key: &Key, stop: &CancellationToken, found: Option<Typed>) {
        let mut state = self.0.state.lock();
        if !stop.is_cancelled() {
            self.store(&mut state, key, found);
        }
    }

    /// Caches an object's new value, or its absence, and reports it to the state machine.
    fn store(&self, state: &mut State, key: &Key, found: Option<Typed>) {
        let Some(entry) = state.objects.get_mut(key) else { return };
        let (value, secret_type) = found.unzip();
        entry.secret_type = secret_type.unwrap_or_default();
        let value = value.map(Arc::new);

        let is_unchanged = match (&entry.value, &value) {
            (Some(old), Some(new)) => old.uid == new.uid && old.resource_version == new.resource_version,
            (None, None) => entry.object.synced,
            _ => false,
        };
        let may_stop_watch = self.0.immutable == Immutable::StopWatching;
        let immutable = may_stop_watch && value.as_ref().is_some_and(|value| value.immutable);

        entry.value = value;
        entry.failure = None;
        self.apply(state, key, Event::Observed { changed: !is_unchanged, immutable });
    }

    async fn watch(self, key: Key, stop: CancellationToken) {
        let clock = self.0.clock.clone();
        match key.kind {
            Kind::Secret => {
                self.watch_as::<Secret>(&SECRETS, key, stop, |secret| typed(secret, clock.monotonic())).await;
            }
            Kind::ConfigMap => {
                self.watch_as::<ConfigMap>(&CONFIG_MAPS, key, stop, |map| {
                    (DataObject::from_config_map(map, clock.monotonic()), String::new())
                })
                .await;
            }
        }
    }

    /// Lists and watches the one object `key` of the type `K` until `stop`, and stores each state that `convert` has
    /// turned into a value.
    async fn watch_as<K: Watchable>(
        &self,
        resource: &Resource,
        key: Key,
        stop: CancellationToken,
        convert: impl Fn(K) -> Typed,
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
                    list_watch::Event::InitApply(object) => initial = Some(convert(object)),
                    list_watch::Event::InitDone => self.observe(&key, &stop, initial.take()),
                    list_watch::Event::Apply(object) => self.observe(&key, &stop, Some(convert(object))),
                    list_watch::Event::Delete(_) => self.observe(&key, &stop, None),
                },
                Update::Current => self.0.outages.succeeded(&subject),
                Update::Failed(error) => self.failed(&key, &subject, error),
                _ => {}
            }
        }
        self.0.outages.forget(&subject);
    }

    /// Records a failure of an object's watch. The last known value is still served. If there has been none, the
    /// waiting pods report the failure.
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

    /// Returns the tracker to which all watches of the node report their failures and recoveries.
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
