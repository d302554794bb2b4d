//! The result of a `find`.

use std::collections::BTreeMap;

use super::SecretMap;

/// What a search has found.
#[derive(Default)]
pub struct Search {
    /// The values by key.
    pub values: SecretMap,
    /// The UIDs of the Kubernetes Secrets among the values, by namespace and name. The key of each is its name.
    pub secret_uids: BTreeMap<(String, String), String>,
}
