//! Recovery of backups whose values were written with several files.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_config::encryption::{self, Reload, Transformers};
use coffer_keys::rotation::export::Collection;
use coffer_keys::rotation::file::KeyFile;
use coffer_keys::rotation::recover::{Recovered, Sources, recover};
use coffer_sim::SeededRandom;
use serde_json::{Value as Json, json};

/// Builds an EncryptionConfiguration from a short description, such as `secrets,pods: aescbc/key1/7 identity`.
///
/// Rules are separated by `; `. Each has its resources, a colon, and its providers in order:
///
/// - `CIPHER/NAME/BYTE` is a local key whose 32 bytes all have the value `BYTE`.
/// - `kms/NAME` is a KMS v2 plugin.
/// - `identity` stores plaintext.
pub(crate) fn config(rules: &str) -> String {
    let provider = |text: &str| match text.split('/').collect::<Vec<_>>()[..] {
        [kind, name, byte] => {
            let secret = STANDARD.encode([byte.parse::<u8>().expect("a byte"); 32]);
            json!({kind: {"keys": [{"name": name, "secret": secret}]}})
        }
        ["kms", name] => json!({"kms": {"apiVersion": "v2", "name": name, "endpoint": "unix:///kms.sock"}}),
        _ => json!({"identity": {}}),
    };

    let rules = rules.split("; ").map(|rule| {
        let (resources, keys) = rule.split_once(": ").expect("a rule");
        let providers: Vec<Json> = keys.split(' ').map(provider).collect();
        json!({"resources": resources.split(',').collect::<Vec<_>>(), "providers": providers})
    });
    let rules: Vec<Json> = rules.collect();

    json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": rules})
        .to_string()
}

/// The transformers of an API server that has loaded this file.
fn server(content: &[u8]) -> Transformers {
    let parsed = encryption::parse("file", content, Reload::Never).expect("valid");
    Transformers::build_unconnected("file", &parsed, Arc::new(SeededRandom::new(1))).expect("built")
}

struct Record {
    resource: &'static str,
    key: String,
    plain: Vec<u8>,
    stored: Vec<u8>,
}

/// `count` objects of `resource`, as a server with `rules` stores them.
fn written(rules: &str, resource: &'static str, count: usize) -> Vec<Record> {
    let transformer = server(config(rules).as_bytes()).transformer_for("", resource);
    let record = |index| {
        let key = format!("/registry/{resource}/shop/o{index}");
        let plain =
            json!({"kind": "Object", "metadata": {"name": format!("o{index}")}}).to_string().into_bytes();
        Record {
            resource,
            stored: transformer.to_storage(&plain, key.as_bytes()).expect("encrypted"),
            key,
            plain,
        }
    };
    (0..count).map(record).collect()
}

/// The records that a server with this file does not read.
fn misread<'a>(content: &[u8], records: &'a [Record]) -> Vec<&'a str> {
    let server = server(content);
    let wrong = records.iter().filter(|record| {
        let read =
            server.transformer_for("", record.resource).from_storage(&record.stored, record.key.as_bytes());
        !read.is_ok_and(|plain| plain.bytes.expose() == record.plain)
    });
    wrong.map(|record| record.key.as_str()).collect()
}

/// Splits `records` into those that the wrong key of `rules` decrypts to garbage with valid padding, and the rest.
fn by_padding(records: Vec<Record>, rules: &str) -> (Vec<Record>, Vec<Record>) {
    let wrong = server(config(rules).as_bytes()).transformer_for("", "secrets");
    let (garbled, others): (Vec<_>, _) =
        records.into_iter().partition(|record| wrong.from_storage(&record.stored, b"").is_ok());
    assert!(!garbled.is_empty());
    (garbled, others)
}

fn recovered_with(records: &[Record], sources: Sources) -> Recovered {
    let mut scan = |visit: &mut dyn FnMut(&[u8], &[u8])| {
        records.iter().for_each(|record| visit(record.key.as_bytes(), &record.stored));
        Ok(())
    };
    recover(&mut scan, sources, Arc::new(SeededRandom::new(2))).expect("recovered")
}

fn one_file(rules: &str) -> Sources {
    let keys = KeyFile::parse("file", config(rules).as_bytes()).expect("valid");
    Sources { roots: Vec::new(), keys, prefix: "/registry".to_owned() }
}

/// Recovers a backup of `records` from several files, each described as for [`config`].
fn recovered(records: &[Record], files: &[&str]) -> Recovered {
    let directory = tempfile::tempdir().expect("a directory");
    let mut collection = Collection::default();
    for rules in files {
        let path = directory.path().join("file");
        std::fs::write(&path, config(rules)).expect("written");
        collection.add_config(&path).expect("valid");
    }
    recovered_with(records, collection.into_sources("/registry".to_owned()))
}

