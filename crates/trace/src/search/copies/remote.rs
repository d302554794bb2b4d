//! The Secrets that receive a value through a store: from the same remote key, from this cluster's API through the
//! `kubernetes` provider, or after a PushSecret has pushed it. Pure.

use std::collections::BTreeSet;

use coffer_inventory::cluster::Inventory;
use coffer_inventory::external::{Entry, External};
use coffer_inventory::references::Destination;
use coffer_inventory::secret::Timeline;
use coffer_lang::regex::Pattern;
use coffer_model::ObjectRef;
use coffer_resolver::spec::CreationPolicy;
use coffer_runtime::api::ObjectKey;

/// An ExternalSecret that reads a value of the traced Secret.
pub(super) struct Reader<'a> {
    pub(super) target: &'a ObjectKey,
    pub(super) external: &'a External,
    /// The property that it reads, or "" for all.
    pub(super) property: &'a str,
}

fn readers<'a>(inventory: &'a Inventory, reads: impl Fn(&Entry) -> bool) -> Vec<Reader<'a>> {
    let mut found = Vec::new();
    for (target, externals) in &inventory.externals {
        for external in externals {
            let entries = external.source.entries.iter().filter(|entry| reads(entry));
            found.extend(entries.map(|entry| Reader { target, external, property: property(entry) }));
        }
    }
    found
}

fn property(entry: &Entry) -> &str {
    entry.remote.strip_prefix(&entry.path).and_then(|rest| rest.strip_prefix('#')).unwrap_or_default()
}

/// Returns the entries of ExternalSecrets that read `secret` through the `kubernetes` provider, if their store is for
/// this cluster.
pub(super) fn through_api<'a>(inventory: &'a Inventory, secret: &ObjectKey) -> Vec<Reader<'a>> {
    readers(inventory, |entry| {
        entry.origin.as_ref().and_then(|store| secrets_of(inventory, store)) == Some(&secret.namespace)
            && reads(entry, &secret.name)
    })
}

/// Whether `target` gets all its values through the `kubernetes` provider, from `source` or other Secrets of `namespace`.
pub(super) fn reads_only(
    inventory: &Inventory,
    target: &ObjectKey,
    source: &ObjectKey,
    namespace: &str,
) -> bool {
    let is_known = |entry: &Entry| {
        let read = entry.origin.as_ref().and_then(|store| secrets_of(inventory, store));
        read.is_some_and(|it| it == namespace || *it == source.namespace && entry.path == source.name)
    };
    let merges = |writer: &External| writer.checked.creation() == Some(CreationPolicy::Merge);
    entries(inventory, target).all(is_known) && !inventory.writers(target).iter().any(merges)
}

/// Returns the namespace whose Secrets `store` reads, if it has the `kubernetes` provider.
pub(super) fn secrets_of<'a>(inventory: &'a Inventory, store: &ObjectRef) -> Option<&'a String> {
    inventory.stores.get(store)?.secrets_of.as_ref()
}

/// Returns the entries of ExternalSecrets that read what a PushSecret has pushed to `destination`.
pub(super) fn after_push<'a>(inventory: &'a Inventory, destination: &Destination) -> Vec<Reader<'a>> {
    let Destination { store, key, property, .. } = destination;
    let remote = if property.is_empty() { key.clone() } else { format!("{key}#{property}") };
    let mut pushed = Entry { origin: Some(store.clone()), ..Entry::default() };
    pushed.path.clone_from(key);
    pushed.remote = remote;
    readers(inventory, |entry| shared_value(inventory, &pushed, entry).is_some())
}

/// The Secrets that `key` receives values from through the `kubernetes` provider, if those stores are for this cluster.
pub(crate) fn upstream(inventory: &Inventory, key: &ObjectKey) -> BTreeSet<ObjectKey> {
    let mut found = BTreeSet::new();
    for entry in inventory.writers(key).iter().flat_map(|it| &it.source.entries) {
        let Some(namespace) = entry.origin.as_ref().and_then(|store| secrets_of(inventory, store)) else {
            continue;
        };
        // Of the Secrets that a search finds, only those with an ExternalSecret have a store.
        let named = Some(ObjectKey::new(namespace, &entry.path)).filter(|it| !it.name.is_empty());
        let written =
            inventory.externals.keys().filter(|it| entry.find.is_some() && it.namespace == *namespace);
        found.extend(written.filter(|it| reads(entry, &it.name)).cloned().chain(named));
    }
    found
}

/// Whether an entry of the `kubernetes` provider names or finds the Secret `name`.
fn reads(entry: &Entry, name: &str) -> bool {
    entry.path == name
        || entry.find.as_ref().is_some_and(|(_, pattern)| finds(&(String::new(), pattern.clone()), name))
}

