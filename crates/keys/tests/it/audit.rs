//! Audits of a running store.

use std::collections::BTreeSet;
use std::sync::Arc;

use coffer_config::encryption::{Reload, Transformers, parse};
use coffer_keys::audit::{Auditor, Report, live};
use coffer_sim::{SeededRandom, SimClock};
use coffer_store::embedded::{Embedded, EmbeddedOptions};
use coffer_store::kv::{Kv, Op, SharedValue, Txn};
use coffer_types::time::Timestamp;

use crate::plugin::Plugin;

/// Builds a configuration from rules, each of which is its resources and its providers in YAML's flow style.
pub(crate) fn transformers(rules: &[(&str, &str)]) -> Transformers {
    with_plugin(rules, &Plugin::default())
}

fn with_plugin(rules: &[(&str, &str)], plugin: &Plugin) -> Transformers {
    let mut text =
        String::from("apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n");
    for (resources, providers) in rules {
        text.push_str(&format!("- resources: [{resources}]\n  providers: [{providers}]\n"));
    }
    let config = parse("test", text.as_bytes(), Reload::Never).expect("a configuration");
    let mut plugins = plugin.clone();
    Transformers::build("test", &config, Arc::new(SeededRandom::new(1)), &mut plugins).expect("transformers")
}

/// A provider in YAML, with one key that repeats `byte`.
pub(crate) fn provider(kind: &str, name: &str, byte: u8) -> String {
    use base64::Engine;
    let secret = base64::engine::general_purpose::STANDARD.encode([byte; 32]);
    format!("{{{kind}: {{keys: [{{name: {name}, secret: \"{secret}\"}}]}}}}")
}

pub(crate) const IDENTITY: &str = "{identity: {}}";

/// A Secret as the API server stores it.
fn secret(namespace: &str, name: &str) -> Vec<u8> {
    object("Secret", namespace, name)
}

/// An object of the core group as the API server stores it.
fn object(kind: &str, namespace: &str, name: &str) -> Vec<u8> {
    let mut metadata = Vec::new();
    for (field, text) in [(0x0a, name), (0x1a, namespace)] {
        metadata.extend([field, text.len() as u8]);
        metadata.extend(text.as_bytes());
    }
    let mut object = vec![0x0a, metadata.len() as u8];
    object.extend(metadata);
    let mut stored = b"k8s\0\x0a".to_vec();
    stored.extend([6 + kind.len() as u8, 0x0a, 2, b'v', b'1', 0x12, kind.len() as u8]);
    stored.extend(kind.as_bytes());
    stored.extend([0x12, object.len() as u8]);
    stored.extend(object);
    stored
}

struct World {
    store: Embedded,
}

impl World {
    async fn new() -> Self {
        let clock = Arc::new(SimClock::new(Timestamp::UNIX_EPOCH));
        Self { store: Embedded::in_memory(EmbeddedOptions::new(clock)).await.expect("a store") }
    }

    async fn put(&self, key: &str, value: Vec<u8>) {
        let key = bytes::Bytes::copy_from_slice(key.as_bytes());
        let put = Op::Put { key, value: SharedValue(value.into()), lease: 0 };
        self.store.txn(Txn { success: vec![put], ..Txn::default() }).await.expect("written");
    }

    /// Stores an object under `key` as a server with these providers for Secrets would.
    async fn write(&self, providers: &str, key: &str, object: Vec<u8>) {
        self.write_as(providers, key, key, object).await;
    }

    /// Stores an object under `key`, but encrypted for the etcd key `bound_to`.
    async fn write_as(&self, providers: &str, bound_to: &str, key: &str, object: Vec<u8>) {
        let transformer = transformers(&[("secrets", providers)]).transformer_for("", "secrets");
        self.put(key, transformer.to_storage(&object, bound_to.as_bytes()).expect("encrypted")).await;
    }

    async fn audit(&self, transformers: Option<Transformers>) -> Report {
        let auditor = Auditor::new("/registry", transformers).expect("a prefix");
        live::audit(&[&self.store], &auditor, &mut |_, _| {}).await.expect("a report")
    }
}

/// Formats each group as its resource, provider, key name, live count, and count under an old key.
fn groups(report: &Report) -> Vec<String> {
    let line = |group: &coffer_keys::audit::Copies| {
        format!("{} {} {} {} {}", group.resource, group.provider, group.key, group.live, group.old_key)
    };
    report.copies.iter().map(line).collect()
}

/// Formats each finding as its problem, the object's name and the reason.
fn findings(report: &Report) -> Vec<String> {
    let line = |finding: &coffer_keys::audit::Finding| {
        format!("{} {} {}", finding.problem.name(), finding.name, finding.reason)
    };
    report.findings.iter().map(line).collect()
}

