//! Exports: their sources, their file, and their comparison with a cluster.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use age::secrecy::ExposeSecret as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_crypto::check_value::root_check_value;
use coffer_keys::rotation::agent::NodeFile;
use coffer_keys::rotation::export::{Collection, Identities, Protection, Recipient, Recipients, record};
use coffer_keys::rotation::file::KeyFile;
use coffer_keys::rotation::layout::Rule;
use coffer_types::time::Timestamp;
use serde_json::{Value as Json, json};
use tempfile::TempDir;

use crate::fake_api::{CONFIG, FakeApi, SECRETS};
use crate::recover::config;

const BUNDLES: &str = "/apis/cluster.alauda.io/v1alpha1/etcdkeyseedbundles";
const NOW: Timestamp = Timestamp::UNIX_EPOCH;
const ALL_KEYS: [&str; 3] = ["aescbc/key1", "key_1", "key_2"];

// Each key of these tests repeats one byte, so its base64 repeats four characters:
// `AQEB` for 1, `AgIC` for 2, `BQUF` for 5 and `CQkJ` for 9.

/// A node that has rotated twice, and whose file has only `key_2`.
fn node() -> (TempDir, PathBuf) {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("enc.yaml");
    std::fs::write(&path, config("secrets: aescbc/key1/9")).expect("written");
    for revision in [1, 2] {
        let mut file = NodeFile::read(&path).expect("valid");
        let key = file.keys.add_revision(revision.into(), &STANDARD.encode([revision; 32]).into());
        let rules = [Rule { resources: vec!["secrets".to_owned()], keys: vec![key] }];
        file.write(&rules, revision.into(), NOW).expect("written");
    }
    (directory, path)
}

fn of_node(path: &Path) -> Collection {
    let mut collection = Collection::default();
    collection.add_node(path).expect("valid");
    collection
}

fn names(collection: &Collection) -> Vec<String> {
    collection.keys().into_iter().map(|key| key.name).collect()
}

fn import(path: &Path, identities: &Identities) -> Result<Collection, String> {
    let mut collection = Collection::default();
    collection.add_export(path, identities).map(|()| collection).map_err(|error| error.to_string())
}

/// Writes a new age identity to `file`. Returns its public key, and the identity as it was read back.
fn identity(file: &Path) -> (Recipient, Identities) {
    let identity = age::pq::Identity::generate();
    let mut identities = Identities::default();
    std::fs::write(file, format!("# a comment\r\n{}\r\n", identity.to_string().expose_secret()))
        .expect("written");
    identities.add_file(file).expect("valid");
    (identity.to_public().to_string().parse().expect("valid"), identities)
}

#[test]
fn pruned_keys_come_from_the_history_or_from_the_backups() {
    let (directory, path) = node();
    std::fs::remove_file(directory.path().join("enc-history.bak")).expect("removed");
    std::fs::write(directory.path().join("enc-bak/enc-coffer.tmp"), "{").expect("written");
    let collection = of_node(&path);
    assert_eq!(names(&collection), ALL_KEYS);
    assert_eq!(collection.damage().len(), 0);

    let (directory, path) = node();
    std::fs::remove_dir_all(directory.path().join("enc-bak")).expect("removed");
    assert_eq!(names(&of_node(&path)), ALL_KEYS);
}

#[test]
fn a_damaged_history_or_backup_is_reported_and_costs_no_other_key() {
    let (directory, path) = node();
    let history = directory.path().join("enc-history.bak");
    let text = std::fs::read_to_string(&history).expect("read");
    for (changed, damaged) in [
        (format!("{{\"keyName\":\"torn by a crash\n{text}"), 0),
        (text.replace(",\"", ",\r\n  \""), 0),
        (format!("[{}]", text.trim_end().replace('\n', ",")), 0),
        (text.replacen("AQEB", "AQEC", 1), 1),
        (text[..text.len() - 9].to_owned(), 1),
    ] {
        std::fs::write(&history, changed).expect("written");
        let collection = of_node(&path);
        assert_eq!(
            (names(&collection), collection.damage().len()),
            (ALL_KEYS.map(String::from).into(), damaged)
        );
    }

    std::fs::write(directory.path().join("enc-bak/enc.yaml.7"), "{").expect("written");
    assert!(of_node(&path).damage()[1].contains("enc.yaml.7"));
}

