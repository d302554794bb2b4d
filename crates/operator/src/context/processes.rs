//! The running processes of a namespace: the containers of pods, and the commands of `coffer run`. All its replaced
//! values share one list of them, and [`reads`] says which value each process has.

use std::sync::Arc;
use std::time::Duration;

use coffer_inventory::cluster::Inventory;
use coffer_inventory::consumers::reads::{self, Assumptions, Read};
use coffer_inventory::input::InputKind;
use coffer_inventory::kinds::{PROGRAMS, RUNNING};
use coffer_inventory::shared::Freshness;
use coffer_runtime::api::{LEASES, ObjectKey};
use coffer_types::time::Timestamp;

use super::view::View;

/// The shortest and the longest pause between two checks of the processes that hold a value.
const PAUSES: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(300));

/// The pause between two checks of the holders of a value that was `lost` at this Unix time: a tenth of its age.
pub(crate) fn pause(lost: i64, now: Timestamp) -> Duration {
    (Duration::from_secs(now.as_second().abs_diff(lost)) / 10).clamp(PAUSES.0, PAUSES.1)
}

/// The pods or the Leases of a namespace cannot be listed, so any value may be held.
pub(crate) struct Unlisted;

/// The running processes of one namespace.
pub(crate) struct Running {
    inventory: Arc<Inventory>,
    assumed: Assumptions,
}

impl Running {
    /// Takes every program to read its mounted files again.
    pub(crate) fn rereading_files(self, rereads_files: bool) -> Self {
        Self { assumed: Assumptions { rereads_files, ..self.assumed }, ..self }
    }

    /// The reads of the Secret or ConfigMap `object`, which need not exist any more.
    pub(crate) fn reads(&self, kind: InputKind, object: &ObjectKey) -> Vec<Read<'_>> {
        let pods = self.inventory.users_of(kind, object).into_iter();
        pods.flat_map(|pod| reads::of(pod, kind, &object.name, self.assumed)).collect()
    }
}

/// What is listed for the processes of a namespace.
#[derive(Clone, Copy)]
pub(crate) enum Listed {
    /// Only the pods and the Leases.
    Pods,
    /// Their workloads too, whose annotations can say that a pod holds nothing. A failure to list those is ignored.
    Workloads,
}

impl View {
    /// The processes of `namespace` that can have a value which was `lost` by this Unix time, or with `None` any.
    pub(crate) async fn running(
        &self,
        namespace: &str,
        lost: Option<i64>,
        listed: Listed,
    ) -> Result<Running, Unlisted> {
        let (readings, kinds) = match listed {
            Listed::Pods => (&self.processes, RUNNING.to_vec()),
            Listed::Workloads => (&self.workloads, [&PROGRAMS[..], &[LEASES]].concat()),
        };
        let read = async {
            let empty = Inventory::with_all_uses();
            let inventory = empty.fill(self.api.client(), &*self.clock, namespace, &kinds).await;
            let Some(cause) = RUNNING.iter().find_map(|it| inventory.failure(it)) else {
                return Ok(inventory);
            };
            tracing::warn!(namespace, cause, "cannot list the processes that may hold a replaced value");
            Err(Unlisted)
        };

        let kubelet_sync_period = self.settings.kubelet_sync_period;
        let now = self.clock.now();
        let lost = lost.unwrap_or(i64::MAX);
        // A container can still start with the value until the kubelets have updated their volumes.
        let updated = lost.saturating_add(reads::volume_lag(kubelet_sync_period));
        let after = if updated < now.as_second() { updated } else { lost };
        let freshness = Freshness { after, max_age: pause(lost, now) / 2 };
        let inventory = readings.get_recent(&*self.clock, namespace, freshness, Box::pin(read)).await?;
        let assumed = Assumptions { kubelet_sync_period, rereads_files: false, now: now.as_second() };
        Ok(Running { inventory, assumed })
    }
}
