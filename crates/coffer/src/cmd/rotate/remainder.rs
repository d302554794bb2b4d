//! What a rotation has not replaced or revoked, although the Secret has changed. Pure.

use std::collections::BTreeSet;

use coffer_model::annotations::credentials::{Credentials, STORES};
use coffer_model::secret::SecretMap;
use coffer_operator::rotation_status::unrevocable_sources;
use coffer_resolver::spec::{ExternalSecret, Spec};
use coffer_trace::{ReferenceTable, has_same_credentials, names_credential};
use coffer_types::SecretBytes;
use serde::Serialize;

use super::subject::Companion;
use super::untested::Untested;

#[derive(Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Remainder {
    /// The sources whose earlier values Coffer cannot revoke.
    pub(crate) not_revoked: Vec<String>,
    /// The keys that have the same value as before the request, or the same credentials inside their value.
    pub(crate) unchanged_keys: Vec<String>,
    /// Present if the new values have passed no login check.
    pub(crate) untested: Option<Untested>,
    /// Whether the Secret may have changed without a new credential.
    #[serde(skip)]
    pub(super) is_doubtful: bool,
    /// Whether an earlier credential is valid that may be from a backup or a clone.
    #[serde(skip)]
    pub(crate) has_foreign_credential: bool,
}

/// The state before a request.
#[derive(Default)]
pub(super) struct Before {
    pub(super) data: SecretMap,
    /// The versions of the remote secrets, if their stores have any.
    pub(super) versions: Option<String>,
    /// The keys whose earlier values are gone, and are only known to have differed. `data` has the present ones.
    pub(super) replaced: BTreeSet<String>,
}

impl Before {
    /// Takes what the companion has left of the values that its current generation replaces.
    pub(super) fn recall(&mut self, companion: &Companion) {
        if !companion.replaced.is_empty() {
            (self.data, self.replaced) = (companion.replaced.clone(), BTreeSet::new());
        } else if let Some(current) = companion.record.current().filter(|_| self.data.is_empty()) {
            self.data.clone_from(&companion.values);
            self.data.retain(|key, _| current.replaces.contains_key(key));
            self.replaced = current.replaces.iter().filter(|it| *it.1).map(|it| it.0.clone()).collect();
        }
    }
}

impl Remainder {
    /// `credentials` and `after` are those of the new generation.
    pub(super) fn new(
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
        let has_new_version = object.source_versions.is_some() && object.source_versions != before.versions;
        let is_unchanged = |(key, new): &(&String, &SecretBytes)| {
            before.data.get(*key).filter(|_| !before.replaced.contains(*key)).is_some_and(|old| {
                old == *new
                    || has_same_credentials(old, new)
                    || only_reads && !has_new_version && is_salted(spec, key, new)
            })
        };
        let unchanged_keys = Vec::from_iter(after.iter().filter(is_unchanged).map(|(key, _)| key.clone()));
        let (kept, replaced): (Vec<_>, Vec<_>) = before
            .data
            .iter()
            .filter(|(key, _)| after.contains_key(*key))
            .partition(|(key, _)| unchanged_keys.contains(key));
        let is_credential = |(key, value): &(&String, &SecretBytes)| {
            names_credential(key) || has_same_credentials(value, value) || is_salted(spec, key, value)
        };
        let table = ReferenceTable::built_in();
        let is_doubtful = only_reads
            && !replaced.iter().any(is_credential)
            && (before.data.iter().any(|it| is_credential(&it))
                || !kept.is_empty() && replaced.iter().all(|it| table.is_public(it.0)));
        Some(Self { not_revoked, unchanged_keys, is_doubtful, ..Self::default() })
    }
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
        let (url, hash) = ("pg://app:{{ .password }}@{{ .host }}", "{{ bcrypt .password }}");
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
            let (before, mut new) =
                (Before { data: old.clone(), versions: None, ..Before::default() }, old.clone());
            new.insert(key.to_owned(), b"new".to_vec().into());
            new.remove("token");
            let remainder = Remainder::new(&object, &Credentials::default(), &before, &new).unwrap();
            assert_eq!(remainder.is_doubtful, is_doubtful, "{key}");
        }
    }
}