#[test]
fn each_recipient_reads_the_export_and_no_file_is_replaced() {
    let (directory, path) = node();
    let out = directory.path().join("keys.age");
    let mut collection = of_node(&path);
    collection.add_root(vec![5; 32].into());
    let [(first, one), (second, other), (_, stranger)] =
        [(); 3].map(|()| identity(&directory.path().join("id")));
    collection.write(&out, &Protection::Age(vec![first, second]), NOW).expect("written");

    let content = std::fs::read(&out).expect("read");
    assert!(!String::from_utf8_lossy(&content).contains("AQEB"));
    assert_eq!(out.metadata().expect("present").permissions().mode() & 0o777, 0o600);

    assert!(collection.write(&out, &Protection::Plain, NOW).is_err());
    assert_eq!(std::fs::read(&out).expect("read"), content);

    for identities in [&one, &other] {
        let imported = import(&out, identities).expect("readable");
        assert_eq!((imported.keys(), imported.root_count()), (collection.keys(), 1));
    }
    assert!(import(&out, &stranger).is_err_and(|error| error.contains("not encrypted to any")));

    std::fs::write(&out, &content[..content.len() - 1]).expect("written");
    assert!(import(&out, &one).is_err_and(|error| error.contains("damaged or incomplete")));

    let unwritten = directory.path().join("unwritten");
    assert!(collection.write(&unwritten, &Protection::Age(Vec::new()), NOW).is_err());
    assert!(Collection::default().write(&unwritten, &Protection::Plain, NOW).is_err() && !unwritten.exists());
}

#[test]
fn a_plain_export_survives_reencoding_but_no_damage() {
    let (directory, path) = node();
    let out = directory.path().join("keys.json");
    let mut collection = of_node(&path);
    collection.add_root(vec![5; 32].into());
    collection.write(&out, &Protection::Plain, NOW).expect("written");
    let text = std::fs::read_to_string(&out).expect("read");
    let read = |content: Vec<u8>| {
        std::fs::write(&out, content).expect("written");
        import(&out, &Identities::default()).map(|imported| imported.keys())
    };

    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    assert_eq!(read(windows.encode_utf16().flat_map(u16::to_le_bytes).collect()), Ok(collection.keys()));
    assert_eq!(read(windows.into()), Ok(collection.keys()));

    for (changed, expected) in [
        (text.replace("\"version\": 1", "\"version\": 2"), "newer coffer"),
        (text.replacen("AQEB", "AQEC", 1), "keys[1] is damaged"),
        (text.replacen("BQUF", "BQUG", 1), "roots[0] is damaged"),
        (text[..text.len() / 2].to_owned(), "not a complete export"),
        (config("secrets: aescbc/key1/1"), "not an export"),
    ] {
        let error = read(changed.into()).expect_err(expected);
        assert!(error.contains(expected) && !error.contains("AQE"), "{error}");
    }
}

#[test]
fn an_export_keeps_the_definition_of_a_kms_plugin() {
    let directory = tempfile::tempdir().expect("a directory");
    let [path, out] = ["enc.yaml", "export"].map(|name| directory.path().join(name));
    std::fs::write(&path, config("secrets: kms/vault aescbc/key1/9")).expect("written");
    of_node(&path).write(&out, &Protection::Plain, NOW).expect("written");
    assert_eq!(import(&out, &Identities::default()).expect("readable").plugins(), ["kms/vault"]);

    let text = std::fs::read_to_string(&out).expect("read");
    std::fs::write(&out, text.replace("unix:///kms.sock", "")).expect("written");
    assert!(import(&out, &Identities::default()).is_err_and(|error| error.contains("plugins[0]")));
}

