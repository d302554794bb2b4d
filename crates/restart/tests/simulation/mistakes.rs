//! Mistakes that show that the simulation's checks notice them.
//!
//! Each is planted in the settings or the API that the drivers get, so that the real code acts as if it had it.

use coffer_inventory::text::time;
use serde_json::{Value as Json, json};

use super::cluster::Pod;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mistake {
    /// Every pod that has started looks as if it worked.
    OverlooksFailures,
    NoProbation,
    /// `Recreate` looks like a rolling update.
    OverlooksDowntime,
    /// No pod of a workload looks as if it worked, once one of them has crashed.
    NoRecovery,
    /// The record is acknowledged, but stored without its attempts.
    LosesAttempts,
}

impl Mistake {
    /// Changes the `object` of `pod` before the API shows it. `has_crashed` says whether any pod of its workload has.
    pub(super) fn distort_pod(self, object: &mut Json, pod: &Pod, has_crashed: bool) {
        let status = &mut object["status"];
        let crash = json!({"waiting": {"reason": "CrashLoopBackOff"}});

        match (self, pod.started) {
            (Self::OverlooksFailures, Some(started)) => {
                status["conditions"][0]["status"] = "True".into();
                status["containerStatuses"][0] =
                    json!({"name": "c", "state": {"running": {"startedAt": time(started)}}});
            }
            (Self::NoRecovery, Some(_)) if has_crashed => {
                status["conditions"][0]["status"] = "False".into();
                status["containerStatuses"][0]["state"] = crash;
            }
            _ => {}
        }
    }

    /// Changes the `object` of a workload before the API shows it.
    pub(super) fn distort_workload(self, object: &mut Json) {
        match self {
            Self::OverlooksFailures => {
                let wanted = object["spec"]["replicas"].clone();
                for field in ["replicas", "updatedReplicas", "availableReplicas"] {
                    object["status"][field] = wanted.clone();
                }
            }
            Self::OverlooksDowntime => object["spec"]["strategy"] = json!({}),
            _ => {}
        }
    }
}
