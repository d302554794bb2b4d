//! The value of a [`super::provenance`] annotation.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::secret::Secret;

/// What a Secret records about the refresh that wrote it.
#[derive(Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Record {
    /// The UID of the ExternalSecret.
    pub uid: String,
    /// The digest of its spec, if that generates values.
    pub spec: String,
    /// Its `syncedResourceVersion`.
    pub version: String,
    /// A hash of everything in it whose edit replaces generated values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inputs: Option<String>,
    /// The time of the refresh.
    pub time: String,
    /// The keys that were written.
    pub keys: Vec<String>,
    /// The hash of their values.
    pub hash: String,
    /// The generator entries whose values appear unchanged in those keys, by index.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub generated: BTreeMap<String, Generated>,
    /// The entries whose credentials may have been revoked once that ExternalSecret is gone.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub revocable: BTreeSet<String>,
    /// Whether a periodic refresh was going to replace the values.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rotates: bool,
    /// Whether an edit has stopped that periodic refresh since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub suspended: bool,
    /// The keys that may have values which were made once, until a spec that refreshes has synced.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub once: BTreeSet<String>,
}

impl Record {
    /// The record of the ExternalSecret `name`, unless it is absent or damaged.
    pub fn of(secret: &Secret, name: &str) -> Option<Self> {
        serde_json::from_str(secret.annotation(&super::provenance(name))?).ok()
    }
}

/// Where the values of one generator entry are.
#[derive(Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Generated {
    /// What tells the entry from others.
    pub generator: String,
    /// The key, offset and length of each value.
    pub values: BTreeMap<String, (String, usize, usize)>,
    /// The hash of the values.
    pub hash: String,
}
