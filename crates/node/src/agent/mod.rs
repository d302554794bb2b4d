//! The node: watches its pods and keeps for each what it was promised.
//!
//! One task per pod, so that a slow request or image pull delays no other pod. A change of a Secret reaches
//! its files by the watch event; a periodic pass repairs lost events and modified files.

mod checkpoint;
mod gauges;
pub(crate) mod handle;
pub(crate) mod lost_mounts;
pub(crate) mod materialised;
mod patience;
mod pod;
mod registration;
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

use crate::files::Files;
use crate::manager::table::Key;
use crate::manager::{Immutable, ObjectManager};
use crate::metrics::Metrics;
use crate::settings::Settings;
use crate::volume::mounter::Mounter;
use crate::volume::tmpfs::{self, Place};

/// How often the node says that it is alive, as the kubelet.
const HEARTBEAT: Duration = Duration::from_secs(10);
/// How long after a failed step the pod is tried again.
const RETRY: Duration = Duration::from_secs(10);
/// How often every pod is gone over, at most half as long again, as the kubelet's `syncFrequency`.
const PASS: Duration = Duration::from_secs(60);
/// How long after a failure a node that has volumes to keep tries to register again.
const REGISTER_AGAIN: Duration = Duration::from_secs(5);

/// What a node needs. Everything outside comes in here.
pub struct NodeConfig {
    /// Client to the API server.
    pub client: kube::Client,
    /// Name of the node.
    pub node_name: String,
    /// Below it are the volumes; a tmpfs is mounted on it where that is allowed.
    pub root: PathBuf,
    /// Directories on a tmpfs to use when it is not: the user's runtime directory, /dev/shm.
    pub memory_candidates: Vec<PathBuf>,
    /// Tells instances on one machine apart, in directory names.
    pub instance: String,
    /// Time.
    pub clock: Arc<dyn Clock>,
    /// Randomness.
    pub random: Arc<dyn Random>,
    /// Mounting.
    pub mounter: Arc<dyn Mounter>,
    /// The file system.
    pub files: Arc<dyn Files>,
    /// Where it counts.
    pub metrics: Arc<Registry>,
    /// Told once the node is registered and knows where its volumes are.
    pub started: Option<oneshot::Sender<Place>>,
}

/// Why a node ended.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// Secret bytes have nowhere to go.
    #[error(transparent)]
    NoMemory(#[from] tmpfs::NoMemory),
    /// The API server refused the node.
    #[error("cannot register node {node}")]
    Register {
        /// Name of the node.
        node: String,
        /// Why.
        #[source]
        error: Box<kube::Error>,
    },
    /// The watch of pods ended for good.
    #[error("the watch of pods ended")]
    WatchEnded,
}

/// Runs a node without a container runtime until `stop`.
#[deprecated(note = "use `run_with`")]
pub async fn run(config: NodeConfig, stop: CancellationToken) -> Result<(), NodeError> {
    run_with(config, Settings::default(), stop).await
}

/// Runs the node until `stop`. Containers and their volumes outlive it.
pub fn run_with(
    config: NodeConfig,
    settings: Settings,
    stop: CancellationToken,
) -> futures::future::BoxFuture<'static, Result<(), NodeError>> {
    serve(config, settings, stop.child_token()).boxed()
}

async fn serve(mut config: NodeConfig, settings: Settings, stop: CancellationToken) -> Result<(), NodeError> {
    let _stop_on_drop = stop.clone().drop_guard();
    let place = match settings.runtime {
        // Each pod gets its own tmpfs.
        Some(_) => Place::Mounted(config.root.clone()),
        None => tmpfs::choose(&*config.mounter, &config.root, &config.memory_candidates, &config.instance)?,
    };
    let started = config.started.take();
    let strategy = settings.file.config_map_and_secret_change_detection_strategy;
    let (manager, changed) = ObjectManager::with_strategy(
        config.client.clone(),
        config.clock.clone(),
        strategy,
        Immutable::StopWatching,
    );
    manager.outages().export(&config.metrics);
    let metrics = Metrics::new(&config.metrics);
    let api = coffer_runtime::api::Api::new(config.client.clone());
    let (events, writer) = events::channel(registration::MANAGER, api, config.clock.clone());
    tokio::spawn(writer.run(stop.clone()));
    let reports = Outages::grouped("heartbeat", config.clock.clone()).exported(&config.metrics);
    let (pods, workers) = Default::default();
    let agent =
        Arc::new(Agent { manager, place, metrics, config, settings, events, reports, pods, workers, stop });
    tokio::select! {
        () = agent.stop.cancelled() => return Ok(()),
        registered = agent.register() => registered?,
    }
    if let Some(started) = started {
        // Nobody listens any more: nobody wants to know.
        let _ = started.send(agent.place.clone());
    }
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
    agent.stop.cancel();
    agent.workers.close();
    agent.workers.wait().await;
    agent.manager.close();
    ended
}