#[tokio::test]
async fn without_keys_values_are_classified_by_their_prefixes() {
    let world = World::new().await;
    let gcm = provider("aesgcm", "one", 1);
    world.write(&gcm, "/registry/secrets/ns/a", secret("ns", "a")).await;
    world.write(IDENTITY, "/registry/secrets/ns/b", secret("ns", "b")).await;
    world.write(IDENTITY, "/registry/configmaps/ns/c", object("ConfigMap", "ns", "c")).await;
    world.put("/registry/secrets/ns/d", b"k8s:enc:new:v9:?".to_vec()).await;
    world.put("/registry/ranges/serviceips", object("RangeAllocation", "", "")).await;
    world.put("compact_rev_key", b"7".to_vec()).await;

    let report = world.audit(None).await;
    assert_eq!(
        groups(&report),
        [
            "configmaps identity  1 0",
            "ranges identity  1 0",
            "secrets aesgcm one 1 0",
            "secrets identity  1 0",
            "secrets unknown  1 0",
        ]
    );
    assert_eq!(
        findings(&report),
        ["plaintext ns/b ", "undecodable ns/d it is not an object in any known encoding"]
    );
    assert!(!report.clean && !report.opened);
}

#[tokio::test]
async fn with_keys_every_value_is_decrypted() {
    let world = World::new().await;
    let one = provider("aesgcm", "one", 1);
    let two = provider("aesgcm", "two", 2);
    let wrong = provider("aesgcm", "one", 9);
    for (name, providers) in [("old", &one), ("new", &two), ("lost", &wrong), ("plain", &IDENTITY.to_owned())]
    {
        world.write(providers, &format!("/registry/secrets/ns/{name}"), secret("ns", name)).await;
    }

    let held = transformers(&[("secrets", &format!("{two}, {one}, {IDENTITY}"))]);
    let report = world.audit(Some(held)).await;
    assert_eq!(
        groups(&report),
        ["secrets aesgcm one 2 1", "secrets aesgcm two 1 0", "secrets identity  1 0"]
    );
    assert_eq!(
        findings(&report),
        [
            "undecryptable ns/lost [no matching key was found for the provided AES transformer, \
             cipher: message authentication failed]",
            "plaintext ns/plain ",
        ]
    );
    let remaining: Vec<_> = report.copies[0].remaining.iter().collect();
    assert_eq!(remaining, [(&"ns".to_owned(), &1)]);
    assert!(report.opened && !report.clean);
}

#[tokio::test]
async fn only_secrets_are_findings_when_the_configuration_leaves_them_in_plaintext() {
    let world = World::new().await;
    world.write(IDENTITY, "/registry/configmaps/ns/c", object("ConfigMap", "ns", "c")).await;
    world.write(IDENTITY, "/registry/secrets/ns/s", secret("ns", "s")).await;
    let report = world.audit(Some(transformers(&[("secrets", IDENTITY)]))).await;
    assert_eq!(findings(&report), ["plaintext ns/s "]);

    let gcm = provider("aesgcm", "one", 1);
    let report = world.audit(Some(transformers(&[("configmaps", &format!("{gcm}, {IDENTITY}"))]))).await;
    assert_eq!(findings(&report), ["plaintext ns/c ", "plaintext ns/s "]);
}

/// The ciphertext is stored under another etcd key than the one that it was written for.
#[tokio::test]
async fn a_moved_value_is_found_whatever_the_provider() {
    let kms = |version| format!("{{kms: {{apiVersion: {version}, name: one, endpoint: 'unix:///one'}}}}");
    for (kind, providers, expected) in [
        (
            "aesgcm",
            provider("aesgcm", "one", 1),
            "misplaced ns/copy it was stored as /registry/secrets/ns/db",
        ),
        ("aescbc", provider("aescbc", "one", 1), "misplaced ns/copy it is the object ns/db"),
        ("secretbox", provider("secretbox", "one", 1), "misplaced ns/copy it is the object ns/db"),
        ("kms v1", kms("v1"), "misplaced ns/copy it was stored as /registry/secrets/ns/db"),
        ("kms v2", kms("v2"), "misplaced ns/copy it was stored as /registry/secrets/ns/db"),
    ] {
        let world = World::new().await;
        world.write(&providers, "/registry/secrets/ns/db", secret("ns", "db")).await;
        world
            .write_as(&providers, "/registry/secrets/ns/db", "/registry/secrets/ns/copy", secret("ns", "db"))
            .await;

        let report = world.audit(Some(transformers(&[("secrets", &providers)]))).await;
        assert_eq!(findings(&report), [expected], "{kind}");
        // Without keys, the audit cannot see that the value was moved.
        assert_eq!(findings(&world.audit(None).await), [""; 0], "{kind}");
    }
}