/// Describes the recovered rules in the form of [`config`], without the keys' bytes. A generated key is `NEW`.
fn layout(recovered: &Recovered) -> String {
    let file = KeyFile::parse("file", recovered.content.expose()).expect("valid");
    let rules = file.rules.iter().map(|rule| {
        let keys: Vec<String> = rule.keys.iter().map(ToString::to_string).collect();
        format!("{}: {}", rule.resources.join(","), keys.join(" "))
    });
    let text = rules.collect::<Vec<_>>().join("; ");
    recovered.generated_key.as_ref().map_or(text.clone(), |key| text.replace(key, "NEW"))
}

// Two files whose AES-CBC keys have the same name and different bytes.
const FIRST_FILE: &str = "secrets: aescbc/key1/1";
const SECOND_FILE: &str = "secrets: aescbc/key1/2";

#[test]
fn aescbc_keys_of_one_name_stay_in_their_own_rules() {
    let rules = "secrets: aescbc/key1/1 identity; configmaps: aescbc/key1/2 identity";
    let mut records = written(rules, "secrets", 1000);
    records.extend(written(rules, "configmaps", 1000));
    let result = recovered_with(&records, one_file(rules));
    assert_eq!(misread(result.content.expose(), &records), [""; 0]);
    assert_eq!(result.decrypted["aescbc/key1"], 2000);
    assert_eq!(layout(&result), "secrets: aescbc/key1 identity; configmaps: aescbc/key1 identity");
}

#[test]
fn a_wrong_aescbc_key_with_valid_padding_decrypts_nothing() {
    let (records, _) = by_padding(written(FIRST_FILE, "secrets", 1000), SECOND_FILE);
    let result = recovered_with(&records, one_file(SECOND_FILE));
    assert!(result.decrypted.is_empty());
    assert_eq!((result.undecryptable["aescbc/key1"], result.shadowed), (records.len() as u64, 0));
}

#[test]
fn keys_of_one_name_in_one_rule_get_the_order_that_reads_every_value() {
    for (first, second) in [(FIRST_FILE, SECOND_FILE), (SECOND_FILE, FIRST_FILE)] {
        let (mut records, _) = by_padding(written(first, "secrets", 1000), second);
        records.extend(by_padding(written(second, "secrets", 1000), first).1);
        // The file's write key would hide values of the other key.
        let both = format!("{second} {}", first.trim_start_matches("secrets: "));
        let result = recovered_with(&records, one_file(&both));
        assert_eq!(misread(result.content.expose(), &records), [""; 0]);
        assert_eq!(layout(&result), "secrets: NEW aescbc/key1 aescbc/key1 identity");
    }
}

#[test]
fn values_that_no_order_of_keys_can_read_are_listed() {
    let mut records = written(FIRST_FILE, "secrets", 1000);
    records.extend(written(SECOND_FILE, "secrets", 2000));
    let result = recovered(&records, &[FIRST_FILE, SECOND_FILE]);
    let misread = misread(result.content.expose(), &records);
    assert!(!misread.is_empty());
    assert_eq!(result.unreadable, misread);
    assert_eq!([result.shadowed, result.undecryptable["aescbc/key1"]], [misread.len() as u64; 2]);
}

#[test]
fn a_key_writes_only_if_no_other_can_have_replaced_it() {
    let old = "secrets: aescbc/old/1";
    let one = "secrets: aesgcm/key_1/2";
    let two = "secrets: aesgcm/key_2/3";
    // Each case has the files that wrote the backup's values, the files that survived, and the recovered rule.
    for (writers, files, expected) in [
        (&[old][..], &[old][..], "secrets: aescbc/old identity"),
        (&[one], &[one, two], "secrets: key_2 key_1 identity"),
        (&[old], &[old, two], "secrets: key_2 aescbc/old identity"),
        (&[old], &["secrets: aescbc/new/4 aescbc/old/1"], "secrets: aescbc/new aescbc/old identity"),
        (&[old], &[old, "secrets: aescbc/new/4"], "secrets: NEW aescbc/old identity"),
        (&[one, two], &[one], "secrets: NEW key_1 identity"),
        (&[one], &["secrets: aescbc/manual/5 aesgcm/key_1/2"], "secrets: NEW key_1 identity"),
        (&[old], &["secrets: identity aescbc/old/1"], "secrets: aescbc/old identity"),
    ] {
        let records: Vec<Record> = writers.iter().flat_map(|rules| written(rules, "secrets", 1)).collect();
        assert_eq!(layout(&recovered(&records, files)), expected, "{files:?}");
    }
}

#[test]
fn exemptions_wildcards_and_unmanaged_rules_are_kept() {
    let rules =
        "events: identity; pods: secretbox/box/1; *.apps,secrets: aesgcm/key_1/2; *.*: aesgcm/key_1/2";
    let mut records = written(rules, "secrets", 1);
    records.extend(written(rules, "pods", 1).into_iter().chain(written(rules, "configmaps", 1)));
    assert_eq!(
        layout(&recovered(&records, &[rules])),
        "secrets,configmaps: key_1 identity; pods: secretbox/box identity; events: identity; \
         *.apps: key_1 identity; *.*: key_1 identity"
    );
}

