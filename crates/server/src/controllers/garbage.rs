//! Deletes objects whose owners are gone.
//!
//! The state is a graph of all objects, each with its owners and what its deletion waits for.
//!
//! | Object | Owners | Actions |
//! |---|---|---|
//! | not deleted | some are not in the graph | query the store for which of them exist |
//! | not deleted | none is left, none waits | delete, with the propagation that its finalizers request |
//! | not deleted | none is left, some wait for it | delete, in the foreground if it has dependents |
//! | not deleted | some remain, others are gone or wait | remove the references to the others |
//! | any | some are deleted with `orphan` | remove the references to those |
//! | deleted in the foreground | – | without blocking dependents, remove `foregroundDeletion` |
//! | deleted with `orphan` | – | without dependents, remove `orphan` |
//!
//! An owner waits when it is being deleted in the foreground. The name of a [`Key`] is a UID.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use coffer_auth::ports::{Change, GroupResource, Interest, Propagation, ServedResource};
use coffer_types::Value;
use coffer_types::meta::Meta as _;

use super::{Action, Controller, Edit, Event, Key, OptionalController, Owner, Precondition, Target, queue};

const FOREGROUND: &str = "foregroundDeletion";
const ORPHAN: &str = "orphan";

/// The garbage collector, which deletes objects whose owners are gone. Its graph has a node for every object of the
/// cluster, so nodes are small.
#[derive(Default)]
pub(super) struct GarbageCollector {
    /// The node of every object, by UID.
    nodes: HashMap<Box<str>, Node>,
    /// The interned resource names, which nodes share.
    resources: HashSet<Arc<GroupResource>>,
    /// The namespace of the last object added to the graph. The next object shares this string if it has the same
    /// namespace.
    namespace: Arc<str>,
    /// UIDs of dependents by the UID of their owner, whether or not the owner is in the graph.
    dependents: HashMap<String, BTreeSet<String>>,
    /// Resources whose first list has arrived.
    seen: HashSet<GroupResource>,
    /// The resources that are watched.
    watched: HashSet<GroupResource>,
    /// Whether the first list of every watched resource has arrived. Nothing is decided before that.
    complete: bool,
}

/// One object in the garbage collector's graph of owners and dependents.
#[derive(Clone, PartialEq)]
struct Node {
    resource: Arc<GroupResource>,
    namespace: Arc<str>,
    name: Box<str>,
    owners: Box<[Owner]>,
    deleted: bool,
    /// Whether the object has the finalizer `foregroundDeletion`.
    foreground: bool,
    /// Whether the object has the finalizer `orphan`.
    orphan: bool,
}

impl Node {
    fn new(resource: Arc<GroupResource>, namespace: Arc<str>, object: &Value) -> Self {
        let finalizers = object.finalizers();
        let owners = object.owner_references().iter().map(|reference| Owner {
            api_version: reference.str_at(&["apiVersion"]).to_owned(),
            kind: reference.str_at(&["kind"]).to_owned(),
            name: reference.str_at(&["name"]).to_owned(),
            uid: reference.str_at(&["uid"]).to_owned(),
            blocks: reference.get("blockOwnerDeletion").and_then(Value::as_bool).unwrap_or(false),
        });
        Self {
            resource,
            namespace,
            name: object.name().into(),
            owners: owners.collect(),
            deleted: object.deletion_timestamp().is_some(),
            foreground: finalizers.contains(&FOREGROUND),
            orphan: finalizers.contains(&ORPHAN),
        }
    }

    fn waits_for_dependents(&self) -> bool {
        self.deleted && self.foreground
    }

    fn orphans_dependents(&self) -> bool {
        self.deleted && self.orphan && !self.foreground
    }

    /// Identifies this object, whose UID is `uid`, for an edit, a deletion or a check of its owners.
    fn target(&self, uid: &str) -> Target {
        Target {
            resource: (*self.resource).clone(),
            namespace: (*self.namespace).to_owned(),
            name: (*self.name).to_owned(),
            uid: uid.to_owned(),
        }
    }
}

