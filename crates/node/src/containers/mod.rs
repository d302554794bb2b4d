//! Pods on a container runtime.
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

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value as Json, json};

use crate::agent::{Agent, NodeConfig};
use crate::cri::messages::{CGROUP_SYSTEMD, Empty, RuntimeConfigResponse, StatusResponse, VersionResponse};
use crate::env::services::Services;
use crate::machine::{self, Modules};
use crate::pull::{Plugins, Puller};
use crate::server::Server;
use crate::{cri, volume};
pub(crate) use supervisor::supervise;

const UID_LABEL: &str = "io.kubernetes.pod.uid";
/// Marks this node's sandboxes and containers. It touches no others.
const NODE_LABEL: &str = "node.coffer.dev/instance";
/// How often the runtime is polled for changes, as in the kubelet.
const POLL: Duration = Duration::from_secs(1);
/// The time limit of health checks, well below a heartbeat.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(5);
const DEFAULT_MAX_PODS: u32 = 110;

/// A container runtime, with everything else that a node needs to run pods on it.
pub struct Runtime {
    pub(crate) cri: cri::Client,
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
        volume::tmpfs::private_directory(&config.root)
            .and_then(|()| storage::check_mounting(config))
            .map_err(|error| format!("cannot mount a tmpfs in {}: {error}", config.root.display()))?;
        Ok(Self {
            puller: Puller::new(cri.clone(), &config.root, plugins),
            uses_systemd: settings.linux.is_some_and(|driver| driver.value == CGROUP_SYSTEMD),
            services: Services::default(),
            modules: Modules::detect(),
            cri,
            server,
            version,
            node_ip,
        })
    }

    /// The runtime's name and version, such as `containerd://1.6.20`.
    pub fn version(&self) -> String {
        format!("{}://{}", self.version.runtime_name, self.version.runtime_version)
    }

    /// Checks one of the runtime's conditions.
    async fn check(&self, kind: &str) -> Result<(), String> {
        let response: StatusResponse =
            self.cri.call("/runtime.v1.RuntimeService/Status", Empty {}, HEALTH_TIMEOUT).await?;
        let conditions = response.status.unwrap_or_default().conditions;
        let condition = conditions.into_iter().find(|condition| condition.kind == kind).unwrap_or_default();
        if condition.status { Ok(()) } else { Err(condition.message) }
    }

    /// The patch of the Node's status.
    pub(crate) async fn node_status(&self, agent: &Agent) -> Json {
        let (status, reason, message) = match self.check("RuntimeReady").await {
            Err(error) => ("False", "KubeletNotReady", format!("container runtime is down: {error}")),
            Ok(()) => match self.check("NetworkReady").await {
                Err(error) => ("True", "KubeletReady", format!("runs only pods with hostNetwork: {error}")),
                Ok(()) => ("True", "KubeletReady", format!("runs containers on {}", self.version())),
            },
        };
        let capacity = json!({
            "cpu": machine::cpus().to_string(),
            "memory": format!("{}Ki", machine::memory() / 1024),
            "ephemeral-storage": format!("{}Ki", machine::storage() / 1024),
            "pods": agent.settings.file.max_pods.unwrap_or(DEFAULT_MAX_PODS).to_string(),
        });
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

    /// Wakes the supervisors whose sandboxes or containers have changed state.
    async fn poll(&self, agent: &Agent) {
        let mine = BTreeMap::from([(NODE_LABEL.to_owned(), agent.config.instance.clone())]);
        let mut before = BTreeSet::new();
        loop {
            agent.config.clock.sleep(POLL).await;
            let (sandboxes, containers) = self.cri.list(mine.clone()).await.unwrap_or_default();
            let sandboxes =
                sandboxes.into_iter().map(|mut one| (one.labels.remove(UID_LABEL), one.id, one.state));
            let containers =
                containers.into_iter().map(|mut one| (one.labels.remove(UID_LABEL), one.id, one.state));
            let now: BTreeSet<_> = sandboxes.chain(containers).collect();
            for handle in
                now.symmetric_difference(&before).filter_map(|(uid, ..)| agent.handle(uid.as_ref()?))
            {
                handle.supervise.notify_one();
            }
            before = now;
        }
    }
}

/// Runs the node-wide tasks of a node that has a runtime.
pub(crate) async fn serve(agent: &Arc<Agent>) {
    if let Some(runtime) = &agent.settings.runtime {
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
