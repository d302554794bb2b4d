//! The stores that one refresh has read. Pure.
//!
//! After a store is edited, a value that it lacks may still exist at the store's former address. The target records a
//! digest of the stores of its last sync, so an edit is detected even after a restart. Stores that were never edited
//! need no digest.

use std::collections::BTreeSet;

use coffer_model::hash;
use coffer_types::time::Timestamp;
use serde_json::json;

use super::EntryPath;
use crate::spec::ExternalSecret;
use crate::stores::Store;

/// The start of the name of each annotation in which a target records a digest of its stores' settings, to detect
/// edits.
pub const PREFIX: &str = "coffer.dev/stores-";

/// The stores that one refresh has read. Before a deletion policy acts on a missing value, this shows whether a store
/// was edited since the last sync, and may only point to another place.
#[derive(Default)]
pub struct ReadStores {
    /// A digest of each version of a store that was read.
    digests: BTreeSet<String>,
    /// The UID and generation behind each digest, so that a large spec is hashed only once.
    seen: BTreeSet<(String, i64)>,
    has_edited: bool,
    last_created: Option<Timestamp>,
    pub(super) empty_entries: Vec<EntryPath>,
    /// Whether a generator has returned nothing, and no other check covers that. Edits of a generator are not recorded,
    /// so its empty result must not trigger the deletion policy.
    pub(super) has_empty_generator: bool,
}

impl ReadStores {
    pub(super) fn insert(&mut self, store: &Store) {
        if !self.seen.insert((store.uid.clone(), store.generation)) {
            return;
        }
        // The UID is a salt, because the settings of a provider may contain a credential.
        self.digests.insert(hash::text_hash(&json!([store.uid, store.provider.as_ref().ok()]).to_string()));
        self.has_edited |= 1 < store.generation;
        self.last_created = self.last_created.max(store.created);
    }

    /// Returns the name of the target's annotation that holds the digest of `owner`'s stores. Several ExternalSecrets
    /// can merge into one target, so each has its own.
    pub fn annotation(owner: &ExternalSecret) -> String {
        format!("{PREFIX}{}", &hash::text_hash(&owner.key.name)[..12])
    }

    /// Returns the value to write to [`Self::annotation`] after a sync. `None` if no store was ever edited.
    pub fn record(&self) -> Option<String> {
        self.has_edited.then(|| self.digest())
    }

    /// Whether a store may point to another location than at the last sync of `owner`, so that a missing value proves
    /// no deletion. `recorded` is the target's [`Self::annotation`].
    pub fn are_untried(&self, owner: &ExternalSecret, recorded: Option<&str>) -> bool {
        match (recorded, owner.status.refresh_time) {
            _ if self.has_empty_generator => true,
            (Some(recorded), _) => recorded != self.digest(),
            (None, Some(synced)) => self.has_edited || Some(synced) < self.last_created,
            (None, None) => false,
        }
    }

    /// The `dataFrom` entries that gave no value.
    pub(crate) fn empty_entries(&self) -> &[EntryPath] {
        &self.empty_entries
    }

    fn digest(&self) -> String {
        hash::text_hash(&json!(self.digests).to_string())[..12].to_owned()
    }
}
