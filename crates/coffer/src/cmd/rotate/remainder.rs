//! What a rotation leaves valid, although it revokes other credentials of the same Secret. Pure.

use coffer_model::annotations::credentials::{Credentials, STORES};
use coffer_model::secret::SecretMap;
use coffer_resolver::spec::Spec;
use serde::Serialize;

#[derive(Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Remainder {
    /// The sources whose earlier values Coffer cannot revoke.
    pub(crate) not_revoked: Vec<String>,
    /// The keys that have the same value as before the request.
    pub(crate) unchanged_keys: Vec<String>,
}

impl Remainder {
    /// `credentials` and `after` are those of the new generation.
    pub(super) fn new(spec: &Spec, credentials: &Credentials, before: &SecretMap, after: &SecretMap) -> Self {
        let mut not_revoked = issuers(spec, credentials);
        if spec.reads_stores() && !credentials.entries.contains_key(STORES) {
            not_revoked.push("the stores".to_owned());
        }
        let unchanged = after.iter().filter(|(key, value)| before.get(*key) == Some(value));
        Self { not_revoked, unchanged_keys: unchanged.map(|(key, _)| key.clone()).collect() }
    }
}

/// The sources that issue a value at each refresh, and whose values Coffer cannot revoke.
pub(super) fn issuers(spec: &Spec, credentials: &Credentials) -> Vec<String> {
    let has_state =
        |index: usize| credentials.entries.get(&index.to_string()).is_some_and(|it| !it.state.is_empty());
    let generators = spec.generators().filter(|(index, _)| !has_state(*index));
    let leases = credentials.entries.contains_key(STORES).then(|| "the leases of the stores".to_owned());
    generators.map(|(_, it)| format!("{}/{}", it.kind, it.name)).chain(leases).collect()
}
