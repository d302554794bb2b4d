//! The in-process controllers. Each is a pure state machine, and one shell runs them all.
//!
//! A controller does no I/O. It caches the changes that it receives, and names the [`Key`]s that each one affects. The
//! shell in `shell.rs` has it reconcile only those, and only once the store has confirmed that the cache is current.
//! Actions may be repeated without harm: creating what exists, deleting what is gone, or losing a race is not a
//! failure.
//!
//! There is no leader election, and the store can change at any moment. The shell therefore also checks the reason for
//! each deletion against the store before it deletes.

mod address_repair;
pub mod bootstrap_policy;
mod cluster_defaults;
pub mod custom_resources;
mod garbage;
mod namespace_deletion;
mod namespaces;
mod node_lifecycle;
mod perform;
mod pod_binder;
mod policy_status;
mod resource_quota;
mod role_aggregation;
pub(crate) mod root_ca;
mod selection;
mod service_accounts;
mod shell;
mod timers;
mod token_secrets;
mod watches;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use coffer_auth::ports::{Change, Deletion, GroupResource, Interest, Propagation, ServedResource};
use coffer_auth::tokens::jws::SigningKey;
use coffer_types::Value;
use coffer_types::meta::Meta as _;
use coffer_types::time::Timestamp;

pub use self::namespaces::SYSTEM_NAMESPACES;
pub use self::selection::{OptionalController, Selection};
pub use self::shell::{feed_node_graph, feed_policy, run};
pub use self::token_secrets::Filling;
use crate::service_addresses::Range;

/// What a controller reacts to: a change of stored objects, a timer, or the result of one of its actions.
#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    /// Stored objects of a resource changed.
    Changed(GroupResource, Change),
    /// Requests a reconciliation of all objects. It is sent periodically, and after a failure.
    Resync,
    /// An attempt to delete all objects of a namespace or of a CRD has ended ([`Action::EmptyNamespace`],
    /// [`Action::EmptyResource`]).
    Emptied {
        /// The namespace, or the resource as `plural.group`.
        namespace: String,
        /// The objects that remain, and the errors.
        report: Report,
    },
    /// A timer of [`Action::Later`]: the wait that the controller has set for this key has ended.
    Due(Key),
    /// The resources that are now watched. It is sent whenever they change, before a new resource's first change.
    Watching(Vec<GroupResource>),
    /// The store was queried for the owners of an object, as [`Action::CheckOwners`] requested.
    OwnersChecked {
        /// The object whose owners were checked.
        dependent: Target,
        /// UIDs of owners that do not exist.
        absent: Vec<String>,
    },
    /// The objects of a namespace were listed to count its quota usage, as [`Action::Read`] requested.
    Read {
        /// The namespace that was read.
        namespace: String,
        /// The objects in the namespace, by resource.
        objects: Vec<(GroupResource, Vec<Value>)>,
        /// The time of the read.
        now: Timestamp,
    },
    /// A timer of [`Action::Later`]: the time within which a node had to send its next heartbeat has ended.
    Silent {
        /// Name of the node.
        node: String,
        /// The number of the heartbeat that started the timer. The event is ignored if a later one has arrived.
        count: u64,
    },
}

/// What a controller reconciles as one unit. It is usually the namespace and the name of an object.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Key {
    namespace: String,
    name: String,
}

impl Key {
    fn new(namespace: &str, name: &str) -> Self {
        Self { namespace: namespace.to_owned(), name: name.to_owned() }
    }

    fn named(name: &str) -> Self {
        Self::new("", name)
    }

    fn of(object: &Value) -> Self {
        Self::new(object.namespace(), object.name())
    }
}

/// What remains of a namespace's or a CRD's objects after an attempt to delete them all.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Report {
    /// The number of remaining objects, by `resource.group`.
    pub remaining: Vec<(String, usize)>,
    /// The number of remaining objects that have each finalizer.
    pub finalizers: Vec<(String, usize)>,
    /// The messages of the lists and deletions that failed.
    pub errors: Vec<String>,
    /// An estimate of the seconds until the remaining objects are gone, or 0 if there are none.
    pub estimate: u64,
}

