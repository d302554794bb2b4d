//! The steps of both procedures.

use std::fmt;

use super::decide::{Demotable, Promotable};
use super::{Entry, site};
use crate::rotation::role::Role;

/// One step of a pairing or a failover. The `Display` implementation below says what each one does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    Fence(Role),
    Mark(Demotable),
    EndPause,
    SaveRoot,
    InstallRoot(Role),
    Configure(Role),
    AwaitServices(Role),
    AwaitRole(Role),
    AwaitDerivedKey,
    Resume,
    AwaitReplicator,
    Verify,
    Review,
    FinishPairing,
    /// Records that the pairing is complete. It is the last step if Coffer does not manage the sites' keys.
    RecordPairing,
    Withdraw,
    /// Tests the Standby again, once its API server can no longer repeat a check of its KMS from before this run.
    CheckKms,
    Pause,
    Compare,
    /// Marks the Active as a Standby. The number is the Active's revision at which the sites were consistent.
    HandOver(i64),
    AwaitFence,
    CompareAgain(i64),
    Announce(Promotable),
    AwaitLease,
    Promote(Promotable),
    TakeOverKeys,
    AwaitLifting,
    Wake,
    AwaitPromotion,
    FinishFailover,
}

impl Step {
    /// Whether the step is harmless to repeat, so that its progress is not stored.
    pub(super) fn is_once_per_run(&self) -> bool {
        matches!(self, Self::Review | Self::TakeOverKeys | Self::Wake)
    }

    pub(super) fn entry(&self) -> Entry {
        Entry { step: self.to_string(), ..Entry::default() }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fence(site) => write!(out, "Apply the fence on the {site:?}."),
            Self::Mark(proof) => write!(out, "Mark the Standby, {}.", proof.reason()),
            Self::EndPause => write!(out, "End the pause that an abandoned failover set on the Active."),
            Self::SaveRoot => write!(out, "Write the root file. Back it up outside both clusters."),
            Self::InstallRoot(site) => write!(out, "Install the root on the {site:?}."),
            Self::Configure(site) => write!(out, "Set up derived keys on the {site:?}."),
            Self::AwaitServices(site) => write!(out, "Wait for the {site:?}'s agents and manager."),
            Self::AwaitRole(site) => write!(out, "Wait for the {site:?}'s manager to take its role."),
            Self::AwaitDerivedKey => write!(out, "Wait for the Active to encrypt with a derived key."),
            Self::Resume => write!(out, "Resume rotation on the Standby."),
            Self::AwaitReplicator => write!(out, "Wait for the replicator."),
            Self::Verify => {
                write!(out, "Wait until the sites are consistent and the Standby reports its keys.")
            }
            Self::FinishPairing => write!(out, "Replace timed approval with ready approval on the Active."),
            Self::RecordPairing => {
                write!(out, "Record the pair. The sites keep their keys, and need no root.")
            }
            Self::Review => write!(out, "Review what is not replicated."),
            Self::Withdraw => {
                write!(out, "Withdraw the unfinished promotion, so that replicators can start.")
            }
            Self::CheckKms => write!(
                out,
                "Wait {} seconds for a new check of the Standby's KMS.",
                crate::kms_health::SERVER_CACHE.as_secs()
            ),
            Self::Pause => write!(out, "Pause rotation on the Active."),
            Self::Compare => write!(out, "Wait until the sites are consistent."),
            Self::HandOver(_) => write!(out, "Mark the Active as a Standby."),
            Self::AwaitFence => write!(out, "Wait for the fence to take effect on the former Active."),
            Self::CompareAgain(_) => write!(out, "Confirm that the Standby has the last changes."),
            Self::Announce(_) => write!(out, "Tell the replicators to stop."),
            Self::AwaitLease => write!(out, "Wait until no replicator holds the Lease."),
            Self::Promote(_) => write!(out, "Delete the Standby's marker {}.", site::marker()),
            Self::AwaitPromotion => write!(out, "Wait for its manager to become Active."),
            Self::AwaitLifting => write!(out, "Wait for its fence to lift."),
            Self::TakeOverKeys => write!(out, "Approve keys by time, and end a pause that a failover set."),
            Self::Wake => write!(out, "Wake CronJobs and Jobs."),
            Self::FinishFailover => write!(out, "Record that the failover is complete."),
        }
    }
}
