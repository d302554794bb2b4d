//! The test fixture: an API server, a simulated clock and a temporary directory, on which tests start and stop nodes.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use coffer_model::annotations::report::{ANNOTATION, CONDITION, Consumer, Report};
use coffer_node::files::RealFiles;
use coffer_node::settings::KubeletConfiguration;
use coffer_node::volume::holders::Holder;
use coffer_node::volume::mounter::Mounter;
use coffer_node::volume::tmpfs::Place;
use coffer_node::{NodeConfig, NodeError, run};
use coffer_runtime::metrics::Registry;
use coffer_sim::api::{Fault, Request, Server};
use coffer_sim::clock::SimClock;
use coffer_sim::random::SeededRandom;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio_util::sync::{CancellationToken, DropGuard};

pub(crate) const NODE: &str = "n1";
/// A request never gets a response.
pub(crate) const HANG: Fault = Fault::Hang { applied: false };

/// A mounter that treats every directory as a tmpfs, and also as a mount point if `mount_point` is set.
struct AllMemory {
    mount_point: bool,
    /// Every task of the node keeps the mounter, so this is dropped when the last one has ended.
    _in_use: DropGuard,
}

impl Mounter for AllMemory {
    fn mount_tmpfs(&self, _: &Path, _: u64) -> std::io::Result<()> {
        unreachable!("the root is in memory already")
    }

    fn unmount(&self, _: &Path) -> std::io::Result<()> {
        Ok(())
    }

    fn detach(&self, _: &Path) -> std::io::Result<()> {
        Ok(())
    }

    fn holders(&self, _: &Path) -> Vec<Holder> {
        Vec::new()
    }

    fn in_memory(&self, _: &Path) -> std::io::Result<bool> {
        Ok(true)
    }

    fn is_mount_point(&self, _: &Path) -> std::io::Result<bool> {
        Ok(self.mount_point)
    }
}

/// The machine and its API server.
pub(crate) struct World {
    pub(crate) api: Arc<Server>,
    pub(crate) clock: SimClock,
    pub(crate) metrics: Arc<Registry>,
    /// Whether the node's root is a mount point, rather than a directory inside a tmpfs.
    pub(crate) mount_point: bool,
    root: tempfile::TempDir,
    /// The UID of the pod of each issued token.
    token_holders: Arc<Mutex<Vec<Value>>>,
}

/// A running node.
pub(crate) struct Node {
    stop: CancellationToken,
    gone: CancellationToken,
    task: tokio::task::JoinHandle<Result<(), NodeError>>,
    started: Option<tokio::sync::oneshot::Receiver<Place>>,
}

impl Node {
    /// Stops the node gracefully. Its volumes stay.
    pub(crate) async fn end(self) {
        self.stop.cancel();
        self.task.await.expect("no panic").expect("a clean end");
    }

    /// Aborts the node without a shutdown. Its pods' tasks still finish the step that they are in, so this waits for
    /// them: a killed process writes nothing beside its successor.
    pub(crate) async fn kill(self) {
        self.task.abort();
        let _ = self.task.await;
        self.gone.cancelled().await;
    }

    /// Waits for the node to end by itself, and returns its result.
    pub(crate) async fn ended(self) -> Result<(), NodeError> {
        self.task.await.expect("no panic")
    }

    /// Waits until the node is registered, and returns the location of its volumes.
    pub(crate) async fn place(&mut self) -> Place {
        self.started.take().expect("asked once").await.expect("started")
    }
}

impl World {
    pub(crate) fn new() -> Self {
        let clock = SimClock::new("2026-01-02T03:04:05Z".parse().expect("a time"));
        Self {
            api: Server::new(clock.clone()),
            clock,
            metrics: Arc::new(Registry::default()),
            mount_point: false,
            root: tempfile::tempdir().expect("a directory"),
            token_holders: Arc::default(),
        }
    }

    pub(crate) fn start(&self) -> Node {
        self.start_with("")
    }

    /// Starts a node whose KubeletConfiguration has these additional lines.
    pub(crate) fn start_with(&self, lines: &str) -> Node {
        let file = format!("apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\n{lines}");

        let stop = CancellationToken::new();
        let gone = CancellationToken::new();
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let config = NodeConfig {
            client: self.client(),
            node_name: NODE.to_owned(),
            root: self.root(),
            memory_candidates: Vec::new(),
            instance: NODE.to_owned(),
            file: KubeletConfiguration::parse(file.as_bytes(), &self.root()).expect("valid"),
            runtime: None,
            clock: Arc::new(self.clock.clone()),
            random: Arc::new(SeededRandom::new(7)),
            mounter: Arc::new(AllMemory {
                mount_point: self.mount_point,
                _in_use: gone.clone().drop_guard(),
            }),
            files: Arc::new(RealFiles),
            metrics: self.metrics.clone(),
            started: Some(sender),
        };

        let task = tokio::spawn(run(config, stop.clone()));
        Node { stop, gone, task, started: Some(receiver) }
    }

    /// A client that gets tokens for any ServiceAccount. A pod's first one expires an hour after the tests' start time,
    /// and later ones a day after that.
    fn client(&self) -> kube::Client {
        let holders = self.token_holders.clone();
        let script = move |request: &Request, body: &mut Value| {
            if request.location.plural == "events" {
                // The node derives the names of events from the clock, which stands still in tests.
                body["metadata"]["name"].take();
            }
            if request.subresource != "token" {
                return Fault::None;
            }
            let mut holders = holders.lock();
            let pod = body["spec"]["boundObjectRef"]["uid"].clone();
            let expiry = if holders.contains(&pod) { "2026-01-03T04:04:05Z" } else { "2026-01-02T04:04:05Z" };
            holders.push(pod);
            let token = format!("token-{}-of-{}", holders.len(), request.location.name);
            body["status"] = json!({"token": token, "expirationTimestamp": expiry});
            Fault::Respond(body.take())
        };
        self.api.scripted_client("node", Arc::new(script))
    }