/// An operation that a controller requests, and that [`run`] performs.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Call [`Controller::reconcile`] once the cache is current.
    Reconcile(Key),
    /// Create an object.
    Create(GroupResource, Value),
    /// Read an object, change it and write it back, retrying after a conflict.
    Edit(Target, Edit),
    /// Delete an object.
    Delete(Target, Option<Propagation>),
    /// Bind a pod to a node.
    Bind {
        /// Namespace of the pod.
        namespace: String,
        /// Name of the pod.
        pod: String,
        /// UID of the pod.
        uid: String,
        /// Name of the node.
        node: String,
    },
    /// Delete every object in a namespace. The result is an [`Event::Emptied`].
    EmptyNamespace(String),
    /// Delete every object of a resource. The result is an [`Event::Emptied`].
    EmptyResource(GroupResource),
    /// Query the store, not a cache, for which owners exist. The result is an [`Event::OwnersChecked`].
    CheckOwners(Target, Vec<Owner>),
    /// List some resources in a namespace from the cache. The result is an [`Event::Read`].
    Read {
        /// The namespace to read.
        namespace: String,
        /// The resources to list.
        resources: Vec<GroupResource>,
    },
    /// Type-check a ValidatingAdmissionPolicy against the served schemas, and write its status.
    CheckTypes(Target, Value),
    /// Call [`Controller::watches`] again, because the controller now needs other resources.
    Rewatch,
    /// Send this event to the controller after a delay, in which the store has been within reach.
    Later(Duration, Box<Event>),
}

/// The stored object to which a controller's [`Action`] applies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// The object's resource.
    pub resource: GroupResource,
    /// The object's namespace, or "" if it is cluster-scoped.
    pub namespace: String,
    /// The object's name.
    pub name: String,
    /// The UID that the object must have, or "" for any object of this name.
    pub uid: String,
}

impl Target {
    fn of(resource: &GroupResource, object: &Value) -> Self {
        Self {
            resource: resource.clone(),
            namespace: object.namespace().to_owned(),
            name: object.name().to_owned(),
            uid: object.uid().to_owned(),
        }
    }

    fn deletion(&self, propagation: Option<Propagation>) -> Deletion {
        let uid = (!self.uid.is_empty()).then(|| self.uid.clone());
        Deletion { uid, resource_version: None, propagation }
    }
}

/// One entry of an object's `metadata.ownerReferences`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Owner {
    /// The owner's `apiVersion`.
    pub api_version: String,
    /// The owner's kind.
    pub kind: String,
    /// The owner's name.
    pub name: String,
    /// The owner's UID.
    pub uid: String,
    /// `blockOwnerDeletion`: whether a foreground deletion of the owner waits for this dependent.
    pub blocks: bool,
}

