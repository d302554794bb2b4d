//! The node agent, which watches the pods of its node and keeps their volumes and status up to date.
//!
//! Each pod has its own task, so that a slow request or image pull delays no other pod. A watch event carries a change
//! of a Secret to its files, and a periodic pass repairs lost events and modified files.
//!
//! The task has two loops. The *delivery loop* writes the pod's volumes and status, one *round* at a time. On a node
//! with a container runtime, the *supervisor* runs the pod's containers. A *written volume* is one whose files the
//! node writes: a Secret, ConfigMap, downward API or projected volume. The pod's *report* is an annotation with one
//! entry, or *consumer*, for each use of a Secret, which says what version that use holds.

mod checkpoint;
mod gauges;
pub(crate) mod handle;
pub(crate) mod lost_mounts;
pub(crate) mod materialised;
mod pod;
mod registration;
mod slow_responses;
mod state;
mod status;
mod tokens;
pub(crate) mod uses;
mod volumes;
mod worker;

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use coffer_runtime::api::{PODS, Resource};
use coffer_runtime::events::{self, Recorder};
use coffer_runtime::list_watch::{Config, Event, ListWatch, Update, Watchable};
use coffer_runtime::metrics::Registry;
use coffer_runtime::outage::Outages;
use coffer_types::random::Random;
use coffer_types::time::Clock;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use handle::PodHandle;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::Runtime;
use crate::files::Files;
use crate::manager::table::Key;
use crate::manager::{Immutable, ObjectManager};
use crate::metrics::Metrics;
use crate::settings::KubeletConfiguration;
use crate::volume::mounter::Mounter;
use crate::volume::tmpfs::{self, Place};

/// How often the node renews its Lease, as the kubelet does.
const HEARTBEAT: Duration = Duration::from_secs(10);
/// How long a pod waits after a failed step before it is tried again.
const RETRY: Duration = Duration::from_secs(10);
/// The default of the kubelet's `syncFrequency`: the least time between two periodic updates of a pod, which repair
/// modified files.
const DEFAULT_SYNC_FREQUENCY: Duration = Duration::from_secs(60);
/// How long a node that has volumes from an earlier run waits between attempts to register.
const REGISTER_RETRY: Duration = Duration::from_secs(5);

/// The node's identity, directories and settings, and its API client, clock and file system, which tests can replace.
pub struct NodeConfig {
    /// The client for the API server.
    pub client: kube::Client,
    /// The name of the Node object.
    pub node_name: String,
    /// The directory that holds the pods' volumes. A tmpfs is mounted for them if the node may mount.
    pub root: PathBuf,
    /// Directories on an existing tmpfs to use if the node may not mount one, such as `/dev/shm`.
    pub memory_candidates: Vec<PathBuf>,
    /// Distinguishes the nodes on one machine, in directory names and in the container runtime's labels.
    pub instance: String,
    /// The configuration file that `--config` names.
    pub file: KubeletConfiguration,
    /// The container runtime. Without one, the node writes volumes but runs no containers.
    pub runtime: Option<Runtime>,
    /// The source of time.
    pub clock: Arc<dyn Clock>,
    /// The source of randomness.
    pub random: Arc<dyn Random>,
    /// Mounts, unmounts and recognizes tmpfs file systems.
    pub mounter: Arc<dyn Mounter>,
    /// The file operations with which volumes are written.
    pub files: Arc<dyn Files>,
    /// The registry for the node's metrics.
    pub metrics: Arc<Registry>,
    /// Receives the location of the volumes once the node has registered.
    pub started: Option<oneshot::Sender<Place>>,
}

/// Why a node could not start, or has stopped by itself.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// No tmpfs is available for the volumes.
    #[error(transparent)]
    NoMemory(#[from] tmpfs::NoMemory),
    /// The node could not register with the API server.
    #[error("cannot register node {node}")]
    Register {
        /// The name of the node.
        node: String,
        /// The error of the failed request.
        #[source]
        error: Box<kube::Error>,
    },
    /// The watch of the node's pods has ended permanently.
    #[error("the watch of pods ended")]
    WatchEnded,
}

/// Runs the node until `stop`. Containers and their volumes outlive it.
pub fn run(
    config: NodeConfig,
    stop: CancellationToken,
) -> futures::future::BoxFuture<'static, Result<(), NodeError>> {
    serve(config, stop.child_token()).boxed()
}

