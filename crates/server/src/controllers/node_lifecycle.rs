//! Marks the nodes whose heartbeats have stopped: their conditions, their taints, and the conditions of their pods.
//!
//! A heartbeat is a renewal of the node's Lease, or a new `lastHeartbeatTime` in its Ready condition. The node's clock
//! does not matter: a node is silent when this server has seen no change for the grace period, and has had the
//! store within reach for all of it.
//!
//! | Event | Result |
//! |---|---|
//! | a heartbeat | the grace period restarts |
//! | silent for 50 s (60 s if it has never posted a status) | its conditions become Unknown, as upstream |
//! | Ready is not True | the `NoSchedule` taint `not-ready` (False) or `unreachable` (Unknown) |
//! | silent, and its conditions are Unknown | its pods' Ready becomes False, and their Secrets condition Unknown |
//! | Ready is True again | the taints are removed; the node itself updates its pods |
//!
//! This loop adds no `NoExecute` taint. kube-controller-manager evicts the pods of a node that has one, and its
//! safeguards against a mass eviction apply only to the taints that it adds itself.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coffer_auth::ports::{Change, GroupResource, Interest, ServedResource};
use coffer_types::Value;
use coffer_types::meta::Meta as _;

use super::{
    Action, Condition, Controller, Edit, Event, Key, Mirror, OptionalController, Precondition, Target, core,
    queue,
};

/// How long a node may send no heartbeat before its conditions become Unknown: upstream's default since 1.32.
const GRACE: Duration = Duration::from_secs(50);
/// How long a node that has never posted a status may send no heartbeat before its conditions become Unknown.
const STARTUP_GRACE: Duration = Duration::from_secs(60);
/// Where nodes keep their leases.
const LEASE_NAMESPACE: &str = "kube-node-lease";
/// The node conditions that become Unknown when a node's heartbeats stop.
const CONDITIONS: [&str; 4] = ["Ready", "MemoryPressure", "DiskPressure", "PIDPressure"];
/// The pod condition in which Coffer's node reports on the pod's Secrets. The node sets it again when it returns.
const SECRETS_CONDITION: &str = "coffer.dev/SecretsMaterialized";
const STOPPED_POSTING: (&str, &str) = ("NodeStatusUnknown", "Kubelet stopped posting node status.");
const NEVER_POSTED: (&str, &str) = ("NodeStatusNeverUpdated", "Kubelet never posted node status.");
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
const NOT_READY: &str = "node.kubernetes.io/not-ready";

/// The controller that notices when a node's heartbeats stop, taints the node, and updates its conditions and those of
/// its pods.
#[derive(Default)]
pub(super) struct NodeLifecycle {
    nodes: Mirror,
    /// The pods that would have to be marked if their node were silent.
    pods: Mirror,
    /// The keys of `pods`, by the name of their node.
    pods_by_node: BTreeMap<String, BTreeSet<Key>>,
    leases: Mirror,
    /// The last heartbeat of each node, by the node's name.
    heartbeats: BTreeMap<String, Heartbeat>,
    /// The number of heartbeats so far.
    count: u64,
}

/// The last heartbeat of a node.
struct Heartbeat {
    /// The node's UID, its Lease's `renewTime` and its `lastHeartbeatTime`. Any change is a new heartbeat.
    fingerprint: [String; 3],
    /// The number of this heartbeat, by which the timers of earlier ones are recognized and ignored.
    count: u64,
    /// Whether the time allowed for the next heartbeat has passed.
    silent: bool,
}

