//! One row of the list of rotations.

use coffer_model::rotation_status::{STALLED, Status};
use coffer_runtime::api::ObjectKey;
use coffer_types::time::Timestamp;
use serde::Serialize;

/// How many seconds a due rotation may take to begin before it counts as overdue.
const GRACE_SECONDS: i64 = 300;

/// One ExternalSecret's row in the list of rotations.
#[derive(Serialize)]
pub(crate) struct Item {
    pub(crate) metadata: Name,
    pub(crate) status: Status,
    /// Whether the next rotation is late although the status is Ready, as happens if the operator has stopped.
    pub(super) overdue: bool,
}

#[derive(Serialize)]
pub(crate) struct Name {
    pub(crate) namespace: String,
    pub(crate) name: String,
}

impl Item {
    pub(super) fn new(ObjectKey { namespace, name }: ObjectKey, status: Status, now: Timestamp) -> Self {
        let is_late = status.next.is_some_and(|next| next.as_second() + GRACE_SECONDS < now.as_second());
        Self {
            metadata: Name { namespace, name },
            overdue: is_late && status.holding("Ready").is_some(),
            status,
        }
    }

    /// Returns why the rotation needs someone's attention, or `None` if it does not.
    pub(crate) fn trouble(&self) -> Option<&str> {
        match self.status.holding(STALLED) {
            Some(stalled) => Some(&stalled.message),
            None if self.overdue => Some("its rotation is overdue; check that the operator is running"),
            None if self.status.conditions.is_empty() => Some("the operator has not written its Rotation"),
            None => None,
        }
    }
}