/// Registers the node and runs its tasks until `stop`, or until one of them ends. It then waits for the pods' tasks.
async fn serve(mut config: NodeConfig, stop: CancellationToken) -> Result<(), NodeError> {
    let _stop_on_drop = stop.clone().drop_guard();
    // Choose the directory for the volumes, which must be in memory.
    let place = match config.runtime {
        // Each pod gets its own tmpfs.
        Some(_) => Place::Mounted(config.root.clone()),
        None => tmpfs::choose(&*config.mounter, &config.root, &config.memory_candidates, &config.instance)?,
    };

    // Build the agent, the state that all of the node's tasks share.
    let started = config.started.take();
    let strategy = config.file.config_map_and_secret_change_detection_strategy;
    // The manager caches the pods' Secrets and ConfigMaps, and sends the key of each change to `changed`.
    let (manager, changed) =
        ObjectManager::new(config.client.clone(), config.clock.clone(), strategy, Immutable::StopWatching);
    manager.outages().export(&config.metrics);
    let metrics = Metrics::new(&config.metrics);
    let api = coffer_runtime::api::Api::new(config.client.clone());
    let (events, writer) = events::channel(registration::MANAGER, api, config.clock.clone());
    tokio::spawn(writer.run(stop.clone()));
    // This tracks the failures to write the Node and its Lease.
    let reports = Outages::grouped("heartbeat", config.clock.clone()).exported(&config.metrics);
    let agent = Arc::new(Agent {
        manager,
        place,
        metrics,
        config,
        events,
        reports,
        pods: Mutex::default(),
        workers: TaskTracker::new(),
        stop,
    });

    // Register the Node, and tell a waiting caller where the volumes are.
    tokio::select! {
        () = agent.stop.cancelled() => return Ok(()),
        registered = agent.register() => registered?,
    }
    if let Some(started) = started {
        // The caller may have dropped the receiver, which is not an error.
        let _ = started.send(agent.place.clone());
    }

    // Run the node. `dispatch` passes changes to the pods' tasks, and returns only if the watch of pods ends. The
    // background tasks never end by themselves. `count` updates the gauges.
    let background = async {
        tokio::join!(
            agent.heartbeats(),
            agent.check_watches(),
            agent.count(),
            crate::containers::serve(&agent)
        )
    };
    let ended = tokio::select! {
        () = agent.stop.cancelled() => Ok(()),
        () = agent.dispatch(changed) => Err(NodeError::WatchEnded),
        _ = background => Err(NodeError::WatchEnded),
    };

    // Stop the pods' tasks, and wait for them.
    agent.stop.cancel();
    agent.workers.close();
    agent.workers.wait().await;
    agent.manager.close();
    ended
}

/// The state that all tasks of a node share.
pub(crate) struct Agent {
    pub(crate) config: NodeConfig,
    pub(crate) manager: ObjectManager,
    /// The pods that have a task, by UID.
    pub(crate) pods: Mutex<HashMap<String, Arc<PodHandle>>>,
    pub(crate) stop: CancellationToken,
    place: Place,
    metrics: Metrics,
    events: Recorder,
    /// Tracks the failures to write the Node and its Lease.
    reports: Outages,
    workers: TaskTracker,
}

impl Agent {
    /// Registers the node.
    ///
    /// If volumes from an earlier run exist, it retries for as long as the server does not respond, because pods may
    /// still be using them. It also retries while the server cannot write, as on a full disk. Any other failure
    /// is final.
    async fn register(&self) -> Result<(), NodeError> {
        let Self { config, .. } = self;
        loop {
            let Err(error) = registration::register(self).await else { return Ok(()) };
            if let NodeError::Register { error: cause, .. } = &error
                && matches!(&**cause, kube::Error::Api(status) if status.code == 500)
            {
                tracing::warn!(node = config.node_name, %error, "the API server has failed; retrying");
                config.clock.sleep(HEARTBEAT).await;
                continue;
            }
            if self.directories_of_pods().is_empty() {
                // No volume has been written, so the tmpfs is released instead of being left behind.
                let NodeConfig { mounter, clock, root, memory_candidates, instance, .. } = config;
                if self.config.runtime.is_none() {
                    let _ = tmpfs::clear(&**mounter, &**clock, root, memory_candidates, instance).await;
                }
                return Err(error);
            }

            if matches!(&error, NodeError::Register { error, .. } if is_rejection(error)) {
                return Err(error);
            }
            tracing::warn!(
                node = config.node_name,
                "the API server is not responding: volumes are kept as they are"
            );
            config.clock.sleep(REGISTER_RETRY).await;
        }
    }

    async fn heartbeats(&self) {
        loop {
            self.config.clock.sleep(HEARTBEAT).await;
            registration::heartbeat(self).await;
            registration::correct_status(self).await;
        }
    }

