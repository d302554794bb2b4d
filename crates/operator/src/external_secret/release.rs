//! Secrets that outlast their ExternalSecret: after a change of its policy, or for a successor.

use std::sync::Arc;

use coffer_runtime::api::{ApiError, ObjectKey, SECRETS};
use coffer_runtime::events::Severity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

use super::controller::Controller;
use super::provenance::Provenance;
use super::spec::{CreationPolicy, ExternalSecret, Spec};
use super::{takeover, target};
use crate::secret::Secret;
use crate::{hash, wire};

impl Controller {
    /// Removes the owner reference once the policy is no longer Owner. That must not wait for a refresh, which may
    /// fail or never come, because deleting the ExternalSecret would delete the Secret. A deleted ExternalSecret
    /// also leaves its Secret to a successor that waits for it, as after a rename.
    pub(super) async fn release(&self, object: &ExternalSecret) -> Result<(), ApiError> {
        let spec = object.spec.as_deref().ok();
        let keeps_target = spec.is_some_and(|spec| spec.target.creation != CreationPolicy::Owner);
        // `kubectl delete --cascade=orphan` asks for the values to stay, so a successor has to pass a takeover.
        let hands_over = object.deleting && !object.finalizers.iter().any(|finalizer| finalizer == "orphan");
        if spec.is_some_and(|spec| spec.target.manifest.is_some()) || !(keeps_target || hands_over) {
            return Ok(());
        }
        if keeps_target {
            self.release_inherited(object).await?;
        }
        for key in object.previous_target().into_iter().chain([object.target()]) {
            if self.shared.caches.secrets.get(&key).is_some_and(|meta| meta.controller == object.uid)
                && (keeps_target || !self.waiting_for(&key).is_empty())
                && let Some(mut secret) = self.shared.api.get::<Secret>(&SECRETS, &key).await?
                && target::is_controlled_by(&secret, object)
            {
                disown(object, &mut secret);
                let waiting = if keeps_target { Vec::new() } else { self.waiting_for(&key) };
                let successor = hand_over(object, &waiting, &mut secret);
                if keeps_target || successor.is_some() {
                    self.update_metadata(object, &key, &secret).await?;
                }
                if let Some(successor) = successor {
                    let text = format!(
                        "secret {} holds the values of the deleted ExternalSecret {} until this one has synced",
                        key.name, object.key.name
                    );
                    self.event(successor, Severity::Normal, "HandedOver", text);
                }
            }
        }
        Ok(())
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

    /// Leaves a Secret that a person made as it was before its takeover.
    pub(super) async fn give_back(
        &self,
        object: &ExternalSecret,
        key: &ObjectKey,
        mut secret: Secret,
    ) -> Result<(), ApiError> {
        disown(object, &mut secret);
        secret.metadata.labels.get_or_insert_default().remove(target::MANAGED_LABEL);
        secret.metadata.annotations.get_or_insert_default().remove(target::HASH_ANNOTATION);
        self.update_metadata(object, key, &secret).await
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
        let manager = target::field_manager(object, Some(secret));
        self.shared.api.update::<wire::Object>(&SECRETS, key, secret, &manager).await.map(drop)
    }
}

fn disown(owner: &ExternalSecret, secret: &mut Secret) {
    secret.metadata.owner_references.get_or_insert_default().retain(|reference| reference.uid != owner.uid);
    secret.metadata.labels.get_or_insert_default().remove(target::OWNER_LABEL);
}

/// Chooses the successor of `owner`, if there is one, and marks `secret` for it.
fn hand_over<'a>(
    owner: &ExternalSecret,
    waiting: &'a [Arc<ExternalSecret>],
    secret: &mut Secret,
) -> Option<&'a ExternalSecret> {
    let mut waiting = waiting.iter().filter_map(|other| Some((&**other, other.spec.as_deref().ok()?)));
    // Lasting values get no mark, so that the checks of a takeover protect them from a faulty successor.
    if takeover::has_only_copy(owner, Some(&*secret))
        && let Some((successor, _)) =
            waiting.clone().find(|(_, spec)| spec.has_generators() || spec.renders_random)
    {
        return Some(successor);
    }
    let (successor, spec) = waiting.find(|(_, spec)| can_continue(owner, spec, secret))?;
    // With its label, the successor's first write is no takeover.
    let label = hash::owner_label(&successor.key.namespace, &successor.key.name);
    secret.metadata.labels.get_or_insert_default().insert(target::OWNER_LABEL.to_owned(), label);
    if spec.target.creation == CreationPolicy::Owner {
        // The Secret goes with a successor that never syncs. A controller reference would pass for its first write.
        let reference = OwnerReference { controller: None, ..target::controller_reference(successor) };
        let references = secret.metadata.owner_references.get_or_insert_default();
        references.retain(|other| other.uid != successor.uid);
        references.push(reference);
    }
    Some(successor)
}

/// Whether `spec` can get by an update of `secret` what it would get by creating it again.
fn can_continue(owner: &ExternalSecret, spec: &Spec, secret: &Secret) -> bool {
    let wanted = spec.target.template.as_ref().map(|template| template.secret_type.as_str());
    let [old_type, new_type] = [secret.secret_type.as_deref(), wanted]
        .map(|name| name.filter(|name| !name.is_empty()).unwrap_or("Opaque"));
    let has_same_sources = |old: &Spec| {
        old.store == spec.store
            && old.data == spec.data
            && old.data_from == spec.data_from
            && old.target.template == spec.target.template
    };
    // An immutable target keeps the values that it finds, so they must be the ones that it asks for.
    let is_updatable = if spec.target.immutable {
        owner.spec.as_deref().is_ok_and(has_same_sources)
    } else {
        secret.immutable != Some(true)
    };
    !matches!(spec.target.creation, CreationPolicy::Merge | CreationPolicy::None)
        && old_type == new_type
        && is_updatable
        && (!takeover::generates_once(spec)
            || Provenance::of(secret, owner).is_some_and(|record| record.accounts_for(spec, secret)))
}
