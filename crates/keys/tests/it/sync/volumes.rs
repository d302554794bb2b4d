//! A bound volume is never on the target without its claim.

use coffer_keys::sync::Rules;
use coffer_store::kv::{Op, SharedValue};
use serde_json::{Value as Json, json};

use super::memory::{CHECKPOINT, MARKER, Memory, Sites};
use super::{ROOT, key};

const VOLUME: &str = "persistentvolumes/pv";
const CLAIM: &str = "persistentvolumeclaims/shop/db";
const TERMINATING: &str = r#"{"metadata":{"uid":"c","deletionTimestamp":"2026-01-01T00:00:00Z"}}"#;

/// A PersistentVolume whose `claimRef` names the claim `db` with the UID `c` in this namespace.
fn volume(namespace: &str, phase: &str) -> String {
    let claim = json!({"namespace": namespace, "name": "db", "uid": "c"});
    json!({"metadata": {"uid": "v"}, "spec": {"claimRef": claim}, "status": {"phase": phase}}).to_string()
}

fn object(uid: &str) -> String {
    json!({"metadata": {"uid": uid}}).to_string()
}

fn owned_claim(api_version: &str, kind: &str) -> String {
    let owner = json!({"apiVersion": api_version, "kind": kind, "name": "db", "uid": "o"});
    json!({"metadata": {"uid": "c", "ownerReferences": [owner]}}).to_string()
}

/// A pair that replicates volumes and claims. Its source has a bound volume, but not yet the claim.
fn with_volumes() -> Sites {
    let mut sites = Sites::new();
    sites.rule(
        "sync-prefix-file.txt",
        "/registry/\n/registry/persistentvolumes/\n/registry/persistentvolumeclaims/",
    );
    sites.target.put(MARKER, "");
    sites.source.put(VOLUME, volume("shop", "Bound"));
    sites
}

/// Asserts that at every revision at which the target has the bound volume, it has the claim too.
///
/// That must also hold one revision earlier and later, because controllers watch volumes and claims independently.
fn assert_never_alone(target: &Memory) {
    let data = target.snapshot();
    for revision in 1..=data.revision {
        let read = |path, at| serde_json::from_slice::<Json>(&data.get(&key(path), at)?.value).ok();
        if read(VOLUME, revision).is_none_or(|volume| volume["status"]["phase"] != "Bound") {
            continue;
        }
        for at in [revision - 1, revision, revision + 1] {
            let claim = read(CLAIM, at).unwrap_or_default();
            assert_eq!(claim["metadata"]["uid"], "c", "revision {at}");
            for object in [claim, read("namespaces/shop", at).unwrap_or_default()] {
                assert!(object["metadata"]["deletionTimestamp"].is_null(), "revision {at}");
            }
        }
    }
}

#[test]
fn a_volume_follows_its_claim_in_the_copy_and_in_the_watch() {
    for watched in [false, true] {
        let sites = with_volumes();
        let process = watched.then(|| sites.synced());
        sites.source.put("z.io/databases/shop/db", object("o"));
        sites.source.put(CLAIM, owned_claim("z.io/v1", "Database"));

        let mut process = process.unwrap_or_else(|| sites.start());
        process.settle();
        assert!(sites.target.value(VOLUME).is_some() && process.problem().is_empty());
        assert_never_alone(&sites.target);
    }
}

