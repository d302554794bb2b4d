//! The state of one pod that its delivery loop, its supervisor and the node's server share.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coffer_model::annotations::report::{ANNOTATION, CONDITION, Consumer};
use coffer_types::time::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::lost_mounts::RunningContainer;
use super::materialised::Materialised;
use super::uses::FixedUses;
use crate::manager::table::Key;

/// The signals and the shared state of one pod's tasks.
#[derive(Default)]
pub(crate) struct PodHandle {
    pub(crate) uid: String,
    pub(crate) shared: Mutex<Shared>,
    /// Wakes the loop that writes volumes and the status.
    pub(crate) deliver: Notify,
    /// Wakes the loop that runs containers.
    pub(crate) supervise: Notify,
    /// Cancelled when the pod's deletion has been requested, or the pod is gone.
    pub(crate) deleted: CancellationToken,
    /// Cancelled when the pod is gone from the API.
    pub(crate) removed: CancellationToken,
}

/// The state that a pod's two loops pass to each other: one writes its volumes and status, and one runs its containers.
#[derive(Default)]
pub(crate) struct Shared {
    pub(crate) pod: Arc<Pod>,
    /// The result of the last attempt to write the volumes.
    pub(crate) volumes: Option<Arc<BTreeMap<String, Materialised>>>,
    /// What the pod's containers got from Secrets when they started.
    pub(crate) fixed: FixedUses,
    /// The objects whose cached values may be older than the pod, and which must be read from the API server first.
    pub(crate) unconfirmed: BTreeSet<Key>,
    /// The pod's status as it was built from the container runtime's state, once that is known.
    pub(crate) status: Option<Json>,
    /// The containers that have not exited, once the runtime has been queried.
    pub(crate) running: Option<Vec<RunningContainer>>,
    /// Whether a controller has overwritten the conditions that this node wrote, so that they must be written again.
    pub(super) overwritten: bool,
    /// The pod's uses of Secrets that hold an old value, for the gauges.
    pub(super) stale: Vec<Consumer>,
    pub(super) tokens: Option<TokenTimes>,
}

/// The earliest issue time and the earliest expiry among a pod's tokens, for the gauges.
#[derive(Clone, Copy)]
pub(super) struct TokenTimes {
    pub(super) issued: Timestamp,
    pub(super) expires: Timestamp,
}

impl PodHandle {
    pub(super) fn new(uid: String, pod: &Pod) -> Self {
        let shared = Shared { fixed: FixedUses::of(pod), pod: Arc::new(pod.clone()), ..Shared::default() };
        Self { uid, shared: Mutex::new(shared), ..Self::default() }
    }

    pub(crate) fn pod(&self) -> Arc<Pod> {
        self.shared.lock().pod.clone()
    }

    /// Stores a new version of the pod, and wakes its loops. The loop that writes volumes and the status ignores a
    /// change of only the status or of the node's own annotation, unless a controller has overwritten the node's
    /// conditions.
    pub(super) fn update(&self, pod: Pod, removed: bool) {
        let inputs = |pod: &Pod| {
            let mut annotations = pod.annotations().clone();
            annotations.remove(ANNOTATION);
            (pod.spec.clone(), pod.labels().clone(), annotations)
        };

        let mut shared = self.shared.lock();
        let was_ready = shared
            .status
            .as_ref()
            .is_some_and(|status| find(&status["conditions"], "type", "Ready")["status"] == "True");
        let lost_readiness = was_ready && condition(&pod, "Ready") != "True";
        shared.overwritten |= condition(&pod, CONDITION) == "Unknown" || lost_readiness;
        if shared.overwritten || inputs(&shared.pod) != inputs(&pod) {
            self.deliver.notify_one();
        }

        if removed {
            self.removed.cancel();
        }
        if removed || pod.metadata.deletion_timestamp.is_some() {
            self.deleted.cancel();
        }
        shared.pod = Arc::new(pod);
        self.supervise.notify_one();
    }

    /// The newest known status of a container; `null` if it has none.
    pub(crate) fn container_status(&self, name: &str) -> Json {
        let shared = self.shared.lock();
        let status = shared.status.clone().unwrap_or_else(|| json!(shared.pod.status));
        let found =
            ["containerStatuses", "initContainerStatuses"].map(|list| find(&status[list], "name", name));
        found.into_iter().find(|found| !found.is_null()).cloned().unwrap_or_default()
    }
}

/// Returns the status of the pod's condition of type `kind`, or an empty string if it has none.
pub(crate) fn condition<'a>(pod: &'a Pod, kind: &str) -> &'a str {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.find(|condition| condition.type_ == kind).map_or("", |condition| &condition.status)
}

/// Finds the item of a JSON array whose `field` is `value`, or returns `null`.
pub(super) fn find<'a>(list: &'a Json, field: &str, value: &str) -> &'a Json {
    list.as_array().and_then(|items| items.iter().find(|item| item[field] == value)).unwrap_or(&Json::Null)
}