impl GarbageCollector {
    /// Returns the owner with this UID, if it is in the graph and is cluster-scoped or in the dependent's namespace.
    fn owner(&self, dependent: &Node, uid: &str) -> Option<&Node> {
        let owner = self.nodes.get(uid)?;
        let reachable = owner.namespace.is_empty() || owner.namespace == dependent.namespace;
        reachable.then_some(owner)
    }

    /// Adds or replaces an object in the graph, and returns the UIDs of the objects that this affects.
    fn put(&mut self, resource: &GroupResource, object: &Value) -> Vec<String> {
        let node = Node::new(self.shared_resource(resource), self.shared_namespace(object), object);
        let uid = object.uid();
        if self.nodes.get(uid) == Some(&node) {
            return Vec::new();
        }

        // An owner may have waited only for this object.
        let former_owners = self.unlink(uid);
        for owner in &node.owners {
            self.dependents.entry(owner.uid.clone()).or_default().insert(uid.to_owned());
        }
        let dependents = if node.deleted { self.dependents_of(uid) } else { Vec::new() };
        self.nodes.insert(uid.into(), node);
        std::iter::once(uid.to_owned()).chain(dependents).chain(former_owners).collect()
    }

    fn shared_resource(&mut self, resource: &GroupResource) -> Arc<GroupResource> {
        if let Some(known) = self.resources.get(resource) {
            return Arc::clone(known);
        }
        let shared = Arc::new(resource.clone());
        self.resources.insert(Arc::clone(&shared));
        shared
    }

    /// Returns the object's namespace, shared with the previous node if possible. Lists are sorted by namespace.
    fn shared_namespace(&mut self, object: &Value) -> Arc<str> {
        if *self.namespace != *object.namespace() {
            self.namespace = object.namespace().into();
        }
        Arc::clone(&self.namespace)
    }

    /// Removes an object from the dependents of its owners, and returns the owners' UIDs.
    fn unlink(&mut self, uid: &str) -> Vec<String> {
        let owners: Vec<String> = self
            .nodes
            .get(uid)
            .map(|node| node.owners.iter().map(|owner| owner.uid.clone()).collect())
            .unwrap_or_default();
        for owner in &owners {
            if let Some(dependents) = self.dependents.get_mut(owner) {
                dependents.remove(uid);
                if dependents.is_empty() {
                    self.dependents.remove(owner);
                }
            }
        }
        owners
    }

    /// Removes an object from the graph, and returns the UIDs of the objects that this affects.
    fn remove(&mut self, uid: &str) -> Vec<String> {
        let owners = self.unlink(uid);
        self.nodes.remove(uid);
        self.dependents_of(uid).into_iter().chain(owners).collect()
    }

    /// Removes the objects that are `gone`, and returns the UIDs of the objects that this affects.
    fn remove_all(&mut self, gone: impl Fn(&str, &Node) -> bool) -> Vec<String> {
        let gone = self.nodes.iter().filter(|(uid, node)| gone(uid, node));
        let gone = Vec::from_iter(gone.map(|(uid, _)| uid.clone()));
        gone.iter().flat_map(|uid| self.remove(uid)).collect()
    }

    /// Replaces all objects of a resource in the graph with those of a new list.
    fn reset(&mut self, resource: &GroupResource, objects: &[Value]) -> Vec<String> {
        let mut affected = Vec::new();
        if self.resources.contains(resource) {
            let present: HashSet<&str> = objects.iter().map(|object| object.uid()).collect();
            affected = self.remove_all(|uid, node| *node.resource == *resource && !present.contains(uid));
        }
        affected.extend(objects.iter().flat_map(|object| self.put(resource, object)));
        self.seen.insert(resource.clone());
        self.check_complete().unwrap_or(affected)
    }

