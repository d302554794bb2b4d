//! Finds the fields of an ExternalSecret that its store cannot apply, if that store is in the files. Pure.

use coffer_model::eso::external_secret::StoreRef;
use coffer_operator::validation::Problem;
use coffer_providers::contract::{Selectors, UnsupportedField};
use coffer_providers::registry;
use coffer_resolver::spec::{ExternalSecret, Source};
use serde_json::json;

use super::documents::Manifest;
use super::index::{Index, is_of_operator};

pub(super) fn check<'a>(manifest: &'a Manifest<'a>, index: &Index<'a>) -> Vec<Problem> {
    let root: &[&str] = match manifest.kind() {
        "ExternalSecret" if is_of_operator(manifest) => &["spec"],
        "ClusterExternalSecret" if is_of_operator(manifest) => &["spec", "externalSecretSpec"],
        _ => return Vec::new(),
    };
    let spec = root.iter().fold(&manifest.json, |value, key| &value[key]);
    let object = ExternalSecret::parse(&json!({"metadata": {"name": manifest.name()}, "spec": spec}));
    let Some(spec) = object.and_then(|object| object.spec.ok()) else { return Vec::new() };

    // A reference can mean several stores, such as those of different clusters. It is wrong only if it fits none.
    let namespace = index.namespace_of(manifest);
    let unsupported = |own: Option<&StoreRef>, check: &dyn Fn(Selectors) -> Result<(), UnsupportedField>| {
        let key = own.or(spec.store.as_ref())?.key(namespace);
        let stores = index.find(key.kind(), &key.namespace, &key.name).into_iter();
        stores.map(|store| check(selectors(store)?).err()).collect::<Option<Vec<_>>>()?.pop()
    };

    let mut problems = Vec::new();
    let mut report = |entry: [&str; 3], found: Option<UnsupportedField>| {
        let Some(found) = found else { return };
        let field = Vec::from_iter((found.field != entry[2]).then_some(found.field));
        let path = [root, &entry, &field].concat();
        if !manifest.has_placeholder(&Vec::from_iter(path.iter().map(|step| (*step).to_owned()))) {
            problems.push(
                Problem::warning(&path, format!("{found}, so the sync would fail")).with_remedy(found.remedy),
            );
        }
    };
    for (position, entry) in spec.data.iter().enumerate() {
        let found = unsupported(entry.store.as_deref(), &|store| store.check_value(&entry.remote));
        report(["data", &position.to_string(), "remoteRef"], found);
    }
    for (position, entry) in spec.data_from.iter().enumerate() {
        let own = entry.store.as_ref();
        let (field, found) = match &entry.source {
            Source::Extract(remote) => ("extract", unsupported(own, &|store| store.check_extract(remote))),
            Source::Find(find) => ("find", unsupported(own, &|store| store.check_find(find))),
            Source::Generator(_) | Source::Nothing => continue,
        };
        report(["dataFrom", &position.to_string(), field], found);
    }
    problems
}

fn selectors(store: &Manifest<'_>) -> Option<Selectors> {
    let (key, spec) =
        store.json["spec"]["provider"].as_object().filter(|_| !store.is_patch)?.iter().next()?;
    registry::store(key)?.selectors_of(spec)
}
