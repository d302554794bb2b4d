//! The owner references of a target outside a refresh: after a change of the policy, and when the ExternalSecret is deleted.
//!
//! During a hand-over, a new ExternalSecret waits about a minute for the garbage collector before it reports a conflict
//! with a deleted one.
//!
//! If several successors want a Secret, the first to write it wins. One that finds it absent renders passwords from the
//! record, and issues new tokens in place of those that get revoked.
//!
//! An ExternalSecret deletes only a Secret that it controls and has written. Changing `creationPolicy` away from
//! `Owner` removes the owner reference at once, under every refresh policy.

use std::sync::Arc;
use std::time::Duration;

use coffer_model::annotations::OWNER_LABEL;
use coffer_model::hash;
use coffer_model::secret::Secret;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret, Spec};
use coffer_resolver::{bookkeeping, managed};
use coffer_runtime::api::{ApiError, ObjectKey, SECRETS};
use coffer_runtime::events::Severity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde::de::IgnoredAny;

use super::controller::Controller;
use super::decide::Controlled;
use super::observe::Target;
use super::refusal::named;
use super::{act, loss, target};
use crate::api::cascade::Propagation;
use crate::api::object::controller_reference;
use crate::context::schedule;
use crate::context::shared::FIELD_MANAGER;
use crate::generated::{Stored, writer};
use crate::internal::Error;
use crate::internal::retention::Origin;
use crate::upgrade::is_anchor;

/// How long a new ExternalSecret waits for the Secret of a deleted one before it reports a conflict.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(60);

impl Controller {
    /// Whether `object` is new, and its target still belongs to a deleted ExternalSecret. That passes by itself, and
    /// Argo CD would fail the sync of a rename at the first Ready=False.
    pub(super) fn awaits_hand_over(&self, object: &ExternalSecret) -> bool {
        let now = self.shared.clock.now();
        let is_new = object.status.ready().is_empty()
            && object.created.is_some_and(|it| schedule::span(it, now) < HAND_OVER_TIMEOUT);
        let caches = &self.shared.caches;
        let target = caches.secrets.get(&object.target()).unwrap_or_default();
        let is_rival = |other: &ExternalSecret| {
            let wants_to_own =
                || other.creation() == Some(CreationPolicy::Owner) && other.target() == object.target();
            !other.deleting && other.uid != object.uid && (other.uid == target.controller || wants_to_own())
        };
        let rivals = || {
            caches.external_secrets.select(&object.key.namespace, |_, other| is_rival(other).then_some(()))
        };
        is_new && rivals().is_empty()
    }

    /// Removes the owner reference once the policy is no longer Owner. That must not wait for a refresh, which may
    /// fail or never come, because deleting the ExternalSecret would delete the Secret. A deleted ExternalSecret
    /// also leaves its Secret to a successor that waits for it, as after a rename.
    pub(super) async fn release(&self, object: &ExternalSecret) -> Result<(), ApiError> {
        let keeps_target = object.creation().is_some_and(|creation| creation != CreationPolicy::Owner);
        if !object.targets_secret(&object.target()) || !(keeps_target || object.deleting) {
            return Ok(());
        }
        let label = hash::owner_label(&object.key.namespace, &object.key.name);
        for key in object.previous_target().into_iter().chain([object.target()]) {
            let cached = self.shared.caches.secrets.get(&key);
            let is_ours = cached.is_some_and(|it| it.controller == object.uid || it.created_by == label);
            if is_ours && let Some(secret) = self.shared.api.get::<Secret>(&SECRETS, &key).await? {
                self.release_secret(object, &key, &secret, keeps_target).await?;
            }
        }
        Ok(())
    }

    /// Removes the owner reference of `object` from one Secret if its creation policy is no longer Owner, which
    /// `keeps_target` says. If the Secret would instead be garbage-collected with `object`, passes it to a successor:
    /// another ExternalSecret that has the same target.
    async fn release_secret(
        &self,
        object: &ExternalSecret,
        key: &ObjectKey,
        secret: &Secret,
        keeps_target: bool,
    ) -> Result<(), ApiError> {
        let mut released = secret.clone();
        // `is_anchor` matches a second owner reference that an earlier release has added.
        let references = released.metadata.owner_references.get_or_insert_default();
        let labels = released.metadata.labels.get_or_insert_default();
        references.retain(|it| !is_anchor(it));

        // Give up the ownership if the Secret is to stay, or has a successor.
        let is_owner = references.iter().any(|it| it.uid == object.uid);
        let would_be_collected =
            is_owner && !keeps_target && Propagation::shown(&object.finalizers) != Some(Propagation::Orphan);
        let successor = self.successor(object, key, secret).filter(|_| would_be_collected);
        if would_be_collected && successor.is_none() {
            Box::pin(self.keep_adopted(object, key, secret)).await?;
        }
        if is_owner && keeps_target || successor.is_some() {
            references.retain(|it| it.uid != object.uid);
            labels.remove(OWNER_LABEL);
        }
        if let Some(successor) =
            successor.as_ref().filter(|it| it.creation().is_none_or(|it| it == CreationPolicy::Owner))
        {
            // Make the successor an owner, so that the Secret is deleted with it even if it never syncs. The reference
            // is no controller reference, because that would pass for the successor's first write.
            references.push(OwnerReference { controller: None, ..controller_reference(successor) });
            labels.insert(OWNER_LABEL.to_owned(), hash::owner_label(&key.namespace, &successor.key.name));
        }
        // A Secret that stays must not keep the tracking labels for which a deployment tool would prune it.
        if !would_be_collected || successor.is_some() {
            bookkeeping::correct(object, &secret.metadata, &mut released.metadata);
        }

        if !target::same(secret, &released) {
            let manager = managed::field_manager(object, Some(secret));
            self.shared.api.update::<IgnoredAny>(&SECRETS, key, &released, &manager).await?;
        }
        if let Some(successor) = successor {
            let text = format!(
                "secret {} holds the values of the deleted ExternalSecret {} until this one has synced",
                key.name, object.key.name
            );
            self.event(&successor, Severity::Normal, "HandedOver", text);
        }
        Ok(())
    }