    /// Drops all that belongs to resources other than `watched`, as after the deletion of a CRD.
    fn watch(&mut self, watched: Vec<GroupResource>) -> Vec<String> {
        self.watched = watched.into_iter().collect();
        self.seen.retain(|resource| self.watched.contains(resource));
        let gone = Vec::from_iter(self.resources.extract_if(|resource| !self.watched.contains(&**resource)));
        // Each node shares its resource, so the graph is searched only if it still has such a node.
        let has_nodes = gone.iter().any(|resource| 1 < Arc::strong_count(resource));
        let affected =
            if has_nodes { self.remove_all(|_, node| gone.contains(&node.resource)) } else { Vec::new() };
        self.check_complete().unwrap_or(affected)
    }

    /// Returns [`Self::candidates`] if the graph has just become complete.
    fn check_complete(&mut self) -> Option<Vec<String>> {
        if self.complete || !self.watched.is_subset(&self.seen) {
            return None;
        }
        self.complete = true;
        Some(self.candidates())
    }

    fn dependents_of(&self, uid: &str) -> Vec<String> {
        self.dependents.get(uid).map(|dependents| dependents.iter().cloned().collect()).unwrap_or_default()
    }

    /// Returns the UIDs of the objects that can need an action.
    fn candidates(&self) -> Vec<String> {
        let candidates = self.nodes.iter().filter(|(_, node)| node.deleted || !node.owners.is_empty());
        let mut uids = Vec::from_iter(candidates.map(|(uid, _)| uid.to_string()));
        uids.sort_unstable();
        uids
    }

    /// Returns the next action for an object as a dependent, if its owners are missing, orphan it or wait for it.
    fn leave_owners(&self, uid: &str, node: &Node) -> Option<Action> {
        let orphans =
            |owner: &&Owner| self.nodes.get(owner.uid.as_str()).is_some_and(Node::orphans_dependents);
        let orphaning = Vec::from_iter(node.owners.iter().filter(orphans).map(|owner| owner.uid.clone()));
        if !orphaning.is_empty() {
            return Some(Action::Edit(node.target(uid), Edit::RemoveOwners(orphaning)));
        }
        if node.deleted {
            return None;
        }

        let unknown: Vec<Owner> =
            node.owners.iter().filter(|owner| self.owner(node, &owner.uid).is_none()).cloned().collect();
        if unknown.is_empty() {
            self.decide(uid, node, &[])
        } else {
            Some(Action::CheckOwners(node.target(uid), unknown))
        }
    }

    /// Returns the edit that removes the finalizer of a deleted owner, once its dependents no longer hold it.
    fn release(&self, uid: &str, owner: &Node) -> Option<Action> {
        // In a cycle of owners, each would wait for the next for ever.
        let finalizer = if owner.waits_for_dependents()
            && self.blockers(uid).all(|blocker| self.waits_for(blocker, uid))
        {
            FOREGROUND
        } else if owner.orphans_dependents() && !self.dependents.contains_key(uid) {
            ORPHAN
        } else {
            return None;
        };
        Some(Action::Edit(owner.target(uid), Edit::RemoveFinalizer(finalizer.to_owned())))
    }

    /// The UIDs of the dependents that block the foreground deletion of an owner.
    fn blockers<'a>(&'a self, uid: &'a str) -> impl Iterator<Item = &'a str> {
        self.dependents.get(uid).into_iter().flatten().map(String::as_str).filter(move |dependent| {
            let node = self.nodes.get(*dependent);
            node.is_some_and(|node| node.owners.iter().any(|own| own.uid == uid && own.blocks))
        })
    }

    /// Whether the deletion of `owner` waits for `uid`, directly or through other waiting owners.
    fn waits_for(&self, owner: &str, uid: &str) -> bool {
        let mut visited = HashSet::new();
        let mut pending = vec![owner];
        while let Some(next) = pending.pop() {
            if next == uid {
                return true;
            }
            if self.nodes.get(next).is_some_and(Node::waits_for_dependents) && visited.insert(next) {
                pending.extend(self.blockers(next));
            }
        }
        false
    }