impl Controller for NodeLifecycle {
    fn name(&self) -> &'static str {
        "node-lifecycle"
    }

    fn watches(&self, _served: &[ServedResource]) -> Vec<GroupResource> {
        vec![core("nodes"), core("pods"), leases()]
    }

    fn optional(&self) -> Option<OptionalController> {
        Some(OptionalController::NodeLifecycle)
    }

    /// Allows an edit only if the node or pod is unchanged, so that a node that has just reported is not marked as
    /// unreachable.
    fn precondition(&self, action: &Action) -> Option<Precondition> {
        let Action::Edit(target, _) = action else { return None };
        let mirror = if target.resource == core("nodes") { &self.nodes } else { &self.pods };
        Some(mirror.unchanged(target))
    }

    fn interest(&self, resource: &GroupResource) -> Interest {
        if *resource == leases() {
            Interest::Field("metadata.namespace", LEASE_NAMESPACE)
        } else {
            Interest::Whole
        }
    }

    fn step(&mut self, event: Event) -> Vec<Action> {
        let is_list = matches!(event, Event::Changed(_, Change::Reset(_)) | Event::Resync);
        let mut nodes = match event {
            Event::Changed(resource, change) if resource == leases() => {
                self.leases.apply(change).iter().map(|lease| Key::named(&lease.name)).collect()
            }
            Event::Changed(resource, change) if resource == core("nodes") => self.nodes.apply(change),
            Event::Changed(_, change) => self.pod_changed(change),
            Event::Silent { node, count } => {
                let heartbeat = self.heartbeats.get_mut(&node).filter(|heartbeat| heartbeat.count == count);
                return queue(heartbeat.map(|heartbeat| heartbeat.silent = true).map(|()| Key::named(&node)));
            }
            _ => Vec::new(),
        };
        if !self.nodes.synced() || !self.leases.synced() || !self.pods.synced() {
            return Vec::new();
        }
        if is_list {
            self.heartbeats.retain(|name, _| self.nodes.get("", name).is_some());
            nodes = self.nodes.keys().collect();
        }

        let mut actions = Vec::from_iter(nodes.iter().filter_map(|node| self.track_heartbeat(&node.name)));
        actions.extend(queue(nodes));
        actions
    }

    /// Keeps the readiness taints of a node up to date. If its heartbeats have stopped, it also updates its conditions
    /// and those of its pods.
    fn reconcile(&self, key: &Key) -> Vec<Action> {
        let Some((node, heartbeat)) = self.nodes.get("", &key.name).zip(self.heartbeats.get(&key.name))
        else {
            return Vec::new();
        };

        let target = Target::of(&core("nodes"), node);
        let unknown = if heartbeat.silent { unknown_conditions(node) } else { Vec::new() };
        if !unknown.is_empty() {
            // Taints and pods follow once this is stored, because the node may have reported meanwhile.
            return vec![Action::Edit(target, Edit::Conditions(unknown))];
        }

        // A node that has not posted a status yet gets no taint.
        let Some(ready) = condition(node, "Ready") else { return Vec::new() };
        let mut actions = Vec::new();
        let taint = taint_key(ready.str_at(&["status"]));
        if taints(node) != wanted_taints(node, taint) {
            actions.push(Action::Edit(target, Edit::NodeTaints(taint)));
        }

        // A node with heartbeats reports on its pods itself, even while it is not ready.
        if heartbeat.silent {
            let pods = self.pods_by_node.get(&key.name).into_iter().flatten();
            actions.extend(pods.filter_map(|pod| mark_pod(self.pods.get(&pod.namespace, &pod.name)?)));
        }
        actions
    }
}

impl NodeLifecycle {
    /// Caches a change of the pods. Returns the node of a pod that may have to be marked.
    fn pod_changed(&mut self, change: Change) -> Vec<Key> {
        let node_of = |pod: &Value| pod.str_at(&["spec", "nodeName"]).to_owned();
        match &change {
            Change::Reset(_) => self.pods_by_node.clear(),
            Change::Applied(pod) | Change::Deleted(pod) => {
                if let Some(node) = self.pods.get(pod.namespace(), pod.name()).map(node_of)
                    && let Some(pods) = self.pods_by_node.get_mut(&node)
                    && pods.remove(&Key::of(pod))
                    && pods.is_empty()
                {
                    self.pods_by_node.remove(&node);
                }
            }
        }

        let mut nodes = Vec::new();
        for key in self.pods.apply_if(change, |pod| mark_pod(pod).is_some()) {
            if let Some(node) = self.pods.get(&key.namespace, &key.name).map(node_of) {
                nodes.push(Key::named(&node));
                self.pods_by_node.entry(node).or_default().insert(key);
            }
        }
        nodes
    }

