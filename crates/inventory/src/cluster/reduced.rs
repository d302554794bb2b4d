//! An object reduced to what verdicts depend on, and its links to other objects. Pure.

use std::collections::{BTreeMap, BTreeSet};

use coffer_model::ObjectRef;
use coffer_model::annotations::login::IGNORED_SECRETS;
use coffer_model::json::{filled, string};
use coffer_runtime::api::{ObjectKey, PODS, Resource};
use coffer_types::time::Timestamp;

use crate::external::External;
use crate::input::{Input, InputKind};
use crate::kinds;
use crate::object::{Object, second};
use crate::pod::Pod;
use crate::references::{self, Mention};
use crate::workload::{lender, unverified};

/// An object of any kind but Secret, reduced to the facts that verdicts depend on.
pub struct Reduced {
    pub role: Role,
    pub(super) mentions: Vec<Mention>,
    pub(crate) loan: Option<Box<Loan>>,
    /// The workload and what its annotations declare, if they do.
    pub(super) declared: Option<Box<(ObjectRef, Declared)>>,
}

/// What the annotations of a workload say about its programs.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Declared {
    /// The Secrets whose new values they do not need.
    pub(super) ignored_secrets: Vec<String>,
    pub(super) rereads_files: bool,
}

/// An Argo Rollout that takes its template from the workload in its `workloadRef`.
#[derive(Clone)]
pub(crate) struct Loan {
    pub(crate) lender: ObjectRef,
    pub(crate) borrower: ObjectRef,
}

impl Loan {
    fn of(resource: &Resource, object: &Object) -> Option<Self> {
        Some(Self {
            lender: lender(resource, object)?,
            borrower: object.reference(kinds::owner_kind(resource)),
        })
    }
}

/// What an object contributes to an inventory besides its references to Secrets.
#[derive(Clone)]
pub enum Role {
    Pod(Box<Pod>),
    /// A node. `silence` is the reason if it is not ready.
    Node {
        name: String,
        silence: Option<String>,
    },
    /// An event which says that the kubelet failed to mount or update a pod's volume at `time`.
    FailedMount {
        pod_uid: String,
        volume: String,
        time: i64,
    },
    /// A ReplicaSet, and its controller if it has one.
    ReplicaSet(Box<(ObjectRef, Option<ObjectRef>)>),
    /// The target Secret of an ExternalSecret, and that ExternalSecret.
    External(ObjectKey, Box<External>),
    /// A workload, and the Secrets and ConfigMaps of which its pods may have earlier values from a node's cache,
    /// according to its [`unverified`] annotation.
    Unverified(Box<(ObjectRef, BTreeSet<Input>)>),
    None,
}