    /// Decides whether a dependent is kept, loses some owner references or is deleted. `absent` has the UIDs of the
    /// owners that the store reported as missing.
    fn decide(&self, uid: &str, node: &Node, absent: &[String]) -> Option<Action> {
        let waits = |owner: &&Owner| self.owner(node, &owner.uid).is_some_and(Node::waits_for_dependents);
        let is_absent =
            |owner: &&Owner| absent.contains(&owner.uid) && self.owner(node, &owner.uid).is_none();
        let waiting = node.owners.iter().filter(waits).count();
        let leaving: Vec<String> = node
            .owners
            .iter()
            .filter(|owner| is_absent(owner) || waits(owner))
            .map(|owner| owner.uid.clone())
            .collect();

        if leaving.is_empty() {
            return None;
        }
        if leaving.len() < node.owners.len() {
            return Some(Action::Edit(node.target(uid), Edit::RemoveOwners(leaving)));
        }

        let has_dependents = self.dependents.contains_key(uid);
        let propagation = if 0 < waiting && has_dependents {
            Propagation::Foreground
        } else if node.orphan {
            Propagation::Orphan
        } else if node.foreground {
            Propagation::Foreground
        } else {
            Propagation::Background
        };
        Some(Action::Delete(node.target(uid), Some(propagation)))
    }
}

impl Controller for GarbageCollector {
    fn name(&self) -> &'static str {
        "garbage-collector"
    }

    /// Watches every resource except Events, which are numerous and are not dependents.
    fn watches(&self, served: &[ServedResource]) -> Vec<GroupResource> {
        served.iter().map(|resource| resource.name.clone()).filter(|name| name.resource != "events").collect()
    }

    fn interest(&self, _resource: &GroupResource) -> Interest {
        Interest::Metadata
    }

    fn optional(&self) -> Option<OptionalController> {
        Some(OptionalController::GarbageCollector)
    }

    /// Allows a deletion only while the object's owners and deletion state are those in the graph, so that a newly
    /// adopted or orphaned dependent stays. Other changes do not matter, so frequent updates cannot keep garbage alive.
    fn precondition(&self, action: &Action) -> Option<Precondition> {
        let Action::Delete(target, _) = action else { return None };
        let seen = self.nodes.get(target.uid.as_str())?.clone();
        Some(Box::new(move |stored| Node::new(seen.resource.clone(), seen.namespace.clone(), stored) == seen))
    }

    fn step(&mut self, event: Event) -> Vec<Action> {
        let affected = match event {
            Event::Changed(resource, Change::Reset(objects)) => self.reset(&resource, &objects),
            Event::Changed(resource, Change::Applied(object)) => self.put(&resource, &object),
            Event::Changed(_, Change::Deleted(object)) => self.remove(object.uid()),
            Event::Watching(resources) => self.watch(resources),
            Event::Resync => self.candidates(),
            Event::OwnersChecked { dependent: Target { uid, .. }, absent } => {
                let node = self.nodes.get(uid.as_str()).filter(|node| !node.deleted);
                return node.and_then(|node| self.decide(&uid, node, &absent)).into_iter().collect();
            }
            Event::Due(_) | Event::Emptied { .. } | Event::Silent { .. } | Event::Read { .. } => Vec::new(),
        };
        queue(affected.into_iter().map(|name| Key { name, ..Key::default() }))
    }

    /// A dependent that an orphaning owner has missed would be deleted, and it can be of any resource. Other decisions
    /// rest only on the object and its owners, so that one resource that cannot be read does not hold them all.
    fn inputs(&self, key: &Key) -> Option<Vec<GroupResource>> {
        let node = self.nodes.get(key.name.as_str()).filter(|node| !node.orphans_dependents())?;
        let owners = node.owners.iter().filter_map(|owner| self.nodes.get(owner.uid.as_str()));
        let resources = BTreeSet::from_iter(owners.chain([node]).map(|node| &*node.resource));
        Some(resources.into_iter().cloned().collect())
    }

    fn reconcile(&self, key: &Key) -> Vec<Action> {
        let uid = key.name.as_str();
        let Some(node) = self.nodes.get(uid).filter(|_| self.complete) else { return Vec::new() };
        self.leave_owners(uid, node).into_iter().chain(self.release(uid, node)).collect()
    }
}
