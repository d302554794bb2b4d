//! Which ExternalSecrets read a secret that changed, and which of them may refresh. Pure.
//!
//! Where an event and a store cannot be compared, they match: a needless refresh costs one read.

use std::sync::Arc;

use coffer_model::eso::store::StoreKey;
use coffer_providers::contract::Find;
use coffer_providers::strategies::compile_name;
use coffer_resolver::spec::{ExternalSecret, Source, Spec};
use coffer_resolver::stores::Store;
use coffer_types::time::Timestamp;
use serde_json::Value as Json;

use super::message::{Change, Origin, text};

/// The length of the hyphen and the random characters that end the ARN of a secret.
const ARN_SUFFIX: usize = 7;

/// Whether a notification may bring the next refresh forward. It never overrides a refresh policy or a sync
/// window, and never regenerates a password.
pub(super) fn may_refresh(spec: &Spec, now: Timestamp) -> bool {
    spec.is_periodic()
        && !spec.has_generators()
        && spec.windows.as_ref().is_none_or(|windows| windows.blocked_for(now).is_none())
}

enum Read<'a> {
    Key(&'a str),
    Find(&'a Find),
}

/// Whether `object` reads one of the changed secrets.
pub(super) fn reads(
    object: &ExternalSecret,
    changes: &[Change],
    stores: &dyn Fn(&StoreKey) -> Option<Arc<Store>>,
) -> bool {
    let Ok(spec) = &object.spec else { return false };
    let namespace = &object.key.namespace;
    let data = spec.data.iter().map(|entry| (&entry.store, Read::Key(&entry.remote.remote.key)));
    let data_from = spec.data_from.iter().filter_map(|entry| match &entry.source {
        Source::Extract(remote) => Some((&entry.store, Read::Key(&remote.remote.key))),
        Source::Find(find) => Some((&entry.store, Read::Find(find))),
        _ => None,
    });
    data.chain(data_from).any(|(own, read)| {
        let store = own.as_ref().or(spec.store.as_ref()).and_then(|store| stores(&store.key(namespace)));
        store.is_some_and(|store| is_changed(&read, &store, namespace, changes))
    })
}

fn is_changed(read: &Read<'_>, store: &Store, namespace: &str, changes: &[Change]) -> bool {
    let Ok((provider, settings)) = &store.provider else { return false };
    let mut changes = changes.iter().filter(|change| match &change.origin {
        Origin::Generic { store: name, namespace: only } => {
            agree(name, &store.key.name) && agree(only, namespace)
        }
        origin => is_at(origin, provider, settings),
    });
    match read {
        Read::Key(key) => changes.any(|change| is_key(change, key, settings)),
        Read::Find(find) => {
            let names: Vec<&str> = changes.flat_map(names).collect();
            !names.is_empty() && finds(find, provider, &names)
        }
    }
}

/// Whether a store reads from the service that sent an event.
fn is_at(origin: &Origin, provider: &str, settings: &Json) -> bool {
    let is_aws = |service: &str, region: &str| {
        provider == "aws" && settings["service"] == service && agree(region, text(&settings["region"]))
    };
    match origin {
        Origin::Generic { .. } => true,
        Origin::SecretsManager { region } => is_aws("SecretsManager", region),
        Origin::ParameterStore { region } => is_aws("ParameterStore", region),
        Origin::Google { project, location } => {
            // Events have the project's number, and stores usually its ID.
            let own = text(&settings["projectID"]);
            let is_number = |project: &str| project.bytes().all(|byte| byte.is_ascii_digit());
            provider == "gcpsm"
                && location == text(&settings["location"])
                && (is_number(project) != is_number(own) || agree(project, own))
        }
        Origin::KeyVault { vault, .. } => {
            let host = text(&settings["vaultUrl"]).split_once("://").unwrap_or_default().1;
            let own = host.split(['.', ':', '/']).next().unwrap_or_default();
            provider == "azurekv" && (vault.is_empty() || vault.eq_ignore_ascii_case(own))
        }
    }
}

fn agree(one: &str, other: &str) -> bool {
    one.is_empty() || other.is_empty() || one == other
}

/// Whether the remote key `key` is a spelling of the changed secret.
fn is_key(change: &Change, key: &str, settings: &Json) -> bool {
    let prefixed = || format!("{}{key}", text(&settings["prefix"]));
    match &change.origin {
        Origin::Generic { .. } | Origin::Google { .. } => key == change.name,
        Origin::SecretsManager { .. } => {
            let (key, changed) = (prefixed(), secret_names(&change.name));
            secret_names(&key).iter().any(|name| changed.contains(name))
        }
        Origin::ParameterStore { .. } => parameter_name(&prefixed()) == parameter_name(&change.name),
        Origin::KeyVault { kind, .. } => {
            let mut parts = key.split('/');
            let (own, name) = parts.next().zip(parts.next()).unwrap_or(("secret", key));
            // A certificate is also readable as a secret and as a key.
            (own == *kind || *kind == "cert") && name.eq_ignore_ascii_case(&change.name)
        }
    }
}

/// The names under which a search may see the changed secret.
fn names(change: &Change) -> Vec<&str> {
    match change.origin {
        Origin::SecretsManager { .. } => secret_names(&change.name).to_vec(),
        _ => vec![change.name.as_str()],
    }
}

/// The names that a secret's name or ARN may stand for. A partial ARN lacks the random suffix.
fn secret_names(id: &str) -> [&str; 2] {
    let Some((_, name)) = id.split_once(":secret:") else { return [id, id] };
    let split = name.len().checked_sub(ARN_SUFFIX).and_then(|end| name.split_at_checked(end));
    [name, split.filter(|(_, suffix)| suffix.starts_with('-')).map_or(name, |(short, _)| short)]
}

/// A parameter's name without ARN, leading slash, version or label.
fn parameter_name(id: &str) -> &str {
    let name = id.split_once(":parameter/").map_or(id, |(_, name)| name);
    name.split(':').next().unwrap_or_default().trim_start_matches('/')
}

/// Whether a search may return one of `names`. Events have no tags, so those are not compared.
fn finds(find: &Find, provider: &str, names: &[&str]) -> bool {
    let (path, pattern) = match provider {
        // Its pattern selects fields, not items.
        "onepassword" => (find.path.as_deref(), None),
        "kubernetes" if !find.tags.is_empty() => (None, None),
        "azurekv" | "kubernetes" => (None, find.name.as_deref()),
        "aws" | "doppler" | "fake" | "gcpsm" | "openBao" | "vault" => {
            (find.path.as_deref(), find.name.as_deref())
        }
        // The others give `path` and `name` meanings of their own.
        _ => (None, None),
    };
    let path = path.unwrap_or_default().trim_start_matches('/');
    let Ok(pattern) = pattern.map(compile_name).transpose() else { return false };
    names.iter().any(|name| {
        let Some(rest) = name.trim_start_matches('/').strip_prefix(path) else { return false };
        let subject = if provider == "openBao" { rest.trim_start_matches('/') } else { *name };
        pattern.as_ref().is_none_or(|pattern| pattern.is_match(subject))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const ARN: &str = "arn:aws:secretsmanager:eu-west-1:012345678901:secret:prod/db-a1b2c3";

    fn external(mut spec: Json) -> ExternalSecret {
        spec["secretStoreRef"] = json!({"name": "s"});
        ExternalSecret::parse(&json!({"metadata": {"name": "e", "namespace": "ns"}, "spec": spec})).unwrap()
    }

    /// `read` is a remote key or a `find`. Only the store `s` exists.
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
        let secrets = Origin::SecretsManager { region: "eu-west-1".to_owned() };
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
        let parameters = Origin::ParameterStore { region: "eu-west-1".to_owned() };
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
        let origin = Origin::Google { project: "12".to_owned(), location: String::new() };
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
            check(&Origin::KeyVault { vault: vault.to_owned(), kind }, "db", &store, json!(key), expected);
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
