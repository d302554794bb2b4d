//! Corrects the marks of deployment tools on a target that has no owner reference to its ExternalSecret. Pure.

use coffer_model::eso::template::Template;
use coffer_model::{Labels, hash};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::argo_cd::{self, SYNC_OPTIONS, TRACKING_ID, USUAL_LABELS};
use super::{is_bookkeeping, is_claiming_annotation, is_claiming_label};
use crate::managed::{APPLY_SET, LAST_APPLIED, Owned};
use crate::spec::{ExternalSecret, plain};

/// The field manager of generic targets, and of writes that change no value.
const SHARED_MANAGER: &str = "external-secrets";
/// The label and the annotation by which `kubectl apply` tracks objects. Nearly every target that ESO wrote has
/// inherited one, so they are only removed with the next change of a value. A switch from ESO then writes to few
/// Secrets.
const KUBECTL_MARKS: [&str; 2] = [APPLY_SET, LAST_APPLIED];

/// Whether the target of `owner` may have inherited labels or annotations by which a deployment tool, such as Argo CD
/// or Flux, would treat it as its own. If not, the caller need not read the target.
pub fn may_need_correction(owner: &ExternalSecret) -> bool {
    let tracking = tracking_labels(owner);
    let templated = template(owner).into_iter().flat_map(|it| it.metadata.labels.keys());
    let labels = owner.labels.keys().chain(templated);
    let labels = labels.filter(|it| is_claiming_label(it) || tracking.contains(&it.as_str()));
    let annotations = owner.annotations.keys().filter(|it| is_bookkeeping(it));
    labels.chain(annotations).any(|it| !KUBECTL_MARKS.contains(&it.as_str()))
}

/// Keeps deployment tools, such as Argo CD or Flux, from deleting a target that has no owner reference.
///
/// It removes from the `wanted` metadata the tools' tracking labels and annotations that the target has inherited from
/// `owner`. Those stay that the template sets, or that a tool has put on the target itself, according to `present`.
pub fn correct(owner: &ExternalSecret, present: &ObjectMeta, wanted: &mut ObjectMeta) {
    // A Secret that another ExternalSecret owns inherits that one's marks, and would get them again.
    if wanted.owner_references.iter().flatten().any(|it| it.kind == "ExternalSecret" && it.uid != owner.uid) {
        return;
    }

    let target = Target::new(owner, present);
    let labels = wanted.labels.get_or_insert_default();
    let annotations = wanted.annotations.get_or_insert_default();

    // Only a render shows which entries come from `templateFrom`.
    if plain::applies(template(owner), false) {
        target.correct_labels(labels);
        target.correct_annotations(annotations);
    }
    if target.is_tracked_by_mistake(labels) {
        argo_cd::protect(annotations);
    }
}

/// Who has written the present labels and annotations of a target.
struct Target<'a> {
    owner: &'a ExternalSecret,
    present: &'a ObjectMeta,
    /// The names of the labels by which Argo CD may track the target.
    tracking: Vec<&'a str>,
    written_by_owner: Owned,
    /// What anybody but an ExternalSecret has written.
    written_by_others: Owned,
    written_by_argo_cd: Owned,
}

impl<'a> Target<'a> {
    fn new(owner: &'a ExternalSecret, present: &'a ObjectMeta) -> Self {
        let own = [hash::field_manager(&owner.key.name), hash::unhashed_field_manager(&owner.key.name)];
        let prefix = hash::unhashed_field_manager("");
        Self {
            owner,
            present,
            tracking: tracking_labels(owner),
            written_by_owner: Owned::in_metadata(present, |name| {
                name == SHARED_MANAGER || own.iter().any(|it| it == name)
            }),
            written_by_others: Owned::in_metadata(present, |name| {
                name != SHARED_MANAGER && !name.starts_with(&prefix)
            }),
            written_by_argo_cd: Owned::in_metadata(present, argo_cd::is_manager),
        }
    }

    fn correct_labels(&self, wanted: &mut Labels) {
        let stated = template(self.owner).map(|it| &it.metadata.labels);
        for (name, value) in unstated(self.present.labels.as_ref(), stated) {
            let is_own_claim = is_claiming_label(name) && self.written_by_others.labels.contains(name);
            if is_own_claim || self.is_own_tracking_label(name) {
                wanted.insert(name.clone(), value.clone());
            } else if is_claiming_label(name) && self.written_by_owner.labels.contains(name) {
                wanted.remove(name);
            }
        }
    }

    fn correct_annotations(&self, wanted: &mut Labels) {
        let stated = template(self.owner).map(|it| &it.metadata.annotations);
        for (name, value) in
            unstated(self.present.annotations.as_ref(), stated).filter(|it| is_bookkeeping(it.0))
        {
            let is_inherited = self.written_by_owner.annotations.contains(name);
            if name == TRACKING_ID && argo_cd::is_of_external_secret(value) {
                wanted.remove(name);
            } else if self.written_by_others.annotations.contains(name) {
                wanted.insert(name.clone(), value.clone());
            } else if is_inherited && is_claiming_annotation(name) {
                wanted.remove(name);
            } else if is_inherited && name == SYNC_OPTIONS {
                argo_cd::keep_restrictions(wanted);
            }
        }
    }

    /// Whether Argo CD may track the target by the label `name` because the target is itself in Git.
    fn is_own_tracking_label(&self, name: &str) -> bool {
        (self.tracking.contains(&name) || USUAL_LABELS.contains(&name))
            && self.written_by_argo_cd.labels.contains(name)
    }

    /// Whether Argo CD may take a target with these labels for one of its objects, although it is not in Git. One that
    /// is in Git has to be pruned when it leaves.
    fn is_tracked_by_mistake(&self, labels: &Labels) -> bool {
        // A label that a third party has set is that party's business, unless a restore has only changed its manager.
        let is_of_third_party = |name: &str| {
            self.written_by_others.labels.contains(name)
                && !self.written_by_argo_cd.labels.contains(name)
                && !self.owner.labels.contains_key(name)
        };

        let found = Vec::from_iter(
            self.tracking.iter().filter(|it| labels.contains_key(**it) && !is_of_third_party(it)),
        );
        let is_in_git = found.iter().any(|it| self.is_own_tracking_label(it));
        let mut others = found.into_iter().filter(|it| !self.is_own_tracking_label(it));
        others.any(|it| !is_in_git || USUAL_LABELS.contains(it))
    }
}

/// Returns the `present` labels or annotations that the template has not `stated`, except those of `kubectl apply`.
fn unstated<'a>(
    present: Option<&'a Labels>,
    stated: Option<&'a Labels>,
) -> impl Iterator<Item = (&'a String, &'a String)> {
    let entries = present.into_iter().flatten().filter(|(name, _)| !KUBECTL_MARKS.contains(&name.as_str()));
    entries.filter(move |(name, _)| stated.is_none_or(|it| !it.contains_key(*name)))
}

fn tracking_labels(owner: &ExternalSecret) -> Vec<&str> {
    argo_cd::tracking_labels(&owner.labels, &owner.annotations, owner.is_applied_by_argo_cd)
}

fn template(owner: &ExternalSecret) -> Option<&Template> {
    owner.spec.as_deref().ok()?.target.template.as_deref()
}
