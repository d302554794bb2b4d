//! The value of a [`super::provenance`] annotation.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::secret::Secret;

/// What a Secret records about the refresh that wrote it.
#[derive(Default, Serialize, Deserialize)]
pub struct Record {
    /// The UID of the ExternalSecret that wrote the Secret.
    pub uid: String,
    /// A digest of the ExternalSecret's spec, if the spec generates values.
    pub spec: String,
    /// The ExternalSecret's `syncedResourceVersion` at the refresh.
    pub version: String,
    /// A hash of those parts of the ExternalSecret whose edit replaces the generated values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inputs: Option<String>,
    /// The time of the refresh.
    pub time: String,
    /// The keys of the Secret that the refresh wrote.
    pub keys: Vec<String>,
    /// The hash of the values of `keys`.
    pub hash: String,
    /// The locations of the generated values that appear unchanged in `keys`, by the index of their generator entry.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub generated: BTreeMap<String, Generated>,
    /// The generator entries whose credentials get revoked, so that they may no longer work once the ExternalSecret is
    /// deleted. Each is identified as in [`Generated::generator`].
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub revocable: BTreeSet<String>,
    /// Whether the ExternalSecret had a periodic refresh, which was going to replace the values.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rotates: bool,
    /// Whether a later edit of the ExternalSecret has stopped its periodic refresh.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub suspended: bool,
    /// The keys whose values may have been generated only once. They stay listed until a spec that refreshes has
    /// synced.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub once: BTreeSet<String>,
}

impl Record {
    /// Parses the record that the ExternalSecret `name` has left in `secret`. Returns `None` if it is absent or
    /// damaged.
    pub fn of(secret: &Secret, name: &str) -> Option<Self> {
        serde_json::from_str(secret.annotation(&super::provenance(name))?).ok()
    }
}

/// Where in a Secret's data the values of one generator entry are stored.
#[derive(Default, Serialize, Deserialize)]
pub struct Generated {
    /// The identity that distinguishes this generator entry from the others.
    pub generator: String,
    /// For each generated value, the Secret's key that contains it, and its offset and length there.
    pub values: BTreeMap<String, (String, usize, usize)>,
    /// The hash of the values.
    pub hash: String,
}
