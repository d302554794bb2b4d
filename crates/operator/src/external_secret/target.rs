//! Builds the wanted Secret from the existing one and the rendered content, and detects drift. Pure.
//!
//! `Merge` and `CreateOrMerge` do not copy a label or annotation that another tool has set on the Secret. They remove a
//! key, a label or an annotation that they have stopped writing, unless an applied manifest declares it with the same
//! value. They add no label of the ExternalSecret to a Secret that has a last-applied configuration of its own.
//!
//! Without a template, a Secret inherits the ExternalSecret's labels and annotations, except the two that would make
//! `kubectl apply --prune` delete it: the last-applied configuration and the label of an ApplySet.
//!
//! A repair follows an edit or a removal of a written key, of the operator's label or of the hash annotation.
//!
//! The annotation `coffer.dev/key-changes` has only key names and times, keeps the last 64 removed keys, and is left
//! out above 32 KiB.

use std::collections::{BTreeMap, BTreeSet};

use coffer_model::annotations::{HASH_ANNOTATION, MANAGED_LABEL, OWNER_LABEL};
use coffer_model::eso::GROUP;
use coffer_model::hash;
use coffer_model::secret::Secret;
use coffer_providers::contract::SecretMap;
use coffer_resolver::bookkeeping;
use coffer_resolver::managed::{self, APPLY_SET, LAST_APPLIED, Owned, own_keys};
use coffer_resolver::render::Rendered;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret, Spec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};

use super::refusal::Refusal;
use crate::api::object::controller_reference;
use crate::generated::provenance::{self, Provenance};
use crate::upgrade::is_anchor;

/// What an ExternalSecret has written into a Secret that others may write too.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Own {
    /// The keys that it has written, sorted for a binary search.
    pub(super) keys: Box<[String]>,
    /// A fingerprint of the values of these keys.
    values: u64,
    /// A digest of the data-hash annotation that was written with them.
    hash: u64,
}

impl Own {
    pub(super) fn of(secret: &Secret, keys: Box<[String]>) -> Self {
        Self {
            values: Self::fingerprint(secret, &keys),
            hash: hash::digest(&secret.annotation(HASH_ANNOTATION)),
            keys,
        }
    }

    /// What `owner` has in `secret` according to `managedFields`, if anything.
    pub(crate) fn found(owner: &ExternalSecret, secret: &Secret) -> Option<Self> {
        let keys = Owned::of(owner, secret).data;
        (!keys.is_empty()).then(|| Self::of(secret, keys.into_iter().collect()))
    }

    fn fingerprint(secret: &Secret, keys: &[String]) -> u64 {
        let own = secret.data.iter().filter(|(key, _)| keys.binary_search(key).is_ok());
        hash::fingerprint(&(), own)
    }

    /// Whether `secret` still has these values and this hash annotation, whatever became of the keys of others.
    pub(crate) fn is_in(&self, secret: &Secret) -> bool {
        self.hash == hash::digest(&secret.annotation(HASH_ANNOTATION)) && self.has_values_in(secret)
    }

    /// Whether `secret` still has these values, even if another writer has changed the hash annotation since.
    pub(super) fn has_values_in(&self, secret: &Secret) -> bool {
        Self::fingerprint(secret, &self.keys) == self.values
    }
}

/// Whether `secret` is managed and still has what `owner` wrote, whatever became of the keys of others.
///
/// The evidence is `remembered`, which is the part of `owner` as this process last saw it; the provenance annotation,
/// which describes the last write of `owner` with its keys and their hash; and the annotation with the hash of all
/// values. Only some specs, such as those with generators, need a provenance annotation.
pub(crate) fn is_intact(
    owner: &ExternalSecret,
    spec: &Spec,
    secret: &Secret,
    remembered: Option<&Own>,
) -> bool {
    if secret.label(MANAGED_LABEL) != Some("true") {
        return false;
    }
    let annotated_hash = secret.annotation(HASH_ANNOTATION);
    if remembered.is_some_and(|own| own.is_in(secret)) {
        return true;
    }

    // A Secret that was reverted to an older version has a hash that matches its values, so the hash proves
    // nothing.
    let may_be_older = remembered.is_some() && spec.target.creation == CreationPolicy::Owner
        || spec.is_periodic() && managed::has_foreign_hash(secret);
    if may_be_older && !provenance::is_needed(spec) {
        return false;
    }

    // Whether keys of `owner` are gone. The hash may not show it, because another ExternalSecret that drops them also
    // renews the hash.
    let were_dropped = |last_write: &Option<Provenance>| {
        let lacks = |keys: &[String]| keys.iter().any(|key| !secret.data.contains_key(key));
        match (remembered, last_write) {
            (Some(own), _) => lacks(&own.keys),
            (None, Some(last_write)) => lacks(last_write.keys()),
            // A write of equal values manages no key either, so this may cause a needless refresh.
            (None, None) => {
                spec.is_periodic()
                    && !spec.has_generators()
                    && secret.metadata.managed_fields.as_ref().is_some_and(|all| !all.is_empty())
                    && Owned::of(owner, secret).data.is_empty()
            }
        }
    };

    // The first arm that applies decides.
    match Provenance::of(secret, owner) {
        // The values are those of the last write, unless that is from a backup and its credentials may be revoked.
        Some(last_write) if last_write.is_in(secret) => !last_write.is_superseded(owner, spec),
        last_write if spec.target.creation.keeps_foreign_keys() && were_dropped(&last_write) => false,
        // The hash matches all values, or just those that `owner` has written.
        _ if annotated_hash == Some(&hash::data_hash(&secret.data)) => true,
        _ if annotated_hash.is_some() && annotated_hash == written_hash(owner, secret).as_deref() => true,
        Some(_) => false,
        // The hash covers keys of others, so a mismatch does not show that a value was lost.
        None => {
            provenance::is_needed(spec)
                && spec.target.creation.keeps_foreign_keys()
                && remembered.is_none()
                && written_hash(owner, secret).is_some()
        }
    }
}

