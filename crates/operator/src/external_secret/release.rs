//! Secrets that outlast their ExternalSecret: after a change of its policy, or for a successor.

use std::cmp::Reverse;
use std::sync::Arc;

use coffer_model::annotations::{HASH_ANNOTATION, MANAGED_LABEL, OWNER_LABEL};
use coffer_model::secret::Secret;
use coffer_model::{Object, hash};
use coffer_resolver::spec::{CreationPolicy, ExternalSecret, Spec};
use coffer_resolver::{EXTERNAL_SECRETS, managed};
use coffer_runtime::api::{ApiError, ObjectKey, SECRETS};
use coffer_runtime::events::Severity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

use super::controller::{Controller, FINALIZER};
use super::delete::Deletion;
use super::machine::{self, Ending};
use super::provenance::Provenance;
use super::{anchor, origin, takeover, target};
use crate::cascade::Propagation;

#[derive(PartialEq, Eq)]
pub(super) enum Release {
    Done,
    /// The deletion has to wait for a successor.
    Postponed,
}

impl Controller {
    /// Removes the owner reference once the policy is no longer Owner. That must not wait for a refresh, which may
    /// fail or never come, because deleting the ExternalSecret would delete the Secret. A deleted ExternalSecret
    /// also leaves its Secret to a successor that waits for it, as after a rename.
    pub(super) async fn release(&self, object: &ExternalSecret) -> Result<Release, ApiError> {
        let keeps_target = object.creation().is_some_and(|creation| creation != CreationPolicy::Owner);
        if !object.targets_secret(&object.target()) || !(keeps_target || object.deleting) {
            return Ok(Release::Done);
        }
        if keeps_target {
            self.release_inherited(object).await?;
        }
        let label = hash::owner_label(&object.key.namespace, &object.key.name);
        for key in object.previous_target().into_iter().chain([object.target()]) {
            // In a foreground or orphaning deletion, the garbage collector may have removed the reference already.
            let is_ours = self.shared.caches.secrets.get(&key).is_some_and(|meta| {
                meta.controller == object.uid || object.deleting && meta.created_by == label
            });
            if is_ours && let Some(secret) = self.shared.api.get::<Secret>(&SECRETS, &key).await? {
                if !keeps_target && let Some(successor) = self.awaited(object, &key, &secret) {
                    let text = format!(
                        "the deletion waits until ExternalSecret {successor} has the values to create secret {} \
                         again. Correct or delete that one",
                        key.name
                    );
                    self.event(object, Severity::Warning, "DeletionWaits", text);
                    return Ok(Release::Postponed);
                }
                self.let_go(object, &key, secret, keeps_target).await?;
            }
        }
        Ok(Release::Done)
    }

    /// The name of a successor that has to create `secret` again, if the deletion would remove it and none could.
    fn awaited(&self, object: &ExternalSecret, key: &ObjectKey, secret: &Secret) -> Option<String> {
        let mut waiting = self.waiting_for(key);
        let is_doomed = target::is_controlled_by(secret, object)
            && Propagation::shown(&object.finalizers) != Some(Propagation::Orphan)
            && !origin::must_stay(object, secret)
            && hand_over(object, &waiting, &mut secret.clone()).is_none();
        waiting.retain(|other| {
            // Once it is valid, a merging one inherits the Secret.
            let may_write = |creation| {
                creation != CreationPolicy::None && (creation != CreationPolicy::Merge || other.spec.is_err())
            };
            self.shared.manages(other) && other.creation().is_none_or(may_write)
        });
        let is_awaited = is_doomed && waiting.iter().all(|other| lacks_values(other));
        waiting.first().filter(|_| is_awaited).map(|other| other.key.name.clone())
    }

