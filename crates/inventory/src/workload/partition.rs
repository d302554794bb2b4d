//! The partition of a StatefulSet. Pure.

use coffer_model::json::filled;

use super::manifest::{WorkloadSpec, WorkloadStatus};
use crate::object::Object;

/// The partition of a StatefulSet's rolling update, which keeps the pods with lower ordinals from a release.
#[derive(Clone)]
pub struct Partition {
    /// The first ordinal that gets the release.
    end: i64,
    /// The revision of the pods that are created below it, if its controller has reported that.
    pub revision: Option<String>,
}

impl Partition {
    pub(super) fn of(spec: &WorkloadSpec<'_>, status: &WorkloadStatus<'_>) -> Option<Self> {
        let end = spec.first_ordinal.saturating_add(spec.partition?);
        Some(Self { end, revision: status.current_revision.map(str::to_owned) })
    }

    /// Whether `pod`, once deleted, would be created again from another revision than the one that it has.
    pub fn would_revert(&self, pod: &Object) -> bool {
        let ordinal = pod.metadata.name.rsplit_once('-').and_then(|(_, it)| it.parse::<i64>().ok());
        ordinal.is_some_and(|it| it < self.end)
            && filled(&pod.metadata.labels["controller-revision-hash"])
                .is_some_and(|it| Some(it) != self.revision.as_deref())
    }
}
