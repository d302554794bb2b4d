//! Runs pods on a CRI container runtime.
//!
//! The runtime is the only record of which containers exist, so a restarted node continues where it stopped.

mod admit;
mod mounts;
mod observed;
mod plan;
mod probe;
mod sandbox;
mod security;
mod start;
mod status;
pub(crate) mod storage;
mod supervisor;
mod visibility;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value as Json, json};

use crate::agent::{Agent, NodeConfig};
use crate::cri::messages::{
    CGROUP_SYSTEMD, CONTAINER_RUNNING, Empty, RuntimeConfigResponse, StatusResponse, VersionResponse,
};
use crate::env::services::Services;
use crate::machine::{self, Modules};
use crate::pull::{Plugins, Puller};
use crate::server::Server;
use crate::{cri, volume};
pub(crate) use supervisor::supervise;
pub use visibility::HiddenMounts;
use visibility::Visibility;

const UID_LABEL: &str = "io.kubernetes.pod.uid";
/// The label that marks this node's sandboxes and containers. The node never changes any others.
const NODE_LABEL: &str = "node.coffer.dev/instance";
/// How often the runtime is polled for changes, as in the kubelet.
const POLL: Duration = Duration::from_secs(1);
/// The timeout of the runtime's health checks. It is shorter than the interval of the node's heartbeats.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(5);

/// A container runtime, with everything else that a node needs to run pods on it.
pub struct Runtime {
    pub(crate) cri: cri::Client,
    socket: PathBuf,
    /// Whether the runtime could see a test mount of the node at the start. If not, containers would get empty volumes.
    visibility: Visibility,
    puller: Puller,
    server: Server,
    services: Services,
    version: VersionResponse,
    uses_systemd: bool,
    modules: Modules,
    node_ip: IpAddr,
}

impl Runtime {
    /// Connects to the CRI socket `endpoint`, and checks that the node may mount volumes.
    pub async fn connect(
        config: &NodeConfig,
        endpoint: &str,
        node_ip: IpAddr,
        server: Server,
        plugins: Plugins,
    ) -> Result<Self, String> {
        let path = endpoint.strip_prefix("unix://").unwrap_or(endpoint);
        if path.contains("://") {
            return Err(format!("the container runtime endpoint {endpoint} is not of the form unix:///PATH"));
        }

        let cri = cri::Client::new(format!("unix://{path}"), config.clock.clone())?;
        let version = cri.call("/runtime.v1.RuntimeService/Version", Empty {}, 4 * HEALTH_TIMEOUT).await;
        let version =
            version.map_err(|error| format!("cannot use the container runtime at {path}: {error}"))?;
        // Older runtimes lack this call; `cgroupDriver` applies to them.
        let settings: RuntimeConfigResponse =
            cri.runtime("RuntimeConfig", Empty {}).await.unwrap_or_default();

        let socket = PathBuf::from(path);
        let cannot_mount = |error| format!("cannot mount a tmpfs in {}: {error}", config.root.display());
        volume::tmpfs::private_directory(&config.root).map_err(cannot_mount)?;
        // Mount a test tmpfs, to learn whether the node may mount and whether the runtime sees its mounts.
        let probe = storage::mount_probe(config).map_err(cannot_mount)?;
        let visibility = visibility::of(&socket, &probe).await;
        storage::remove_probe(config, &probe).map_err(cannot_mount)?;

        Ok(Self {
            puller: Puller::new(cri.clone(), &config.root, plugins),
            uses_systemd: settings.linux.is_some_and(|driver| driver.value == CGROUP_SYSTEMD),
            services: Services::default(),
            modules: Modules::detect(),
            cri,
            socket,
            visibility,
            server,
            version,
            node_ip,
        })
    }

    /// Checks that the runtime saw the node's mounts at [`Self::connect`]. Otherwise, no container can be started.
    pub fn check_mounts(&self, config: &NodeConfig) -> Result<(), HiddenMounts> {
        match &self.visibility {
            Visibility::Visible => Ok(()),
            Visibility::Hidden => Err(HiddenMounts(config.root.clone())),
            Visibility::Unknown(cause) => {
                tracing::warn!(cause, "cannot check that the container runtime sees the node's mounts");
                Ok(())
            }
        }
    }

    /// Fails if the runtime is known not to see the tmpfs at `mount_point` now.
    async fn check_sees(&self, mount_point: &Path) -> Result<(), HiddenMounts> {
        match visibility::of(&self.socket, mount_point).await {
            Visibility::Hidden => Err(HiddenMounts(mount_point.to_owned())),
            Visibility::Visible | Visibility::Unknown(_) => Ok(()),
        }
    }