    async fn let_go(
        &self,
        object: &ExternalSecret,
        key: &ObjectKey,
        mut secret: Secret,
        keeps_target: bool,
    ) -> Result<(), ApiError> {
        let was_anchored = anchor::remove(&mut secret.metadata);
        if was_anchored && self.was_collected(object, key, &secret).await? {
            let references = secret.metadata.owner_references.get_or_insert_default();
            references.push(target::controller_reference(object));
        }
        // A successor that has not synced yet is no controller, but the Secret would be deleted with it.
        let is_held = takeover::is_labelled(object, &secret) && origin::is_inherited(object, &secret);
        let is_ours = target::is_controlled_by(&secret, object) || is_held;
        let mut released = secret.clone();
        disown(object, &mut released);
        if is_ours && keeps_target {
            return self.update_metadata(object, key, &released).await;
        }
        // `kubectl delete --cascade=orphan` asks for the values to stay, so a successor has to pass a takeover.
        if is_ours && Propagation::shown(&object.finalizers) != Some(Propagation::Orphan) {
            let mut waiting = self.waiting_for(key);
            waiting.sort_by_key(|other| Reverse(resemblance(object, other)));
            if let Some(successor) = hand_over(object, &waiting, &mut released) {
                self.update_metadata(object, key, &released).await?;
                let text = format!(
                    "secret {} holds the values of the deleted ExternalSecret {} until this one has synced",
                    key.name, object.key.name
                );
                self.event(successor, Severity::Normal, "HandedOver", text);
                return Ok(());
            }
            if *key != object.target()
                && has_long_lived_values(object, &secret)
                && !self.waiting_for(&object.target()).is_empty()
            {
                self.update_metadata(object, key, &released).await?;
                let text =
                    format!("secret {} stays, because its generated values have not been moved", key.name);
                self.event(object, Severity::Warning, "Released", text);
                return Ok(());
            }
            if origin::must_stay(object, &secret) {
                return self.give_back(object, key, secret).await;
            }
            // The collector may be about to remove the other reference, which would leave the Secret behind.
            let mut owners = secret.metadata.owner_references.iter().flatten();
            if was_anchored
                && owners.all(|reference| reference.uid == object.uid)
                && matches!(
                    self.dispose(object, key, secret.clone()).await?,
                    Deletion::Done | Deletion::Absent
                )
            {
                return Ok(());
            }
        }
        if was_anchored {
            self.update_metadata(object, key, &secret).await?;
        }
        Ok(())
    }

    /// Whether `secret` lost its reference to `object` in a foreground deletion. An orphaning one looks the same.
    async fn was_collected(
        &self,
        object: &ExternalSecret,
        key: &ObjectKey,
        secret: &Secret,
    ) -> Result<bool, ApiError> {
        let has_controller =
            secret.metadata.owner_references.iter().flatten().any(|it| it.controller == Some(true));
        let has_written = object.status.binding == key.name && takeover::is_labelled(object, secret);
        if !object.deleting || has_controller || !has_written {
            return Ok(false);
        }
        let propagation = match Propagation::shown(&object.finalizers) {
            None => Propagation::recall(&self.shared.api, &EXTERNAL_SECRETS, &object.reference()).await?,
            shown => shown,
        };
        if propagation.is_none() {
            let text =
                format!("secret {} stays, because the deletion may have had --cascade=orphan", key.name);
            self.event(object, Severity::Warning, "Released", text);
        }
        Ok(propagation == Some(Propagation::Foreground))
    }

    /// Removes the reference that [`hand_over`] gave to `object`, if it has not synced since. The label stays.
    async fn release_inherited(&self, object: &ExternalSecret) -> Result<(), ApiError> {
        let (key, label) = (object.target(), hash::owner_label(&object.key.namespace, &object.key.name));
        let cached = self.shared.caches.secrets.get(&key);
        if cached.is_some_and(|meta| meta.controller.is_empty() && meta.created_by == label)
            && let Some(mut secret) = self.shared.api.get::<Secret>(&SECRETS, &key).await?
            && let Some(references) = secret.metadata.owner_references.as_mut()
            && let Some(index) = references.iter().position(|reference| reference.uid == object.uid)
        {
            references.remove(index);
            self.update_metadata(object, &key, &secret).await?;
        }
        Ok(())
    }

