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
    let annotations = wanted.metadata.annotations.get_or_insert_default();
    annotations.remove(&name);
    if is_due && keys.len() <= MAX_KEYS {
        annotations.insert(name, Vec::from_iter(keys.iter().map(|key| digest(key))).join(","));
    }
}

/// The keys with a value in `secret` that the last write of `owner` did not bring, if it has a record.
pub(super) fn of_others(owner: &ExternalSecret, secret: &Secret) -> Option<Vec<String>> {
    let record = secret.annotation(&annotation(owner))?;
    let own = BTreeSet::from_iter(record.split(','));
    let filled = secret.data.iter().filter(|(_, value)| !value.expose().is_empty());
    Some(filled.map(|(key, _)| key.clone()).filter(|key| !own.contains(digest(key).as_str())).collect())
}
