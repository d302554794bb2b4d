//! The partition of a StatefulSet. Pure.

use crate::object::{Object, filled};

/// The pods that a partition keeps from a release.
pub struct Partition {
    /// The first ordinal that gets the release.
    end: i64,
    /// The revision of the pods that are created below it, if its controller has reported that.
    pub revision: Option<String>,
}

impl Partition {
    pub fn of(workload: &Object) -> Option<Self> {
        let size =
            workload.spec["updateStrategy"]["rollingUpdate"]["partition"].as_i64().filter(|it| 0 < *it)?;
        let start = workload.spec["ordinals"]["start"].as_i64().unwrap_or_default();
        let revision = filled(&workload.status["currentRevision"]).map(str::to_owned);
        Some(Self { end: start.saturating_add(size), revision })
    }

    /// Whether `pod` would return in another revision than its own.
    pub fn would_revert(&self, pod: &Object) -> bool {
        let ordinal = pod.metadata.name.rsplit_once('-').and_then(|(_, it)| it.parse::<i64>().ok());
        ordinal.is_some_and(|it| it < self.end)
            && filled(&pod.metadata.labels["controller-revision-hash"])
                .is_some_and(|it| Some(it) != self.revision.as_deref())
    }
}