#[test]
fn post_quantum_and_other_recipients_are_not_mixed() {
    let classic = "age1jx9c5wcxs9he3nhsfum2ukdz0c6zh3xgnf58w0wcu7vftu9zp92qvgc82k".to_owned();
    let keys = [classic, age::pq::Identity::generate().to_public().to_string()];
    let error = Recipients::parse(&keys).expect_err("mixed").to_string();
    assert!(error.contains("cannot be mixed") && error.contains("use only one kind"), "{error}");
}

#[test]
fn an_export_that_could_not_be_read_is_not_written() {
    let (directory, path) = node();
    let out = directory.path().join("keys.json");
    let mut collection = of_node(&path);
    collection.add_root(vec![5; 31].into());
    assert!(collection.write(&out, &Protection::Plain, NOW).is_err() && !out.exists());
}

#[test]
fn no_error_quotes_a_secret_that_was_given_in_the_wrong_place() {
    let (directory, path) = node();
    let [export, private, root, history] =
        ["export", "identity", "root", "enc-history.bak"].map(|name| directory.path().join(name));
    of_node(&path).write(&export, &Protection::Plain, NOW).expect("written");
    let key = age::pq::Identity::generate().to_string();
    std::fs::write(&private, key.expose_secret()).expect("written");
    std::fs::write(&root, STANDARD.encode([1; 32])).expect("written");

    let pasted = PathBuf::from(key.expose_secret());
    for file in [&path, &export, &private, &root, &history, &pasted] {
        let mut collection = Collection::default();
        let mut identities = Identities::default();
        let results = [
            collection.add_config(file),
            collection.add_history(file),
            collection.add_export(file, &identities),
            identities.add_file(file),
        ];
        let shown = format!("{results:?} {:?}", collection.damage());
        for secret in ["AQEB", "AgIC", "CQkJ", &key.expose_secret()[20..40]] {
            assert!(!shown.contains(secret), "{shown}");
        }
    }
}

/// The rules of a [`config`], as an agent reports them.
fn rules(text: &str) -> Json {
    json!(KeyFile::parse("file", config(text).as_bytes()).expect("valid").rules)
}

/// The cluster of [`node`].
fn cluster() -> FakeApi {
    let mut fake = FakeApi::default();
    *fake.page(CONFIG) = json!({
        "metadata": {"resourceVersion": "7"}, "spec": {},
        "status": {
            "deployStatus": {"cp-2": {"rules": rules("secrets: aesgcm/key_2/2 identity"), "highestRevision": 2}},
            "history": [{"event": "Pruned", "keys": "aescbc/key1, identity"}, {"event": "Promoted", "keys": "key_1"}],
        },
    });
    *fake.page(SECRETS) = json!({"items": [{
        "metadata": {"labels": {"coffer.dev/key-revision": "2"}},
        "data": {"key": STANDARD.encode(STANDARD.encode([2; 32]))},
    }]});
    fake
}

/// Adds the cluster to `collection`, and lists the keys that are still missing as `KEY on NODES`.
async fn missing(collection: &mut Collection, fake: &FakeApi) -> Vec<String> {
    let coverage = collection.add_cluster(&fake.api()).await;
    assert_eq!(coverage.unknown, [""; 0]);
    coverage.missing.iter().map(|key| format!("{} on {}", key.name, key.nodes.join(","))).collect()
}

#[tokio::test]
async fn a_replaced_node_names_the_pruned_keys_until_an_earlier_export_is_merged() {
    let (directory, path) = node();
    let mut collection = Collection::default();
    let earlier = directory.path().join("earlier");
    of_node(&path).write(&earlier, &Protection::Plain, NOW).expect("written");
    assert_eq!(missing(&mut collection, &cluster()).await, ["aescbc/key1 on cp-2", "key_1 on cp-2"]);
    assert_eq!(names(&collection), ["key_2"]);

    collection.add_export(&earlier, &Identities::default()).expect("readable");
    assert_eq!(missing(&mut collection, &cluster()).await, [""; 0]);

    let mut fake = cluster();
    fake.page(CONFIG)["status"]["deployStatus"]["cp-3"] = json!({"rules": rules("secrets: aescbc/key1/8")});
    fake.page(CONFIG)["status"]["deployStatus"]["cp-4"] =
        json!({"evidence": {"known": rules("secrets: aescbc/pruned/7")[0]["keys"]}});
    assert_eq!(missing(&mut collection, &fake).await, ["aescbc/key1 on cp-3", "aescbc/pruned on cp-4"]);
}

