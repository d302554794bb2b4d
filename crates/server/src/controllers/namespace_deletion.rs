//! Deletes the content of deleted namespaces, reports the progress in their conditions, and finalizes them.
//!
//! | State of the namespace | Event | Actions |
//! |---|---|---|
//! | not deleted, or finalized | any | none |
//! | deleted, not waiting | change, resync, end of a wait | empty it, the first time after the delay |
//! | being emptied | report: something left or failed | conditions; empty it again after a while |
//! | being emptied | report: nothing left | conditions; finalize |

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coffer_auth::ports::{GroupResource, ServedResource};
use coffer_types::Value;
use coffer_types::meta::Meta as _;

use super::{
    Action, Condition, Controller, Edit, Event, Key, Mirror, OptionalController, Report, Target, core, queue,
};

/// The type, reason and message of each condition of a terminating namespace while it reports no problem, in upstream's
/// order.
const CLEAR_CONDITIONS: [(&str, &str, &str); 5] = [
    ("NamespaceDeletionDiscoveryFailure", "ResourcesDiscovered", "All resources successfully discovered"),
    (
        "NamespaceDeletionGroupVersionParsingFailure",
        "ParsedGroupVersions",
        "All legacy kube types successfully parsed",
    ),
    (
        "NamespaceDeletionContentFailure",
        "ContentDeleted",
        "All content successfully deleted, may be waiting on finalization",
    ),
    ("NamespaceContentRemaining", "ContentRemoved", "All content successfully removed"),
    ("NamespaceFinalizersRemaining", "ContentHasNoFinalizers", "All content-preserving finalizers finished"),
];

/// The controller that empties and finalizes deleted namespaces.
#[derive(Default)]
pub(super) struct NamespaceDeletion {
    /// The namespaces that are deleted and not finalized.
    namespaces: Mirror,
    /// The namespaces that wait for `delay`, or for their next attempt.
    waiting: BTreeSet<Key>,
    /// How long a deleted namespace keeps its content, so that other servers learn of the deletion. An object that one
    /// of them created in a namespace that is already empty would outlive it, and reappear in the next namespace of
    /// that name.
    delay: Duration,
    /// The UID of each deleted namespace that has begun to wait for `delay`, so that it waits only once.
    delayed: BTreeMap<Key, String>,
}

impl NamespaceDeletion {
    pub(super) fn after(delay: Duration) -> Self {
        Self { delay, ..Self::default() }
    }

    /// Starts the delay of a namespace that has just been deleted, and otherwise has it reconciled.
    fn changed(&mut self, key: Key) -> Option<Action> {
        let Some(namespace) = self.namespaces.get("", &key.name) else {
            self.delayed.remove(&key);
            return None;
        };
        let is_new =
            self.delayed.insert(key.clone(), namespace.uid().to_owned()).as_deref() != Some(namespace.uid());
        Some(if is_new && !self.delay.is_zero() {
            self.wait(key, self.delay)
        } else {
            Action::Reconcile(key)
        })
    }

    fn wait(&mut self, key: Key, delay: Duration) -> Action {
        self.waiting.insert(key.clone());
        Action::Later(delay, Box::new(Event::Due(key)))
    }

    /// Handles the result of emptying a namespace: writes its conditions, and finalizes it or schedules a retry.
    fn emptied(&mut self, name: &str, report: &Report) -> Vec<Action> {
        let Some(namespace) = self.namespaces.get("", name) else { return Vec::new() };

        let target = Target::of(&core("namespaces"), namespace);
        let mut actions = vec![Action::Edit(target.clone(), Edit::Conditions(conditions(report)))];
        if report.remaining.is_empty() && report.errors.is_empty() {
            actions.push(Action::Edit(target, Edit::Finalize));
        } else {
            // As upstream, retry after half the estimate, because the remaining objects are usually gone sooner.
            actions.push(self.wait(Key::named(name), Duration::from_secs(report.estimate / 2 + 1)));
        }
        actions
    }
}

impl Controller for NamespaceDeletion {
    fn name(&self) -> &'static str {
        "namespace-deletion"
    }

    fn watches(&self, _served: &[ServedResource]) -> Vec<GroupResource> {
        vec![core("namespaces")]
    }

    fn optional(&self) -> Option<OptionalController> {
        Some(OptionalController::Namespace)
    }

    fn step(&mut self, event: Event) -> Vec<Action> {
        match event {
            Event::Changed(_, change) => {
                let keys = self.namespaces.apply_if(change, needs_emptying);
                keys.into_iter().filter_map(|key| self.changed(key)).collect()
            }
            Event::Due(key) => queue(self.waiting.take(&key)),
            Event::Emptied { namespace, report } => self.emptied(&namespace, &report),
            Event::Resync => queue(self.namespaces.keys()),
            _ => Vec::new(),
        }
    }

    fn reconcile(&self, key: &Key) -> Vec<Action> {
        let is_due = self.namespaces.get("", &key.name).is_some() && !self.waiting.contains(key);
        is_due.then(|| Action::EmptyNamespace(key.name.clone())).into_iter().collect()
    }
}

/// Whether a namespace is deleted and still has the finalizer `kubernetes`.
fn needs_emptying(namespace: &Value) -> bool {
    let finalizers = namespace.at(&["spec", "finalizers"]).and_then(Value::as_array).unwrap_or_default();
    namespace.deletion_timestamp().is_some()
        && finalizers.iter().any(|finalizer| finalizer.as_str() == Some("kubernetes"))
}

/// Translates what remains in a terminating namespace into its five status conditions.
fn conditions(report: &Report) -> Vec<Condition> {
    let counted = |items: &[(String, usize)], verb: &str| -> String {
        let texts: Vec<String> =
            items.iter().map(|(name, count)| format!("{name} {verb} {count} resource instances")).collect();
        texts.join(", ")
    };
    let mut errors = report.errors.clone();
    errors.sort();

    let problem = |kind: &str| match kind {
        "NamespaceDeletionContentFailure" if !errors.is_empty() => Some((
            "ContentDeletionFailed",
            format!("Failed to delete all resource types, {} remaining: {}", errors.len(), errors.join(", ")),
        )),
        "NamespaceContentRemaining" if !report.remaining.is_empty() => Some((
            "SomeResourcesRemain",
            format!("Some resources are remaining: {}", counted(&report.remaining, "has")),
        )),
        "NamespaceFinalizersRemaining" if !report.finalizers.is_empty() => Some((
            "SomeFinalizersRemain",
            format!(
                "Some content in the namespace has finalizers remaining: {}",
                counted(&report.finalizers, "in")
            ),
        )),
        _ => None,
    };

    CLEAR_CONDITIONS
        .into_iter()
        .map(|(kind, reason, message)| match problem(kind) {
            Some((reason, message)) => Condition { kind, status: "True", reason: reason.to_owned(), message },
            None => {
                Condition { kind, status: "False", reason: reason.to_owned(), message: message.to_owned() }
            }
        })
        .collect()
}
