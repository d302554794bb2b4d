//! One pod as the runtime shows it.

use std::collections::BTreeMap;

use crate::agent::lost_mounts::RunningContainer;
use crate::cri::Client;
use crate::cri::messages::{
    CONTAINER_CREATED, CONTAINER_EXITED, CONTAINER_RUNNING, ContainerStatus, ContainerStatusResponse, Id,
    SANDBOX_READY, Sandbox, SandboxStatusResponse,
};
use crate::volume::directory::DirectoryId;

/// A container annotation: the image as the pod's spec named it.
pub(super) const IMAGE: &str = "node.coffer.dev/image";
/// A container annotation: the number of short runs directly before it.
pub(super) const CRASHES: &str = "node.coffer.dev/crashes";
/// A container annotation: the [`DirectoryId`] of each written volume when the container was created, as JSON.
pub(super) const VOLUMES: &str = "node.coffer.dev/volumes";

/// One run of a container.
#[derive(Clone, Default)]
pub(super) struct Instance {
    pub(super) id: String,
    pub(super) sandbox: String,
    pub(super) name: String,
    pub(super) attempt: u32,
    pub(super) image: String,
    pub(super) crashes: u32,
    /// The value of [`VOLUMES`].
    pub(super) directories: Option<BTreeMap<String, DirectoryId>>,
    pub(super) status: ContainerStatus,
    /// Whether its startup probe has passed.
    pub(super) started: bool,
    pub(super) ready: bool,
}

impl Instance {
    pub(super) fn runs(&self) -> bool {
        self.status.state == CONTAINER_RUNNING
    }

    pub(super) fn exit_code(&self) -> Option<i32> {
        (self.status.state == CONTAINER_EXITED).then_some(self.status.exit_code)
    }
}

#[derive(Default)]
pub(super) struct Observed {
    /// Newest first.
    pub(super) sandboxes: Vec<Sandbox>,
    /// Newest first.
    pub(super) instances: Vec<Instance>,
    /// The IDs of containers that were created and never started.
    pub(super) abandoned: Vec<String>,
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
        sandboxes
            .sort_by_key(|one| std::cmp::Reverse(one.metadata.as_ref().map(|metadata| metadata.attempt)));
        let mut now = Self { sandboxes, ips: self.ips.clone(), ..Self::default() };
        if let Some(id) = now.sandbox()
            && self.sandbox() != Some(id)
        {
            let response: SandboxStatusResponse =
                cri.runtime("PodSandboxStatus", Id { id: id.to_owned() }).await?;
            let network = response.status.and_then(|status| status.network).unwrap_or_default();
            let ips = [network.ip].into_iter().chain(network.additional_ips.into_iter().map(|ip| ip.id));
            now.ips = ips.filter(|ip| !ip.is_empty()).collect();
        }
        for mut listed in containers {
            let known =
                self.instances.iter().find(|one| one.id == listed.id && one.status.state == listed.state);
            if let Some(known) = known {
                now.instances.push(known.clone());
            } else if listed.state == CONTAINER_CREATED {
                now.abandoned.push(listed.id);
            } else {
                let response: ContainerStatusResponse =
                    cri.runtime("ContainerStatus", Id { id: listed.id.clone() }).await?;
                let metadata = listed.metadata.unwrap_or_default();
                now.instances.push(Instance {
                    id: listed.id,
                    sandbox: listed.sandbox_id,
                    name: metadata.name,
                    attempt: metadata.attempt,
                    image: listed.annotations.remove(IMAGE).unwrap_or_default(),
                    crashes: listed
                        .annotations
                        .get(CRASHES)
                        .and_then(|count| count.parse().ok())
                        .unwrap_or(0),
                    directories: listed
                        .annotations
                        .get(VOLUMES)
                        .map(|json| serde_json::from_str(json).unwrap_or_default()),
                    status: response.status.ok_or("the runtime returned no container status")?,
                    ..Instance::default()
                });
            }
        }
        now.instances.sort_by_key(|one| std::cmp::Reverse(one.attempt));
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
        self.sandboxes.first().filter(|one| one.state == SANDBOX_READY).map(|one| one.id.as_str())
    }

    /// The attempt number of the running sandbox, or else of the next one.
    pub(super) fn sandbox_attempt(&self) -> u32 {
        let newest = self.sandboxes.first().and_then(|one| one.metadata.as_ref());
        newest.map_or(0, |metadata| metadata.attempt + u32::from(self.sandbox().is_none()))
    }

    /// A container's runs, newest first.
    pub(super) fn runs(&self, name: &str) -> Vec<&Instance> {
        self.instances.iter().filter(|one| one.name == name).collect()
    }

    pub(super) fn latest(&self, name: &str) -> Option<&Instance> {
        self.instances.iter().find(|one| one.name == name)
    }

    /// A container's latest run, if that was in the newest sandbox.
    pub(super) fn current(&self, name: &str) -> Option<&Instance> {
        self.latest(name)
            .filter(|one| self.sandboxes.first().is_some_and(|sandbox| sandbox.id == one.sandbox))
    }
}
