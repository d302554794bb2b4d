//! Accepts the names of CRDs, establishes them, and deletes their objects before a deleted CRD is removed.
//!
//! | CRD | Actions |
//! |---|---|
//! | is not deleted | accept the names that no other CRD of its group has; establish it once all are accepted |
//! | is deleted, and was never established or names a built-in resource | remove the finalizer |
//! | is deleted, and has the cleanup finalizer | set the condition `Terminating`; delete every object |
//! | was emptied, but objects remain | retry after a delay |
//! | was emptied, and nothing remains | update the condition; remove the finalizer |

use std::collections::BTreeSet;
use std::time::Duration;

use coffer_auth::ports::{Change, GroupResource, ServedResource};
use coffer_crd::definition::FINALIZER;
use coffer_crd::names::{self, Verdict};
use coffer_types::Value;
use coffer_types::go::quote::aggregate;
use coffer_types::meta::Meta as _;
use coffer_types::time::Timestamp;

use super::{Action, Condition, Controller, Edit, Event, Key, Mirror, Report, Target, queue};
use crate::resources::custom::has_store;

const GROUP: &str = "apiextensions.k8s.io";
/// The delay before the objects of a deleted CRD are deleted again, if some remain, usually because of finalizers.
const RETRY: Duration = Duration::from_secs(5);

/// The controller that accepts the names of CRDs, establishes them, and deletes the objects of deleted CRDs.
#[derive(Default)]
pub(super) struct CrdLifecycle {
    definitions: Mirror,
    /// The CRDs that lack a requested name or a condition.
    unsettled: BTreeSet<Key>,
    /// The deleted CRDs that wait for their next attempt.
    waiting: BTreeSet<Key>,
}

pub(super) fn definitions() -> GroupResource {
    GroupResource::new(GROUP, "customresourcedefinitions")
}

impl CrdLifecycle {
    /// Caches a change, and requests the reconciliation of each changed CRD and of the names in its group.
    fn record(&mut self, mut change: Change) -> Vec<Action> {
        let objects = match &mut change {
            Change::Reset(objects) => objects.as_mut_slice(),
            Change::Applied(object) | Change::Deleted(object) => std::slice::from_mut(&mut **object),
        };
        let mut groups = BTreeSet::new();
        for object in objects {
            groups.insert(names_of_group(object));
            // The schemas take nearly all the memory of a CRD, and no name depends on them.
            object.remove(&["spec", "versions"]);
        }

        let keys = self.definitions.apply(change);
        for key in &keys {
            let live =
                self.definitions.get("", &key.name).filter(|found| found.deletion_timestamp().is_none());
            match live.and_then(|definition| naming_edit(definition, std::iter::empty())) {
                Some(_) => self.unsettled.insert(key.clone()),
                None => self.unsettled.remove(key),
            };
        }
        queue(groups.into_iter().chain(keys))
    }

    fn unsettled(&self) -> impl Iterator<Item = &Value> {
        self.unsettled.iter().filter_map(|key| self.definitions.get("", &key.name))
    }

    /// Accepts the names of a group's CRDs in turn. A name that one of them gets counts as taken for the next.
    fn accept_names(&self, group: &str) -> Vec<Action> {
        let mut actions = Vec::new();
        let mut written = Vec::new();
        for definition in self.unsettled().filter(|definition| group_of(definition) == group) {
            if let Some((edit, changed)) = naming_edit(definition, self.definitions.iter().chain(&written)) {
                actions.push(Action::Edit(Target::of(&definitions(), definition), edit));
                written.push(changed);
            }
        }
        actions
    }