/// A change that a controller wants made to a stored object. It is applied to the latest state of the object.
#[derive(Debug, Clone, PartialEq)]
pub enum Edit {
    /// Replace the whole object, unless its `resourceVersion` differs from the replacement's. The watch then delivers
    /// that change, and the controller decides again.
    Replace(Value),
    /// Replace the object's status, unless its `resourceVersion` differs from the replacement's.
    ReplaceStatus(Value),
    /// Set one top-level field.
    Set(&'static str, Value),
    /// Remove one of `metadata.finalizers`.
    RemoveFinalizer(String),
    /// Remove owner references by UID.
    RemoveOwners(Vec<String>),
    /// Remove `kubernetes` from a Namespace's `spec.finalizers` (written through `finalize`), once the namespace is
    /// empty.
    Finalize,
    /// Merge conditions into `status.conditions` (written through `status`).
    Conditions(Vec<Condition>),
    /// Write the token, the CA and the namespace into a service account token Secret.
    FillToken(Filling),
    /// Remove a Secret from a service account's `secrets`.
    ForgetSecret(String),
    /// Make this key a node's only `NoSchedule` taint among `not-ready` and `unreachable`. With "", remove both.
    NodeTaints(&'static str),
    /// Set a CRD's `status.acceptedNames` and merge its conditions (written through `status`).
    AcceptNames(Value, Vec<Condition>),
}

/// One entry of `status.conditions`, without its timestamps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Condition {
    /// The condition's `type`, such as `Ready`.
    pub kind: &'static str,
    /// `True`, `False` or `Unknown`.
    pub status: &'static str,
    /// The cause of the status as one CamelCase word, for programs.
    pub reason: String,
    /// The cause of the status, for people.
    pub message: String,
}

impl Edit {
    /// The subresource that the change is written through.
    fn subresource(&self) -> &'static str {
        match self {
            Self::Finalize => "finalize",
            Self::ReplaceStatus(_) | Self::Conditions(_) | Self::AcceptNames(..) => "status",
            Self::Replace(_)
            | Self::Set(..)
            | Self::RemoveFinalizer(_)
            | Self::RemoveOwners(_)
            | Self::FillToken(_)
            | Self::ForgetSecret(_)
            | Self::NodeTaints(_) => "",
        }
    }

    /// Applies the edit to `object`. A condition whose status changes gets `now` as its transition time.
    fn apply(&self, object: &mut Value, now: Timestamp) {
        match self {
            Self::Replace(new) | Self::ReplaceStatus(new) => {
                if new.resource_version() == object.resource_version() {
                    *object = new.clone();
                }
            }
            Self::Set(field, value) => object.set(&[field], value.clone()),
            Self::RemoveFinalizer(name) => {
                retain(object, &["metadata", "finalizers"], |item| item.as_str() != Some(name));
            }
            Self::RemoveOwners(uids) => {
                retain(object, &["metadata", "ownerReferences"], |reference| {
                    !uids.iter().any(|uid| reference.str_at(&["uid"]) == uid)
                });
            }
            Self::Finalize => {
                retain(object, &["spec", "finalizers"], |item| item.as_str() != Some("kubernetes"));
            }
            Self::FillToken(filling) => filling.apply(object),
            Self::ForgetSecret(name) => {
                retain(object, &["secrets"], |reference| reference.str_at(&["name"]) != name);
            }
            Self::NodeTaints(key) => node_lifecycle::set_taints(object, key),
            Self::Conditions(conditions) => merge_conditions(object, conditions, now),
            Self::AcceptNames(names, conditions) => {
                object.set(&["status", "acceptedNames"], names.clone());
                merge_conditions(object, conditions, now);
            }
        }
    }
}

/// Keeps the items of the list at `path` for which `keep` is true, and removes the list if none is left.
fn retain(object: &mut Value, path: &[&str], keep: impl Fn(&Value) -> bool) {
    let Some(items) = object.at(path).and_then(Value::as_array) else { return };
    let kept: Vec<Value> = items.iter().filter(|item| keep(item)).cloned().collect();
    if kept.is_empty() {
        object.remove(path);
    } else {
        object.set(path, kept);
    }
}

/// Adds or updates conditions by their type. As upstream, `lastTransitionTime` changes only with the status.
fn merge_conditions(object: &mut Value, conditions: &[Condition], now: Timestamp) {
    let existing = object.at(&["status", "conditions"]).and_then(Value::as_array);
    let mut merged = existing.unwrap_or_default().to_vec();
    for condition in conditions {
        let found = merged.iter_mut().find(|existing| existing.str_at(&["type"]) == condition.kind);
        let existing = match found {
            Some(existing) => existing,
            None => {
                merged.push(Value::from([("type", condition.kind)]));
                let last = merged.len() - 1;
                &mut merged[last]
            }
        };
        if existing.str_at(&["status"]) != condition.status {
            existing.set(&["lastTransitionTime"], coffer_types::time::rfc3339(now));
        }
        existing.set(&["status"], condition.status);
        existing.set_str(&["reason"], &condition.reason);
        existing.set_str(&["message"], &condition.message);
    }
    object.set(&["status", "conditions"], merged);
}