    /// Periodically compares the cached Secrets and ConfigMaps with the server's versions to detect lost watch events.
    /// It sends one request for an object, however many pods use it.
    async fn check_watches(&self) {
        let clock = &self.config.clock;
        let mut due = self.next_pass();
        loop {
            clock.sleep(due.saturating_sub(clock.monotonic())).await;
            due = self.next_pass();
            self.manager.check_all().await;
        }
    }

    /// Lists and watches `resource` in all namespaces. Failures are retried, and reported as outages.
    pub(crate) fn watch<K: Watchable>(&self, resource: &Resource, config: Config) -> BoxStream<'_, Event<K>> {
        let source = ListWatch::new(self.config.client.clone(), resource, "", config).without_streaming();
        let updates = source.reported(self.manager.outages(), resource.plural).updates(&*self.config.clock);
        let event = |update| if let Update::Event(event) = update { Some(event) } else { None };
        updates.map(event).filter_map(std::future::ready).boxed()
    }

    /// Passes changes of pods, and of the objects that they use, to the pods' tasks. It returns only if the watch of
    /// pods ends.
    async fn dispatch(self: &Arc<Self>, mut changed: mpsc::UnboundedReceiver<Key>) {
        let own_pods = Config::default().fields(&registration::own_pods_selector(&self.config));
        let mut pods = self.watch(&PODS, own_pods);
        let mut listed: BTreeMap<String, Pod> = BTreeMap::new();
        loop {
            tokio::select! {
                Some(key) = changed.recv() => {
                    for handle in self.manager.pods_of(&key).iter().filter_map(|uid| self.handle(uid)) {
                        handle.deliver.notify_one();
                    }
                }
                event = pods.next() => match event {
                    None => return,
                    Some(Event::Init) => listed.clear(),
                    Some(Event::InitApply(pod)) => {
                        listed.insert(uid(&pod), pod);
                    }
                    Some(Event::InitDone) => self.replace_pods(std::mem::take(&mut listed)),
                    Some(Event::Apply(pod)) => self.observe(pod, false),
                    Some(Event::Delete(pod)) => self.observe(pod, true),
                },
            }
        }
    }

    pub(crate) fn handle(&self, uid: &str) -> Option<Arc<PodHandle>> {
        self.pods.lock().get(uid).cloned()
    }

    /// Applies a complete list of the node's pods. Only such a list proves that a pod is gone, so this is where the
    /// volumes of unknown pods are marked for removal.
    fn replace_pods(self: &Arc<Self>, pods: BTreeMap<String, Pod>) {
        let mut known = self.directories_of_pods();
        known.extend(self.pods.lock().keys().cloned());
        for uid in known.into_iter().filter(|uid| !pods.contains_key(uid)) {
            let mut gone = self.handle(&uid).map(|handle| Pod::clone(&handle.pod())).unwrap_or_default();
            gone.metadata.uid = Some(uid);
            self.observe(gone, true);
        }

        for pod in pods.into_values() {
            self.observe(pod, false);
        }
    }

    /// Passes a pod's new state, or its removal, to its task, and starts the task if there is none.
    fn observe(self: &Arc<Self>, mut pod: Pod, removed: bool) {
        let uid = uid(&pod);
        // The UID becomes a directory name, so it must be a valid path segment.
        if uid.is_empty() || !coffer_types::names::is_path_segment(&uid).is_empty() {
            return;
        }

        pod.metadata.managed_fields = None;
        if let Some(handle) = self.handle(&uid) {
            return handle.update(pod, removed);
        }
        let handle = Arc::new(PodHandle::new(uid.clone(), &pod));
        handle.update(pod, removed);
        self.pods.lock().insert(uid, handle.clone());
        self.workers.spawn(self.clone().work(handle));
    }

    /// Returns the monotonic time of the next periodic check for lost events or modified files: one period from now,
    /// plus up to half a period of jitter, which spreads out pods that started together.
    fn next_pass(&self) -> Duration {
        let mut jitter = [0_u8; 1];
        // If no randomness is available, the jitter is zero.
        let _ = self.config.random.fill(&mut jitter);
        let period = self.config.file.sync_frequency.unwrap_or(DEFAULT_SYNC_FREQUENCY);
        self.config.clock.monotonic() + period + period * u32::from(jitter[0]) / (2 * u32::from(u8::MAX))
    }
}

/// Whether the server has rejected the request with a client error, so that a retry would not help.
fn is_rejection(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if (400..500).contains(&status.code) && status.code != 429)
}

fn uid(pod: &Pod) -> String {
    pod.metadata.uid.clone().unwrap_or_default()
}
