//! Why the records do not reflect a request yet.
//!
//! The command finds an operator by a Lease with the label `coffer.dev/rotates`: that of its leader election, or else
//! `coffer-rotations-HASH` in its own namespace, or `coffer-operator-HASH` if it does not rotate. The Lease does not
//! show whether the operator's `--controller-class` matches the store, and a killed operator can seem to run for 45
//! seconds.

use coffer_model::annotations::login::{DELAYED, WAITING};
use coffer_model::annotations::rotation::{Rotation, Stage};
use coffer_model::eso::Condition;
use coffer_resolver::spec::ExternalSecret;

use crate::credential::plan::status::follows_edits;

/// Why the companion does not reflect a request of `coffer rotate` yet. The messages can quote text from the cluster.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Pending {
    #[error("the operator has not accepted the request yet; it has to be running, and to be Coffer's")]
    Request,
    #[error("the operator has not synced yet")]
    Sync,
    #[error("the ExternalSecret is not ready: {0}")]
    Readiness(String),
    #[error("{0}")]
    Delay(String),
    #[error("{0}")]
    EarlierRotation(String),
    #[error("{0}")]
    Delivery(String),
    #[error("the operator has not recorded the new value yet")]
    Record,
    #[error("the operator has not undone it yet")]
    Undo,
}

impl Pending {
    /// Why the last edit of `object` has not reached its target. `None` if it has.
    pub fn of_sync(object: &ExternalSecret) -> Option<Self> {
        let is_edited =
            object.status.synced != object.current() && object.spec.as_deref().is_ok_and(follows_edits);
        match Condition::ready(&object.status.conditions) {
            Some(ready) if ready.reason == DELAYED => Some(Self::Delay(ready.message.clone())),
            Some(ready) if ready.reason == WAITING => Some(Self::EarlierRotation(ready.message.clone())),
            Some(ready) if !ready.holds() => Some(Self::Readiness(ready.message.clone())),
            Some(_) if !is_edited => None,
            _ => Some(Self::Sync),
        }
    }

    /// Why `record` does not reflect the last sync of `object`. `None` if it does.
    pub(super) fn of_record(object: &ExternalSecret, record: &Rotation) -> Option<Self> {
        match record.stage {
            Stage::Delivering => Some(Self::Delivery(record.obstacle.clone())),
            Stage::Issuing => Some(Self::Record),
            _ if record.synced != object.status.synced => Some(Self::Record),
            _ => None,
        }
    }

    /// Whether every request passes through this wait, so that it is no sign of a problem.
    pub fn is_routine(&self) -> bool {
        matches!(self, Self::Request | Self::Sync | Self::Record | Self::Undo)
    }

    /// Whether the operator has tried the refresh, and it has failed or has to wait for an earlier rotation.
    pub(super) fn is_blocked(&self) -> bool {
        matches!(self, Self::Readiness(_) | Self::EarlierRotation(_))
    }

    pub(super) fn stage(&self) -> Stage {
        match self {
            Self::Request | Self::Sync | Self::Readiness(_) | Self::Delay(_) | Self::EarlierRotation(_) => {
                Stage::Issuing
            }
            Self::Delivery(_) | Self::Record | Self::Undo => Stage::Delivering,
        }
    }
}