    /// Copies a Secret that is about to be deleted with `object`, if it has values that somebody else has written.
    async fn keep_adopted(
        &self,
        object: &ExternalSecret,
        key: &ObjectKey,
        secret: &Secret,
    ) -> Result<(), ApiError> {
        let keys = loss::foreign_keys(secret);
        if keys.is_empty() {
            return Ok(());
        }
        let what = format!("secret {}, with {}, is deleted with this ExternalSecret", key.name, named(&keys));
        let copy = (key, &secret.data, act::note(object, Origin::ADOPTED));
        match self.keep_copy(object, copy, (Severity::Warning, "ValuesCopied", &what)).await {
            Ok(()) => Ok(()),
            // The copy would go with the namespace too. Only the message shows that to an operator of one namespace.
            Err(Error::Api(_, error))
                if error.code == 403 && error.message.contains("is being terminated") =>
            {
                Ok(())
            }
            Err(Error::Api(_, error)) => Err(error),
            Err(error) => Err(ApiError::unreachable(error.to_string())),
        }
    }

    /// Another ExternalSecret that has `secret` as its target, and can take it over without recreating it.
    fn successor(
        &self,
        object: &ExternalSecret,
        key: &ObjectKey,
        secret: &Secret,
    ) -> Option<Arc<ExternalSecret>> {
        let mut waiting = writer::neighbours(&self.shared.caches.external_secrets, object, key).into_iter();
        waiting.find(|other| {
            other.targets_secret(key)
                && other.spec.as_deref().ok().is_none_or(|spec| can_update(object, spec, secret))
        })
    }

    /// Applies `deletionPolicy: Delete` to the target of an ExternalSecret that is being deleted.
    pub(super) async fn delete_target(&self, object: &ExternalSecret, spec: &Spec) -> Result<(), ApiError> {
        let target = match Target::read(&self.shared, object, spec).await {
            Err(error) if error.is_not_found() => return Ok(()),
            target => target?,
        };
        let Some(proof) = target.secret.and_then(|it| Controlled::check(object, &it)) else { return Ok(()) };
        let resource = target.generic.map_or(SECRETS, |(resource, _)| resource);
        self.shared.api.delete(&resource, proof.key(), proof.preconditions()).await.map(drop)
    }

    /// Cleans up a Secret whose generated values are recorded. Removes the second owner reference that an earlier
    /// release of Coffer has added, and the inherited label and annotation for which kubectl would prune the
    /// Secret.
    pub(super) async fn tidy(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
        stored: &Stored,
    ) -> Result<(), ApiError> {
        let Some(secret) =
            stored.delivered().and(stored.target.as_ref()).filter(|_| spec.target.manifest.is_none())
        else {
            return Ok(());
        };
        let mut wanted = secret.clone();
        wanted.metadata.owner_references.get_or_insert_default().retain(|it| !is_anchor(it));
        if target::drop_inherited_claims(object, spec, &mut wanted) || !target::same(secret, &wanted) {
            // Under the manager of the values, the time of this write would look like that of a rotation.
            self.shared.api.update::<IgnoredAny>(&SECRETS, &object.target(), &wanted, FIELD_MANAGER).await?;
        }
        Ok(())
    }
}

/// Whether updating the `secret` of `owner` would give `spec` the same result as recreating it.
fn can_update(owner: &ExternalSecret, spec: &Spec, secret: &Secret) -> bool {
    let wanted = spec.target.template.as_ref().map(|template| template.secret_type.as_str());
    let [old_type, new_type] = [secret.secret_type.as_deref(), wanted]
        .map(|name| name.filter(|name| !name.is_empty()).unwrap_or("Opaque"));
    // An immutable target keeps the values that it finds, so they must be the ones that `spec` requests.
    old_type == new_type
        && if spec.target.immutable { has_same_sources(owner, spec) } else { secret.immutable != Some(true) }
}

fn has_same_sources(owner: &ExternalSecret, spec: &Spec) -> bool {
    owner.spec.as_deref().is_ok_and(|old| {
        old.store == spec.store
            && old.data == spec.data
            && old.data_from == spec.data_from
            && old.target.template == spec.target.template
    })
}
