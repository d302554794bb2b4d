//! Every store in the registry has a subject that runs the suite, which includes the injection check.

use std::collections::BTreeSet;
use std::path::Path;

use coffer_providers::contract::Operation;
use coffer_providers::{catalog, registry};

/// Adds the keys that are named in `Subject::key` by the modules of `file` that run the suite.
fn add_subjects(file: &Path, keys: &mut BTreeSet<String>) {
    let source = std::fs::read_to_string(file).unwrap();
    if source.contains("suite::run(") && !source.contains("#[ignore") {
        for rest in source.split("fn key(&self)").skip(1) {
            let body = rest.split('}').next().unwrap();
            keys.extend(body.split('"').skip(1).step_by(2).map(str::to_owned));
        }
    }
    let lines = source.lines().map(|line| line.trim_start_matches("pub(crate) "));
    for name in lines.filter_map(|line| line.strip_prefix("mod ")?.strip_suffix(';')) {
        let files = [format!("{name}.rs"), format!("{name}/mod.rs")].map(|name| file.with_file_name(name));
        for module in files.iter().filter(|module| module.exists() && !module.ends_with("coverage.rs")) {
            add_subjects(module, keys);
        }
    }
}

#[test]
fn every_store_runs_the_suite() {
    let (tests, mut tested) = (Path::new(env!("CARGO_MANIFEST_DIR")).join("tests"), BTreeSet::new());
    for target in ["behaviour/main.rs", "witnesses/main.rs"] {
        add_subjects(&tests.join(target), &mut tested);
    }
    let keys = registry::stores().into_iter().map(|entry| entry.provider.key());
    assert_eq!(Vec::from_iter(keys.filter(|key| !tested.contains(*key))), [""; 0], "these have no subject");
}

/// Adds the files below `path` that implement `SecretWriter`, with their text from there on.
fn add_writers(path: &Path, writers: &mut Vec<(String, String)>) {
    if path.is_dir() {
        path.read_dir().unwrap().for_each(|entry| add_writers(&entry.unwrap().path(), writers));
    } else if let Some((_, rest)) =
        std::fs::read_to_string(path).unwrap_or_default().split_once("impl SecretWriter")
    {
        writers.push((path.display().to_string(), rest.to_owned()));
    }
}

#[test]
fn every_writer_resolves_addresses_and_inspects_them() {
    let mut writers = Vec::new();
    add_writers(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src/stores"), &mut writers);
    let pushing = catalog::stores().into_iter().filter(|entry| entry.operations.contains(&Operation::Push));
    // `openBao` has the writer of `vault`.
    assert!(pushing.filter(|entry| entry.name != "openBao").count() <= writers.len());
    writers.retain(|(_, source)| !source.contains("fn address_of(") || !source.contains("fn inspect("));
    assert_eq!(Vec::from_iter(writers.iter().map(|(file, _)| file)), [""; 0], "these keep a default method");
}

// Not a unit test: the registry would compile every provider into that binary too.
#[test]
fn everything_that_is_built_in_is_listed_with_its_witness() {
    let lists = [
        (catalog::stores(), 43, registry::stores().len()),
        (catalog::generators(), 17, registry::generators().len()),
    ];
    for (entries, upstream, built) in lists {
        let own = ["AccessKey", "DatabaseLogin", "HttpCredential"];
        assert_eq!(entries.iter().filter(|entry| !own.contains(&entry.name)).count(), upstream);
        assert!(entries.is_sorted_by_key(|entry| entry.name.to_lowercase()));
        let available: Vec<_> =
            entries.iter().filter(|entry| entry.status == catalog::Status::Available).collect();
        assert_eq!(available.len(), built);
        for entry in available {
            assert!(!entry.operations.is_empty() && entry.witness.is_some(), "{}", entry.name);
            let declared = registry::store(entry.name).map(|it| it.key());
            assert_eq!(declared.or(registry::generator(entry.name).map(|it| it.name)), Some(entry.name));
        }
    }
}