    pub(crate) fn issued_tokens(&self) -> usize {
        self.token_holders.lock().len()
    }

    /// Marks a pod as terminating, as `kubectl delete` does.
    pub(crate) fn delete_pod(&self, name: &str) {
        let mut pod = self.api.get("pods", "ns", name).expect("a pod");
        pod["metadata"]["deletionTimestamp"] = json!("2026-01-02T03:04:05Z");
        pod["metadata"]["deletionGracePeriodSeconds"] = json!(30);
        self.api.put_verbatim("pods", pod);
    }

    /// Creates or replaces a Secret in the namespace `ns`.
    pub(crate) fn secret(&self, name: &str, pairs: &[(&str, &str)]) {
        self.api.put_verbatim("secrets", secret(name, pairs));
    }

    /// Like [`Self::secret`], but the watch event is lost.
    pub(crate) fn secret_without_event(&self, name: &str, pairs: &[(&str, &str)]) {
        self.api.without_events(|api| drop(api.put_verbatim("secrets", secret(name, pairs))));
    }

    /// Creates a pod on this node in the namespace `ns`. Its UID is its name followed by `-uid`.
    pub(crate) fn pod(&self, name: &str, mut spec: Value) {
        spec["nodeName"] = json!(NODE);
        let metadata = json!({"namespace": "ns", "name": name, "uid": format!("{name}-uid")});
        self.api.put_verbatim("pods", json!({"metadata": metadata, "spec": spec}));
    }

    /// The node's root directory.
    pub(crate) fn root(&self) -> PathBuf {
        self.root.path().join("node")
    }

    pub(crate) fn pod_directory(&self, pod: &str) -> PathBuf {
        self.root().join("pods").join(format!("{pod}-uid"))
    }

    /// Reads a file of a Secret volume, if it exists.
    pub(crate) fn file(&self, pod: &str, volume: &str, path: &str) -> Option<String> {
        let directory = self.pod_directory(pod).join("volumes/kubernetes.io~secret").join(volume);
        std::fs::read_to_string(directory.join(path)).ok()
    }

    /// The entries of the report in a pod's annotation.
    pub(crate) fn consumers(&self, pod: &str) -> Vec<Consumer> {
        let pod = self.api.get("pods", "ns", pod).unwrap_or_default();
        let text = pod["metadata"]["annotations"][ANNOTATION].as_str().unwrap_or_default();
        serde_json::from_str::<Report>(text).map(|report| report.consumers).unwrap_or_default()
    }

    /// The node's condition on a pod.
    pub(crate) fn condition(&self, pod: &str) -> Value {
        let pod = self.api.get("pods", "ns", pod).unwrap_or_default();
        let conditions = pod["status"]["conditions"].as_array().cloned().unwrap_or_default();
        conditions.into_iter().find(|condition| condition["type"] == CONDITION).unwrap_or_default()
    }

    /// The message of the node's condition on a pod.
    pub(crate) fn message(&self, pod: &str) -> String {
        self.condition(pod)["message"].as_str().unwrap_or_default().to_owned()
    }

    /// Returns every event as `reason: message`.
    pub(crate) fn events(&self) -> Vec<String> {
        let text = |event: &Value, field: &str| event[field].as_str().unwrap_or_default().to_owned();
        let events = self.api.all("events");
        events.iter().map(|event| format!("{}: {}", text(event, "reason"), text(event, "message"))).collect()
    }

    /// Waits until `condition` holds, without advancing the simulated clock. `what` names it in the failure.
    pub(crate) async fn until(&self, what: &str, mut condition: impl FnMut() -> bool) {
        // A busy machine makes each turn longer, so their number is no deadline for a slow node.
        for _ in 0..10_000 {
            if condition() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        panic!("never: {what}");
    }

    /// Lets the node finish everything that it can do without the clock advancing, including its requests.
    pub(crate) async fn settle(&self) {
        take_turns(100).await;
    }

    /// Advances the clock second by second, and lets the node run after each.
    pub(crate) async fn pass(&self, seconds: u64) {
        for _ in 0..seconds {
            self.clock.advance(Duration::from_secs(1));
            take_turns(10).await;
        }
    }
}

/// Runs a test that uses [`World::settle`] or [`World::pass`], with one thread for tasks and one for files.
pub(crate) fn in_order(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).enable_all().build();
    runtime.expect("a runtime").block_on(test);
}

/// Each turn runs the ready tasks, then queues behind their file operations, however long those take.
async fn take_turns(turns: usize) {
    for _ in 0..turns {
        tokio::task::yield_now().await;
        tokio::task::spawn_blocking(|| ()).await.expect("no panic");
    }
}

fn secret(name: &str, pairs: &[(&str, &str)]) -> Value {
    let data: serde_json::Map<String, Value> =
        pairs.iter().map(|(key, value)| ((*key).to_owned(), json!(base64(value)))).collect();
    let metadata = json!({"namespace": "ns", "name": name, "uid": format!("{name}-uid")});
    json!({"metadata": metadata, "data": data})
}

fn base64(text: &str) -> String {
    let k8s = k8s_openapi::ByteString(text.as_bytes().to_vec());
    serde_json::to_value(k8s).expect("text").as_str().expect("text").to_owned()
}