/// A controller as a pure state machine: it receives events and returns actions, which [`run`] performs.
pub trait Controller: Send + 'static {
    /// The controller's name in log lines.
    fn name(&self) -> &'static str;

    /// Chooses the resources to watch, given those that are served.
    fn watches(&self, served: &[ServedResource]) -> Vec<GroupResource>;

    /// Which objects of a watched resource the controller needs, or which part of them.
    fn interest(&self, _resource: &GroupResource) -> Interest {
        Interest::Whole
    }

    /// Updates the controller's state with an event, and returns the actions to perform.
    ///
    /// The cache may be stale, so a write that depends on it belongs in [`Controller::reconcile`]. Only the result of
    /// an action may continue with one.
    fn step(&mut self, event: Event) -> Vec<Action>;

    /// Returns the actions that `key` needs according to the cache. They are performed in order.
    fn reconcile(&self, _key: &Key) -> Vec<Action> {
        Vec::new()
    }

    /// The resources whose caches must be current before `key` is reconciled. `None` means all that are watched.
    fn inputs(&self, _key: &Key) -> Option<Vec<GroupResource>> {
        None
    }

    /// Which of kube-controller-manager's loops this is. `None` is a controller that always runs.
    fn optional(&self) -> Option<OptionalController> {
        None
    }

    /// What must be true of the stored target of an edit or a deletion that the controller has just returned.
    /// Otherwise the action is dropped, and the watch delivers the change that made it obsolete.
    fn precondition(&self, _action: &Action) -> Option<Precondition> {
        None
    }
}

/// A condition that the latest stored state of an object must meet for a controller's edit or deletion to proceed.
pub type Precondition = Box<dyn Fn(&Value) -> bool + Send + Sync>;

/// The settings from which [`all`] builds the controllers.
pub struct Settings {
    /// PEM of the CA that clients verify the server with.
    pub root_ca: String,
    /// Set once the default RBAC roles and bindings are stored.
    pub policy_ready: Arc<AtomicBool>,
    /// The key that signs the tokens in service account token Secrets. Without it, those Secrets are not filled.
    pub signing_key: Option<SigningKey>,
    /// Whether pods without a node are bound to a ready node, in place of a scheduler.
    pub bind_pods: bool,
    /// The range of the cluster IPs of Services.
    pub service_range: Range,
    /// Tests whether a CA that the cluster already publishes verifies this server, and can therefore stay.
    pub verifies_server: Option<root_ca::Verifies>,
    /// Whether the roles for Coffer's other parts are left out.
    pub only_upstream_roles: bool,
    /// How long a deleted namespace keeps its content.
    pub namespace_deletion_delay: Duration,
}

/// Builds every controller of the server. The caller runs each with [`run`], in a task of its own.
///
/// # Errors
/// When the built-in bootstrap policy is malformed, which a test rules out.
pub fn all(settings: &Settings) -> Result<Vec<Box<dyn Controller>>, String> {
    let ca = root_ca::ClusterCa::new(&settings.root_ca, settings.verifies_server.clone());
    let mut policy = bootstrap_policy::BootstrapPolicy::new(settings.policy_ready.clone())?;
    if settings.only_upstream_roles {
        policy.omit_own_roles();
    }

    let mut all: Vec<Box<dyn Controller>> = vec![
        Box::new(namespaces::SystemNamespaces::default()),
        Box::new(cluster_defaults::ClusterDefaults::new(settings.service_range)),
        Box::new(address_repair::AddressRepair::default()),
        Box::new(policy),
        Box::new(role_aggregation::RoleAggregation::default()),
        Box::new(service_accounts::DefaultServiceAccounts::default()),
        Box::new(root_ca::RootCa::new(ca.clone())),
        Box::new(namespace_deletion::NamespaceDeletion::after(settings.namespace_deletion_delay)),
        Box::new(garbage::GarbageCollector::default()),
        Box::new(custom_resources::CrdLifecycle::default()),
        Box::new(node_lifecycle::NodeLifecycle::default()),
        Box::new(resource_quota::ResourceQuotas::default()),
        Box::new(policy_status::PolicyStatus::default()),
    ];
    if let Some(key) = &settings.signing_key {
        all.push(Box::new(token_secrets::TokenSecrets::new(key.clone(), ca)));
    }
    if settings.bind_pods {
        all.push(Box::new(pod_binder::PodBinder::default()));
    }
    Ok(all)
}

