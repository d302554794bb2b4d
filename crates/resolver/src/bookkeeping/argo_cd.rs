//! Argo CD's tracking label, which a target inherits because people select by it. Pure.
//!
//! Argo CD prunes each object that has this label and no owner, and deletes it with the Application. Two options
//! forbid that.

use coffer_model::Labels;

use super::is_claiming_label;

pub(super) const TRACKING_ID: &str = "argocd.argoproj.io/tracking-id";
pub(super) const SYNC_OPTIONS: &str = "argocd.argoproj.io/sync-options";
pub(super) const COMPARE_OPTIONS: &str = "argocd.argoproj.io/compare-options";
/// The label by which Argo CD recognizes the objects of an Application, as its Helm chart configures it.
const OWN_LABEL: &str = "argocd.argoproj.io/instance";
const DEFAULT_LABEL: &str = "app.kubernetes.io/instance";
pub(super) const USUAL_LABELS: [&str; 2] = [OWN_LABEL, DEFAULT_LABEL];

/// Whether Argo CD syncs under this field manager.
pub(crate) fn is_manager(name: &str) -> bool {
    matches!(name, "argocd-controller" | "argocd-application-controller")
}

/// Returns the names of the labels by which Argo CD may track an object. An administrator can configure any label, so
/// all of them count if Argo CD has applied the object (`has_applied`) and it has no tracking ID.
pub(super) fn tracking_labels<'a>(
    labels: &'a Labels,
    annotations: &Labels,
    has_applied: bool,
) -> Vec<&'a str> {
    if labels.contains_key(OWN_LABEL) {
        return vec![OWN_LABEL];
    }
    if annotations.contains_key(TRACKING_ID) {
        return Vec::new();
    }
    if has_applied {
        return labels.keys().map(String::as_str).collect();
    }

    // Charts set the default label too, whichever tool installs them. A restore does not show the tool.
    let is_of_other_tool = annotations.contains_key("meta.helm.sh/release-name")
        || labels.keys().any(|it| is_claiming_label(it) && !it.starts_with("velero.io/"));
    if is_of_other_tool { vec![OWN_LABEL] } else { USUAL_LABELS.to_vec() }
}

/// Whether Argo CD's tracking annotation `id` names an ExternalSecret, so that a Secret which has it has only inherited
/// it.
pub(super) fn is_of_external_secret(id: &str) -> bool {
    id.contains(":external-secrets.io/ExternalSecret:")
}

/// Reduces Argo CD's sync options in `annotations` to those that restrict a deletion, before a Secret inherits them.
/// `Replace=true` would wipe the keys of a Secret that is in Git.
pub(super) fn keep_restrictions(annotations: &mut Labels) {
    let Some(list) = annotations.remove(SYNC_OPTIONS) else { return };
    let kept =
        Vec::from_iter(options(&list).filter(|it| it.starts_with("Prune=") || it.starts_with("Delete=")));
    if !kept.is_empty() {
        annotations.insert(SYNC_OPTIONS.to_owned(), kept.join(","));
    }
}

/// Forbids Argo CD to prune or delete the object, and keeps it from marking the Application as out of sync.
pub(super) fn protect(annotations: &mut Labels) {
    set_options(annotations, SYNC_OPTIONS, &["Prune=false", "Delete=false"]);
    set_options(annotations, COMPARE_OPTIONS, &["IgnoreExtraneous"]);
}

/// Adds `wanted` to the list in the annotation `name`. `Prune=false` replaces `Prune=confirm`, for example.
fn set_options(annotations: &mut Labels, name: &str, wanted: &[&str]) {
    let list = annotations.entry(name.to_owned()).or_default();
    if wanted.iter().all(|option| options(list).any(|it| it == *option)) {
        return;
    }
    let is_replaced = |option: &str| wanted.iter().any(|it| it.split('=').next() == option.split('=').next());
    let others = options(list).filter(|it| !is_replaced(it));
    *list = Vec::from_iter(others.chain(wanted.iter().copied())).join(",");
}

fn options(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|it| !it.is_empty())
}