/// A Secret's ciphertext was moved to a ConfigMap of the same name, where more users may read it.
#[tokio::test]
async fn a_secret_among_other_objects_is_found_although_its_names_fit() {
    let world = World::new().await;
    let providers = provider("secretbox", "one", 1);
    world.write(&providers, "/registry/configmaps/ns/db", secret("ns", "db")).await;
    world.write(&providers, "/registry/secrets/ns/map", object("ConfigMap", "ns", "map")).await;
    let report = world.audit(Some(transformers(&[("secrets, configmaps", &providers)]))).await;
    assert_eq!(
        findings(&report),
        [
            "misplaced ns/db it is the object Secret ns/db",
            "misplaced ns/map it is the object ConfigMap ns/map"
        ]
    );
}

/// The search for moved values must not call a failing plugin again for each etcd key.
#[tokio::test]
async fn a_plugin_that_fails_is_not_asked_for_every_pair() {
    let world = World::new().await;
    let providers = "{kms: {apiVersion: v2, name: one, endpoint: 'unix:///one'}}";
    for number in 0..10 {
        let name = format!("s{number}");
        world.write(providers, &format!("/registry/secrets/ns/{name}"), secret("ns", &name)).await;
    }

    let plugin = Plugin::default();
    let held = with_plugin(&[("secrets", providers)], &plugin);
    plugin.fail();
    let report = world.audit(Some(held)).await;
    assert_eq!(report.findings.len(), 10);
    assert!(report.findings[0].reason.contains("failed to decrypt DEK"), "{}", report.findings[0].reason);
    assert_eq!(plugin.decrypted(), 10);
}

#[tokio::test]
async fn plaintext_that_is_misplaced_or_no_object_is_found_without_keys() {
    let world = World::new().await;
    world.write(IDENTITY, "/registry/configmaps/ns/copy", secret("ns", "db")).await;
    world.write(IDENTITY, "/registry/configmaps/ns/noise", vec![7; 40]).await;
    world.write(IDENTITY, "/registry/configmaps/ns/empty", Vec::new()).await;
    let report = world.audit(None).await;
    assert_eq!(
        findings(&report),
        [
            "misplaced ns/copy it is the object ns/db",
            "undecodable ns/empty it is not an object in any known encoding",
            "undecodable ns/noise it is not an object in any known encoding",
        ]
    );
}

/// A migration has reached only one of two namespaces.
#[tokio::test]
async fn values_under_an_old_key_are_counted_by_namespace() {
    let world = World::new().await;
    let old = provider("aescbc", "old", 1);
    let new = provider("aescbc", "new", 2);
    for (namespace, providers) in [("done", &new), ("forgotten", &old)] {
        for name in ["a", "b"] {
            let key = format!("/registry/secrets/{namespace}/{name}");
            world.write(providers, &key, secret(namespace, name)).await;
        }
    }

    let report = world.audit(Some(transformers(&[("secrets", &format!("{new}, {old}"))]))).await;
    let remaining: Vec<_> = report.copies.iter().flat_map(|copies| copies.remaining.clone()).collect();
    assert_eq!(remaining, [("forgotten".to_owned(), 2)]);
    assert!(!report.clean);
}

#[tokio::test]
async fn a_large_store_is_read_page_by_page() {
    let world = World::new().await;
    let gcm = provider("aesgcm", "one", 1);
    for number in 0..1_234 {
        let name = format!("s{number}");
        world.put(&format!("/registry/secrets/ns/{name}"), secret("ns", &name)).await;
    }

    let auditor =
        Auditor::new("/registry", Some(transformers(&[("secrets", &format!("{gcm}, {IDENTITY}"))])))
            .expect("a prefix");
    let mut seen = Vec::new();
    let report = live::audit(&[&world.store], &auditor, &mut |done, total| seen.push((done, total)))
        .await
        .expect("a report");
    assert_eq!(report.findings.len(), 1_234);
    seen.dedup();
    assert_eq!(seen, [(500, 1_234), (1_000, 1_234), (1_234, 1_234)]);
    assert_eq!(report.revision, 1_235);
}