#[tokio::test]
async fn a_key_that_only_a_running_server_has_is_missing() {
    let mut fake = cluster();
    fake.page(CONFIG)["status"]["deployStatus"]["cp-2"]["evidence"] =
        json!({"served": rules("secrets: aescbc/overwritten/7 identity")});
    assert_eq!(missing(&mut of_node(&node().1), &fake).await, ["aescbc/overwritten on cp-2"]);
}

#[tokio::test]
async fn an_unreadable_source_makes_the_coverage_unknown() {
    for path in [CONFIG, SECRETS, &format!("{SECRETS}/etcd-derivation-root"), BUNDLES] {
        let mut fake = cluster();
        *fake.page(path) = json!(500);
        assert_eq!(of_node(&node().1).add_cluster(&fake.api()).await.unknown.len(), 1, "{path}");
    }
}

#[tokio::test]
async fn bundles_are_derived_with_the_roots_of_all_dimensions() {
    let mut fake = cluster();
    let mut collection = of_node(&node().1);
    fake.page(CONFIG)["spec"] = json!({
        "keyStrategy": "deterministic", "deterministic": {"replicationGroupID": "g", "rootSecretRef": {"name": "new"}},
    });
    let bundle = |revision: u8| {
        json!({
            "metadata": {"annotations": {"coffer.dev/root-check-value": root_check_value(&[revision; 32], "g")}},
            "spec": {"revision": revision, "replicationGroupID": "g", "seed": "ab".repeat(32)},
        })
    };
    *fake.page(BUNDLES) = json!({"items": [bundle(3), bundle(4)]});
    assert_eq!(missing(&mut collection, &fake).await, ["key_3 on cp-2", "key_4 on cp-2", "root on "]);

    for (name, byte) in [("old", 3), ("new", 4), ("unrelated", 5)] {
        let secret = json!({"metadata": {"name": name}, "data": {"root-key": STANDARD.encode([byte; 32])}});
        fake.page(SECRETS)["items"].as_array_mut().expect("a list").push(secret.clone());
        *fake.page(&format!("{SECRETS}/{name}")) = secret;
    }
    assert_eq!(missing(&mut collection, &fake).await, [""; 0]);
    assert_eq!((collection.keys().len(), collection.root_count()), (5, 2));
}

#[tokio::test]
async fn the_record_keeps_earlier_check_values_and_retries_a_conflict() {
    let (directory, path) = node();
    let mut fake = cluster();
    let collection = of_node(&path);
    let written = collection.write(&directory.path().join("out"), &Protection::Plain, NOW).expect("written");
    fake.page(CONFIG)["metadata"]["annotations"] = json!({"coffer.dev/exported-keys": "[\"earlier\"]"});
    fake.patch_errors.lock().push(409);

    assert_eq!(record(&fake.api(), &written).await, Ok(true));

    let mut expected: Vec<String> = collection.keys().into_iter().map(|key| key.check_value).collect();
    expected.push("earlier".to_owned());
    expected.sort();
    let annotations = json!({"coffer.dev/exported-keys": json!(expected).to_string()});
    let patch =
        (CONFIG.to_owned(), json!({"metadata": {"resourceVersion": "7", "annotations": annotations}}));
    assert_eq!(*fake.sent.lock(), [patch.clone(), patch]);

    fake.page(CONFIG)["metadata"]["annotations"] = json!({"coffer.dev/exported-keys": "garbled"});
    assert!(record(&fake.api(), &written).await.is_err());
    assert_eq!(fake.sent.lock().len(), 2);
}