#[test]
fn the_resources_of_a_half_migrated_rule_stay_together() {
    let mut records = written(FIRST_FILE, "secrets", 1);
    records.extend(written("pods: aesgcm/key_1/2", "pods", 1));
    let result = recovered(&records, &["secrets,pods: aesgcm/key_1/2 aescbc/key1/1"]);
    assert_eq!(layout(&result), "secrets,pods: key_1 aescbc/key1 identity");
}

#[test]
fn resources_that_share_a_kms_plugin_share_a_rule() {
    let mut records = written(FIRST_FILE, "secrets", 2);
    records[1].stored = b"k8s:enc:kms:v2:vault:opaque".to_vec();
    let result = recovered(&records, &["secrets,configmaps: kms/vault aescbc/key1/1"]);
    assert_eq!(layout(&result), "secrets,configmaps: kms/vault aescbc/key1 identity");
    assert_eq!((result.decrypted["aescbc/key1"], result.undecryptable["kms/vault"]), (1, 1));
}

#[test]
fn a_kms_plugin_stays_the_writer_although_a_local_key_is_missing() {
    let mut records = written(FIRST_FILE, "secrets", 2);
    records[1].stored = b"k8s:enc:kms:v2:vault:opaque".to_vec();
    let result = recovered(&records, &["secrets: kms/vault"]);
    assert_eq!(layout(&result), "secrets: kms/vault identity");
    assert_eq!(
        (result.missing_keys(), &*result.plugins[0].endpoint),
        (vec!["aescbc/key1"], "unix:///kms.sock")
    );
}

#[test]
fn a_kms_plugin_that_no_source_defines_is_named() {
    let mut records = written(FIRST_FILE, "secrets", 2);
    records[1].stored = b"k8s:enc:kms:v2:vault:opaque".to_vec();
    let result = recovered(&records, &[FIRST_FILE]);
    assert_eq!(result.missing_keys(), ["kms/vault"]);
    assert_eq!(result.missing_plugins, ["kms/vault"]);
}

#[test]
fn a_history_entry_with_a_wrong_check_value_is_still_tried() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut collection = Collection::default();
    let path = directory.path().join("history");
    let secret = STANDARD.encode([1; 32]);
    let entry = json!({"type": "aescbc", "keyName": "key1", "secretBase64": secret, "checkValue": "edited"});
    std::fs::write(&path, entry.to_string()).expect("written");

    collection.add_history(&path).expect("a history");
    assert_eq!((collection.keys().len(), collection.damage().len()), (0, 1));
    let result =
        recovered_with(&written(FIRST_FILE, "secrets", 1), collection.into_sources("/registry".to_owned()));
    assert_eq!(result.decrypted["aescbc/key1"], 1);
}

#[test]
fn a_damaged_history_in_utf_16_keeps_its_whole_entries() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("history");
    let entry = json!({"type": "aescbc", "keyName": "key1", "secretBase64": STANDARD.encode([1; 32])});
    let text = format!("\u{feff}{entry}\r\n{entry}");
    let bytes = Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
    std::fs::write(&path, &bytes[..bytes.len() - 9]).expect("written");

    let mut collection = Collection::default();
    collection.add_history(&path).expect("a history");
    assert_eq!((collection.keys().len(), collection.damage().len()), (1, 1));
}

#[test]
fn a_wildcard_from_the_backup_leaves_the_seed_bundles_in_plaintext() {
    let plaintext = |plural: &str, mut object: Json| {
        object["apiVersion"] = json!("cluster.alauda.io/v1alpha1");
        object["kind"] = json!("Object");
        let key = format!("/registry/cluster.alauda.io/{plural}/a");
        let plain = object.to_string().into_bytes();
        Record { resource: "", key, stored: plain.clone(), plain }
    };

    let mut records = written("secrets: aesgcm/key_1/2", "secrets", 1);
    records.extend([
        plaintext("etcdkeyseedbundles", json!({"spec": {"revision": 1}})),
        plaintext("etcdencryptionconfigs", json!({"status": {"rotation": {"loadedResources": ["*.*"]}}})),
    ]);
    let mut sources = Sources { roots: Vec::new(), keys: KeyFile::default(), prefix: "/registry".to_owned() };
    sources.keys.add_revision(1, &STANDARD.encode([2; 32]).into());

    let result = recovered_with(&records, sources);
    let server = server(result.content.expose());
    let encrypts = |group, plural| {
        server.transformer_for(group, plural).to_storage(b"{}", b"key").expect("stored") != b"{}"
    };
    assert!(encrypts("", "pods"));
    assert!(!encrypts("cluster.alauda.io", "etcdkeyseedbundles"));
    assert!(!encrypts("cluster.alauda.io", "etcdencryptionconfigs"));
}
