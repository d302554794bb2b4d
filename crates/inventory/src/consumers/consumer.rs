//! The result for one use of a Secret or ConfigMap by a pod, as reports show it.

use serde::Serialize;

use crate::pod::uses::UseKind;
use crate::verdict::{Evidence, State, Verdict};

/// One use of a Secret or ConfigMap by a pod, and whether it has the current value, as reports show it.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Consumer {
    /// The pod's name.
    pub pod: String,
    /// The pod's node.
    pub node: String,
    /// `file`, `subPath`, `environment`, `pull credential` or `volume credential`.
    pub kind: UseKind,
    /// The volume, the container, or both for a subPath.
    pub place: String,
    /// Where the files are.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// The resource version that Coffer's node reports to have delivered, or "".
    pub resource_version: String,
    /// Whether the value that the pod holds is current.
    pub state: State,
    /// `KIND/NAME` of the pod's controller, or of the pod.
    pub workload: String,
    /// The container, or "".
    pub container: String,
    /// The keys that reach the pod through this use.
    pub keys: Vec<String>,
    /// The state, reduced to three values, or the pod's health if that is worse.
    pub verdict: Verdict,
    /// False for "possibly stale", "presumed current" and unknown.
    pub certain: bool,
    /// The basis of the verdict.
    pub evidence: Evidence,
    /// Whether it is stale and only a restart gives it the current value.
    pub needs_restart: bool,
    /// A sentence that explains the verdict.
    pub message: String,
}

impl Consumer {
    /// Whether the verdict is that of the pod's health, which is worse than the state of its value.
    pub fn is_unhealthy(&self) -> bool {
        self.state.verdict() < self.verdict && self.evidence == Evidence::Pod
    }

    /// Whether none of the keys is known to reach the pod through this use.
    pub fn is_unused(&self) -> bool {
        self.keys.is_empty() && self.certain && self.state == State::Current && self.evidence == Evidence::Pod
    }

    /// The verdict as reports print it, such as `possibly stale` or `failing`.
    pub fn label(&self) -> &'static str {
        match self.verdict {
            _ if self.state == State::Missing => "missing",
            Verdict::Stale if self.is_unhealthy() => "failing",
            Verdict::Unknown if self.is_unhealthy() => "not ready",
            Verdict::Current if self.state == State::FileUpdated => "file updated",
            Verdict::Current if self.is_unused() => "unused",
            verdict => verdict.label(self.certain),
        }
    }
}
