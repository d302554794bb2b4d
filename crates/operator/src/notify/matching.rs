//! Which ExternalSecrets read a secret that changed, and which of them may refresh. Pure.
//!
//! Where an event and a store cannot be compared, they match: a needless refresh costs one read.
//!
//! An AWS event matches the `aws` stores of its service and region. The store's `prefix` is applied, a key may be a
//! name or an ARN, and accounts are not compared.
//!
//! A Google event matches the `gcpsm` stores of the same `location`. It names its project by number, so projects are
//! compared only if the store's `projectID` is a number too.
//!
//! An Azure event matches the `azurekv` stores whose `vaultUrl` names the vault. A certificate's event also matches the
//! secret and the key of the same name.
//!
//! A `find`'s tags are not compared. Its `path` and `name` are compared for `aws`, `azurekv`, `doppler`, `fake`,
//! `gcpsm`, `kubernetes`, `onepassword`, `openBao` and `vault`. With other providers, every `find` matches.

use std::sync::Arc;

use coffer_model::eso::store::StoreKey;
use coffer_providers::contract::Read;
use coffer_providers::registry;
use coffer_resolver::spec::ExternalSecret;
use coffer_resolver::stores::Store;

use super::message::{Change, Origin};

/// An object with more `find` entries than this matches every notification, because each would compile all its
/// patterns.
const MAX_SEARCHES: usize = 100;

/// Whether `object` reads one of the changed secrets.
pub(super) fn reads(
    object: &ExternalSecret,
    changes: &[Change],
    stores: &dyn Fn(&StoreKey) -> Option<Arc<Store>>,
) -> bool {
    let searches = object.reads().filter(|(_, read)| matches!(read, Read::Find(_))).count();
    if MAX_SEARCHES < searches {
        return true;
    }
    object.reads().any(|(store, read)| {
        stores(&store).is_some_and(|store| is_changed(read, &store, &object.key.namespace, changes))
    })
}

/// Whether `read` from `store`, by an ExternalSecret of `namespace`, covers one of the `changes`.
fn is_changed(read: Read<'_>, store: &Store, namespace: &str, changes: &[Change]) -> bool {
    let Ok((key, spec)) = &store.provider else { return false };
    let allows = |filter: &str, own: &str| filter.is_empty() || filter == own;

    // A generic message names keys as a spec does. A cloud's event is compared by the store's provider.
    let mut keys = Vec::new();
    let mut events = Vec::new();
    for Change { name, origin } in changes {
        match origin {
            Origin::Cloud(source) => events.push((source, name.as_str())),
            Origin::Generic { store: wanted, namespace: only } => {
                if allows(wanted, &store.key.name) && allows(only, namespace) {
                    keys.push(name.as_str());
                }
            }
        }
    }

    let provider = registry::store(key);
    let is_named = match read {
        Read::Key(key) => keys.contains(&key),
        Read::Find(find) => {
            provider.as_ref().map(|it| it.name_filter(find)).unwrap_or_default().admits_any(&keys)
        }
    };
    is_named || (!events.is_empty() && provider.is_some_and(|it| it.is_changed(spec, read, &events)))
}

#[cfg(test)]
mod tests {
    use coffer_providers::contract::EventSource;
    use serde_json::{Value as Json, json};

    use super::*;
    use crate::api::refresh::may_refresh;

    const ARN: &str = "arn:aws:secretsmanager:eu-west-1:012345678901:secret:prod/db-a1b2c3";

    fn external(mut spec: Json) -> ExternalSecret {
        spec["secretStoreRef"] = json!({"name": "s"});
        ExternalSecret::parse(&json!({"metadata": {"name": "e", "namespace": "ns"}, "spec": spec})).unwrap()
    }

    /// Asserts whether a change of `name` at `origin` matches `read`, which is a remote key or a `find`. Only the store
    /// `s` exists.
    #[track_caller]
    fn check(origin: &Origin, name: &str, provider: &Json, read: Json, expected: bool) {
        let store = json!({"metadata": {"name": "s", "namespace": "ns"}, "spec": {"provider": provider}});
        let store = Arc::new(Store::parse(&store, false).unwrap());
        let stores = |key: &StoreKey| (*key == store.key).then(|| store.clone());
        let changes = [Change { name: name.to_owned(), origin: origin.clone() }];
        let entry = if read.is_string() { json!({"extract": {"key": read}}) } else { json!({"find": read}) };
        let found = reads(&external(json!({"dataFrom": [entry]})), &changes, &stores);
        assert_eq!(found, expected, "{origin:?} {name} {provider} {read}");
        if read.is_string() {
            let mut data = json!({"secretKey": "k", "remoteRef": {"key": read}});
            assert_eq!(reads(&external(json!({"data": [data]})), &changes, &stores), expected);
            data["sourceRef"] = json!({"storeRef": {"name": "other"}});
            assert!(!reads(&external(json!({"data": [data]})), &changes, &stores));
        }
    }

    fn generic(store: &str, namespace: &str) -> Origin {
        Origin::Generic { store: store.to_owned(), namespace: namespace.to_owned() }
    }

