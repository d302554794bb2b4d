//! The labels and annotations that deployment and backup tools keep for themselves. Pure.
//!
//! An edit of these marks never requests a new value. They also never pass to an object that their bearer does not
//! own, because the tool would take that object for one of its own and delete it. `table` lists the marks, and
//! `target` corrects them on a target.

pub(crate) mod argo_cd;
mod table;
mod target;

use coffer_model::Labels;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use self::table::TOOLS;
pub use self::target::{correct, may_need_correction};

/// Whether the annotation `name` belongs to a deployment or backup tool.
pub fn is_bookkeeping(name: &str) -> bool {
    let domain = name.split_once('/').map_or("", |(domain, _)| domain);
    let is_within =
        |parent: &&str| domain.strip_suffix(*parent).is_some_and(|it| it.is_empty() || it.ends_with('.'));
    TOOLS.iter().any(|tool| tool.annotations.contains(&name) || tool.domains.iter().any(is_within))
}

/// Whether a deployment or backup tool finds the objects that it manages by the label `name`.
pub(crate) fn is_claiming_label(name: &str) -> bool {
    TOOLS.iter().any(|tool| tool.labels.contains(&name))
}

/// Whether the annotation `name` may make a tool treat an object as one that it manages.
fn is_claiming_annotation(name: &str) -> bool {
    is_bookkeeping(name) && TOOLS.iter().all(|tool| !tool.harmless.contains(&name))
}

/// Whether a tool updates an object with these annotations by deleting it and creating it again, as it does a hook.
pub fn is_recreated(annotations: &Labels) -> bool {
    let mut signs = TOOLS.iter().flat_map(|tool| tool.recreates);
    signs.any(|(name, text)| annotations.get(*name).is_some_and(|value| value.contains(text)))
}

/// Removes the annotations by which a deployment tool recognizes its own objects. A Secret without an owner must not
/// inherit them, or the tool may delete it as one that has left Git.
pub(crate) fn remove_claims(annotations: &mut Labels) {
    annotations.retain(|name, _| !is_claiming_annotation(name));
    argo_cd::keep_restrictions(annotations);
}

/// Turns the metadata of a Secret into metadata for a copy of it, which no deployment tool will claim or delete.
pub fn prepare_copy(metadata: &mut ObjectMeta) {
    let mut managers = metadata.managed_fields.iter().flatten().filter_map(|it| it.manager.as_deref());
    let labels = metadata.labels.get_or_insert_default();
    let annotations = metadata.annotations.get_or_insert_default();
    let tracking = argo_cd::tracking_labels(labels, annotations, managers.any(argo_cd::is_manager));
    let is_tracked = tracking.iter().any(|name| labels.contains_key(*name));

    labels.retain(|name, _| !is_claiming_label(name));
    remove_claims(annotations);
    if is_tracked {
        argo_cd::protect(annotations);
    }
}
