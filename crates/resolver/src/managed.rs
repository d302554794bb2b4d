//! Which parts of a Secret an ExternalSecret wrote, according to `managedFields`. Pure.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_model::annotations::HASH_ANNOTATION;
use coffer_model::hash;
use coffer_model::secret::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value as Json;

use crate::spec::{ExternalSecret, Spec};

/// The manifest from which `kubectl apply` learns which keys of an object to remove.
pub const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// The label of the members of an ApplySet. `kubectl apply --prune` deletes an object that has it or [`LAST_APPLIED`]
/// and is not among the manifests, so a target inherits neither.
pub const APPLY_SET: &str = "applyset.kubernetes.io/part-of";

/// What an ExternalSecret wrote into a Secret, and nobody has changed since.
#[derive(Default)]
pub struct Owned {
    /// The keys of the data.
    pub data: BTreeSet<String>,
    /// The names of the labels.
    pub labels: BTreeSet<String>,
    /// The names of the annotations.
    pub annotations: BTreeSet<String>,
}

impl Owned {
    /// Returns the fields of `secret` that the field manager of `owner` manages.
    pub fn of(owner: &ExternalSecret, secret: &Secret) -> Self {
        let manager = field_manager(owner, Some(secret));
        Self::of_managers(secret, |name| name == manager)
    }

    /// Returns the fields of `secret` that only `owner` has written, so that it may remove them. Left out are those
    /// that another manager shares, or that a manifest applied with kubectl declares with the same value.
    pub fn exclusively(owner: &ExternalSecret, secret: &Secret) -> Self {
        let manager = field_manager(owner, Some(secret));
        let mut own = Self::of(owner, secret);
        let shared = Self::of_managers(secret, |name| name != manager);

        // Unlike a server-side apply, a client-side one manages only what it changes.
        let applied = secret.annotation(LAST_APPLIED).filter(|_| !own.annotations.contains(LAST_APPLIED));
        let applied: Json = applied.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
        own.data.retain(|key| {
            let plain = applied["stringData"][key].as_str().map(|text| text.as_bytes().to_vec());
            let value = plain.or_else(|| STANDARD.decode(applied["data"][key].as_str()?).ok());
            !shared.data.contains(key) && value.is_none_or(|it| secret.data.get(key) != Some(&it.into()))
        });

        let declares =
            |kind: &str, name: &str, value: Option<&str>| applied["metadata"][kind][name].as_str() == value;
        own.labels.retain(|it| !shared.labels.contains(it) && !declares("labels", it, secret.label(it)));
        own.annotations.retain(|it| {
            !shared.annotations.contains(it) && !declares("annotations", it, secret.annotation(it))
        });
        own
    }

    /// Returns the fields of `secret` that any ExternalSecret manages.
    pub fn of_any(secret: &Secret) -> Self {
        let prefix = hash::unhashed_field_manager("");
        Self::of_managers(secret, |name| name.starts_with(&prefix))
    }

    fn of_managers(secret: &Secret, counts: impl Fn(&str) -> bool) -> Self {
        Self::in_metadata(&secret.metadata, counts)
    }

    /// Returns the fields of all managers in `metadata` for whose name `counts` is true.
    pub(crate) fn in_metadata(metadata: &ObjectMeta, counts: impl Fn(&str) -> bool) -> Self {
        let mut owned = Self::default();
        let entries = metadata.managed_fields.iter().flatten();
        for entry in entries.filter(|entry| entry.manager.as_deref().is_some_and(&counts)) {
            let Some(fields) = &entry.fields_v1 else { continue };
            let keys = |path: &[&str]| {
                let at = path.iter().try_fold(&fields.0, |value, key| value.get(*key));
                let members = at.and_then(Json::as_object).into_iter().flatten();
                members.filter_map(|(key, _)| key.strip_prefix("f:").map(str::to_owned))
            };
            owned.data.extend(keys(&["f:data"]));
            owned.labels.extend(keys(&["f:metadata", "f:labels"]));
            owned.annotations.extend(keys(&["f:metadata", "f:annotations"]));
        }
        owned
    }
}

/// Whether someone else than an ExternalSecret wrote the hash annotation, as when a backup is applied.
pub fn has_foreign_hash(secret: &Secret) -> bool {
    let prefix = hash::unhashed_field_manager("");
    Owned::of_managers(secret, |name| !name.starts_with(&prefix)).annotations.contains(HASH_ANNOTATION)
}

/// The field manager for a write to `existing`. ESO 0.16 does not hash long names; a Secret that it wrote keeps
/// its manager, so that it still recognises its keys after a hand-back.
pub fn field_manager(owner: &ExternalSecret, existing: Option<&Secret>) -> String {
    let current = hash::field_manager(&owner.key.name);
    let unhashed = hash::unhashed_field_manager(&owner.key.name);
    let has = |manager: &String| {
        let mut entries = existing.iter().flat_map(|secret| secret.metadata.managed_fields.iter().flatten());
        entries.any(|entry| entry.manager.as_ref() == Some(manager))
    };
    if has(&unhashed) && !has(&current) { unhashed } else { current }
}

/// Returns the keys of `secret` that a sync of `owner` removes unless it writes them again.
pub fn own_keys(owner: &ExternalSecret, spec: &Spec, secret: &Secret) -> BTreeSet<String> {
    match spec.target.creation.keeps_foreign_keys() {
        true => Owned::exclusively(owner, secret).data,
        false => secret.data.keys().cloned().collect(),
    }
}
