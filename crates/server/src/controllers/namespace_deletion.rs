//! Deletes the content of deleted namespaces, reports the progress in their conditions, and finalizes them.
//!
//! | State of the namespace | Event | Actions |
//! |---|---|---|
//! | not deleted, or finalized | any | none |
//! | deleted, not being emptied | change, resync | empty it, the first time after the delay |
//! | being emptied | report: something left or failed | conditions; empty it again after a while |
//! | being emptied | report: nothing left | conditions; finalize |

use std::collections::BTreeSet;
use std::time::Duration;

use coffer_auth::ports::{GroupResource, ServedResource};
use coffer_types::Value;
use coffer_types::meta::Meta as _;

use super::{Action, Condition, Controller, Edit, Event, Mirror, OptionalController, Report, Target, core};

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
    namespaces: Mirror,
    /// The namespaces that are being emptied, or for which an attempt is scheduled.
    in_progress: BTreeSet<String>,
    /// How long a deleted namespace keeps its content, so that other servers learn of the deletion. An object that one
    /// of them created in a namespace that is already empty would outlive it, and reappear in the next namespace of
    /// that name.
    delay: Duration,
    /// The UIDs of the deleted namespaces that have begun to wait for `delay`, so that each waits only once.
    delayed: BTreeSet<String>,
}

impl NamespaceDeletion {
    pub(super) fn after(delay: Duration) -> Self {
        Self { delay, ..Self::default() }
    }

    /// Starts to empty every deleted namespace that is not in progress yet.
    fn start(&mut self) -> Vec<Action> {
        let due = Vec::from_iter(self.namespaces.iter().filter(|namespace| needs_emptying(namespace)));
        let uids = BTreeSet::from_iter(due.iter().map(|namespace| namespace.uid()));
        self.delayed.retain(|uid| uids.contains(uid.as_str()));

        let mut actions = Vec::new();
        for namespace in due {
            let name = namespace.name().to_owned();
            if !self.in_progress.insert(name.clone()) {
                continue;
            }
            if !self.delay.is_zero() && self.delayed.insert(namespace.uid().to_owned()) {
                let begin = Event::Emptied { namespace: name, report: Report::pending() };
                actions.push(Action::Later(self.delay, Box::new(begin)));
            } else {
                actions.push(Action::EmptyNamespace(name));
            }
        }
        actions
    }

    /// Handles the result of emptying a namespace: writes its conditions, and finalizes it or schedules a retry.
    fn emptied(&mut self, name: &str, report: &Report) -> Vec<Action> {
        let Some(namespace) = self.namespaces.get("", name).filter(|namespace| needs_emptying(namespace))
        else {
            self.in_progress.remove(name);
            return Vec::new();
        };

        let target = Target::of(&core("namespaces"), namespace);
        let mut actions = vec![Action::Edit(target.clone(), Edit::Conditions(conditions(report)))];
        if report.remaining.is_empty() && report.errors.is_empty() {
            self.in_progress.remove(name);
            actions.push(Action::Edit(target, Edit::Finalize));
        } else {
            // As upstream, retry after half the estimate, because the remaining objects are usually gone sooner.
            let again = Event::Emptied { namespace: name.to_owned(), report: Report::pending() };
            actions.push(Action::Later(Duration::from_secs(report.estimate / 2 + 1), Box::new(again)));
        }
        actions
    }
}

impl Report {
    /// The placeholder report of a timer's [`Event::Emptied`]. It means that another attempt is due.
    pub(super) fn pending() -> Self {
        Self { estimate: u64::MAX, ..Self::default() }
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
                self.namespaces.apply(change);
                self.start()
            }
            Event::Emptied { namespace, report } if report == Report::pending() => {
                self.in_progress.remove(&namespace);
                self.start()
            }
            Event::Emptied { namespace, report } => self.emptied(&namespace, &report),
            Event::Resync
            | Event::Watching(_)
            | Event::OwnersChecked { .. }
            | Event::Silent { .. }
            | Event::Recount { .. }
            | Event::Read { .. } => self.start(),
        }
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
