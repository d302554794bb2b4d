//! The `find` entries without matches, the `extract` entries of empty secrets, and the generators without values. Pure.
//!
//! An entry that has never matched is harmless, but one that stops matching takes its values out of the Secret. The
//! Secret lists the entries that had no matches when it was written, so the difference is known after a restart.

use std::collections::{BTreeMap, BTreeSet};

use coffer_model::hash;
use coffer_model::secret::Secret;
use serde_json::json;

use crate::spec::{ExternalSecret, FromEntry, Source};

/// The start of the name of each annotation in which a target lists the `dataFrom` entries that returned nothing.
pub const PREFIX: &str = "coffer.dev/unmatched-";

/// The `dataFrom` entries that returned nothing: a digest of what each one reads, by its index.
#[derive(Default, Hash)]
pub struct Unmatched(BTreeMap<usize, String>);

impl Unmatched {
    pub(super) fn insert(&mut self, index: usize, entry: &FromEntry) {
        // Several entries may send one search to different stores.
        let store = entry.store.as_ref().map(|store| [&store.kind, &store.name]);
        let search = match &entry.source {
            Source::Find(find) => json!([find.path, find.name, find.tags, store]).to_string(),
            Source::Extract(remote) => json!([remote.remote.key, remote.property, store]).to_string(),
            Source::Generator(reference) => json!([reference.kind, reference.name]).to_string(),
            Source::Nothing => return,
        };
        self.0.insert(index, hash::text_hash(&search)[..12].to_owned());
    }

    /// Returns the index of the first entry that is empty now, but that `secret` does not list as empty at its last
    /// sync.
    pub fn first_new(&self, owner: &ExternalSecret, secret: &Secret) -> Option<usize> {
        let listed = secret.annotation(&annotation(owner)).unwrap_or_default();
        let listed = BTreeSet::from_iter(listed.split(','));
        self.0.iter().find(|(_, digest)| !listed.contains(digest.as_str())).map(|(index, _)| *index)
    }

    /// Records these entries in the annotation of `owner` on `wanted`, or removes that annotation if there are none.
    pub fn write(&self, owner: &ExternalSecret, wanted: &mut Secret) {
        let annotations = wanted.metadata.annotations.get_or_insert_default();
        if self.0.is_empty() {
            annotations.remove(&annotation(owner));
        } else {
            let digests: Vec<&str> = self.0.values().map(String::as_str).collect();
            annotations.insert(annotation(owner), digests.join(","));
        }
    }
}

/// The name of the annotation that lists the empty entries of `owner`. Several ExternalSecrets can merge into one
/// Secret, so each has its own.
fn annotation(owner: &ExternalSecret) -> String {
    format!("{PREFIX}{}", &hash::text_hash(&owner.key.name)[..12])
}