/// Something that one object describes and that the verdicts on another depend on, such as the readiness of a pod's
/// node.
///
/// A watch uses these links to find the Secrets whose verdicts an event can change.
#[derive(Hash)]
pub enum Context<'a> {
    /// The readiness of the node with this name.
    Node(&'a str),
    /// The failed mounts of the pod with this UID.
    Mounts(&'a str),
    /// The owner of this controller, which is needed if it is a ReplicaSet.
    Controller(&'a ObjectRef),
    /// The pods of a workload, by its namespace and name.
    Family(Option<&'a str>, &'a str),
    /// The Rollouts that use the template of a workload.
    Borrowers(&'a ObjectRef),
}

impl<'a> Context<'a> {
    /// The context of the pods of a workload. A ReplicaSet or a Job maps to its owner, whose name it has with a
    /// suffix.
    fn family(ObjectRef { kind, namespace, name, .. }: &'a ObjectRef) -> Self {
        let is_derived = [kinds::REPLICA_SETS.kind, kinds::JOBS.kind].contains(&kind.as_str());
        let owner = name.rsplit_once('-').filter(|_| is_derived);
        Self::Family(namespace.as_deref(), owner.map_or(name, |(owner, _)| owner))
    }
}

impl Reduced {
    /// Reduces an object for a watch's cache. References that are only guessed from an annotation are dropped,
    /// because they require nothing and so change no verdict.
    pub fn new(resource: &Resource, object: &Object, now: Timestamp) -> Self {
        let mut reduced = Self::with_uses(&[InputKind::Secret], resource, object, now);
        reduced.mentions.retain(|it| !it.is_guess());
        reduced
    }

    /// Reduces an object. Of the uses by a pod or a pod template, it keeps those of the kinds in `inputs`.
    pub(crate) fn with_uses(
        inputs: &[InputKind],
        resource: &Resource,
        object: &Object,
        now: Timestamp,
    ) -> Self {
        let role = match resource.kind {
            "Pod" => Role::Pod(Box::new(Pod::new(object, inputs))),
            "Lease" => Pod::of_process(object, now).map_or(Role::None, |it| Role::Pod(Box::new(it))),
            "Node" => Role::Node { name: object.metadata.name.clone(), silence: silence(object) },
            "Event" => failed_mount(object).unwrap_or(Role::None),
            "ReplicaSet" => {
                Role::ReplicaSet(Box::new((object.reference(resource.kind), object.controller())))
            }
            "ExternalSecret" => External::new(object, now)
                .map_or(Role::None, |(target, external)| Role::External(target, Box::new(external))),
            _ if kinds::CONTROLLERS.contains(resource) => match unverified::inputs(object) {
                marked if marked.is_empty() => Role::None,
                marked => Role::Unverified(Box::new((object.reference(resource.kind), marked))),
            },
            _ => Role::None,
        };

        let mut mentions = references::of(resource, object, inputs);
        mentions.shrink_to_fit();

        let ignored = filled(&object.metadata.annotations[IGNORED_SECRETS]).into_iter();
        let declared = Declared {
            ignored_secrets: ignored
                .flat_map(|it| it.split(','))
                .map(|name| name.trim().to_owned())
                .collect(),
            rereads_files: object.rereads_files(),
        };
        let declared = (declared != Declared::default())
            .then(|| Box::new((object.reference(kinds::owner_kind(resource)), declared)));
        Self { role, mentions, loan: Loan::of(resource, object).map(Box::new), declared }
    }

    pub fn pod(&self) -> Option<&Pod> {
        if let Role::Pod(pod) = &self.role { Some(pod) } else { None }
    }

    /// A copy of the object without its references to Secrets other than `secret`.
    pub(crate) fn about(&self, secret: &ObjectKey) -> Self {
        let may_select = |it: &Mention| it.secret.name.is_empty() && it.secret.namespace == secret.namespace;
        let mentions = self.mentions.iter().filter(|it| it.secret == *secret || may_select(it));
        Self {
            role: self.role.clone(),
            mentions: mentions.cloned().collect(),
            loan: self.loan.clone(),
            declared: self.declared.clone(),
        }
    }

    /// The Secrets that the object uses, writes or names, with repetitions. A key without a name stands for the
    /// Secrets that it [`Self::selects`].
    ///
    /// References that match in every namespace are left out: they require nothing, so they change no verdict.
    pub fn secrets(&self) -> Vec<ObjectKey> {
        let mut keys = match &self.role {
            Role::Pod(pod) => pod.uses.iter().map(|it| ObjectKey::new(&pod.namespace, &it.secret)).collect(),
            Role::External(target, _) => vec![target.clone()],
            _ => Vec::new(),
        };
        let mentioned = self.mentions.iter().map(|mention| &mention.secret);
        keys.extend(mentioned.filter(|key| !key.namespace.is_empty()).cloned());
        keys
    }

    /// Whether the object selects Secrets by label, and one of its selectors matches `labels`.
    pub fn selects(&self, labels: &BTreeMap<String, String>) -> bool {
        self.mentions.iter().any(|it| it.secret.name.is_empty() && it.selects(labels))
    }

    /// The facts about other objects, such as a node's readiness, whose change can alter the verdicts on this object.
    pub fn depends_on(&self) -> Vec<Context<'_>> {
        match &self.role {
            Role::Pod(pod) if !pod.uses.is_empty() => {
                vec![Context::Node(&pod.node), Context::Mounts(&pod.uid), Context::Controller(&pod.workload)]
            }
            // A pod without uses can still be behind its workload's template.
            Role::Pod(pod) => vec![Context::Controller(&pod.workload)],
            _ if let Some(loan) = &self.loan => vec![Context::family(&loan.borrower)],
            // The template of a Job cannot change.
            _ => {
                let workload = self.mentions.iter().find_map(Mention::workload);
                let workload = workload.filter(|it| it.kind != kinds::JOBS.kind);
                workload.into_iter().flat_map(|it| [Context::family(it), Context::Borrowers(it)]).collect()
            }
        }
    }

    /// For an Argo Rollout that takes its template from another workload, the link to that workload, whose verdicts
    /// depend on the Rollout's pods.
    pub fn relays(&self) -> Option<Context<'_>> {
        Some(Context::Borrowers(&self.loan.as_ref()?.lender))
    }

    /// The fact that this object supplies to the verdicts on others, if any. For example, a Node supplies its
    /// readiness.
    pub fn describes(&self) -> Option<Context<'_>> {
        match &self.role {
            Role::Node { name, .. } => Some(Context::Node(name)),
            Role::FailedMount { pod_uid, .. } => Some(Context::Mounts(pod_uid)),
            Role::ReplicaSet(set) => Some(Context::Controller(&set.0)),
            Role::Pod(pod) if pod.workload.kind != PODS.kind => Some(Context::family(&pod.workload)),
            Role::Pod(_) | Role::External(..) | Role::Unverified(_) | Role::None => self.relays(),
        }
    }

    /// Whether a later version of a node or a ReplicaSet says the same about its pods, as it mostly does.
    pub fn describes_as(&self, later: &Self) -> bool {
        match (&self.role, &later.role) {
            (Role::Node { silence: one, .. }, Role::Node { silence: other, .. }) => one == other,
            (Role::ReplicaSet(one), Role::ReplicaSet(other)) => one == other,
            _ => false,
        }
    }
}

