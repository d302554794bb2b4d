//! One pod as the runtime shows it.

use std::collections::BTreeMap;

use crate::agent::lost_mounts::RunningContainer;
use crate::cri::Client;
use crate::cri::messages::{
    CONTAINER_CREATED, CONTAINER_EXITED, CONTAINER_RUNNING, ContainerStatus, ContainerStatusResponse, Id,
    ListedContainer, SANDBOX_READY, Sandbox, SandboxStatusResponse,
};
use crate::volume::directory::DirectoryId;

/// A container annotation: the image as the pod's spec named it.
pub(super) const IMAGE: &str = "node.coffer.dev/image";
/// A container annotation: the number of short runs directly before this run, which sets the restart back-off.
pub(super) const CRASHES: &str = "node.coffer.dev/crashes";
/// A container annotation: the [`DirectoryId`] of each Secret, ConfigMap, downward API or projected volume when the
/// container was created, as JSON.
pub(super) const VOLUMES: &str = "node.coffer.dev/volumes";

/// One run of a container.
#[derive(Clone, Default)]
pub(super) struct ContainerRun {
    pub(super) id: String,
    /// The ID of the sandbox in which the container was created.
    pub(super) sandbox: String,
    pub(super) name: String,
    /// The number of earlier runs, which the pod's status shows as `restartCount`.
    pub(super) attempt: u32,
    /// The image as the pod's spec named it when the container was created.
    pub(super) image: String,
    /// The number of short runs directly before this one, which sets the restart back-off.
    pub(super) crashes: u32,
    /// The device and inode of each volume's directory when the container was created, if they were recorded.
    pub(super) directories: Option<BTreeMap<String, DirectoryId>>,
    pub(super) status: ContainerStatus,
    /// Whether the container runs and has passed its startup probe, if it has one.
    pub(super) started: bool,
    /// Whether the container has started and passes its readiness probe, if it has one.
    pub(super) ready: bool,
}

impl ContainerRun {
    /// Completes an entry of the runtime's list with the container's status.
    async fn query(cri: &Client, mut listed: ListedContainer) -> Result<Self, String> {
        let response: ContainerStatusResponse =
            cri.runtime("ContainerStatus", Id { id: listed.id.clone() }).await?;
        let status = response.status.ok_or("the runtime returned no container status")?;

        let metadata = listed.metadata.unwrap_or_default();
        let annotations = &mut listed.annotations;
        Ok(Self {
            id: listed.id,
            sandbox: listed.sandbox_id,
            name: metadata.name,
            attempt: metadata.attempt,
            image: annotations.remove(IMAGE).unwrap_or_default(),
            crashes: annotations.get(CRASHES).and_then(|count| count.parse().ok()).unwrap_or(0),
            directories: annotations.get(VOLUMES).map(|json| serde_json::from_str(json).unwrap_or_default()),
            status,
            ..Self::default()
        })
    }

    pub(super) fn is_running(&self) -> bool {
        self.status.state == CONTAINER_RUNNING
    }

    pub(super) fn exit_code(&self) -> Option<i32> {
        (self.status.state == CONTAINER_EXITED).then_some(self.status.exit_code)
    }
}

/// The sandboxes and containers of one pod at the last query of the runtime.
#[derive(Default)]
pub(super) struct Observed {
    /// The pod's sandboxes, newest first.
    pub(super) sandboxes: Vec<Sandbox>,
    /// The runs of all containers, by descending attempt number.
    pub(super) instances: Vec<ContainerRun>,
    /// The IDs of containers that were created and never started.
    pub(super) abandoned: Vec<String>,
    /// The addresses of the last sandbox that was seen running.
    pub(super) ips: Vec<String>,
}

impl Observed {
    /// Queries the runtime, reusing the details of whatever has not changed since `self`.
    pub(super) async fn refreshed(
        &self,
        cri: &Client,
        labels: BTreeMap<String, String>,
    ) -> Result<Self, String> {
        let (mut sandboxes, containers) = cri.list(labels).await?;
        sandboxes.sort_by_key(|sandbox| {
            std::cmp::Reverse(sandbox.metadata.as_ref().map(|metadata| metadata.attempt))
        });

        let mut now = Self { sandboxes, ips: self.ips.clone(), ..Self::default() };
        if let Some(id) = now.sandbox()
            && self.sandbox() != Some(id)
        {
            now.ips = sandbox_ips(cri, id).await?;
        }

        for listed in containers {
            let known =
                self.instances.iter().find(|run| run.id == listed.id && run.status.state == listed.state);
            if let Some(known) = known {
                now.instances.push(known.clone());
            } else if listed.state == CONTAINER_CREATED {
                now.abandoned.push(listed.id);
            } else {
                now.instances.push(ContainerRun::query(cri, listed).await?);
            }
        }

        now.instances.sort_by_key(|run| std::cmp::Reverse(run.attempt));
        Ok(now)
    }

    /// The containers that have not exited.
    pub(super) fn running(&self) -> Vec<RunningContainer> {
        let runs = self.instances.iter().filter(|run| run.exit_code().is_none());
        runs.map(|run| RunningContainer { name: run.name.clone(), directories: run.directories.clone() })
            .collect()
    }

    /// The ID of the running sandbox.
    pub(super) fn sandbox(&self) -> Option<&str> {
        self.sandboxes
            .first()
            .filter(|sandbox| sandbox.state == SANDBOX_READY)
            .map(|sandbox| sandbox.id.as_str())
    }

    /// The attempt number of the running sandbox, or else of the next sandbox.
    pub(super) fn sandbox_attempt(&self) -> u32 {
        let newest = self.sandboxes.first().and_then(|sandbox| sandbox.metadata.as_ref());
        newest.map_or(0, |metadata| metadata.attempt + u32::from(self.sandbox().is_none()))
    }

    /// A container's runs, newest first.
    pub(super) fn runs(&self, name: &str) -> Vec<&ContainerRun> {
        self.instances.iter().filter(|run| run.name == name).collect()
    }

    pub(super) fn latest(&self, name: &str) -> Option<&ContainerRun> {
        self.instances.iter().find(|run| run.name == name)
    }

    /// A container's latest run, if that was in the newest sandbox.
    pub(super) fn current(&self, name: &str) -> Option<&ContainerRun> {
        self.latest(name)
            .filter(|run| self.sandboxes.first().is_some_and(|sandbox| sandbox.id == run.sandbox))
    }
}

/// Queries the addresses of a sandbox. The primary one comes first.
async fn sandbox_ips(cri: &Client, id: &str) -> Result<Vec<String>, String> {
    let response: SandboxStatusResponse = cri.runtime("PodSandboxStatus", Id { id: id.to_owned() }).await?;
    let network = response.status.and_then(|status| status.network).unwrap_or_default();
    let ips = [network.ip].into_iter().chain(network.additional_ips.into_iter().map(|ip| ip.id));
    Ok(ips.filter(|ip| !ip.is_empty()).collect())
}
