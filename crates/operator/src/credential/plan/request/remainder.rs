//! What a rotation has not replaced or revoked, although the Secret has changed.
//!
//! A salted hash differs at each refresh, so it counts as a new credential only with a new version in the store.

use std::collections::BTreeSet;

use coffer_inventory::words::names_credential;
use coffer_model::annotations::credentials::{Credentials, STORES};
use coffer_model::secret::SecretMap;
use coffer_resolver::spec::{ExternalSecret, Spec};
use coffer_trace::{ReferenceTable, has_same_credentials};
use coffer_types::SecretBytes;
use serde::Serialize;

use super::Companion;
use crate::credential::plan::status::unrevocable_sources;

/// What a rotation has left unchanged or valid.
#[derive(Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Remainder {
    /// The sources whose earlier values Coffer cannot revoke.
    pub not_revoked: Vec<String>,
    /// The keys that have the same value as before the request, or the same credentials inside their value.
    pub unchanged_keys: Vec<String>,
    /// The other keys that the Secret had before, unless their names say that they are no secret.
    #[serde(skip)]
    pub replaced_keys: Vec<String>,
    /// Whether the Secret may have changed without a new credential.
    #[serde(skip)]
    pub is_doubtful: bool,
    /// Whether an earlier credential is valid that may be from a backup or a clone.
    #[serde(skip)]
    pub has_foreign_credential: bool,
}

/// The target's values and the versions of its sources before a request.
#[derive(Default)]
pub struct Before {
    pub data: SecretMap,
    /// The versions of the remote secrets, if their stores have any.
    pub versions: Option<String>,
    /// The keys whose earlier values are gone, and are only known to have differed. `data` has the present ones.
    pub replaced: BTreeSet<String>,
}

impl Before {
    /// Reconstructs the earlier values from the companion, for a caller that has not seen the target before the
    /// rotation.
    pub(super) fn recall(&mut self, companion: &Companion) {
        if !companion.replaced.is_empty() {
            self.data.clone_from(&companion.replaced);
            self.replaced.clear();
        } else if let Some(current) = companion.record.current().filter(|_| self.data.is_empty()) {
            self.data.clone_from(&companion.values);
            self.data.retain(|key, _| current.replaces.contains_key(key));
            let changed = current.replaces.iter().filter(|(_, has_changed)| **has_changed);
            self.replaced = changed.map(|(key, _)| key.clone()).collect();
        }
    }
}

impl Remainder {
    /// Compares the values `before` and `after` a rotation. `credentials` are those of the new generation. Returns
    /// `None` if the spec is invalid.
    pub fn new(
        object: &ExternalSecret,
        credentials: &Credentials,
        before: &Before,
        after: &SecretMap,
    ) -> Option<Self> {
        let spec = object.spec.as_deref().ok()?;
        let mut not_revoked = unrevocable_sources(spec, credentials);
        let only_reads = !spec.has_generators() && not_revoked.is_empty();
        if spec.reads_stores() && !credentials.entries.contains_key(STORES) {
            not_revoked.push("the stores".to_owned());
        }

        // Without a new version in a store, another hash is only another salt.
        let has_new_version = object.source_versions.is_some() && object.source_versions != before.versions;
        let may_be_resalted = only_reads && !has_new_version;
        let is_unchanged = |(key, new): &(&String, &SecretBytes)| {
            let Some(old) = before.data.get(*key).filter(|_| !before.replaced.contains(*key)) else {
                return false;
            };
            old == *new || has_same_credentials(old, new) || may_be_resalted && is_salted(spec, key, new)
        };
        let unchanged_keys = Vec::from_iter(after.iter().filter(is_unchanged).map(|(key, _)| key.clone()));

        let is_doubtful = only_reads && lacks_new_credential(spec, (&before.data, after), &unchanged_keys);
        let is_replaced =
            |key: &&String| !unchanged_keys.contains(key) && !ReferenceTable::built_in().is_public(key);
        let replaced_keys = before.data.keys().filter(is_replaced).cloned().collect();
        Some(Self { not_revoked, unchanged_keys, replaced_keys, is_doubtful, has_foreign_credential: false })
    }
}

