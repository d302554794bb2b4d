//! The record of the keys that an ExternalSecret merges into a Secret. Pure.
//!
//! `managedFields` cannot replace it: an edit by someone else takes a key away there, and an equal value never adds one.

use std::collections::BTreeSet;

use coffer_model::hash;
use coffer_model::secret::Secret;
use coffer_resolver::spec::ExternalSecret;

/// The start of the annotation's name.
pub(crate) const PREFIX: &str = "coffer.dev/merged-";

/// With more, the record would crowd out other annotations.
const MAX_KEYS: usize = 1000;

fn annotation(owner: &ExternalSecret) -> String {
    format!("{PREFIX}{}", &hash::text_hash(&owner.key.name)[..12])
}

fn digest(key: &str) -> String {
    hash::text_hash(key)[..8].to_owned()
}

/// Records `keys` in `wanted`. A Secret that ESO or an earlier Coffer has synced is not written only for this.
pub(super) fn record(owner: &ExternalSecret, keys: &[String], current: Option<&Secret>, wanted: &mut Secret) {
    let name = annotation(owner);
    let is_due = !super::takeover::has_synced(owner)
        || current.is_none_or(|current| current.data != wanted.data || current.annotation(&name).is_some());
    // A key that is no longer merged stays in the Secret if it had no managed field, and may be merged again.
    let earlier = current.and_then(|it| recorded(owner, it)).unwrap_or_default();
    let staying = wanted.data.keys().map(|key| digest(key)).filter(|it| earlier.contains(it.as_str()));
    let digests = BTreeSet::from_iter(keys.iter().map(|key| digest(key)).chain(staying));
    let annotations = wanted.metadata.annotations.get_or_insert_default();
    annotations.remove(&name);
    if is_due && digests.len() <= MAX_KEYS {
        annotations.insert(name, Vec::from_iter(digests).join(","));
    }
}

fn recorded<'a>(owner: &ExternalSecret, secret: &'a Secret) -> Option<BTreeSet<&'a str>> {
    Some(secret.annotation(&annotation(owner))?.split(',').collect())
}

/// The keys with a value in `secret` that `owner` has not merged, if it has a record.
pub(super) fn of_others(owner: &ExternalSecret, secret: &Secret) -> Option<Vec<String>> {
    let own = recorded(owner, secret)?;
    let filled = secret.data.iter().filter(|(_, value)| !value.expose().is_empty());
    Some(filled.map(|(key, _)| key.clone()).filter(|key| !own.contains(digest(key).as_str())).collect())
}
