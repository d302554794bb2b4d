//! No value reaches a Standby that cannot read it.

use coffer_config::encryption::{Reload, Transformers, generate, parse};
use coffer_keys::pair::{Keyring, Reason, admit};
use coffer_sim::SeededRandom;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use super::faulty::Fault;
use super::*;

const PREFIX: &str = "k8s:enc:aesgcm:v1:key_1:";
const BUNDLE: &str = "cluster.alauda.io/etcdkeyseedbundles/rev-1";

/// The key with the prefix `PREFIX`, as a keyring lists it.
fn published_key(check_value: &str, loaded: bool) -> Json {
    json!({"prefix": PREFIX, "checkValue": check_value, "loaded": loaded})
}

/// A write that publishes a keyring with `key_1`. The fields in `changes` replace the defaults.
fn keyring(changes: Json) -> Op {
    let mut keyring = json!({"group": "g", "rootCheckValue": "r", "resources": ["secrets"], "keys": [published_key("a", true)]});
    for (field, value) in changes.as_object().into_iter().flatten() {
        keyring[field] = value.clone();
    }
    put(
        "cluster.alauda.io/etcdencryptionconfigs/default",
        json!({"status": {"keyring": keyring}}).to_string(),
    )
}

/// A pair whose sites publish the default keyring with these changes, and whose source has the seed bundle.
async fn paired(active: Json, standby: Json) -> Pair {
    let pair = Pair::new().await;
    pair.source.write(vec![keyring(active), put(BUNDLE, r#"{"spec":{"revision":1}}"#)]).await;
    pair.target.write(vec![keyring(standby)]).await;
    pair
}

impl Running {
    /// Waits until the replicator reports a problem with this reason.
    async fn reports(&self, reason: Reason) {
        let reported = async || self.replicator.problem().is_some_and(|problem| problem.reason == reason);
        until(&format!("{reason:?}"), reported).await;
    }

    /// Waits until the replicator holds a value back for this reason.
    async fn holds(&self, reason: Reason) {
        until("a held value", async || self.metric("coffer_sync_held") == 1.0).await;
        self.reports(reason).await;
    }
}

#[tokio::test]
async fn unreadable_values_wait_in_order_until_the_standby_has_the_key() {
    let same = || json!({});
    let both =
        json!({"keys": [published_key("a", true), published_key("b", true), {"prefix": "", "loaded": true}]});
    for (active, standby, value, reason) in [
        (same(), json!({"keys": []}), PREFIX, Reason::KeyNotLoaded),
        (same(), json!({"keys": [published_key("a", false)]}), PREFIX, Reason::KeyNotLoaded),
        (same(), json!({"keys": [published_key("b", true)]}), PREFIX, Reason::KeyCheckMismatch),
        (both.clone(), same(), PREFIX, Reason::KeyCheckMismatch),
        (same(), json!({"keys": [], "rootCheckValue": "other"}), PREFIX, Reason::KeyCheckMismatch),
        (same(), json!({"keys": [], "group": "other"}), PREFIX, Reason::GroupMismatch),
        (same(), json!({"resources": ["configmaps"]}), PREFIX, Reason::KeyNotLoaded),
        (same(), json!({"keys": "garbled"}), PREFIX, Reason::KeyUnknown),
        (json!({"keys": []}), same(), PREFIX, Reason::KeyUnknown),
        (same(), same(), "plaintext", Reason::KeyNotLoaded),
        (same(), json!({"keys": [], "resources": []}), "plaintext", Reason::KeyUnknown),
        (same(), json!({"keys": "garbled"}), "plaintext", Reason::KeyUnknown),
    ] {
        let pair = paired(active, standby).await;
        drop(pair.synced().await);
        for (path, value) in [("roles/shop/before", ""), ("secrets/shop/db", value), ("roles/shop/after", "")]
        {
            pair.source.put(path, value).await;
        }

        let running = pair.start();
        running.holds(reason).await;
        assert_eq!(pair.target.names("roles/shop/").await, ["before"]);
        assert!(pair.target.names("secrets/").await.is_empty());

        for store in [&pair.source, &pair.target] {
            store.write(vec![keyring(both.clone())]).await;
        }
        pair.catch_up(&running).await;
        assert!(running.replicator.check().await.expect("checked").consistent);
    }
}

#[test]
fn kms_plugins_of_one_name_are_not_taken_for_one_key() {
    const KMS: &str = "k8s:enc:kms:v2:vault:";
    let both: Keyring =
        serde_json::from_value(json!({"keys": [{"prefix": KMS, "loaded": true}]})).expect("a keyring");
    let problem = admit(KMS.as_bytes(), &both, &both).expect_err("held");
    assert_eq!(problem.reason, Reason::KeyUnknown);
    assert!(problem.message.contains("--assume-same-keys"), "{problem}");
}

#[tokio::test]
async fn a_key_that_the_standby_lacks_is_a_problem_only_until_a_later_one_writes() {
    const NEXT: &str = "k8s:enc:aesgcm:v1:key_2:";
    let next = json!({"prefix": NEXT, "checkValue": "c", "loaded": true});
    for (write, consistent) in [(PREFIX, false), (NEXT, true)] {
        let active =
            json!({"keys": [published_key("a", true), published_key("b", true), next], "writePrefix": write});
        let pair = paired(active, json!({"keys": [published_key("a", true), next]})).await;
        let found = pair.synced().await.replicator.check().await.expect("checked");
        assert_eq!(found.consistent, consistent, "{found}");
    }
}

#[tokio::test]
async fn an_ignored_bundle_is_reported_before_its_key_is_used() {
    let mut pair = paired(json!({}), json!({"keys": []})).await;
    pair.rules =
        pair.rules.with("test", "ignore-prefix-file.txt", &format!("{ROOT}{BUNDLE}")).expect("valid");
    pair.synced().await.reports(Reason::BundleMissing).await;
}

#[tokio::test]
async fn bundles_overtake_a_held_copy_and_a_rewritten_value_releases_it() {
    let pair = paired(json!({}), json!({})).await;
    pair.source.put("secrets/shop/db", "k8s:enc:aescbc:v1:retired:").await;

    let running = pair.start();
    running.holds(Reason::KeyUnknown).await;
    until("the lag to grow", async || running.metric("coffer_sync_lag_seconds") > 0.05).await;

    pair.source.put(&format!("{BUNDLE}0"), "{}").await;
    until("the bundle", async || pair.target.names(BUNDLE).await.len() == 2).await;

    pair.source.put("secrets/shop/db", PREFIX).await;
    pair.catch_up(&running).await;
    let stored = &pair.target.items("secrets/", 0).await[0];
    assert_eq!((&*stored.value, stored.version), (PREFIX.as_bytes(), 1));
    until("the lag to clear", async || running.metric("coffer_sync_lag_seconds") == 0.0).await;
}

#[tokio::test]
async fn withdrawing_a_key_stops_a_transaction_in_flight() {
    let pair = paired(json!({}), json!({})).await;
    let running = pair.synced().await;
    *pair.target.fault.lock() = Some(Fault::Overtaken(keyring(json!({"keys": [published_key("a", false)]}))));
    pair.source.put("secrets/shop/db", PREFIX).await;
    running.holds(Reason::KeyNotLoaded).await;
    assert!(pair.target.names("secrets/").await.is_empty());
}

fn transformers(key_seed: u64, nonce_seed: u64) -> Transformers {
    let file = generate(&["secrets"], &SeededRandom::new(key_seed)).expect("generated");
    let config = parse("test", file.expose(), Reload::Never).expect("valid");
    Transformers::build_unconnected("test", &config, Arc::new(SeededRandom::new(nonce_seed))).expect("built")
}

#[tokio::test]
async fn a_configuration_file_admits_and_compares_values_by_decrypting_them() {
    let mut pair = Pair::new().await;
    let path = "secrets/shop/db";
    // The seed of the key in the Standby's file. The source encrypts with that of seed 1.
    let installed = Arc::new(Mutex::new(2));
    let encrypt = |nonce| transformers(1, nonce).transformer_for("", "secrets").to_storage(b"{}", &key(path));
    let file = installed.clone();
    pair.proof = KeyProof::Decryption(Arc::new(move || Ok(transformers(*file.lock(), 0))));
    pair.source.put(path, encrypt(1).expect("encrypted")).await;

    let running = pair.start();
    running.holds(Reason::KeyUnknown).await;
    assert!(pair.target.names("secrets/").await.is_empty());

    *installed.lock() = 1;
    pair.catch_up(&running).await;

    pair.target.put(path, encrypt(2).expect("encrypted")).await;
    assert!(running.replicator.check().await.expect("checked").consistent);

    *installed.lock() = 2;
    assert_eq!(running.replicator.check().await.expect("checked").undecryptable.count, 1);
}