#[test]
fn a_volume_is_withheld_and_reported_unless_its_claim_stays() {
    // Protobuf: bound to shop/db with UID c.
    let protobuf = "k8s\0\x12\x11\x12\x0f\x22\x0d\x12\x04shop\x1a\x02db\x22\x01c";
    let bound = volume("shop", "Bound");
    for (volume, path, claim, arrives) in [
        (&*bound, CLAIM, object("another"), false),
        (&bound, CLAIM, TERMINATING.to_owned(), false),
        (&bound, CLAIM, owned_claim("z.io/v1", "Database"), false),
        (&bound, CLAIM, "k8s:enc:aesgcm:v1:key_1:".to_owned(), false),
        ("k8s:enc:aesgcm:v1:key_1:", CLAIM, object("c"), false),
        (protobuf, CLAIM, object("another"), false),
        (protobuf, CLAIM, object("c"), true),
    ] {
        let sites = with_volumes();
        sites.source.put(VOLUME, volume);
        sites.source.put(path, &claim);
        let problem = sites.synced().problem();
        assert_eq!(sites.target.value(VOLUME).is_some(), arrives, "{claim}");
        assert_eq!(problem.starts_with("ClaimMissing: withholding /registry/persistentvolumes/pv"), !arrives);
        assert!(sites.check().to_string().contains(&problem));
    }
}

#[test]
fn a_volume_whose_claim_is_local_is_left_out_without_a_lasting_problem() {
    let sites = with_volumes();
    sites.source.put(VOLUME, volume("default", "Bound"));
    sites.source.put("persistentvolumeclaims/default/db", object("c"));
    assert_eq!(sites.synced().problem(), "");
    assert_eq!(sites.target.value(VOLUME), None);
    assert!(sites.check().to_string().contains("because their claims are not: 1."));
}

#[test]
fn a_volume_leaves_before_its_claim_and_returns_once_it_is_released() {
    let removals: [fn(&Memory); 5] = [
        |source| source.delete(CLAIM),
        |source| source.put(CLAIM, TERMINATING),
        |source| source.put(CLAIM, object("another")),
        |source| source.put("namespaces/shop", TERMINATING),
        |source| source.delete("namespaces/shop"),
    ];
    for remove in removals {
        let sites = with_volumes();
        sites.source.put("namespaces/shop", object("n"));
        sites.source.put(CLAIM, object("c"));
        let mut process = sites.synced();

        remove(&sites.source);
        process.settle();
        assert_never_alone(&sites.target);

        sites.source.put(VOLUME, volume("shop", "Released"));
        process.settle();
        assert!(sites.check().consistent && process.problem().is_empty());
    }
}

#[test]
fn a_pruned_claim_takes_a_volume_with_it_that_is_no_longer_replicated() {
    let mut sites = with_volumes();
    sites.source.put(CLAIM, object("c"));
    sites.synced();
    sites.rule("ignore-prefix-file.txt", "/registry/persistentvolumes/");
    sites.source.delete(CLAIM);
    sites.source.compact_all();
    sites.options.prune = true;
    sites.approve();
    sites.synced();
    assert_eq!(sites.target.value(CLAIM), None);
    assert_never_alone(&sites.target);
}

#[test]
fn a_volume_that_the_first_release_copied_without_its_claim_is_removed() {
    let mut sites = with_volumes();
    sites.rules = Rules::builtin(ROOT);
    sites.target.put(VOLUME, volume("shop", "Bound"));
    sites.target.put("persistentvolumes/own", volume("shop", "Bound"));
    let old = json!({"source": "a", "revision": sites.source.revision(), "complete": true, "marked": true});
    sites.target.write(Op::Put {
        key: CHECKPOINT.into(),
        value: SharedValue(old.to_string().into()),
        lease: 0,
    });
    sites.synced();
    assert!(sites.target.value(VOLUME).is_none() && sites.target.value("persistentvolumes/own").is_some());
}

#[test]
fn an_unbound_volume_stays_behind_and_is_not_missed() {
    for spec in [json!({}), json!({"claimRef": {"namespace": "shop", "name": "db"}})] {
        let unbound = json!({"metadata": {"uid": "v"}, "spec": spec, "status": {"phase": "Available"}});
        let sites = with_volumes();
        sites.source.put(VOLUME, unbound.to_string());
        let mut process = sites.synced();
        assert!(sites.target.value(VOLUME).is_none() && process.problem().is_empty());
        assert!(sites.check().consistent);

        sites.source.put(VOLUME, volume("shop", "Bound"));
        sites.source.put(CLAIM, object("c"));
        process.settle();
        assert!(sites.target.value(VOLUME).is_some());

        sites.source.put(VOLUME, unbound.to_string());
        process.settle();
        assert!(sites.target.value(VOLUME).is_none() && sites.check().consistent);
    }
}

