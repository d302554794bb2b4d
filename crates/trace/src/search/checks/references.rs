//! The objects that name the Secret, so that a controller may have read it. Trace cannot see what a controller has in
//! memory, so each of them holds a wait until it is acknowledged, even if it is newer than the change.

use super::{Context, Found};
use crate::search::copies::follow::Followed;
use crate::search::holders::{Match, unchecked};

/// Finds the references in fields whose meaning is known: an Ingress or a Gateway with its certificate or password, a
/// store or generator with its login, and a volume or storage class with its credential. A pod template, a
/// ServiceAccount's pull secret, an ExternalSecret's target and a PushSecret's source do not count.
pub(super) fn in_known_fields(context: &Context<'_>) -> Found {
    Found::holders(unchecked::among(context.referrers))
}

/// Returns the references that the search in `holders` has found. To *hold* is to block a revocation:
///
/// - A field of a custom resource that seems to name the Secret. It holds nothing if the resource writes the Secret,
///   like cert-manager's Certificate, or if the field is part of a pod template. A deployment tool that only passes the
///   name on holds if nothing else visibly uses the Secret. `holders/table.yaml` has the special cases.
/// - An old value in a custom resource. In its status, that is only a warning.
/// - A container's argument or literal variable that seems to name the Secret.
/// - A subject that an RBAC rule lets read the Secret by its name. A rule for all Secrets is no evidence.
/// - A controller that finds the Secret by a label or by a fixed name.
/// - The Secret's owner, which is listed and holds nothing.
pub(super) fn found_by_search(context: &Context<'_>) -> Found {
    Found::holders(context.pass.references_to(context.case(), context.subject()))
}

/// Finds the references, in known fields and from the search, to each Secret that is or was a copy.
pub(super) fn to_copies(context: &Context<'_>) -> Found {
    let mut holders = Vec::new();
    for Followed { copy, subject } in context.heeded_copies() {
        let Some(subject) = subject else { continue };
        let referrers = context.inventory().references(&subject.key, subject.timeline.as_ref());
        let references =
            unchecked::among(&referrers).chain(context.pass.references_to(context.case(), subject));

        holders
            .extend(references.map(|it| Match { usage: format!("{}, for {}", it.usage, copy.object), ..it }));
    }
    Found::holders(holders)
}
