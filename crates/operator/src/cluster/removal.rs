//! Decides which children a parent may delete. No I/O.
//!
//! A new selector term that matches no namespace may be a typo, and holds the deletion of children. A term is one label
//! selector, one value of an `In` list, one name in `namespaces`, or the absence of all three. It is new until the
//! parent has applied it. An established term may match nothing, so that the last namespace can still lose its label.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coffer_runtime::api::{ObjectKey, Preconditions};

use super::child::Readiness;
use super::spec::{Spec, Term};
use crate::api::object::Meta;

/// The parent's annotation with the digests of the namespace selectors and names that it has accepted. Any other that
/// matches no namespace may be a typo, and holds the deletion of children.
pub(super) const SELECTORS: &str = "coffer.dev/selectors";

/// The proof that one version of a child may be deleted. Only [`decide`] constructs it.
pub(super) struct Removal {
    child: Existing,
    /// Whether the deletion leaves the child's values, for a successor or because the parent's policy has changed.
    orphans: bool,
}

impl Removal {
    pub(super) fn key(&self) -> &ObjectKey {
        &self.child.key
    }

    pub(super) fn orphans(&self) -> bool {
        self.orphans
    }

    /// The preconditions that make the deletion fail if the child was orphaned or edited before the cache showed
    /// it.
    pub(super) fn preconditions(&self) -> Preconditions<'_> {
        Preconditions { uid: &self.child.uid, resource_version: &self.child.resource_version }
    }
}

/// A child of the parent that is not being deleted.
pub(super) struct Existing {
    pub(super) key: ObjectKey,
    pub(super) uid: String,
    pub(super) resource_version: String,
    /// Whether deleting it could destroy a value that exists nowhere else.
    pub(super) has_only_copy: bool,
    /// Its policy deletes its values, but the parent's current one would leave them.
    pub(super) is_too_destructive: bool,
    /// The name of its Secret, if it is an ExternalSecret.
    pub(super) target: Option<String>,
}

/// The children that a parent wants.
pub(super) enum Goal<'a> {
    /// The parent is being deleted.
    NoChildren,
    Children {
        spec: &'a Spec,
        name: &'a str,
        /// The digests of the selectors that the parent has accepted before, from its annotation [`SELECTORS`].
        recorded: Option<&'a str>,
        namespaces: &'a [Arc<Meta>],
        /// The name of the Secret that a wanted child writes, if it is an ExternalSecret.
        target: Option<&'a str>,
        /// The namespaces that have a current child of that name.
        written: &'a BTreeMap<String, Readiness>,
    },
}

#[derive(Default)]
pub(super) struct Decision {
    pub(super) removals: Vec<Removal>,
    /// The children that stay although the parent does not want them.
    pub(super) held: Vec<(ObjectKey, Hold)>,
    /// The digests of the accepted selectors, if the parent's annotation [`SELECTORS`] has to be updated.
    pub(super) record: Option<String>,
}

/// Why a child is not deleted although its parent no longer wants it.
pub(super) enum Hold {
    /// A new selector term matches no namespace, so it may be a typo. The string describes the problem.
    UnmatchedTerm(String),
    /// Its namespace is no longer selected, but it has the only copy of a value.
    OnlyCopyDeselected,
    /// The children have a new name, but this one has the only copy of a value.
    OnlyCopyRenamed,
    /// The child with the new name has not delivered its values yet.
    NoSuccessor,
}

/// Sorts the `children` that `goal` does not want into those to delete and those to hold.
///
/// A held child stays although it is unwanted. A removal that `orphans` deletes the child, but leaves its values. A
/// successor is the child that takes over in the same namespace after a rename.
pub(super) fn decide(goal: Goal<'_>, children: Vec<Existing>) -> Decision {
    // A deleted parent wants no children, and holds none.
    let Goal::Children { spec, name, recorded, namespaces, target, written } = goal else {
        let removals =
            children.into_iter().map(|child| Removal { orphans: child.is_too_destructive, child }).collect();
        return Decision { removals, ..Decision::default() };
    };

    let namespaces: BTreeMap<&str, &Meta> =
        namespaces.iter().map(|namespace| (namespace.name.as_str(), &**namespace)).collect();
    // Look for a typo. A term is one selector or namespace name in the spec, and `recorded` has the digests of those
    // that the parent has accepted before. A new one that matches no namespace is suspect.
    let accepted: BTreeSet<&str> = recorded.unwrap_or_default().split(',').collect();
    let terms = spec.terms();
    let possible_typo = terms.iter().find(|term| {
        !accepted.contains(term.digest().as_str())
            && !namespaces.values().any(|namespace| !namespace.is_deleting() && term.matches(namespace))
    });

    let mut decision = Decision::default();
    for child in children {
        let mut orphans = false;
        // A child in a namespace that is still selected is unwanted only if the children have a new name.
        let hold = match namespaces.get(child.key.namespace.as_str()) {
            Some(namespace) if namespace.is_deleting() => None,
            Some(namespace) if spec.selects(namespace) => {
                if child.key.name == name {
                    continue;
                }
                orphans = target.is_some() && child.target.as_deref() == target;
                // The old child waits until its successor is written and ready.
                match written.get(&child.key.namespace) {
                    Some(_) if child.has_only_copy => Some(Hold::OnlyCopyRenamed),
                    // A successor with the same Secret cannot become ready before its predecessor is gone.
                    Some(readiness) if *readiness == Readiness::Ready || orphans => None,
                    _ => Some(Hold::NoSuccessor),
                }
            }
            // Its namespace is not selected.
            _ => match possible_typo {
                Some(term) => Some(Hold::UnmatchedTerm(term.problem())),
                None => child.has_only_copy.then_some(Hold::OnlyCopyDeselected),
            },
        };
        match hold {
            Some(hold) => decision.held.push((child.key, hold)),
            None => decision.removals.push(Removal { orphans: orphans || child.is_too_destructive, child }),
        }
    }

    // Accept the present terms, unless one holds a child: `decision.record` is the new value for `recorded`. The terms
    // of a new parent stay new until one matches, because it may yet inherit children.
    let has_matched = recorded.is_some() || namespaces.values().any(|namespace| spec.selects(namespace));
    if has_matched && !decision.held.iter().any(|(_, hold)| matches!(hold, Hold::UnmatchedTerm(_))) {
        let digests: BTreeSet<String> = terms.iter().map(Term::digest).collect();
        let value = Vec::from_iter(digests).join(",");
        decision.record = (recorded != Some(value.as_str())).then_some(value);
    }
    decision
}