/// Whether a key that `owner` recorded was removed from `secret`.
pub(crate) fn has_lost_keys(owner: &ExternalSecret, secret: &Secret) -> bool {
    Provenance::of(secret, owner)
        .is_some_and(|record| record.keys().iter().any(|key| !secret.data.contains_key(key)))
}

/// The hash of the values that nobody has changed since `owner` wrote them, if there are any.
pub(crate) fn written_hash(owner: &ExternalSecret, secret: &Secret) -> Option<String> {
    let written = Owned::of(owner, secret).data;
    let own = secret.data.iter().filter(|(key, _)| written.contains(*key));
    let own: SecretMap = own.map(|(key, value)| (key.clone(), value.clone())).collect();
    (!own.is_empty()).then(|| hash::data_hash(&own))
}

pub(crate) fn is_controlled_by(secret: &Secret, owner: &ExternalSecret) -> bool {
    let mut owners = secret.metadata.owner_references.iter().flatten();
    owners.any(|reference| reference.controller == Some(true) && reference.uid == owner.uid)
}

/// Whether a sync of `owner` that brings `data` would leave the values of `secret` as they are.
pub(crate) fn holds(owner: &ExternalSecret, spec: &Spec, secret: &Secret, data: &SecretMap) -> bool {
    data.iter().all(|(key, value)| secret.data.get(key) == Some(value))
        && own_keys(owner, spec, secret).iter().all(|key| data.contains_key(key))
}

/// The Secret that a refresh wants to write.
pub(crate) struct Wanted {
    pub(crate) secret: Secret,
    /// The part of `secret` that the ExternalSecret writes.
    pub(crate) own: Own,
    /// The keys that the ExternalSecret did not write and that this write removes, if the Secret lacks the `managed`
    /// label that Coffer and ESO set.
    pub(crate) dropped: Vec<String>,
}

/// Applies `content` to the `existing` Secret, or to a new one, under the creation policy of `spec`. Fails if
/// another controller owns the Secret, or if it is immutable and would change.
pub(crate) fn build(
    owner: &ExternalSecret,
    spec: &Spec,
    mut content: Rendered,
    existing: Option<&Secret>,
) -> Result<Wanted, Refusal> {
    let key = owner.target();
    let mut secret = existing.cloned().unwrap_or_else(|| Secret::new(&key.namespace, &key.name));
    let was_managed = secret.label(MANAGED_LABEL) == Some("true");
    let own_keys = content.data.keys().cloned().collect();
    let creation = spec.target.creation;
    // `owned` has the keys, labels and annotations that `managedFields` attributes to `owner`.
    let owned = if creation.keeps_foreign_keys() {
        Owned::exclusively(owner, &secret)
    } else {
        Owned::of(owner, &secret)
    };

    if spec.target.immutable {
        secret.immutable = Some(true);
    }

    // Replace the content, unless the Secret exists and is to be immutable.
    let mut dropped = Vec::new();
    if existing.is_none() || !spec.target.immutable {
        // What `owner` wrote earlier is removed first, so that whatever the content no longer has is gone.
        secret.data.retain(|key, _| !owned.data.contains(key));
        secret.metadata.labels.get_or_insert_default().retain(|key, _| !owned.labels.contains(key));
        secret.metadata.annotations.get_or_insert_default().retain(|key, _| !owned.annotations.contains(key));
        if !creation.keeps_foreign_keys() {
            dropped = secret.data.keys().cloned().collect();
            secret.data.clear();
        } else if spec.target.template.is_none() {
            keep_foreign_metadata(&secret, &mut content);
        }
        content.apply(spec, &mut secret);
        // If no value changes, keep kubectl's inherited label and annotation, so that they alone cause no write.
        if let Some(existing) = existing.filter(|it| it.data == secret.data && spec.target.template.is_none())
        {
            keep_inherited_claims(existing, &mut secret.metadata);
        }
        // Report the keys of others that are lost, if no operator has written the Secret before.
        dropped.retain(|key| !was_managed && !secret.data.contains_key(key));
    }

    // Set the owner reference and the operator's labels and hash. Remove the tracking labels for which a deployment
    // tool would prune a Secret that `owner` does not own.
    mark(&mut secret.metadata, owner, creation, hash::data_hash(&secret.data))?;
    correct_marks(owner, existing.map(|it| &it.metadata), &mut secret.metadata);

    // Refuse a change that the API server would reject for an immutable Secret.
    if let Some(existing) = existing
        && existing.immutable == Some(true)
        && (existing.data != secret.data
            || existing.secret_type != secret.secret_type
            || secret.immutable != Some(true))
    {
        return Err(Refusal::Immutable(key.name));
    }

    let own = Own::of(&secret, own_keys);
    Ok(Wanted { secret, own, dropped })
}

