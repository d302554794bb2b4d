//! The decision to let a prepared key write.
//!
//! | Policy | Approved when |
//! |---|---|
//! | any | a person sets `spec.approved` |
//! | timed | the delay has passed on the monotonic clock of one manager process |
//! | ready | all servers of the Standby have loaded a key with the same check value |

use std::time::Duration;

use super::View;
use crate::rotation::layout::KeyId;

/// An activation policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Approval {
    /// After a delay, whatever the Standby's state.
    Timed(Duration),
    /// Only by a person.
    Manual,
    /// On proof from the Standby.
    Ready,
}

impl Approval {
    /// Returns the ground for approval. This process has known the key for `waited`.
    pub(super) fn grant(self, view: &View<'_>, key: &KeyId, waited: Duration) -> Option<&'static str> {
        if view.bundles.iter().any(|bundle| bundle.approved && bundle.key.as_ref() == Ok(key)) {
            return Some("by a user");
        }
        match self {
            Self::Timed(delay) => (delay <= waited).then_some("after the delay"),
            Self::Manual => None,
            Self::Ready => standby_holds(view, key).then_some("on proof from the Standby"),
        }
    }
}

pub(super) fn standby_holds(view: &View<'_>, key: &KeyId) -> bool {
    view.peer.is_some_and(|standby| {
        standby.holds(&key.prefix, &key.check_value)
            && standby.nodes_loaded == standby.nodes_total
            && view.is_covered_by(standby)
    })
}
