//! Where a workload or a change stands. Records, reports and metrics share this.

use serde::{Deserialize, Serialize};

/// How far a workload, or all workloads of a changed Secret or ConfigMap, have come in getting the new value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Phase {
    /// It has the change.
    Done,
    /// It waits for something that ends by itself.
    Waiting,
    /// Its pods are being replaced, or are in their probation.
    Restarting,
    /// It cannot be restarted, for a reason that has nothing to do with the value.
    Blocked,
    /// It is left alone, because another workload has not worked with the value.
    Halted,
    /// Its pods do not work with the value.
    Failed,
}

impl Phase {
    /// The phase's name, as JSON and metrics spell it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Waiting => "waiting",
            Self::Restarting => "restarting",
            Self::Blocked => "blocked",
            Self::Halted => "halted",
            Self::Failed => "failed",
        }
    }

    /// Whether somebody has to act, because the workload is blocked, halted or failed.
    pub fn needs_person(self) -> bool {
        Self::Blocked <= self
    }
}