    /// Checks that no container of a pod runs, not even one that a node of another name has started.
    pub(crate) async fn check_stopped(&self, uid: &str) -> Result<(), String> {
        let (_, containers) = self.cri.list([(UID_LABEL.to_owned(), uid.to_owned())].into()).await?;
        match containers.iter().find(|container| container.state == CONTAINER_RUNNING) {
            Some(container) => Err(format!(
                "container {} still uses them; start the node with the name and directory that it had before",
                container.id
            )),
            None => Ok(()),
        }
    }

    /// The runtime's name and version, such as `containerd://1.6.20`.
    pub fn version(&self) -> String {
        format!("{}://{}", self.version.runtime_name, self.version.runtime_version)
    }

    /// Checks the runtime's condition `kind`, such as `NetworkReady`. The error is the condition's message.
    async fn check(&self, kind: &str) -> Result<(), String> {
        let response: StatusResponse =
            self.cri.call("/runtime.v1.RuntimeService/Status", Empty {}, HEALTH_TIMEOUT).await?;
        let conditions = response.status.unwrap_or_default().conditions;
        let condition = conditions.into_iter().find(|condition| condition.kind == kind).unwrap_or_default();
        if condition.status { Ok(()) } else { Err(condition.message) }
    }

    /// Builds the Node's status from the runtime's health and the machine's capacity.
    pub(crate) async fn node_status(&self, agent: &Agent) -> Json {
        let (status, reason, message) = match self.check("RuntimeReady").await {
            Err(error) => ("False", "KubeletNotReady", format!("container runtime is down: {error}")),
            Ok(()) => match self.check("NetworkReady").await {
                Err(error) => ("True", "KubeletReady", format!("runs only pods with hostNetwork: {error}")),
                Ok(()) => ("True", "KubeletReady", format!("runs containers on {}", self.version())),
            },
        };

        let capacity = machine::capacity(agent.config.file.max_pods);
        json!({
            "conditions": [{"type": "Ready", "status": status, "reason": reason, "message": message}],
            "capacity": capacity,
            "allocatable": capacity,
            "addresses": [{"type": "InternalIP", "address": self.node_ip}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": self.server.port()}},
            "nodeInfo": {
                "kubeletVersion": concat!("v1.37.0+coffer.", env!("CARGO_PKG_VERSION")),
                "containerRuntimeVersion": self.version(),
                "kernelVersion": machine::kernel_version(),
                "osImage": machine::os_image(),
                "operatingSystem": "linux",
                "architecture": machine::architecture(),
            },
        })
    }

    /// Removes a pod's sandboxes and containers, and with them the runtime's copies of their environments.
    pub(crate) async fn remove(&self, agent: &Agent, uid: &str) -> Result<(), String> {
        for sandbox in self.cri.list(selector(agent, uid)).await?.0 {
            self.cri.act("StopPodSandbox", &sandbox.id).await?;
            self.cri.act("RemovePodSandbox", &sandbox.id).await?;
        }
        Ok(())
    }

    /// Polls the runtime forever, and wakes the loop that runs the containers of each pod whose sandboxes or containers
    /// have changed state.
    async fn poll(&self, agent: &Agent) {
        let own_labels = BTreeMap::from([(NODE_LABEL.to_owned(), agent.config.instance.clone())]);
        let mut before = BTreeSet::new();
        loop {
            agent.config.clock.sleep(POLL).await;
            let (sandboxes, containers) = self.cri.list(own_labels.clone()).await.unwrap_or_default();
            let sandboxes =
                sandboxes.into_iter().map(|mut item| (item.labels.remove(UID_LABEL), item.id, item.state));
            let containers =
                containers.into_iter().map(|mut item| (item.labels.remove(UID_LABEL), item.id, item.state));
            let now: BTreeSet<_> = sandboxes.chain(containers).collect();

            let changed = now.symmetric_difference(&before);
            for handle in changed.filter_map(|(uid, ..)| agent.handle(uid.as_ref()?)) {
                handle.supervise.notify_one();
            }
            before = now;
        }
    }
}

/// Polls the container runtime, watches Services and runs the node's HTTPS server. Without a runtime, it returns at
/// once.
pub(crate) async fn serve(agent: &Arc<Agent>) {
    if let Some(runtime) = &agent.config.runtime {
        tokio::join!(runtime.poll(agent), runtime.services.watch(agent), runtime.server.serve(agent));
    }
}

/// Whether the API shows the pod in a final phase.
pub(crate) fn has_ended(pod: &Pod) -> bool {
    matches!(pod.status.as_ref().and_then(|status| status.phase.as_deref()), Some("Succeeded" | "Failed"))
}

/// The labels that select one pod's sandboxes and containers.
pub(crate) fn selector(agent: &Agent, uid: &str) -> BTreeMap<String, String> {
    BTreeMap::from([
        (NODE_LABEL.to_owned(), agent.config.instance.clone()),
        (UID_LABEL.to_owned(), uid.to_owned()),
    ])
}