/// The state that all tasks of a node share.
pub(crate) struct Agent {
    pub(crate) config: NodeConfig,
    pub(crate) settings: Settings,
    pub(crate) manager: ObjectManager,
    /// By UID.
    pub(crate) pods: Mutex<HashMap<String, Arc<PodHandle>>>,
    pub(crate) stop: CancellationToken,
    place: Place,
    metrics: Metrics,
    events: Recorder,
    /// The failures to write the Node and its Lease.
    reports: Outages,
    workers: TaskTracker,
}

impl Agent {
    /// Registers the node. While volumes of an earlier life are there the server is tried again for as long
    /// as it does not answer: pods may still use them, and nothing is known of those (field case N25).
    async fn register(&self) -> Result<(), NodeError> {
        let Self { config, .. } = self;
        loop {
            let Err(failed) = registration::register(self).await else { return Ok(()) };
            if self.directories_of_pods().is_empty() {
                // Nothing was written yet; a mount would only be in the way.
                let NodeConfig { mounter, clock, root, memory_candidates, instance, .. } = config;
                if self.settings.runtime.is_none() {
                    let _ = tmpfs::clear(&**mounter, &**clock, root, memory_candidates, instance).await;
                }
                return Err(failed);
            }
            if matches!(&failed, NodeError::Register { error, .. } if is_refusal(error)) {
                return Err(failed);
            }
            tracing::warn!(
                node = config.node_name,
                "the API server is not responding: volumes are kept as they are"
            );
            config.clock.sleep(REGISTER_AGAIN).await;
        }
    }

    async fn heartbeats(&self) {
        loop {
            self.config.clock.sleep(HEARTBEAT).await;
            registration::heartbeat(self).await;
            registration::still_ready(self).await;
        }
    }

    /// Looks for lost watch events once per period, with one request for an object however many pods use it.
    async fn check_watches(&self) {
        let clock = &self.config.clock;
        let mut due = self.next_pass();
        loop {
            clock.sleep(due.saturating_sub(clock.monotonic())).await;
            due = self.next_pass();
            self.manager.check_all().await;
        }
    }

    /// The list and watch of `resource` in all namespaces.
    pub(crate) fn watch<K: Watchable>(&self, resource: &Resource, config: Config) -> BoxStream<'_, Event<K>> {
        let source = ListWatch::new(self.config.client.clone(), resource, "", config).without_streaming();
        let updates = source.reported(self.manager.outages(), resource.plural).updates(&*self.config.clock);
        let event = |update| if let Update::Event(event) = update { Some(event) } else { None };
        updates.map(event).filter_map(std::future::ready).boxed()
    }

    /// Passes changes of pods and of their objects to the pods' tasks.
    async fn dispatch(self: &Arc<Self>, mut changed: mpsc::UnboundedReceiver<Key>) {
        let only_mine = Config::default().fields(&registration::mine(&self.config));
        let mut pods = self.watch(&PODS, only_mine);
        let mut seen: BTreeMap<String, Pod> = BTreeMap::new();
        loop {
            tokio::select! {
                Some(key) = changed.recv() => {
                    for handle in self.manager.pods_of(&key).iter().filter_map(|uid| self.handle(uid)) {
                        handle.deliver.notify_one();
                    }
                }
                event = pods.next() => match event {
                    None => return,
                    Some(Event::Init) => seen.clear(),
                    Some(Event::InitApply(pod)) => {
                        seen.insert(uid(&pod), pod);
                    }
                    Some(Event::InitDone) => self.all_pods(std::mem::take(&mut seen)),
                    Some(Event::Apply(pod)) => self.observe(pod, false),
                    Some(Event::Delete(pod)) => self.observe(pod, true),
                },
            }
        }
    }

    pub(crate) fn handle(&self, uid: &str) -> Option<Arc<PodHandle>> {
        self.pods.lock().get(uid).cloned()
    }

    /// The complete set of pods: only now may volumes of unknown pods be removed (field case N25).
    fn all_pods(self: &Arc<Self>, pods: BTreeMap<String, Pod>) {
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

    fn observe(self: &Arc<Self>, mut pod: Pod, removed: bool) {
        let uid = uid(&pod);
        // It names a directory.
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

    /// When a pod is gone over next: pods that came together are spread.
    fn next_pass(&self) -> Duration {
        let mut part = [0_u8; 1];
        // Without randomness all are gone over at the earliest time.
        let _ = self.config.random.fill(&mut part);
        let period = self.settings.file.sync_frequency.unwrap_or(PASS);
        self.config.clock.monotonic() + period + period * u32::from(part[0]) / (2 * u32::from(u8::MAX))
    }
}

/// Whether the server has understood and said no: asking again makes no difference.
fn is_refusal(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if (400..500).contains(&status.code) && status.code != 429)
}

fn uid(pod: &Pod) -> String {
    pod.metadata.uid.clone().unwrap_or_default()
}