/// Removes from `content` the labels and annotations that would replace those of others in a shared `secret`. Without a
/// template they are only copies of the ExternalSecret's own metadata, which is no request to replace anything. Those
/// that an ExternalSecret has written may be replaced.
fn keep_foreign_metadata(secret: &Secret, content: &mut Rendered) {
    let copied = Owned::of_any(secret);
    // With one of our labels, `kubectl apply --prune` would take a Secret that others have applied for ours.
    let is_applied = secret.annotation(LAST_APPLIED).is_some();
    content
        .labels
        .retain(|name, _| secret.label(name).is_none() && !is_applied || copied.labels.contains(name));
    content
        .annotations
        .retain(|name, _| secret.annotation(name).is_none() || copied.annotations.contains(name));
}

/// Removes the tracking labels and annotations that a target has inherited from `owner`, unless `owner` owns it. A
/// deployment tool such as Argo CD would otherwise prune the target.
pub(super) fn correct_marks(owner: &ExternalSecret, present: Option<&ObjectMeta>, wanted: &mut ObjectMeta) {
    if owner.creation() != Some(CreationPolicy::Owner) {
        bookkeeping::correct(owner, present.unwrap_or(&ObjectMeta::default()), wanted);
    }
}

/// Carries over the label and the annotation for which kubectl prunes a Secret, which upstream lets a target
/// inherit. If their removal alone caused a write, a switch of the operator would write to every Secret.
fn keep_inherited_claims(existing: &Secret, wanted: &mut ObjectMeta) {
    let entry = |name: &str, value: Option<&str>| value.map(|value| (name.to_owned(), value.to_owned()));
    wanted.labels.get_or_insert_default().extend(entry(APPLY_SET, existing.label(APPLY_SET)));
    wanted.annotations.get_or_insert_default().extend(entry(LAST_APPLIED, existing.annotation(LAST_APPLIED)));
}

/// Removes the inherited label and annotation for which kubectl would prune `secret`. Returns whether it had
/// either.
pub(super) fn drop_inherited_claims(owner: &ExternalSecret, spec: &Spec, secret: &mut Secret) -> bool {
    let owned = Owned::exclusively(owner, secret);
    let metadata = &mut secret.metadata;
    let remove = |all: &mut Option<BTreeMap<String, String>>, own: &BTreeSet<String>, name| {
        spec.target.template.is_none()
            && own.contains(name)
            && all.as_mut().and_then(|it| it.remove(name)).is_some()
    };
    remove(&mut metadata.labels, &owned.labels, APPLY_SET)
        | remove(&mut metadata.annotations, &owned.annotations, LAST_APPLIED)
}

/// Sets the owner reference and the operator's labels and hash annotation on a target of any kind.
pub(crate) fn mark(
    metadata: &mut ObjectMeta,
    owner: &ExternalSecret,
    creation: CreationPolicy,
    hash: String,
) -> Result<(), Refusal> {
    take_ownership(metadata, owner, creation)?;
    let labels = metadata.labels.get_or_insert_default();
    labels.insert(MANAGED_LABEL.to_owned(), "true".to_owned());
    if creation == CreationPolicy::Owner {
        labels.insert(OWNER_LABEL.to_owned(), hash::owner_label(&owner.key.namespace, &owner.key.name));
    } else {
        labels.remove(OWNER_LABEL);
    }
    metadata.annotations.get_or_insert_default().insert(HASH_ANNOTATION.to_owned(), hash);
    Ok(())
}