/// The message for a node whose `Ready` condition is present and not true.
fn silence(node: &Object) -> Option<String> {
    let ready = node.condition("Ready");
    let status = filled(&ready["status"]).filter(|status| *status != "True")?;
    let why: Vec<&str> = [&ready["reason"], &ready["message"]].into_iter().filter_map(filled).collect();
    Some(format!("node {} no longer reports, its Ready is {status} ({})", node.metadata.name, why.join(": ")))
}

/// Parses a FailedMount event. The kubelet's message starts with `MountVolume.SetUp failed for volume "NAME"`.
fn failed_mount(event: &Object) -> Option<Role> {
    Some(Role::FailedMount {
        pod_uid: string(&event.involved_object["uid"]).to_owned(),
        volume: string(&event.message).split('"').nth(1)?.to_owned(),
        time: second(&event.last_timestamp)?,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cluster::Inventory;

    #[test]
    fn a_field_of_another_type_hides_no_other_use() {
        let import = json!({"name": "app", "envFrom": [7, {"secretRef": {"name": "db"}}], "env": "none"});
        let spec = json!({"containers": [null, import], "volumes": {"a": 1}, "nodeName": 5});
        let status = json!({"containerStatuses": [{"name": "app", "state": []}], "conditions": true});
        let metadata = json!({"name": "odd", "namespace": "ns"});
        let pod = json!({"metadata": metadata, "spec": spec, "status": status});
        let workload = json!({"metadata": metadata, "status": "fine",
            "spec": {"replicas": "two", "strategy": [], "template": {"spec": spec}}});

        let mut inventory = Inventory::with_all_uses();
        inventory.add(&PODS, &serde_json::from_value(pod).unwrap());
        inventory.add(&kinds::DEPLOYMENTS, &serde_json::from_value(workload).unwrap());

        assert_eq!(inventory.users(&ObjectKey::new("ns", "db")).len(), 1);
        let controller = inventory.controllers.values().next().unwrap();
        assert_eq!((controller.wanted, controller.uses.as_ref().map(Vec::len)), (0, Some(1)));
    }

    #[test]
    fn a_guessed_annotation_is_neither_kept_nor_expected() {
        let resource = Resource::namespaced("networking.k8s.io", "v1", "ingresses", "Ingress");
        let annotations = json!({"example.com/client-secret": "0a1b", "checksum/auth-secret": "2c3d",
            "nginx.org/client-secret": "4e5f", "haproxy.org/auth-secret": "users"});
        let ingress = json!({"metadata": {"name": "web", "namespace": "ns", "annotations": annotations}});
        let ingress = serde_json::from_value(ingress).unwrap();
        let known = [ObjectKey::new("ns", "users")];
        assert_eq!(Reduced::new(&resource, &ingress, Timestamp::default()).secrets(), known);

        let mut inventory = Inventory::default();
        inventory.add(&resource, &ingress);
        assert_eq!(Vec::from_iter(inventory.expected()), known);
        assert_eq!(inventory.references(&ObjectKey::new("ns", "2c3d"), None)[0].missing, None);
    }
}