    /// Handles the result of deleting a CRD's objects: removes the finalizer if none is left, and otherwise schedules
    /// a retry.
    fn emptied(&mut self, name: &str, report: &Report) -> Vec<Action> {
        let Some(definition) = self.definitions.get("", name).filter(|found| is_held(found)) else {
            return Vec::new();
        };

        let target = Target::of(&definitions(), definition);
        if report.remaining.is_empty() && report.errors.is_empty() {
            let completed = terminating("False", "InstanceDeletionCompleted", "removed all instances");
            return vec![
                Action::Edit(target.clone(), Edit::Conditions(vec![completed])),
                Action::Edit(target, Edit::RemoveFinalizer(FINALIZER.to_owned())),
            ];
        }

        let mut actions = Vec::new();
        if !report.errors.is_empty() {
            let message = format!("could not list instances: {}", aggregate(&report.errors));
            let failed = terminating("True", "InstanceDeletionFailed", &message);
            actions.push(Action::Edit(target, Edit::Conditions(vec![failed])));
        }
        self.waiting.insert(Key::named(name));
        actions.push(Action::Later(RETRY, Box::new(Event::Due(Key::named(name)))));
        actions
    }
}

impl Controller for CrdLifecycle {
    fn name(&self) -> &'static str {
        "custom-resource-naming"
    }

    fn watches(&self, _served: &[ServedResource]) -> Vec<GroupResource> {
        vec![definitions()]
    }

    fn step(&mut self, event: Event) -> Vec<Action> {
        match event {
            Event::Changed(_, change) => self.record(change),
            Event::Due(key) => queue(self.waiting.take(&key)),
            Event::Emptied { namespace, report } => self.emptied(&namespace, &report),
            Event::Resync => {
                let groups = BTreeSet::from_iter(self.unsettled().map(names_of_group));
                queue(groups.into_iter().chain(self.definitions.keys()))
            }
            _ => Vec::new(),
        }
    }

    /// Reconciles the names of a group for a key of [`names_of_group`], and otherwise the deletion of a CRD.
    fn reconcile(&self, key: &Key) -> Vec<Action> {
        if key.name.is_empty() {
            return self.accept_names(&key.namespace);
        }
        let held = self.definitions.get("", &key.name).filter(|found| is_held(found));
        let Some(definition) = held.filter(|_| !self.waiting.contains(key)) else { return Vec::new() };

        let target = Target::of(&definitions(), definition);
        if !has_store(definition) {
            return vec![Action::Edit(target, Edit::RemoveFinalizer(FINALIZER.to_owned()))];
        }
        let in_progress =
            terminating("True", "InstanceDeletionInProgress", "CustomResource deletion is in progress");
        vec![
            Action::Edit(target, Edit::Conditions(vec![in_progress])),
            Action::EmptyResource(resource_of(definition)),
        ]
    }
}

/// Whether a CRD is deleted, and waits until its objects are.
fn is_held(definition: &Value) -> bool {
    definition.deletion_timestamp().is_some() && definition.finalizers().contains(&FINALIZER)
}

fn group_of(definition: &Value) -> &str {
    definition.str_at(&["spec", "group"])
}

/// Returns the key under which the names of all CRDs in the group of `definition` are reconciled together.
fn names_of_group(definition: &Value) -> Key {
    Key::new(group_of(definition), "")
}

fn resource_of(definition: &Value) -> GroupResource {
    GroupResource::new(definition.str_at(&["spec", "group"]), definition.str_at(&["spec", "names", "plural"]))
}

fn terminating(status: &'static str, reason: &str, message: &str) -> Condition {
    Condition { kind: "Terminating", status, reason: reason.to_owned(), message: message.to_owned() }
}

/// Returns the status edit that accepts a CRD's names and establishes it, with the resulting CRD. Returns `None` if
/// the status is already up to date.
fn naming_edit<'a>(definition: &Value, all: impl Iterator<Item = &'a Value>) -> Option<(Edit, Value)> {
    let (names, accepted) = names::accept(definition, all);
    let mut conditions = vec![condition(names::ACCEPTED, &accepted)];
    if let Some(established) = names::establish(definition, accepted.holds) {
        conditions.push(condition(names::ESTABLISHED, &established));
    }

    let edit = Edit::AcceptNames(names, conditions);
    let mut changed = definition.clone();
    // Any time will do, because it is written only to conditions that change anyway.
    edit.apply(&mut changed, Timestamp::UNIX_EPOCH);
    (changed != *definition).then_some((edit, changed))
}

fn condition(kind: &'static str, verdict: &Verdict) -> Condition {
    Condition {
        kind,
        status: if verdict.holds { "True" } else { "False" },
        reason: verdict.reason.to_owned(),
        message: verdict.message.clone(),
    }
}
