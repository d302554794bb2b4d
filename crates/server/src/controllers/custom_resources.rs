//! Accepts the names of CRDs, establishes them, and deletes their objects before a deleted CRD is removed.
//!
//! | CRD | Actions |
//! |---|---|
//! | is not deleted | accept the names that no other CRD of its group has; establish it once all are accepted |
//! | is deleted, and was never established or names a built-in resource | remove the finalizer |
//! | is deleted, and has the cleanup finalizer | set the condition `Terminating`; delete every object |
//! | was emptied, but objects remain | retry after a delay |
//! | was emptied, and nothing remains | update the condition; remove the finalizer |

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coffer_auth::ports::{Change, GroupResource, ServedResource};
use coffer_crd::definition::FINALIZER;
use coffer_crd::names::{self, Verdict};
use coffer_types::Value;
use coffer_types::go::quote::aggregate;
use coffer_types::meta::Meta as _;
use coffer_types::time::Timestamp;

use super::{Action, Condition, Controller, Edit, Event, Mirror, Report, Target};
use crate::resources::custom::has_store;

const GROUP: &str = "apiextensions.k8s.io";
/// The delay before the objects of a deleted CRD are deleted again, if some remain, usually because of finalizers.
const RETRY: Duration = Duration::from_secs(5);

/// The controller that accepts the names of CRDs, establishes them, and deletes the objects of deleted CRDs.
#[derive(Default)]
pub(super) struct CrdLifecycle {
    definitions: Mirror,
    /// The status writes that the watch has not delivered yet, by CRD name, each with the CRD that it produces. The
    /// resource names that they accept count as taken, and only a resync repeats a write.
    pending: BTreeMap<String, (Edit, Value)>,
    /// The names of the CRDs whose objects are being deleted.
    emptying: BTreeSet<String>,
}

pub(super) fn definitions() -> GroupResource {
    GroupResource::new(GROUP, "customresourcedefinitions")
}

impl CrdLifecycle {
    fn record(&mut self, mut change: Change) {
        let objects = match &mut change {
            Change::Reset(objects) => {
                self.pending.clear();
                objects.as_mut_slice()
            }
            Change::Applied(object) | Change::Deleted(object) => std::slice::from_mut(&mut **object),
        };
        for object in objects {
            self.pending.remove(object.name());
            // The schemas take nearly all the memory of a CRD, and no name depends on them.
            object.remove(&["spec", "versions"]);
        }
        self.definitions.apply(change);
    }

    /// Returns a CRD as it will be once its pending status write has succeeded.
    fn expected<'a>(&'a self, definition: &'a Value) -> &'a Value {
        self.pending.get(definition.name()).map_or(definition, |(_, written)| written)
    }

    fn reconcile_all(&mut self) -> Vec<Action> {
        let mut actions = Vec::new();
        let mut starting = Vec::new();
        for definition in self.definitions.iter() {
            if definition.deletion_timestamp().is_none() {
                let all = self.definitions.iter().map(|other| self.expected(other));
                if let Some((edit, written)) = naming_edit(self.expected(definition), all) {
                    actions.push(Action::Edit(Target::of(&definitions(), definition), edit.clone()));
                    self.pending.insert(definition.name().to_owned(), (edit, written));
                }
            } else if definition.finalizers().contains(&FINALIZER)
                && !self.emptying.contains(definition.name())
            {
                if !has_store(definition) {
                    let release = Edit::RemoveFinalizer(FINALIZER.to_owned());
                    actions.push(Action::Edit(Target::of(&definitions(), definition), release));
                    continue;
                }

                let in_progress = terminating(
                    "True",
                    "InstanceDeletionInProgress",
                    "CustomResource deletion is in progress",
                );
                actions.push(Action::Edit(
                    Target::of(&definitions(), definition),
                    Edit::Conditions(vec![in_progress]),
                ));
                actions.push(Action::EmptyResource(resource_of(definition)));
                starting.push(definition.name().to_owned());
            }
        }
        self.emptying.extend(starting);
        actions
    }

    /// Handles the result of deleting a CRD's objects: removes the finalizer if none is left, and otherwise schedules
    /// a retry.
    fn emptied(&mut self, name: &str, report: &Report) -> Vec<Action> {
        let Some(definition) =
            self.definitions.get("", name).filter(|found| found.deletion_timestamp().is_some())
        else {
            self.emptying.remove(name);
            return Vec::new();
        };

        let target = Target::of(&definitions(), definition);
        if report.remaining.is_empty() && report.errors.is_empty() {
            self.emptying.remove(name);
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
        let again = Event::Emptied { namespace: name.to_owned(), report: Report::pending() };
        actions.push(Action::Later(RETRY, Box::new(again)));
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
            Event::Changed(_, change) => {
                self.record(change);
                self.reconcile_all()
            }
            Event::Emptied { namespace, report } if report == Report::pending() => {
                self.emptying.remove(&namespace);
                self.reconcile_all()
            }
            Event::Emptied { namespace, report } => self.emptied(&namespace, &report),
            Event::Resync => {
                let repeat = |(edit, written): &(Edit, Value)| {
                    Action::Edit(Target::of(&definitions(), written), edit.clone())
                };
                let mut actions: Vec<Action> = self.pending.values().map(repeat).collect();
                actions.extend(self.reconcile_all());
                actions
            }
            Event::OwnersChecked { .. }
            | Event::Watching(_)
            | Event::Silent { .. }
            | Event::Recount { .. }
            | Event::Read { .. } => Vec::new(),
        }
    }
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
