//! How an ExternalSecret came by its Secret, which decides whether it may delete it. Pure.

use coffer_model::annotations::TAKEN_OVER;
use coffer_model::secret::Secret;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret, Spec};

use super::takeover;

/// The UID of the successor that a deleted owner left lasting values to, until the next write.
pub(crate) const HANDED_TO: &str = "coffer.dev/handed-to";

/// Whether `owner` has to release `secret` where it would delete one of its own.
pub(crate) fn must_stay(owner: &ExternalSecret, secret: &Secret) -> bool {
    secret.annotation(TAKEN_OVER).is_some() && !takeover::is_adopted(owner)
}

/// Whether the last owner of `secret` chose `owner` as its successor.
pub(super) fn is_inherited(owner: &ExternalSecret, secret: &Secret) -> bool {
    secret.annotation(HANDED_TO) == Some(owner.uid.as_str())
        || secret.metadata.owner_references.iter().flatten().any(|reference| reference.uid == owner.uid)
}

/// Records the origin of `existing` in `wanted`, which replaces it.
pub(super) fn record(owner: &ExternalSecret, spec: &Spec, existing: &Secret, wanted: &mut Secret) {
    let is_adopted = takeover::is_adopted(owner);
    let is_taken_over = if existing.annotation(TAKEN_OVER).is_some() {
        !is_adopted || spec.target.creation != CreationPolicy::Owner
    } else {
        !is_adopted
            && takeover::is_takeover(owner, spec, existing)
            && !is_inherited(owner, existing)
            && existing.data.values().any(|value| !value.expose().is_empty())
    };
    let annotations = wanted.metadata.annotations.get_or_insert_default();
    annotations.remove(HANDED_TO);
    if is_taken_over {
        annotations.insert(TAKEN_OVER.to_owned(), "true".to_owned());
    } else {
        annotations.remove(TAKEN_OVER);
    }
}