    #[test]
    fn a_generic_key_is_compared_as_written() {
        for (store, namespace, key, expected) in [
            ("", "", "db", true),
            ("s", "ns", "db", true),
            ("", "", "db2", false),
            ("", "", "DB", false),
            ("t", "", "db", false),
            ("", "other", "db", false),
        ] {
            check(&generic(store, namespace), "db", &json!({"vault": {}}), json!(key), expected);
        }
    }

    #[test]
    fn aws_keys_match_by_name_or_arn_within_service_and_region() {
        let store = |service: &str, region: &str, prefix: &str| json!({"aws": {"service": service, "region": region, "prefix": prefix}});
        let secrets = Origin::Cloud(EventSource::SecretsManager { region: "eu-west-1".to_owned() });
        let plain = store("SecretsManager", "eu-west-1", "");
        for name in ["prod/db", ARN] {
            for key in ["prod/db", ARN, ARN.strip_suffix("-a1b2c3").unwrap()] {
                check(&secrets, name, &plain, json!(key), true);
            }
            check(&secrets, name, &plain, json!("prod/db-backup"), false);
            check(&secrets, name, &plain, json!({"name": {"regexp": "db$"}}), true);
            check(&secrets, name, &store("SecretsManager", "eu-west-1", "prod/"), json!("db"), true);
            check(&secrets, name, &store("SecretsManager", "us-east-1", ""), json!("prod/db"), false);
            check(&secrets, name, &store("ParameterStore", "eu-west-1", ""), json!("prod/db"), false);
        }
        let parameters = Origin::Cloud(EventSource::ParameterStore { region: "eu-west-1".to_owned() });
        for (key, expected) in [
            ("/a/b", true),
            ("/a/b:live", true),
            ("arn:aws:ssm:eu-west-1:012345678901:parameter/a/b", true),
            ("/a", false),
        ] {
            check(&parameters, "/a/b", &store("ParameterStore", "eu-west-1", ""), json!(key), expected);
        }
    }

    #[test]
    fn google_projects_are_compared_only_in_the_same_form() {
        let origin = Origin::Cloud(EventSource::Google { project: "12".to_owned(), location: String::new() });
        for (provider, expected) in [
            (json!({"gcpsm": {"projectID": "12"}}), true),
            (json!({"gcpsm": {"projectID": "shop"}}), true),
            (json!({"gcpsm": {}}), true),
            (json!({"gcpsm": {"projectID": "13"}}), false),
            (json!({"gcpsm": {"location": "europe-west1"}}), false),
            (json!({"vault": {}}), false),
        ] {
            check(&origin, "db", &provider, json!("db"), expected);
        }
    }

    #[test]
    fn azure_objects_match_by_vault_and_kind_in_any_case() {
        let store = json!({"azurekv": {"vaultUrl": "https://Shop.vault.azure.net/"}});
        for (vault, kind, key, expected) in [
            ("shop", "secret", "DB", true),
            ("shop", "secret", "secret/db", true),
            ("shop", "secret", "cert/db", false),
            ("shop", "cert", "db", true),
            ("shop", "key", "key/db", true),
            ("shop", "key", "db", false),
            ("shop2", "secret", "db", false),
        ] {
            check(
                &Origin::Cloud(EventSource::KeyVault { vault: vault.to_owned(), kind }),
                "db",
                &store,
                json!(key),
                expected,
            );
        }
    }

    #[test]
    fn a_search_matches_by_path_and_name() {
        for (provider, find, expected) in [
            ("vault", json!({"path": "team", "name": {"regexp": "^team/d"}}), true),
            ("vault", json!({"path": "other", "name": {"regexp": "db"}}), false),
            ("vault", json!({"name": {"regexp": "^db$"}}), false),
            ("vault", json!({"name": {"regexp": "("}}), false),
            ("vault", json!({"tags": {"a": "b"}}), true),
            ("openBao", json!({"path": "team", "name": {"regexp": "^db$"}}), true),
            ("azurekv", json!({"path": "other", "name": {"regexp": "db"}}), true),
            ("kubernetes", json!({"name": {"regexp": "^other$"}}), false),
            ("kubernetes", json!({"name": {"regexp": "^other$"}, "tags": {"a": "b"}}), false),
            ("acme", json!({"path": "other", "name": {"regexp": "^other$"}}), true),
            ("onepassword", json!({"name": {"regexp": "password"}}), true),
        ] {
            check(&generic("", ""), "team/db", &json!({provider: {}}), find, expected);
        }
    }

    #[test]
    fn policies_windows_and_generators_prevent_a_refresh() {
        let windows =
            |kind: &str| json!({"kind": kind, "windows": [{"schedule": "0 0 * * *", "duration": "1h"}]});
        for (spec, expected) in [
            (json!({}), true),
            (json!({"refreshInterval": "0s"}), false),
            (json!({"refreshPolicy": "OnChange"}), false),
            (json!({"refreshPolicy": "CreatedOnce"}), false),
            (json!({"syncWindows": windows("allow")}), true),
            (json!({"syncWindows": windows("deny")}), false),
            (
                json!({"dataFrom": [{"sourceRef": {"generatorRef": {"kind": "Password", "name": "p"}}}]}),
                false,
            ),
        ] {
            let parsed = external(spec.clone()).spec.unwrap();
            assert_eq!(may_refresh(&parsed, "2026-01-02T00:30:00Z".parse().unwrap()), expected, "{spec}");
        }
    }
}