    /// If the node `name` has sent a new heartbeat, returns the timer after which it counts as silent.
    fn track_heartbeat(&mut self, name: &str) -> Option<Action> {
        let Some(node) = self.nodes.get("", name) else {
            self.heartbeats.remove(name);
            return None;
        };
        let lease = self.leases.get(LEASE_NAMESPACE, name);
        let renewal = lease.map(|lease| lease.str_at(&["spec", "renewTime"])).unwrap_or_default();
        let ready = condition(node, "Ready");
        let heartbeat_time = ready.map(|ready| ready.str_at(&["lastHeartbeatTime"])).unwrap_or_default();
        let fingerprint = [node.uid(), renewal, heartbeat_time].map(str::to_owned);
        if self.heartbeats.get(name).is_some_and(|last| last.fingerprint == fingerprint) {
            return None;
        }

        self.count += 1;
        self.heartbeats.insert(name.to_owned(), Heartbeat { fingerprint, count: self.count, silent: false });
        let grace = if ready.is_some() { GRACE } else { STARTUP_GRACE };
        Some(Action::Later(grace, Box::new(Event::Silent { node: name.to_owned(), count: self.count })))
    }
}

fn leases() -> GroupResource {
    GroupResource::new("coordination.k8s.io", "leases")
}

fn condition<'a>(object: &'a Value, kind: &str) -> Option<&'a Value> {
    let conditions = object.at(&["status", "conditions"]).and_then(Value::as_array).unwrap_or_default();
    conditions.iter().find(|condition| condition.str_at(&["type"]) == kind)
}

/// Returns the conditions of a node without heartbeats that still have to become Unknown.
fn unknown_conditions(node: &Value) -> Vec<Condition> {
    let become_unknown = |kind: &'static str| {
        let (reason, message) = match condition(node, kind) {
            None => NEVER_POSTED,
            Some(held) if held.str_at(&["status"]) == "Unknown" => return None,
            Some(_) => STOPPED_POSTING,
        };
        Some(Condition { kind, status: "Unknown", reason: reason.to_owned(), message: message.to_owned() })
    };
    CONDITIONS.into_iter().filter_map(become_unknown).collect()
}

/// Returns the edit for a pod whose node has stopped sending heartbeats: Ready becomes False, and the condition about
/// its Secrets Unknown. Returns `None` if nothing has to change.
fn mark_pod(pod: &Value) -> Option<Action> {
    let mut conditions = Vec::new();
    if let Some(ready) = condition(pod, "Ready").filter(|ready| ready.str_at(&["status"]) == "True") {
        // The reason and the message are kept, as upstream does.
        conditions.push(Condition {
            kind: "Ready",
            status: "False",
            reason: ready.str_at(&["reason"]).to_owned(),
            message: ready.str_at(&["message"]).to_owned(),
        });
    }
    let secrets = condition(pod, SECRETS_CONDITION);
    if secrets.is_some_and(|held| held.str_at(&["status"]) != "Unknown") {
        let (reason, message) = (STOPPED_POSTING.0.to_owned(), STOPPED_POSTING.1.to_owned());
        conditions.push(Condition { kind: SECRETS_CONDITION, status: "Unknown", reason, message });
    }
    let target = Target::of(&core("pods"), pod);
    (!conditions.is_empty()).then_some(Action::Edit(target, Edit::Conditions(conditions)))
}

/// Returns the taint key for a status of the Ready condition, or "" if the node is ready.
fn taint_key(ready: &str) -> &'static str {
    match ready {
        "True" => "",
        "False" => NOT_READY,
        _ => UNREACHABLE,
    }
}

fn taints(node: &Value) -> &[Value] {
    node.at(&["spec", "taints"]).and_then(Value::as_array).unwrap_or_default()
}