#[test]
fn a_sites_own_spare_volume_is_neither_pruned_nor_overwritten_unasked() {
    let spare = json!({"metadata": {"uid": "own"}, "spec": {}, "status": {"phase": "Available"}}).to_string();
    let mut sites = with_volumes();
    sites.options.prune = true;
    sites.target.put(VOLUME, &spare);
    sites.source.put(CLAIM, object("c"));
    sites.source.put(VOLUME, volume("shop", "Bound"));
    assert!(sites.plan().needs_approval());
    sites.source.delete(VOLUME);
    sites.synced();
    assert!(sites.check().consistent && sites.target.value(VOLUME).is_some_and(|value| value == spare));
}

#[test]
fn ephemeral_volumes_and_their_claims_belong_to_one_site() {
    let mut sites = with_volumes();
    sites.source.put(CLAIM, owned_claim("v1", "Pod"));
    assert_eq!(sites.synced().problem(), "");
    assert_eq!(sites.target.value(VOLUME), None);

    let own = |text: String| text.replace(r#""c""#, r#""own""#);
    for path in [CLAIM, "persistentvolumeclaims/shop/other"] {
        sites.target.put(path, own(owned_claim("v1", "Pod")));
    }
    sites.target.put("persistentvolumes/own", own(volume("shop", "Bound")));
    let claim = sites.target.value(CLAIM);
    assert_eq!(sites.synced().problem(), "");
    let found = sites.check();
    assert!(found.consistent && sites.target.value(CLAIM) == claim, "{found}");

    sites.options.prune = true;
    assert!(!sites.plan().needs_approval());
    sites.target.put(CLAIM, object("own"));
    assert_eq!(sites.check().surplus.keys, ["/registry/persistentvolumes/own"]);
}

#[test]
fn the_watch_leaves_the_claim_and_the_volume_of_a_pod_of_the_standby() {
    let sites = with_volumes();
    let mut process = sites.synced();
    let own = |text: String| text.replace(r#""c""#, r#""own""#);
    sites.target.put(CLAIM, own(owned_claim("v1", "Pod")));
    sites.target.put("persistentvolumes/own", own(volume("shop", "Bound")));
    let state = || [CLAIM, "persistentvolumes/own"].map(|path| sites.target.value(path));
    let before = state();

    sites.source.put(CLAIM, owned_claim("v1", "Pod"));
    process.settle();
    assert_eq!(state(), before);
    sites.source.delete(CLAIM);
    process.settle();
    assert_eq!(state(), before);
}

#[test]
fn a_resumed_prune_leaves_the_volume_of_a_pod_of_the_standby() {
    let mut sites = with_volumes();
    sites.source.delete(VOLUME);
    sites.target.put(CLAIM, owned_claim("v1", "Pod"));
    sites.target.put(VOLUME, volume("shop", "Bound"));
    sites.target.put("secrets/shop/surplus", "old");
    sites.options.prune = true;
    sites.approve();

    let mut process = sites.start();
    while sites.target.snapshot().get(CHECKPOINT, i64::MAX).is_none() {
        process.step().expect("approved");
    }
    drop(process);
    assert!(sites.target.value("secrets/shop/surplus").is_some(), "the copy was not interrupted");

    sites.synced();
    assert!(sites.target.value(VOLUME).is_some() && sites.target.value("secrets/shop/surplus").is_none());
}

#[test]
fn a_claim_that_replaces_the_one_of_a_pod_is_deleted_with_its_original() {
    let sites = with_volumes();
    let mut process = sites.synced();
    sites.target.put(CLAIM, owned_claim("v1", "Pod"));
    sites.source.put(CLAIM, object("other"));
    sites.source.delete(CLAIM);
    process.settle();
    assert_eq!(sites.target.value(CLAIM), None);
}