/// Returns the name of the remote value that two entries of ExternalSecrets both read, if any. Both must name a store.
fn shared_value<'a>(inventory: &Inventory, ours: &'a Entry, theirs: &'a Entry) -> Option<&'a str> {
    let location = |it: &Entry| inventory.stores.get(it.origin.as_ref()?)?.locate(&it.path);
    let name = |it: &'a Entry| it.path.rsplit('/').find(|segment| !segment.is_empty());
    let is_same_secret = || {
        name(ours).is_some_and(|it| Some(it) == name(theirs))
            && location(ours).is_some_and(|it| Some(it) == location(theirs))
    };
    let is_same_store = is_same_backend(inventory, ours.origin.as_ref()?, theirs.origin.as_ref()?);
    let common = common_value(ours, theirs).filter(|_| is_same_store);
    common.or_else(|| (overlap(ours, theirs) && is_same_secret()).then_some(&*theirs.remote))
}

/// Whether two entries for one remote secret can read the same property.
fn overlap(ours: &Entry, theirs: &Entry) -> bool {
    let [one, other] = [ours, theirs].map(property);
    one == other || one.is_empty() || other.is_empty()
}

/// Whether two stores may lead to the same backend. A missing `other` counts, since it may have done so when its
/// reader last synced.
fn is_same_backend(inventory: &Inventory, one: &ObjectRef, other: &ObjectRef) -> bool {
    let backend = |store: &ObjectRef| inventory.stores.get(store).map(|store| store.backend);
    one == other || backend(one).is_some_and(|it| backend(other).is_none_or(|other| other == it))
}

fn entries<'a>(inventory: &'a Inventory, key: &ObjectKey) -> impl Iterator<Item = &'a Entry> + use<'a> {
    inventory.writers(key).iter().flat_map(|it| &it.source.entries)
}

/// The name of a remote value that the entries of two Secrets both read.
fn shared<'a>(
    inventory: &Inventory,
    (key, ours): (&ObjectKey, &'a Entry),
    (other, theirs): (&ObjectKey, &'a Entry),
) -> Option<&'a str> {
    match (&ours.origin, &theirs.origin) {
        (None, None) => common_value(ours, theirs).filter(|_| key.namespace == other.namespace),
        _ => shared_value(inventory, ours, theirs),
    }
}

/// Returns the name of a remote value that the entry `ours` and any entry of the Secret `other` both read.
fn shared_with<'a>(
    inventory: &'a Inventory,
    ours: (&ObjectKey, &'a Entry),
    other: &ObjectKey,
) -> Option<&'a str> {
    entries(inventory, other).find_map(|theirs| shared(inventory, ours, (other, theirs)))
}

/// The other Secrets that receive one of this Secret's remote values, each with that value's name.
pub(super) fn siblings(inventory: &Inventory, key: &ObjectKey) -> Vec<(ObjectKey, String)> {
    let shared = |other: &ObjectKey| {
        let name = entries(inventory, key).find_map(|ours| shared_with(inventory, (key, ours), other))?;
        Some((other.clone(), name.to_owned()))
    };
    let others = inventory.externals.keys().filter(|other| *other != key);
    others.filter(|other| !is_without_source(inventory, key, other)).filter_map(shared).collect()
}

/// Whether `other` has never synced and names only stores that do not exist. It then has no value of the Secret
/// `key`, however alike their remote keys are. A store that both name is the same one, even if it is not visible.
fn is_without_source(inventory: &Inventory, key: &ObjectKey, other: &ObjectKey) -> bool {
    let is_own = |store: &ObjectRef| entries(inventory, key).any(|ours| ours.origin.as_ref() == Some(store));
    let is_missing = |store: &ObjectRef| !inventory.stores.contains_key(store) && !is_own(store);
    inventory.writers(other).iter().all(|writer| writer.source.last_sync.is_empty())
        && entries(inventory, other).all(|entry| entry.origin.as_ref().is_some_and(is_missing))
}

/// The keys of the Secret `key` that have changed since `sibling` was last refreshed, and may come from a remote value
/// that it reads too. A generator may explain any key that no entry names.
pub(super) fn newer_keys(
    inventory: &Inventory,
    (key, timeline): (&ObjectKey, &Timeline),
    sibling: &ObjectKey,
) -> Vec<String> {
    let is_shared = |theirs: &Entry| {
        entries(inventory, key).any(|ours| shared(inventory, (key, ours), (sibling, theirs)).is_some())
    };
    let readers = inventory.writers(sibling).iter().filter(|it| it.source.entries.iter().any(is_shared));
    let synced =
        readers.map(|it| it.source.last_sync.parse().ok().map(jiff::Timestamp::as_second)).min().flatten();
    let may_be_shared = |name: &String| match entries(inventory, key).find(|it| it.key == *name) {
        Some(entry) => shared_with(inventory, (key, entry), sibling).is_some(),
        None => !entries(inventory, key).any(|it| it.generated),
    };
    let newer = timeline.changes().filter(|(name, time)| synced < Some(*time) && may_be_shared(name));
    newer.map(|(name, _)| name.clone()).collect()
}

