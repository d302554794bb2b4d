//! The entries that a refresh has done without, because they are optional or a deletion policy allows it. Pure.
//!
//! The target lists the entries that were skipped when it was written. They gave it no value, so their absence loses
//! nothing. Any other entry that is skipped now has vanished from its store or is new.

use std::collections::HashSet;

use coffer_model::hash;
use coffer_model::secret::Secret;
use serde_json::json;

use super::EntryPath;
use crate::spec::{ExternalSecret, Source, Spec};

/// The start of the name of each annotation in which a target lists the entries that gave no value at its last sync.
pub const PREFIX: &str = "coffer.dev/absent-";

/// The most entries that a target lists. Any further one counts as newly skipped at each refresh.
const MAX_LISTED: usize = 1000;

/// The entries that gave no value in one refresh, and were skipped because they are optional or a deletion policy
/// allows it.
#[derive(Default)]
pub struct Skipped {
    optional: Vec<Entry>,
    required: Vec<Entry>,
}

struct Entry {
    path: EntryPath,
    /// Identifies the entry in the annotation. `None` for a generator, whose edits are not recorded.
    digest: Option<String>,
}

/// The entries that give no value now, and were not skipped at the target's last sync. Each is new or has vanished from
/// its store.
#[derive(Default)]
pub struct NewlySkipped {
    /// The entries that `coffer.dev/optional` names.
    pub optional: Vec<EntryPath>,
    /// The entries that only a deletion policy lets a refresh do without.
    pub required: Vec<EntryPath>,
}

impl Skipped {
    pub(super) fn new(spec: &Spec, optional: &[EntryPath], required: &[EntryPath]) -> Self {
        let entries = |paths: &[EntryPath]| {
            Vec::from_iter(paths.iter().map(|&path| Entry { path, digest: digest(spec, path) }))
        };
        Self { optional: entries(optional), required: entries(required) }
    }

    /// The optional entries that are absent.
    pub fn optional(&self) -> impl ExactSizeIterator<Item = EntryPath> {
        self.optional.iter().map(|entry| entry.path)
    }

    /// Whether `spec` has entries, and each of them is optional and absent.
    pub fn has_every_entry_of(&self, spec: &Spec) -> bool {
        !self.optional.is_empty() && self.optional.len() == spec.data.len() + spec.data_from.len()
    }

    /// Returns the name of the target's annotation that lists the skipped entries of `owner`. Several ExternalSecrets
    /// can merge into one target, so each has its own.
    pub fn annotation(owner: &ExternalSecret) -> String {
        format!("{PREFIX}{}", &hash::text_hash(&owner.key.name)[..12])
    }

    /// Returns the value to write to [`Self::annotation`] after a sync. `None` if there is nothing to list.
    pub fn record(&self) -> Option<String> {
        let digests = self.optional.iter().chain(&self.required).filter_map(|entry| entry.digest.as_deref());
        let listed = Vec::from_iter(digests.take(MAX_LISTED));
        (!listed.is_empty()).then(|| listed.join(","))
    }

    /// Returns the entries that are skipped now, but were not when `owner` last wrote `target`.
    pub fn since(&self, owner: &ExternalSecret, target: &Secret) -> NewlySkipped {
        if self.optional.is_empty() && self.required.is_empty() {
            return NewlySkipped::default();
        }

        let record = target.annotation(&Self::annotation(owner)).unwrap_or_default();
        let listed = HashSet::<&str>::from_iter(record.split(','));
        let unlisted = |entries: &[Entry]| {
            let is_new =
                |entry: &&Entry| entry.digest.as_deref().is_none_or(|digest| !listed.contains(digest));
            Vec::from_iter(entries.iter().filter(is_new).map(|entry| entry.path))
        };
        NewlySkipped { optional: unlisted(&self.optional), required: unlisted(&self.required) }
    }
}

/// Identifies an entry by what it reads and which key it fills, so that it is recognised after the list is reordered.
fn digest(spec: &Spec, entry: EntryPath) -> Option<String> {
    let destination = match entry {
        EntryPath::Data(index) => Some(&*spec.data[index].secret_key),
        EntryPath::DataFrom(_) => None,
    };
    let read = match (entry.reference(spec), entry) {
        (Some(it), _) => json!([it.remote.key, it.remote.version, it.remote.metadata, it.property]),
        (None, EntryPath::DataFrom(index)) if let Source::Find(find) = &spec.data_from[index].source => {
            json!([find.path, find.name, find.tags])
        }
        (None, _) => return None,
    };
    let store = entry.store(spec).map(|store| [&store.kind, &store.name]);
    Some(hash::text_hash(&json!([store, read, destination]).to_string())[..12].to_owned())
}
