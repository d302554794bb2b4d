//! The Secrets that receive a value through a store: from the same remote key, from this cluster's API through the
//! `kubernetes` provider, or after a PushSecret has pushed it. Pure.

use coffer_lang::regex::Pattern;
use coffer_model::ObjectRef;
use coffer_runtime::api::ObjectKey;

use crate::Entry;
use crate::cluster::Inventory;
use crate::cluster::references::Destination;
use crate::source::External;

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

/// The entries that read `secret` through the `kubernetes` provider, if their store is for this cluster.
pub(super) fn through_api<'a>(inventory: &'a Inventory, secret: &ObjectKey) -> Vec<Reader<'a>> {
    readers(inventory, |entry| {
        entry.origin.as_ref().and_then(|store| secrets_of(inventory, store)) == Some(&secret.namespace)
            && (entry.path == secret.name
                || entry
                    .find
                    .as_ref()
                    .is_some_and(|(_, pattern)| finds(&(String::new(), pattern.clone()), &secret.name)))
    })
}

/// The namespace of a store with the `kubernetes` provider.
pub(super) fn secrets_of<'a>(inventory: &'a Inventory, store: &ObjectRef) -> Option<&'a String> {
    inventory.stores.get(store)?.secrets_of.as_ref()
}

/// The entries that read what was pushed to `destination`.
pub(super) fn after_push<'a>(inventory: &'a Inventory, destination: &Destination) -> Vec<Reader<'a>> {
    let Destination { store, key, property, .. } = destination;
    let remote = if property.is_empty() { key.clone() } else { format!("{key}#{property}") };
    let pushed = Entry { path: key.clone(), remote, ..Entry::default() };
    readers(inventory, |entry| {
        entry.origin.as_ref().is_some_and(|origin| is_same_backend(inventory, store, origin))
            && common_value(&pushed, entry).is_some()
    })
}

fn is_same_backend(inventory: &Inventory, one: &ObjectRef, other: &ObjectRef) -> bool {
    let backend = |store: &ObjectRef| inventory.stores.get(store).map(|store| store.backend);
    one == other || backend(one).is_some_and(|it| Some(it) == backend(other))
}

/// The other Secrets that receive one of this Secret's remote values, each with that value's name.
pub(super) fn siblings(inventory: &Inventory, key: &ObjectKey) -> Vec<(ObjectKey, String)> {
    let entries = |key: &ObjectKey| -> Vec<&Entry> {
        inventory.writers(key).iter().flat_map(|it| &it.source.entries).collect()
    };
    let own = entries(key);
    let shared = |other: &ObjectKey| {
        let mut pairs =
            entries(other).into_iter().flat_map(|theirs| own.iter().map(move |ours| (*ours, theirs)));
        let name = pairs.find_map(|(ours, theirs)| {
            let same = match (&ours.origin, &theirs.origin) {
                (Some(one), Some(two)) => is_same_backend(inventory, one, two),
                (one, two) => one == two && key.namespace == other.namespace,
            };
            if same { common_value(ours, theirs) } else { None }
        })?;
        Some((other.clone(), name.to_owned()))
    };
    inventory.externals.keys().filter(|other| *other != key).filter_map(shared).collect()
}

/// The name of a remote value that two entries of one store both read.
fn common_value<'a>(ours: &'a Entry, theirs: &'a Entry) -> Option<&'a str> {
    match (&ours.find, &theirs.find) {
        (Some(one), Some(other)) => (one == other).then_some("the same search"),
        (Some(find), None) => finds(find, &theirs.path).then_some(&*theirs.remote),
        (None, Some(find)) => finds(find, &ours.path).then_some(&*ours.remote),
        (None, None) => {
            let [one, other] = [ours, theirs].map(|it| it.remote.strip_prefix(&it.path).unwrap_or_default());
            let same_key =
                !ours.path.is_empty() && ours.path.trim_matches('/') == theirs.path.trim_matches('/');
            (same_key && (one == other || one.is_empty() || other.is_empty())).then_some(&*theirs.remote)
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
    use crate::cluster::kinds::EXTERNAL_SECRETS;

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
}