/// The name of a remote value that two entries of one store both read.
fn common_value<'a>(ours: &'a Entry, theirs: &'a Entry) -> Option<&'a str> {
    match (&ours.find, &theirs.find) {
        (Some(one), Some(other)) => (one == other).then_some("the same search"),
        (Some(find), None) => finds(find, &theirs.path).then_some(&*theirs.remote),
        (None, Some(find)) => finds(find, &ours.path).then_some(&*ours.remote),
        (None, None) => {
            let same_key =
                !ours.path.is_empty() && ours.path.trim_matches('/') == theirs.path.trim_matches('/');
            (same_key && overlap(ours, theirs)).then_some(&*theirs.remote)
        }
    }
}

/// Whether a `find` can return `key`. Providers differ in whether the pattern sees the path.
fn finds((path, pattern): &(String, String), key: &str) -> bool {
    let below = key.trim_start_matches('/').strip_prefix(path.trim_matches('/')).filter(|_| !key.is_empty());
    below.is_some_and(|below| {
        Pattern::new(pattern).is_ok_and(|it| it.is_match(key) || it.is_match(below.trim_start_matches('/')))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use coffer_inventory::kinds::EXTERNAL_SECRETS;

    #[test]
    fn secrets_that_name_or_find_the_same_remote_value_are_siblings() {
        let extract = |key: &str, property: &str| json!({"extract": {"key": key, "property": property}});
        let mut inventory = Inventory::default();
        for (name, store, entry) in [
            ("db", "s", extract("team/db", "a")),
            ("found-by-name", "s", json!({"find": {"name": {"regexp": "db$"}}})),
            ("found-by-path", "s", json!({"find": {"path": "team/"}})),
            ("other-name", "s", json!({"find": {"path": "team", "name": {"regexp": "^api"}}})),
            ("other-path", "s", json!({"find": {"path": "rivals"}})),
            ("other-property", "s", extract("team/db", "b")),
            ("other-store", "t", extract("team/db", "a")),
            ("whole", "s", extract("/team/db", "")),
        ] {
            let object = json!({"metadata": {"name": name, "namespace": "ns"},
                "spec": {"secretStoreRef": {"name": store}, "dataFrom": [entry]}});
            inventory.add(&EXTERNAL_SECRETS, &serde_json::from_value(object).unwrap());
        }
        let names = |name: &str| {
            Vec::from_iter(siblings(&inventory, &ObjectKey::new("ns", name)).into_iter().map(|it| it.0.name))
        };
        assert_eq!(names("db"), ["found-by-name", "found-by-path", "whole"]);
        assert_eq!(names("found-by-path"), ["db", "other-property", "whole"]);
    }

    #[test]
    fn every_spelling_of_a_vault_key_is_a_sibling() {
        let vault = |settings: serde_json::Value| {
            let mut spec = json!({"server": "https://vault.test"});
            spec.as_object_mut().unwrap().extend(settings.as_object().unwrap().clone());
            spec
        };
        let mut inventory = Inventory::default();
        for (name, provider, settings, key) in [
            ("db", "vault", json!({"path": "kv"}), "db"),
            ("bao", "openBao", json!({"path": "kv"}), "db"),
            ("no-path", "vault", json!({}), "kv/data/db"),
            ("other-mount", "vault", json!({"path": "team"}), "db"),
            ("other-namespace", "vault", json!({"path": "kv", "namespace": "team"}), "db"),
            ("other-server", "vault", json!({"path": "kv", "server": "https://other.test"}), "db"),
            ("prefixed", "vault", json!({"path": "kv"}), "kv/db"),
            ("slash", "vault", json!({"path": "kv", "server": "https://vault.test/"}), "db"),
        ] {
            let metadata = json!({"name": name, "namespace": "ns"});
            let store = json!({"metadata": metadata, "spec": {"provider": {provider: vault(settings)}}});
            inventory.add(&coffer_resolver::SECRET_STORES, &serde_json::from_value(store).unwrap());
            let object = json!({"metadata": metadata,
                "spec": {"secretStoreRef": {"name": name}, "dataFrom": [{"extract": {"key": key}}]}});
            inventory.add(&EXTERNAL_SECRETS, &serde_json::from_value(object).unwrap());
        }
        for (name, status) in
            [("lost-store", json!({"refreshTime": "2026-01-01T00:00:00Z"})), ("never-synced", json!({}))]
        {
            let object = json!({"metadata": {"name": name, "namespace": "ns"}, "status": status,
                "spec": {"secretStoreRef": {"name": "gone"}, "dataFrom": [{"extract": {"key": "db"}}]}});
            inventory.add(&EXTERNAL_SECRETS, &serde_json::from_value(object).unwrap());
        }
        let found = siblings(&inventory, &ObjectKey::new("ns", "db")).into_iter().map(|it| it.0.name);
        assert_eq!(Vec::from_iter(found), ["bao", "lost-store", "no-path", "prefixed", "slash"]);
    }
}