    /// Leaves a Secret that was taken over without an owner.
    pub(super) async fn give_back(
        &self,
        object: &ExternalSecret,
        key: &ObjectKey,
        mut secret: Secret,
    ) -> Result<(), ApiError> {
        disown(object, &mut secret);
        secret.metadata.labels.get_or_insert_default().remove(MANAGED_LABEL);
        secret.metadata.annotations.get_or_insert_default().remove(HASH_ANNOTATION);
        self.update_metadata(object, key, &secret).await?;
        let text = format!("secret {} was released instead of deleted, because it was taken over", key.name);
        self.event(object, Severity::Normal, "Released", text);
        Ok(())
    }

    /// Whether another ExternalSecret has yet to decide what becomes of the Secret of `object`.
    pub(super) fn awaits_release(&self, object: &ExternalSecret) -> bool {
        let (caches, key) = (&self.shared.caches, object.target());
        let held = caches.secrets.get(&key).filter(|meta| meta.anchored && meta.controller.is_empty());
        let Some(meta) = held.filter(|_| object.targets_secret(&key)) else { return false };
        let holders = caches.external_secrets.select(&key.namespace, |_, other| {
            let is_held = other.deleting && other.finalizers.iter().any(|finalizer| finalizer == FINALIZER);
            let is_labelled = || meta.created_by == hash::owner_label(&key.namespace, &other.key.name);
            (is_held && other.uid != object.uid && is_labelled()).then_some(())
        });
        !holders.is_empty()
    }

    /// The living ExternalSecrets whose target is the Secret `key`.
    fn waiting_for(&self, key: &ObjectKey) -> Vec<Arc<ExternalSecret>> {
        let living = &self.shared.caches.external_secrets;
        let keys = living.select(&key.namespace, |_, other| {
            (!other.deleting && other.targets_secret(key)).then(|| other.key.clone())
        });
        keys.iter().filter_map(|key| living.get(key)).collect()
    }

    async fn update_metadata(
        &self,
        object: &ExternalSecret,
        key: &ObjectKey,
        secret: &Secret,
    ) -> Result<(), ApiError> {
        let manager = managed::field_manager(object, Some(secret));
        self.shared.api.update::<Object>(&SECRETS, key, secret, &manager).await.map(drop)
    }
}

/// Whether the last refresh of `successor` ended before it came to the Secret, or there has been none.
fn lacks_values(successor: &ExternalSecret) -> bool {
    ![Ending::OwnedByExternalSecret, Ending::Immutable]
        .into_iter()
        .any(|it| machine::says(&successor.status, it))
}

/// Also removes the references that were left for earlier successors.
fn disown(owner: &ExternalSecret, secret: &mut Secret) {
    anchor::remove(&mut secret.metadata);
    secret.metadata.owner_references.get_or_insert_default().retain(|reference| {
        reference.uid != owner.uid
            && (reference.controller == Some(true) || !target::is_external_secret(reference))
    });
    secret.metadata.labels.get_or_insert_default().remove(OWNER_LABEL);
}

/// Whether `secret` may have values that `owner` generates once, or with an interval that stands for "never".
fn has_long_lived_values(owner: &ExternalSecret, secret: &Secret) -> bool {
    takeover::has_only_copy(owner, Some(secret))
        || owner.spec.as_deref().is_ok_and(takeover::rarely_generates)
}

/// The first of `waiting` that would keep the generated values of `owner` for good.
fn keeper<'a>(
    owner: &ExternalSecret,
    waiting: &'a [Arc<ExternalSecret>],
    secret: &Secret,
) -> Option<&'a ExternalSecret> {
    let record = Provenance::of(secret, owner)?;
    let keeps = |other: &ExternalSecret, spec: &Spec| {
        takeover::generates_once(spec)
            && (can_continue(owner, other, spec, secret) || record.has_spec(spec) && record.is_in(secret))
    };
    waiting.iter().map(Arc::as_ref).find(|other| other.spec.as_deref().is_ok_and(|spec| keeps(other, spec)))
}