/// The store compacts the audit's revision after the first page.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_audit_outlives_the_revision_it_began_with() {
    let world = World::new().await;
    for number in 0..600 {
        let name = format!("s{number:03}");
        world.put(&format!("/registry/secrets/ns/{name}"), secret("ns", &name)).await;
    }
    let change = async || {
        let delete = Op::Delete { key: "/registry/secrets/ns/s599".into() };
        world.store.txn(Txn { success: vec![delete], ..Txn::default() }).await.expect("deleted");
        world.put("/registry/secrets/ns/s000", b"changed".to_vec()).await;
        world.store.compact(603).await.expect("compacted");
    };

    let auditor = Auditor::new("/registry", None).expect("a prefix");
    let mut seen = Vec::new();
    let report = live::audit(&[&world.store], &auditor, &mut |done, total| {
        if seen.is_empty() {
            tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(change()));
        }
        seen.push((done, total));
    })
    .await
    .expect("a report");

    // Each value is counted once: s000 changed after it was read, and s599 was deleted before it was read.
    assert_eq!((report.findings.len(), report.revision), (599, 603));
    let names: BTreeSet<&str> = report.findings.iter().map(|found| found.name.as_str()).collect();
    assert_eq!((names.len(), names.contains("ns/s000"), names.contains("ns/s599")), (599, true, false));
    // The search of the store's file repeats the last counts.
    seen.dedup();
    assert_eq!(seen, [(500, 600), (599, 599)]);
}

#[tokio::test]
async fn no_report_holds_a_value_or_key() {
    let world = World::new().await;
    let gcm = provider("aesgcm", "one", 1);
    world.put("/registry/secrets/ns/a", b"password-in-the-clear".to_vec()).await;
    world.put("/registry/secrets/ns/b", b"{\"password-in-the-clear\"".to_vec()).await;
    world.put("/registry/secrets/ns/c", b"k8s\0password-in-the-clear".to_vec()).await;
    for transformers in [None, Some(transformers(&[("secrets", &format!("{gcm}, {IDENTITY}"))]))] {
        let report = world.audit(transformers).await;
        let printed = format!("{report:?}{}", serde_json::to_string(&report).expect("JSON"));
        assert!(!printed.contains("password"), "{printed}");
    }
}

#[tokio::test]
async fn a_value_that_only_begins_like_an_object_is_undecodable() {
    let world = World::new().await;
    let gcm = provider("aesgcm", "one", 1);
    world.write(&gcm, "/registry/secrets/ns/a", b"k8s\0\x0a\xffgarbage".to_vec()).await;
    world.write(&gcm, "/registry/secrets/ns/b", b"{garbage".to_vec()).await;
    let report = world.audit(Some(transformers(&[("secrets", &gcm)]))).await;
    let expected =
        ["a", "b"].map(|name| format!("undecodable ns/{name} it is not an object in any known encoding"));
    assert_eq!(findings(&report), expected);
}

#[tokio::test]
async fn old_revisions_of_a_running_store_are_counted_until_they_are_compacted() {
    let world = World::new().await;
    for providers in [IDENTITY, IDENTITY, IDENTITY, &provider("aesgcm", "one", 1)] {
        world.write(providers, "/registry/secrets/ns/a", secret("ns", "a")).await;
    }
    world.put("elsewhere", Vec::new()).await;

    let old = async || Vec::from_iter(world.audit(None).await.copies.iter().map(|group| group.old_revisions));
    assert_eq!(old().await, [Some(0), Some(3)]);
    let report = world.audit(None).await;
    assert!(!report.clean && report.residue.old_revisions["secrets"] == 3, "{report:?}");
    let last = world.audit(None).await.revision;
    world.store.compact(last - 2).await.expect("compacted");
    assert_eq!(old().await, [Some(0), Some(1)]);
    world.store.compact(last).await.expect("compacted");
    assert_eq!(old().await, [Some(0)]);
}

#[tokio::test]
async fn former_plaintext_is_a_finding_if_a_rule_encrypts_its_resource_and_it_is_not_public() {
    let gcm = provider("aesgcm", "one", 1);
    for (path, rule, is_finding) in [
        ("configmaps/ns/settings", "secrets, configmaps", true),
        ("configmaps/ns/settings", "secrets", false),
        ("configmaps/ns/kube-root-ca.crt", "secrets, configmaps", false),
        ("secrets/ns/db", "configmaps", true),
        ("secrets/kube-system/coffer-encryption-probe-abcde", "secrets", false),
    ] {
        let world = World::new().await;
        let key = format!("/registry/{path}");
        let kind = if path.starts_with("secrets") { "Secret" } else { "ConfigMap" };
        world.put(&key, object(kind, "ns", path.rsplit('/').next().expect("a name"))).await;
        let delete = Op::Delete { key: key.into() };
        world.store.txn(Txn { success: vec![delete], ..Txn::default() }).await.expect("deleted");

        let report = world.audit(Some(transformers(&[(rule, &gcm)]))).await;
        assert_eq!(report.clean, !is_finding, "{path} under {rule}: {report:?}");
    }
}
