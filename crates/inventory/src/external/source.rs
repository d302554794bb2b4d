//! An ExternalSecret and its remote values, as reports show them.

use coffer_model::ObjectRef;
use coffer_resolver::fetch::EntryPath;
use serde::Serialize;

use crate::verdict::Verdict;

/// Where the value comes from.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Source {
    /// `ExternalSecret/NAME`.
    pub external_secret: String,
    /// `SecretStore/NAME` or `ClusterSecretStore/NAME`.
    pub store: String,
    /// Provider and address.
    pub provider: String,
    /// The remote values that it reads.
    pub entries: Vec<Entry>,
    /// Whether its Ready condition is true.
    pub ready: bool,
    /// The reason of that condition.
    pub reason: String,
    /// The message of that condition.
    pub message: String,
    /// RFC 3339, or "" when never.
    pub last_sync: String,
    /// Whether the ExternalSecret was changed after its last sync.
    pub outdated: bool,
    /// How often it is refreshed, as the ExternalSecret says it.
    pub refresh_interval: String,
    /// Why the store's values were not read, or "".
    pub not_asked: String,
    /// The time at which they were read, in RFC 3339, or "".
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
#[non_exhaustive]
pub struct Entry {
    /// Key of the Secret, or "*" when the remote side decides.
    pub key: String,
    /// `path` or `path#property`.
    pub remote: String,
    /// Version at the last sync, or "".
    pub version: String,
    /// Version that the store holds now, or "" when it was not asked or tells none.
    pub current: String,
    /// Whether the store holds nothing there any more.
    pub gone: bool,
    /// `KIND/NAME` of the store that it comes from.
    pub store: String,
    /// Whether `store` is a generator.
    pub generated: bool,
    /// The object that `store` describes.
    #[doc(hidden)]
    #[serde(skip)]
    pub origin: Option<ObjectRef>,
    /// The remote key, or "" for a search or a generator.
    #[doc(hidden)]
    #[serde(skip)]
    pub path: String,
    /// The path and the name pattern of a `find` that has at least one of them.
    #[doc(hidden)]
    #[serde(skip)]
    pub find: Option<(String, String)>,
    /// Whether the ExternalSecret names a version.
    #[doc(hidden)]
    #[serde(skip)]
    pub pinned: bool,
    /// For a pinned one in a wait, whether the Secret would be the same without the pins.
    #[doc(hidden)]
    #[serde(skip)]
    pub newest: Option<Verdict>,
    /// Whether the template of its ExternalSecret gets a value that a person gave as old.
    #[doc(hidden)]
    #[serde(skip)]
    pub renders_old_value: bool,
    /// Its position in the ExternalSecret.
    #[doc(hidden)]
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