/// Whether the rotation has replaced no credential, although the Secret had one or only its public keys have changed.
fn lacks_new_credential(
    spec: &Spec,
    (before, after): (&SecretMap, &SecretMap),
    unchanged_keys: &[String],
) -> bool {
    let is_credential = |(key, value): (&String, &SecretBytes)| {
        names_credential(key) || has_same_credentials(value, value) || is_salted(spec, key, value)
    };
    let remaining = before.iter().filter(|(key, _)| after.contains_key(*key));
    let (kept, replaced): (Vec<_>, Vec<_>) = remaining.partition(|(key, _)| unchanged_keys.contains(key));
    if replaced.iter().copied().any(is_credential) {
        return false;
    }

    let only_public_keys_changed =
        !kept.is_empty() && replaced.iter().all(|(key, _)| ReferenceTable::built_in().is_public(key));
    only_public_keys_changed || before.iter().any(is_credential)
}

/// Whether the template of `key` can give another hash of the same password.
fn is_salted(spec: &Spec, key: &str, value: &SecretBytes) -> bool {
    let Some(template) = &spec.target.template else { return false };
    match template.data.get(key) {
        Some(text) => {
            ["bcrypt", "htpasswd"].iter().any(|name| text.contains(name)) && !text.contains("\"sha\"")
        }
        // Only the value shows what a text of `templateFrom` has done.
        None => {
            !template.template_from.is_empty()
                && value.expose().windows(4).any(|it| matches!(it, b"$2a$" | b"$2b$" | b"$2y$"))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn another_host_or_salt_is_no_new_credential() {
        let url = "pg://app:{{ .password }}@{{ .host }}";
        let hash = "{{ bcrypt .password }}";
        for (template, old, new, version, is_doubtful) in [
            (url, "pg://app:one@a", "pg://app:one@b", "2", true),
            (url, "pg://app:one@a", "pg://app:two@a", "2", false),
            (hash, "$2a$one", "$2a$two", "1", true),
            (hash, "$2a$one", "$2a$two", "2", false),
            ("{{ .password }}", "one", "two", "1", false),
        ] {
            let spec = json!({"secretStoreRef": {"name": "s"}, "dataFrom": [{"extract": {"key": "db"}}],
                "target": {"template": {"data": {"k": template}}}});
            let mut object =
                ExternalSecret::parse(&json!({"metadata": {"name": "db"}, "spec": spec})).unwrap();
            object.source_versions = Some(version.to_owned());
            let data = |value: &str| {
                SecretMap::from(["k", "host"].map(|key| (key.to_owned(), value.as_bytes().to_vec().into())))
            };
            let before = Before { data: data(old), versions: Some("1".to_owned()), ..Before::default() };
            let remainder = Remainder::new(&object, &Credentials::default(), &before, &data(new)).unwrap();
            assert_eq!(remainder.is_doubtful, is_doubtful, "{new} {version}");
        }
    }

    #[test]
    fn another_salt_from_template_from_is_no_new_password() {
        let spec = json!({"secretStoreRef": {"name": "s"}, "dataFrom": [{"extract": {"key": "db"}}],
            "target": {"template": {"templateFrom": [{"literal": "auth: {{ htpasswd .user .password }}"}]}}});
        let object = ExternalSecret::parse(&json!({"metadata": {"name": "db"}, "spec": spec})).unwrap();
        let data = |value: &str| SecretMap::from([("auth".to_owned(), value.as_bytes().to_vec().into())]);
        let before = Before { data: data("app:$2a$one"), versions: None, ..Before::default() };
        assert!(
            Remainder::new(&object, &Credentials::default(), &before, &data("app:$2a$two"))
                .unwrap()
                .is_doubtful
        );
    }

    #[test]
    fn a_mistyped_key_or_a_new_note_is_no_new_password() {
        let spec = json!({"secretStoreRef": {"name": "s"}, "dataFrom": [{"extract": {"key": "db"}}]});
        let object = ExternalSecret::parse(&json!({"metadata": {"name": "db"}, "spec": spec})).unwrap();
        let old = SecretMap::from(
            ["password", "note", "token"].map(|key| (key.to_owned(), b"old".to_vec().into())),
        );
        for (key, is_doubtful) in [("pasword", true), ("note", true), ("password", false)] {
            let before = Before { data: old.clone(), versions: None, ..Before::default() };
            let mut new = old.clone();
            new.insert(key.to_owned(), b"new".to_vec().into());
            new.remove("token");
            let remainder = Remainder::new(&object, &Credentials::default(), &before, &new).unwrap();
            assert_eq!(remainder.is_doubtful, is_doubtful, "{key}");
        }
    }
}