/// A controller's copy of the objects of one resource, by namespace and name. It is `None` until the first list.
#[derive(Debug, Default)]
struct Mirror(Option<BTreeMap<Key, Value>>);

impl Mirror {
    /// Applies a change, and returns the keys of the objects that it concerns. For a new list, those are all objects
    /// before and after it.
    fn apply(&mut self, change: Change) -> Vec<Key> {
        match change {
            Change::Reset(objects) => {
                let objects =
                    BTreeMap::from_iter(objects.into_iter().map(|object| (Key::of(&object), object)));
                let gone = self.keys().filter(|key| !objects.contains_key(key));
                let keys = objects.keys().cloned().chain(gone).collect();
                self.0 = Some(objects);
                keys
            }
            Change::Applied(object) => {
                let key = Key::of(&object);
                self.0.get_or_insert_default().insert(key.clone(), *object);
                vec![key]
            }
            Change::Deleted(object) => {
                let key = Key::of(&object);
                if let Some(objects) = &mut self.0 {
                    objects.remove(&key);
                }
                vec![key]
            }
        }
    }

    /// Like [`Self::apply`], but caches only the objects that are `wanted`.
    fn apply_if(&mut self, change: Change, wanted: impl Fn(&Value) -> bool) -> Vec<Key> {
        match change {
            Change::Reset(objects) => self.apply(Change::Reset(objects.into_iter().filter(wanted).collect())),
            Change::Applied(object) if wanted(&object) => self.apply(Change::Applied(object)),
            Change::Applied(object) | Change::Deleted(object) => {
                let removed = self.0.as_mut().and_then(|objects| objects.remove_entry(&Key::of(&object)));
                removed.map(|(key, _)| key).into_iter().collect()
            }
        }
    }

    fn synced(&self) -> bool {
        self.0.is_some()
    }

    fn get(&self, namespace: &str, name: &str) -> Option<&Value> {
        self.0.as_ref()?.get(&Key::new(namespace, name))
    }

    /// Returns a precondition that the target still has the `resourceVersion` of the controller's cached copy.
    fn unchanged(&self, target: &Target) -> Precondition {
        let seen =
            self.get(&target.namespace, &target.name).map(|object| object.resource_version().to_owned());
        Box::new(move |stored| seen.as_deref() == Some(stored.resource_version()))
    }

    fn iter(&self) -> impl Iterator<Item = &Value> + Clone {
        self.0.iter().flat_map(|objects| objects.values())
    }

    fn keys(&self) -> impl Iterator<Item = Key> {
        self.0.iter().flat_map(|objects| objects.keys().cloned())
    }

    fn in_namespace<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = &'a Value> {
        let from = self.0.iter().flat_map(|objects| objects.range(Key::new(namespace, "")..));
        from.take_while(move |(key, _)| key.namespace == namespace).map(|(_, object)| object)
    }
}

/// Returns the actions that request a reconciliation of each of `keys`.
fn queue(keys: impl IntoIterator<Item = Key>) -> Vec<Action> {
    keys.into_iter().map(Action::Reconcile).collect()
}

fn core(resource: &str) -> GroupResource {
    GroupResource::new("", resource)
}
