//! Which parts of a Secret an ExternalSecret wrote, according to `managedFields`. Pure.

use std::collections::BTreeSet;

use coffer_model::annotations::HASH_ANNOTATION;
use coffer_model::hash;
use coffer_model::secret::Secret;

use crate::spec::{ExternalSecret, Spec};

/// What an ExternalSecret wrote into a Secret, and nobody has changed since.
#[derive(Default)]
#[non_exhaustive]
pub struct Owned {
    /// The keys of the data.
    pub data: BTreeSet<String>,
    /// The names of the labels.
    pub labels: BTreeSet<String>,
    /// The names of the annotations.
    pub annotations: BTreeSet<String>,
}

impl Owned {
    /// What `owner` has in `secret`.
    pub fn of(owner: &ExternalSecret, secret: &Secret) -> Self {
        let manager = field_manager(owner, Some(secret));
        Self::of_managers(secret, |name| name == manager)
    }

    /// What any ExternalSecret has in `secret`.
    pub fn of_any(secret: &Secret) -> Self {
        let prefix = hash::unhashed_field_manager("");
        Self::of_managers(secret, |name| name.starts_with(&prefix))
    }

    fn of_managers(secret: &Secret, counts: impl Fn(&str) -> bool) -> Self {
        let (entries, mut owned) = (secret.metadata.managed_fields.iter().flatten(), Self::default());
        for entry in entries.filter(|entry| entry.manager.as_deref().is_some_and(&counts)) {
            let Some(fields) = &entry.fields_v1 else { continue };
            let keys = |path: &[&str]| {
                let at = path.iter().try_fold(&fields.0, |value, key| value.get(*key));
                let members = at.and_then(serde_json::Value::as_object).into_iter().flatten();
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
    let (current, unhashed) =
        (hash::field_manager(&owner.key.name), hash::unhashed_field_manager(&owner.key.name));
    let has = |manager: &String| {
        let mut entries = existing.iter().flat_map(|secret| secret.metadata.managed_fields.iter().flatten());
        entries.any(|entry| entry.manager.as_ref() == Some(manager))
    };
    if has(&unhashed) && !has(&current) { unhashed } else { current }
}

/// The keys of `secret` that a sync of `owner` removes unless it brings them.
pub fn own_keys(owner: &ExternalSecret, spec: &Spec, secret: &Secret) -> BTreeSet<String> {
    match spec.target.creation.keeps_foreign_keys() {
        true => {
            // Server-side apply shares a key whose value is equal, and its manifest still wants that.
            let manager = field_manager(owner, Some(secret));
            &Owned::of(owner, secret).data - &Owned::of_managers(secret, |name| name != manager).data
        }
        false => secret.data.keys().cloned().collect(),
    }
}
