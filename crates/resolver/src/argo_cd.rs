//! Keeps Argo CD from deleting a target that its ExternalSecret does not own. Pure.
//!
//! Argo CD claims each object that has its tracking mark and no owner. It deletes that object with the Application, and
//! if it tracks by label, it also prunes it at each sync. So such a target inherits no tracking annotation. It does
//! inherit the label, by which users select, together with the options that forbid both deletions.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use crate::render::Rendered;
use crate::spec::ExternalSecret;

const TRACKING_ID: &str = "argocd.argoproj.io/tracking-id";
const SYNC_OPTIONS: &str = "argocd.argoproj.io/sync-options";
const COMPARE_OPTIONS: &str = "argocd.argoproj.io/compare-options";
const OWN_LABEL: &str = "argocd.argoproj.io/instance";
const DEFAULT_LABEL: &str = "app.kubernetes.io/instance";

const NO_DELETION: [&str; 2] = ["Prune=false", "Delete=false"];

/// Changes the `annotations` of an ExternalSecret with these `labels` into those of a target that it does not own.
pub(crate) fn protect(labels: &BTreeMap<String, String>, annotations: &mut BTreeMap<String, String>) {
    if is_tracked_by_label(labels, annotations) {
        set_options(annotations, SYNC_OPTIONS, &NO_DELETION);
        set_options(annotations, COMPARE_OPTIONS, &["IgnoreExtraneous"]);
    }
    annotations.remove(TRACKING_ID);
}

/// Passes the label and its options only together to a Secret that others write too. `inherited` is the metadata that
/// does not conflict with theirs, and `present` has the annotations of that Secret.
pub fn keep_label_with_options(
    owner: &ExternalSecret,
    inherited: &mut Rendered,
    present: Option<&BTreeMap<String, String>>,
) {
    if !is_tracked_by_label(&owner.labels, &owner.annotations) {
        return;
    }
    let labels = [OWN_LABEL, DEFAULT_LABEL];
    let foreign_options = present
        .and_then(|it| it.get(SYNC_OPTIONS))
        .filter(|_| !inherited.annotations.contains_key(SYNC_OPTIONS));
    if foreign_options.is_some_and(|options| NO_DELETION.iter().any(|it| !options.contains(it))) {
        inherited.labels.retain(|name, _| !labels.contains(&name.as_str()));
    }

    // A Secret that is itself in git has its own label, and has to be pruned when it leaves git.
    if labels.iter().all(|name| !inherited.labels.contains_key(*name)) {
        inherited.annotations.remove(SYNC_OPTIONS);
        inherited.annotations.remove(COMPARE_OPTIONS);
    }
}

/// Removes the tracking ID that ESO or an earlier release has copied from `owner` to a generic target. A merge into such
/// a target removes no other annotation.
pub(crate) fn remove_copied_id(owner: &ExternalSecret, target: &mut Json) {
    if let Some(annotations) = target.pointer_mut("/metadata/annotations").and_then(Json::as_object_mut)
        && owner
            .annotations
            .get(TRACKING_ID)
            .is_some_and(|id| annotations.get(TRACKING_ID).is_some_and(|it| it == id))
    {
        annotations.remove(TRACKING_ID);
    }
}

/// Charts use Argo CD's default label too, so it counts only if no other way of tracking shows.
fn is_tracked_by_label(labels: &BTreeMap<String, String>, annotations: &BTreeMap<String, String>) -> bool {
    let is_tracked_otherwise = labels.contains_key("kustomize.toolkit.fluxcd.io/name")
        || annotations.contains_key("meta.helm.sh/release-name")
        || annotations.contains_key(TRACKING_ID);
    labels.contains_key(OWN_LABEL) || labels.contains_key(DEFAULT_LABEL) && !is_tracked_otherwise
}

/// Adds `wanted` to the list in the annotation `name`. `Prune=false` replaces `Prune=confirm`, for example.
fn set_options(annotations: &mut BTreeMap<String, String>, name: &str, wanted: &[&str]) {
    let list = annotations.entry(name.to_owned()).or_default();
    let is_replaced = |option: &str| wanted.iter().any(|it| it.split('=').next() == option.split('=').next());
    let others = list.split(',').map(str::trim).filter(|it| !it.is_empty() && !is_replaced(it));
    *list = Vec::from_iter(others.chain(wanted.iter().copied())).join(",");
}