/// Whether writing `wanted` would only update the hash annotation for keys that others have changed and that
/// `policy` keeps. The hash that was written with `own` may then stay as it is.
pub(crate) fn differs_for_others_only(
    existing: &Secret,
    wanted: &Wanted,
    policy: CreationPolicy,
    own: Option<&Own>,
) -> bool {
    if !policy.keeps_foreign_keys() || !own.is_some_and(|own| own.is_in(existing)) {
        return false;
    }
    let mut wanted = wanted.secret.clone();
    if let Some(hash) = existing.annotation(HASH_ANNOTATION) {
        let annotations = wanted.metadata.annotations.get_or_insert_default();
        annotations.insert(HASH_ANNOTATION.to_owned(), hash.to_owned());
    }
    same(existing, &wanted)
}

/// Sets the controller reference of `owner` under the policy `Owner`, and removes its reference under any other.
/// Fails if another ExternalSecret controls the target, or under `Owner` any other controller.
fn take_ownership(
    metadata: &mut ObjectMeta,
    owner: &ExternalSecret,
    creation: CreationPolicy,
) -> Result<(), Refusal> {
    let references = metadata.owner_references.get_or_insert_default();
    // `is_anchor` matches a second owner reference that an earlier release has added.
    references.retain(|reference| !is_anchor(reference));
    let controller = references.iter().position(|reference| reference.controller == Some(true));
    // This compares names, so it also matches an earlier ExternalSecret of the same name.
    let is_ours = |reference: &OwnerReference| names(reference, owner);
    if let Some(current) = controller.map(|index| &references[index])
        && group(current) == GROUP
        && current.kind == "ExternalSecret"
        && current.name != owner.key.name
    {
        return Err(Refusal::OwnedByExternalSecret(current.name.clone()));
    }

    if creation == CreationPolicy::Owner {
        if let Some(current) = controller.map(|index| &references[index])
            && !is_ours(current)
        {
            let target = format!("{}/{}", owner.key.namespace, owner.target().name);
            return Err(Refusal::OwnedByForeigner {
                target,
                kind: current.kind.clone(),
                name: current.name.clone(),
            });
        }
        let wanted = controller_reference(owner);
        match references.iter().position(is_ours) {
            Some(index) => references[index] = wanted,
            None => references.push(wanted),
        }
    } else {
        // Remove the reference to `owner`, and that to a predecessor with the same name. The owner label shows the
        // latter, even if it is no controller reference.
        let label = metadata.labels.as_ref().and_then(|labels| labels.get(OWNER_LABEL));
        let is_labelled = label == Some(&hash::owner_label(&owner.key.namespace, &owner.key.name));
        references.retain(|reference| {
            let is_stale = is_labelled || reference.controller == Some(true) || reference.uid == owner.uid;
            !(is_ours(reference) && is_stale)
        });
    }

    // Drop the references that a deleted ExternalSecret has added for its successor, which block the owner's deletion
    // but name no controller. Otherwise the Secret could be deleted with a successor that never wrote it.
    references.retain(|reference| {
        !(is_external_secret(reference)
            && reference.controller.is_none()
            && reference.block_owner_deletion == Some(true))
    });
    if references.is_empty() {
        metadata.owner_references = None;
    }
    Ok(())
}

/// Rejects a Secret whose controller rules out any write, so that no generator has to run to find that out.
pub(crate) fn check_controller(owner: &ExternalSecret, spec: &Spec, secret: &Secret) -> Result<(), Refusal> {
    take_ownership(&mut secret.metadata.clone(), owner, spec.target.creation)
}

/// Whether `reference` is to `owner`, or to an earlier ExternalSecret of its name.
pub(super) fn names(reference: &OwnerReference, owner: &ExternalSecret) -> bool {
    is_external_secret(reference) && reference.name == owner.key.name
}

pub(super) fn is_external_secret(reference: &OwnerReference) -> bool {
    group(reference) == GROUP && reference.kind == "ExternalSecret"
}

fn group(reference: &OwnerReference) -> &str {
    reference.api_version.split_once('/').map_or("", |(group, _)| group)
}

/// Whether writing `wanted` over `existing` would change nothing. Fields that the API server sets do not count.
pub(crate) fn same(existing: &Secret, wanted: &Secret) -> bool {
    let metadata = |secret: &Secret| {
        let metadata = &secret.metadata;
        (
            metadata.labels.clone().unwrap_or_default(),
            metadata.annotations.clone().unwrap_or_default(),
            metadata.owner_references.clone().unwrap_or_default(),
            metadata.finalizers.clone().unwrap_or_default(),
        )
    };
    existing.data == wanted.data
        && existing.secret_type == wanted.secret_type
        && existing.immutable.unwrap_or_default() == wanted.immutable.unwrap_or_default()
        && metadata(existing) == metadata(wanted)
}

#[cfg(test)]
#[path = "target_tests.rs"]
mod tests;
