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

/// The activation policy, which decides when a derived key may become the write key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Approval {
    /// The key is approved after this delay, whether or not the Standby has it.
    Timed(Duration),
    /// Only a user approves the key.
    Manual,
    /// The key is approved once the Standby reports that all its servers have loaded it.
    Ready,
}

impl Approval {
    /// Returns the reason for approving `key`, or `None` if it has to wait.
    /// `waited` is the time since this process first saw the key.
    pub(super) fn grant(self, view: &View<'_>, key: &KeyId, waited: Duration) -> Option<&'static str> {
        if view.bundles.iter().any(|bundle| bundle.approved && bundle.key.as_ref() == Ok(key)) {
            return Some("by a user");
        }
        match self {
            Self::Timed(delay) => (delay <= waited).then_some("after the delay"),
            Self::Manual => None,
            Self::Ready => standby_has_loaded(view, key).then_some("on proof from the Standby"),
        }
    }
}

/// Whether every server of the Standby has loaded `key`, for all the resources that this site encrypts.
pub(super) fn standby_has_loaded(view: &View<'_>, key: &KeyId) -> bool {
    view.peer.is_some_and(|standby| {
        standby.holds(&key.prefix, &key.check_value)
            && standby.nodes_loaded == standby.nodes_total
            && view.is_covered_by(standby)
    })
}