/// Returns the taints that `node` should have, with `key` as its only `NoSchedule` taint among `not-ready` and
/// `unreachable`. An empty `key` means neither.
fn wanted_taints(node: &Value, key: &str) -> Vec<Value> {
    let is_ready =
        key.is_empty() && condition(node, "Ready").is_some_and(|it| it.str_at(&["status"]) == "True");
    let stays = |taint: &&Value| match (taint.str_at(&["key"]), taint.str_at(&["effect"])) {
        (held @ (UNREACHABLE | NOT_READY), "NoSchedule") => held == key,
        // Without kube-controller-manager, nothing else would remove one that an earlier release has added.
        (UNREACHABLE | NOT_READY, "NoExecute") => !is_ready,
        _ => true,
    };
    let mut wanted: Vec<Value> = taints(node).iter().filter(stays).cloned().collect();

    let has_key =
        wanted.iter().any(|taint| taint.str_at(&["key"]) == key && taint.str_at(&["effect"]) == "NoSchedule");
    if !key.is_empty() && !has_key {
        wanted.push(Value::from([("key", key), ("effect", "NoSchedule")]));
    }
    wanted
}

/// Makes `key` the node's only `NoSchedule` taint among `not-ready` and `unreachable`. An empty `key` removes both.
pub(super) fn set_taints(node: &mut Value, key: &str) {
    let taints = wanted_taints(node, key);
    if taints.is_empty() {
        node.remove(&["spec", "taints"]);
    } else {
        node.set(&["spec", "taints"], taints);
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{applied, check, deleted, object, reset};
    use super::*;

    fn ready(mut object: Value, status: &str) -> Value {
        object.set(&["status", "conditions"], vec![Value::from([("type", "Ready"), ("status", status)])]);
        object
    }

    fn lease(renewed: &str) -> Event {
        let mut lease = object("kube-node-lease/n1", &[("spec.renewTime", renewed)]);
        lease.set_type("coordination.k8s.io/v1", "Lease");
        Event::Changed(leases(), Change::Applied(Box::new(lease)))
    }

    fn silent(count: u64) -> Event {
        Event::Silent { node: "n1".to_owned(), count }
    }

    fn tainted(mut node: Value, key: &str) -> Value {
        set_taints(&mut node, key);
        node
    }

    #[test]
    fn a_silent_node_becomes_unknown_and_its_pods_say_so() {
        let node = |status: &str| ready(object("n1", &[]), status);
        let mut pod = ready(object("a/p", &[("spec.nodeName", "n1")]), "True");
        let mut conditions =
            pod.at(&["status", "conditions"]).and_then(Value::as_array).unwrap_or_default().to_vec();
        conditions.push(Value::from([("type", SECRETS_CONDITION), ("status", "True")]));
        pod.set(&["status", "conditions"], conditions);
        let unknown = "nodes /n1: Ready=Unknown:NodeStatusUnknown MemoryPressure=Unknown:NodeStatusNeverUpdated DiskPressure=Unknown:NodeStatusNeverUpdated PIDPressure=Unknown:NodeStatusNeverUpdated";
        let rest = "nodes /n1: MemoryPressure=Unknown:NodeStatusNeverUpdated DiskPressure=Unknown:NodeStatusNeverUpdated PIDPressure=Unknown:NodeStatusNeverUpdated";
        let unreachable = "nodes /n1: taint node.kubernetes.io/unreachable";
        let marked = "pods a/p: Ready=False: coffer.dev/SecretsMaterialized=Unknown:NodeStatusUnknown";
        let mut all_unknown = node("Unknown");
        let conditions = CONDITIONS.map(|kind| Value::from([("type", kind), ("status", "Unknown")]));
        all_unknown.set(&["status", "conditions"], Vec::from(conditions));
        let no_leases = Event::Changed(leases(), Change::Reset(Vec::new()));
        check(
            &mut NodeLifecycle::default(),
            vec![
                (reset("nodes", &[node("True")]), vec![]),
                (reset("pods", &[pod.clone(), object("a/other", &[("spec.nodeName", "n2")])]), vec![]),
                (no_leases, vec!["later 50"]),
                // Two more heartbeats make the first two timers obsolete.
                (lease("2026-01-02T03:04:05.000000Z"), vec!["later 50"]),
                (lease("2026-01-02T03:04:15.000000Z"), vec!["later 50"]),
                (lease("2026-01-02T03:04:15.000000Z"), vec![]),
                (silent(1), vec![]),
                (silent(2), vec![]),
                (silent(3), vec![unknown]),
                // A resync repeats only the edits that have not been stored.
                (Event::Resync, vec![unknown]),
                (applied("nodes", &tainted(node("Unknown"), UNREACHABLE)), vec![rest]),
                (applied("nodes", &all_unknown), vec![unreachable, marked]),
                (applied("nodes", &tainted(all_unknown.clone(), UNREACHABLE)), vec![marked]),
                // The heartbeats resume, and the node reports that it is ready.
                (lease("2026-01-02T03:09:05.000000Z"), vec!["later 50"]),
                (applied("nodes", &tainted(node("True"), UNREACHABLE)), vec!["nodes /n1: taint "]),
                (applied("nodes", &node("True")), vec![]),
                // The node itself reports that it is not ready, so its pods are left alone.
                (applied("nodes", &node("False")), vec!["nodes /n1: taint node.kubernetes.io/not-ready"]),
                (applied("nodes", &tainted(node("False"), NOT_READY)), vec![]),
                (applied("pods", &pod), vec![]),
                (deleted("nodes", &node("False")), vec![]),
                (silent(4), vec![]),
            ],
        );
    }

    #[test]
    fn a_node_that_never_posted_has_more_time() {
        let unknown = "nodes /n1: Ready=Unknown:NodeStatusNeverUpdated MemoryPressure=Unknown:NodeStatusNeverUpdated DiskPressure=Unknown:NodeStatusNeverUpdated PIDPressure=Unknown:NodeStatusNeverUpdated";
        check(
            &mut NodeLifecycle::default(),
            vec![
                (Event::Changed(leases(), Change::Reset(Vec::new())), vec![]),
                (reset("pods", &[]), vec![]),
                (reset("nodes", &[object("n1", &[])]), vec!["later 60"]),
                (silent(1), vec![unknown]),
                // A new node of the same name gets a new grace period.
                (applied("nodes", &object("n1", &[("metadata.uid", "other")])), vec!["later 60"]),
                (silent(1), vec![]),
            ],
        );
    }

    #[test]
    fn no_execute_is_never_added_and_is_removed_only_from_a_ready_node() {
        let taint = |key: &str, effect: &str| Value::from([("key", key), ("effect", effect)]);
        let foreign = taint("dedicated", "NoExecute");
        let evicting = taint(NOT_READY, "NoExecute");
        let not_ready = taint(NOT_READY, "NoSchedule");
        let unreachable = taint(UNREACHABLE, "NoSchedule");
        for (status, key, before, after) in [
            ("Unknown", UNREACHABLE, vec![], vec![&unreachable]),
            ("False", NOT_READY, vec![&foreign], vec![&foreign, &not_ready]),
            ("Unknown", UNREACHABLE, vec![&not_ready, &evicting], vec![&evicting, &unreachable]),
            ("True", "", vec![&not_ready, &foreign, &evicting], vec![&foreign]),
            // The node has failed again between the decision and the write.
            ("False", "", vec![&evicting], vec![&evicting]),
        ] {
            let mut node = ready(object("n1", &[]), status);
            node.set(&["spec", "taints"], Vec::from_iter(before.into_iter().cloned()));
            set_taints(&mut node, key);
            assert_eq!(Vec::from_iter(taints(&node)), after, "{status}");
            assert_eq!(wanted_taints(&node, key), taints(&node), "{status}: a second pass changes nothing");
        }
    }
}
