//! Binds pods that have no node, so that a single-node cluster needs no scheduler.
//!
//! It ignores resources, taints and affinities. Among several nodes that are ready and schedulable, it takes the
//! first by name.

use coffer_auth::ports::{GroupResource, ServedResource};
use coffer_types::Value;
use coffer_types::meta::Meta as _;

use super::{Action, Controller, Event, Key, Mirror, core, queue};

const SCHEDULER: &str = "default-scheduler";

/// The controller that binds each waiting pod to the first schedulable node.
#[derive(Default)]
pub(super) struct PodBinder {
    /// The schedulable nodes.
    nodes: Mirror,
    /// The pods that wait for a node.
    pods: Mirror,
}

impl Controller for PodBinder {
    fn name(&self) -> &'static str {
        "pod-binder"
    }

    fn watches(&self, _served: &[ServedResource]) -> Vec<GroupResource> {
        vec![core("nodes"), core("pods")]
    }

    fn step(&mut self, event: Event) -> Vec<Action> {
        match event {
            Event::Changed(resource, change) if resource.resource == "nodes" => {
                let chosen = self.nodes.keys().next();
                self.nodes.apply_if(change, is_schedulable);
                if chosen == self.nodes.keys().next() { Vec::new() } else { queue(self.pods.keys()) }
            }
            Event::Changed(_, change) => queue(self.pods.apply_if(change, is_waiting)),
            Event::Resync => queue(self.pods.keys()),
            _ => Vec::new(),
        }
    }

    fn reconcile(&self, key: &Key) -> Vec<Action> {
        let Some((pod, node)) = self.pods.get(&key.namespace, &key.name).zip(self.nodes.iter().next()) else {
            return Vec::new();
        };
        vec![Action::Bind {
            namespace: pod.namespace().to_owned(),
            pod: pod.name().to_owned(),
            uid: pod.uid().to_owned(),
            node: node.name().to_owned(),
        }]
    }
}

fn is_schedulable(node: &Value) -> bool {
    let conditions = node.at(&["status", "conditions"]).and_then(Value::as_array).unwrap_or_default();
    let ready =
        |condition: &Value| condition.str_at(&["type"]) == "Ready" && condition.str_at(&["status"]) == "True";
    let cordoned = node.at(&["spec", "unschedulable"]).and_then(Value::as_bool).unwrap_or(false);
    conditions.iter().any(ready) && !cordoned && node.deletion_timestamp().is_none()
}

fn is_waiting(pod: &Value) -> bool {
    let gates = pod.at(&["spec", "schedulingGates"]).and_then(Value::as_array).unwrap_or_default();
    pod.str_at(&["spec", "nodeName"]).is_empty()
        && pod.deletion_timestamp().is_none()
        && matches!(pod.str_at(&["spec", "schedulerName"]), "" | SCHEDULER)
        && gates.is_empty()
}