/// Chooses the successor of `owner`, if there is one, and marks `secret` for it.
fn hand_over<'a>(
    owner: &ExternalSecret,
    all: &'a [Arc<ExternalSecret>],
    secret: &mut Secret,
) -> Option<&'a ExternalSecret> {
    let preferred = keeper(owner, all, secret).filter(|_| takeover::has_only_copy(owner, Some(&*secret)));
    let mut waiting = all.iter().filter_map(|other| Some((&**other, other.spec.as_deref().ok()?)));
    let generating = waiting.clone().find(|(_, spec)| spec.has_generators() || spec.renders_random);
    let writing = all.iter().map(Arc::as_ref).find(|other| other.creation() != Some(CreationPolicy::None));
    // Long-lived values get no label, so that the checks of a takeover protect them from a faulty successor.
    if has_long_lived_values(owner, secret)
        && let Some(successor) = preferred.or(generating.map(|(other, _)| other)).or(writing)
    {
        let annotations = secret.metadata.annotations.get_or_insert_default();
        annotations.insert(origin::HANDED_TO.to_owned(), successor.uid.clone());
        return Some(successor);
    }
    let (successor, spec) = waiting.find(|(other, spec)| can_continue(owner, other, spec, secret))?;
    // With its label, the successor's first write is no takeover.
    let label = hash::owner_label(&successor.key.namespace, &successor.key.name);
    secret.metadata.labels.get_or_insert_default().insert(OWNER_LABEL.to_owned(), label);
    if spec.target.creation == CreationPolicy::Owner && !origin::must_stay(successor, secret) {
        // The Secret goes with a successor that never syncs. A controller reference would pass for its first write.
        let reference = OwnerReference { controller: None, ..target::controller_reference(successor) };
        secret.metadata.owner_references.get_or_insert_default().push(reference);
    }
    Some(successor)
}

fn has_same_sources(owner: &ExternalSecret, spec: &Spec) -> bool {
    owner.spec.as_deref().is_ok_and(|old| {
        old.store == spec.store
            && old.data == spec.data
            && old.data_from == spec.data_from
            && old.target.template == spec.target.template
    })
}

/// How well `other` continues `owner`. Any other that wants the Secret may be a copy with a forgotten `target.name`.
fn resemblance(owner: &ExternalSecret, other: &ExternalSecret) -> Option<(bool, bool)> {
    let spec = other.spec.as_deref().ok()?;
    let generates_alike =
        owner.spec.as_deref().is_ok_and(|old| old.has_generators() == spec.has_generators());
    Some((has_same_sources(owner, spec), generates_alike))
}

/// Whether `successor` can get by an update of `secret` what it would get by creating it again.
fn can_continue(owner: &ExternalSecret, successor: &ExternalSecret, spec: &Spec, secret: &Secret) -> bool {
    let wanted = spec.target.template.as_ref().map(|template| template.secret_type.as_str());
    let [old_type, new_type] = [secret.secret_type.as_deref(), wanted]
        .map(|name| name.filter(|name| !name.is_empty()).unwrap_or("Opaque"));
    // An immutable target keeps the values that it finds, so they must be the ones that it asks for.
    let is_updatable =
        if spec.target.immutable { has_same_sources(owner, spec) } else { secret.immutable != Some(true) };
    // After a reverted rename, the record may still be that of the successor's name.
    let record = Provenance::of(secret, owner).or_else(|| Provenance::of(secret, successor));
    spec.target.creation != CreationPolicy::None
        && old_type == new_type
        && is_updatable
        && (!takeover::generates_once(spec) || record.is_some_and(|record| record.accounts_for(spec, secret)))
}
