//! Supplies `coffer rotate` with the rules by which a trace recognizes credentials. Pure.

use coffer_operator::rotation_requests::request::ValueRules;
use coffer_trace::ReferenceTable;
use coffer_types::SecretBytes;

/// The built-in rules of the search for holders.
pub struct SearchRules;

impl ValueRules for SearchRules {
    fn has_same_credentials(&self, old: &SecretBytes, new: &SecretBytes) -> bool {
        coffer_trace::has_same_credentials(old, new)
    }

    fn names_credential(&self, key: &str) -> bool {
        coffer_inventory::words::names_credential(key)
    }

    fn is_public(&self, key: &str) -> bool {
        ReferenceTable::built_in().is_public(key)
    }
}

#[cfg(test)]
mod tests {
    use coffer_model::annotations::credentials::Credentials;
    use coffer_model::secret::SecretMap;
    use coffer_operator::rotation_requests::request::{Before, Remainder};
    use coffer_resolver::spec::ExternalSecret;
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
            let remainder =
                Remainder::new(&object, &Credentials::default(), &before, &data(new), &SearchRules).unwrap();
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
            Remainder::new(&object, &Credentials::default(), &before, &data("app:$2a$two"), &SearchRules)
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
            let remainder =
                Remainder::new(&object, &Credentials::default(), &before, &new, &SearchRules).unwrap();
            assert_eq!(remainder.is_doubtful, is_doubtful, "{key}");
        }
    }
}
