//! What one reconcile found in each namespace, and the parent's status for it. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use coffer_model::eso::cluster::{Failure, Namespaces};
use coffer_runtime::api::{ApiError, ObjectKey};

use super::Kind;
use super::child::Readiness;
use super::removal::Hold;
use super::status::Status;
use crate::api::denial::is_denial;

pub(super) const NAMESPACES_FAILED: &str = "one or more namespaces failed";
/// The Ready message while a child is pending. It has no counts, so that the status is not written again for each
/// child that becomes ready.
const NAMESPACES_PENDING: &str = "waiting for one or more namespaces to become ready";

#[derive(Default)]
pub(super) struct Report {
    /// The namespaces with a child that is current or held back. ESO cleans up from this list.
    pub(super) provisioned: BTreeSet<String>,
    /// The reasons for failures, by namespace.
    pub(super) failed: BTreeMap<String, Vec<String>>,
    /// A child has not reported its readiness.
    pending: bool,
    /// A request failed.
    pub(super) retry: bool,
    /// Whether a cache was behind, in which case the reconcile is repeated without a status update.
    pub(super) conflict: bool,
    /// The last request that was denied. A parent that is being deleted has no status to show it.
    pub(super) denial: Option<ApiError>,
}

impl Report {
    pub(super) fn fail(&mut self, namespace: &str, reason: String) {
        self.failed.entry(namespace.to_owned()).or_default().push(reason);
    }

    /// Notes the `result` of a request for `namespace`. An error is reported after the text `action`.
    pub(super) fn record<T>(&mut self, namespace: &str, action: &str, result: Result<T, ApiError>) {
        if let Err(error) = result {
            self.retry = true;
            self.conflict |= error.is_conflict() || error.is_already_exists();
            self.fail(namespace, format!("{action}: {error}"));
            if is_denial(&error) {
                self.denial = Some(error);
            }
        }
    }

    /// Notes that `namespace` has a current child. A failing child's message is not copied, because it belongs to
    /// that namespace and can change at every retry.
    pub(super) fn written(&mut self, kind: &Kind, namespace: &str, readiness: Readiness) {
        self.provisioned.insert(namespace.to_owned());
        match readiness {
            Readiness::Ready | Readiness::Idle => {}
            Readiness::Pending => self.pending = true,
            Readiness::Failing => {
                self.fail(namespace, format!("{} is not ready; see its status and events", kind.noun));
            }
        }
    }

    /// Reports that the child's name is taken by an object that belongs to the parent `owner`, or to no parent.
    pub(super) fn taken(&mut self, kind: &Kind, key: &ObjectKey, owner: Option<&str>) {
        let advice = match owner {
            Some(owner) => format!(
                "delete its {} {owner} to pass it to this one, which deletes the children that no other parent wants",
                kind.parent.kind
            ),
            None => format!(
                "to replace it without losing its values, run: kubectl delete {} {} -n {} --cascade=orphan",
                kind.child.plural, key.name, key.namespace
            ),
        };
        let noun = kind.noun;
        let field = kind.name_field;
        self.fail(&key.namespace, format!("{noun} already exists in namespace; change {field}, or {advice}"));
    }

    pub(super) fn held(&mut self, kind: &Kind, key: &ObjectKey, hold: &Hold) {
        const ONLY_COPY: &str = "deleting it could destroy the only copy of a value";
        let name = &key.name;
        let field = kind.name_field;
        let why = match hold {
            Hold::UnmatchedTerm(problem) => format!("{problem}, or delete the {} by hand", kind.noun),
            Hold::OnlyCopyDeselected => {
                format!(
                    "{ONLY_COPY}; select the namespace again, or delete it by hand, which leaves the value for another \
                 parent if you add --cascade=orphan"
                )
            }
            Hold::OnlyCopyRenamed => format!(
                "{ONLY_COPY}; set {field} to {name} to keep using it, or delete it and leave the value with: \
                 kubectl delete {} {name} -n {} --cascade=orphan",
                kind.child.plural, key.namespace
            ),
            Hold::NoSuccessor => format!(
                "its successor has not delivered its values yet; remove the obstacle, set {field} to {name}, or delete \
                 {name} by hand"
            ),
        };
        self.provisioned.insert(key.namespace.clone());
        self.fail(&key.namespace, format!("{} {} is kept: {why}", kind.noun, key.name));
    }

    pub(super) fn status(&self, child_name: &str) -> Status {
        let mut namespaces = Namespaces::default();
        namespaces.provisioned_namespaces.extend(self.provisioned.iter().cloned());
        let failed =
            self.failed.iter().map(|(namespace, reasons)| Failure::new(namespace, reasons.join("; ")));
        namespaces.failed_namespaces.extend(failed);
        Status { child_name: child_name.to_owned(), namespaces }
    }

    /// The message of the Ready condition, which is empty if the parent is ready.
    pub(super) fn message(&self) -> &'static str {
        if !self.failed.is_empty() {
            NAMESPACES_FAILED
        } else if self.pending {
            NAMESPACES_PENDING
        } else {
            ""
        }
    }
}
