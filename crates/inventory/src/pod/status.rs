//! The fields of a pod's status that say when its containers ran. Pure. Times are Unix seconds.
//!
//! Reading cannot fail: a field that is absent or has another type counts as unset.

use coffer_model::json::{items, string};
use serde_json::Value as Json;

use crate::object::{Condition, Object, second};

pub(super) struct PodStatus<'a> {
    pub(super) phase: &'a str,
    pub(super) ready: Condition<'a>,
    pub(super) containers_ready: Condition<'a>,
    /// The condition `PodReadyToStartContainers`.
    pub(super) sandbox_ready: Condition<'a>,
    pub(super) containers: Vec<ContainerStatus<'a>>,
    pub(super) init_containers: Vec<ContainerStatus<'a>>,
    pub(super) ephemeral_containers: Vec<ContainerStatus<'a>>,
}

impl<'a> PodStatus<'a> {
    pub(super) fn of(pod: &'a Object) -> Self {
        let containers = |list: &str| items(&pod.status[list]).iter().map(ContainerStatus::of).collect();
        Self {
            phase: string(&pod.status["phase"]),
            ready: Condition::of(pod, "Ready"),
            containers_ready: Condition::of(pod, "ContainersReady"),
            sandbox_ready: Condition::of(pod, "PodReadyToStartContainers"),
            containers: containers("containerStatuses"),
            init_containers: containers("initContainerStatuses"),
            ephemeral_containers: containers("ephemeralContainerStatuses"),
        }
    }
}

pub(super) struct ContainerStatus<'a> {
    pub(super) name: &'a str,
    pub(super) restart_count: i64,
    /// The present state, or `None` until the node has reported one.
    pub(super) state: Option<State<'a>>,
    /// The run before the present state.
    pub(super) last_termination: Option<Termination>,
}

#[derive(Clone, Copy)]
pub(super) enum State<'a> {
    Waiting { reason: &'a str },
    Running { started: Option<i64> },
    Terminated(Termination),
}

#[derive(Clone, Copy, Default)]
pub(super) struct Termination {
    pub(super) exit_code: Option<i64>,
    pub(super) started: Option<i64>,
    pub(super) finished: Option<i64>,
}

impl<'a> ContainerStatus<'a> {
    fn of(status: &'a Json) -> Self {
        let state = &status["state"];
        let state = if state["waiting"].is_object() {
            Some(State::Waiting { reason: string(&state["waiting"]["reason"]) })
        } else if state["running"].is_object() {
            Some(State::Running { started: second(&state["running"]["startedAt"]) })
        } else {
            Termination::of(&state["terminated"]).map(State::Terminated)
        };

        Self {
            name: string(&status["name"]),
            restart_count: status["restartCount"].as_i64().unwrap_or_default(),
            state,
            last_termination: Termination::of(&status["lastState"]["terminated"]),
        }
    }

    pub(super) fn was_restarted(&self) -> bool {
        0 < self.restart_count
    }

    /// How the container has ended, if its present state is terminated.
    pub(super) fn termination(&self) -> Option<Termination> {
        match self.state? {
            State::Terminated(termination) => Some(termination),
            State::Waiting { .. } | State::Running { .. } => None,
        }
    }

    /// The start of the run that its present state describes.
    pub(super) fn started(&self) -> Option<i64> {
        match self.state? {
            State::Waiting { .. } => None,
            State::Running { started } | State::Terminated(Termination { started, .. }) => started,
        }
    }
}

impl Termination {
    fn of(terminated: &Json) -> Option<Self> {
        terminated.is_object().then(|| Self {
            exit_code: terminated["exitCode"].as_i64(),
            started: second(&terminated["startedAt"]),
            finished: second(&terminated["finishedAt"]),
        })
    }

    pub(super) fn is_clean(self) -> bool {
        self.exit_code == Some(0)
    }
}
