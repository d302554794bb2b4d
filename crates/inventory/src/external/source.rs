//! An ExternalSecret and its remote values, as reports show them.

use coffer_model::ObjectRef;
use coffer_resolver::fetch::EntryPath;
use serde::Serialize;

use crate::verdict::Verdict;

/// An ExternalSecret that writes the traced Secret, and whether it has delivered its store's values.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Source {
    /// `ExternalSecret/NAME`.
    pub external_secret: String,
    /// `SecretStore/NAME` or `ClusterSecretStore/NAME`.
    pub store: String,
    /// The store's provider and address.
    pub provider: String,
    /// The remote values that it reads.
    pub entries: Vec<Entry>,
    /// Whether its Ready condition is true.
    pub ready: bool,
    /// Whether the annotation `coffer.dev/paused` stops its refreshes.
    #[serde(skip)]
    pub paused: bool,
    /// The reason of that condition.
    pub reason: String,
    /// The message of that condition.
    pub message: String,
    /// The time of the last sync in RFC 3339, or "" if there was none.
    pub last_sync: String,
    /// Whether the ExternalSecret was changed after its last sync.
    pub outdated: bool,
    /// How often it is refreshed, as the ExternalSecret says it.
    pub refresh_interval: String,
    /// Why the store's values were not read, or "".
    pub not_asked: String,
    /// The time at which the store's values were read, in RFC 3339, or "".
    pub compared: String,
    /// Whether the periodic refresh is late.
    pub overdue: bool,
    /// Whether somebody changed the Secret's data after the operator wrote it.
    pub edited: bool,
    /// Whether the Secret has the store's values.
    pub verdict: Verdict,
    /// The basis of the verdict.
    pub evidence: String,
    /// The Secret's keys that a sync would change or remove.
    pub differing_keys: Vec<String>,
}

/// One remote value.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    /// The key of the Secret, or "*" if the remote value decides the keys.
    pub key: String,
    /// `path` or `path#property`.
    pub remote: String,
    /// The remote version at the last sync, or "".
    pub version: String,
    /// The version that the store has now, or "" if it was not queried or reports none.
    pub current: String,
    /// Whether the remote value no longer exists in the store.
    pub gone: bool,
    /// `KIND/NAME` of the store that it comes from.
    pub store: String,
    /// Whether `store` is a generator.
    pub generated: bool,
    /// The object that `store` describes.
    #[serde(skip)]
    pub origin: Option<ObjectRef>,
    /// The remote key, or "" for a search or a generator.
    #[serde(skip)]
    pub path: String,
    /// The path and the name pattern of a `find` that has at least one of them.
    #[serde(skip)]
    pub find: Option<(String, String)>,
    /// Whether the ExternalSecret names a version.
    #[serde(skip)]
    pub pinned: bool,
    /// For an entry that pins a version, whether the Secret would be the same without the pins. Only a trace that waits
    /// for the Secret to become current sets it.
    #[serde(skip)]
    pub newest: Option<Verdict>,
    /// Whether the template of its ExternalSecret receives a value that the user has named as an old one.
    #[serde(skip)]
    pub renders_old_value: bool,
    /// Its position in the ExternalSecret.
    #[serde(skip)]
    pub position: Option<EntryPath>,
}

/// The `provider` of a [`Source`] whose store does not exist.
pub const STORE_NOT_FOUND: &str = "not found";

impl Source {
    /// Whether an entry reads from the ExternalSecret's own store, and that does not exist.
    pub fn lacks_store(&self) -> bool {
        self.provider == STORE_NOT_FOUND && self.entries.iter().any(|entry| entry.store == self.store)
    }
}
