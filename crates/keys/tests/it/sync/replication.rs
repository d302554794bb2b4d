//! Copying, resuming, and the guards against a wrong pair.

use coffer_sim::SeededRandom;
use serde_json::{Value as Json, json};

use super::faulty::Fault;
use super::*;

const SHOP: &str = "secrets/shop/";
const MARKER: &str = "configmaps/kube-public/etcd-sync";

#[tokio::test]
async fn the_copy_and_the_watch_select_the_same_keys() {
    let pair = Pair::new().await;
    let lease = pair.source.inner.lease_grant(Duration::from_secs(3600)).await.expect("a lease");
    let write = async |name: &str| {
        let leased =
            Op::Put { key: key(&format!("{SHOP}leased-{name}")), value: SharedValue("x".into()), lease };
        let foreign = Op::Put {
            key: format!("/registry2/{SHOP}{name}").into(),
            value: SharedValue("x".into()),
            lease: 0,
        };
        let others =
            [SHOP, "secrets/kube-system/", "minions/"].map(|path| put(&format!("{path}{name}"), "x"));
        pair.source.write([&[leased, foreign][..], &others].concat()).await;
    };

    write("copied").await;
    let running = pair.synced().await;
    write("watched").await;
    pair.catch_up(&running).await;
    assert_eq!(pair.target.names("").await, ["secrets/shop/copied", "secrets/shop/watched"]);
}

#[tokio::test]
async fn a_restart_replays_deletions_and_rewrites_only_what_differs() {
    let mut pair = Pair::new().await;
    pair.source.write(["a", "b", "c"].map(|name| put(&format!("{SHOP}{name}"), "1")).to_vec()).await;
    drop(pair.synced().await);
    let before = pair.target.items("secrets/shop/a", 0).await;

    pair.source.delete("secrets/shop/b").await;
    pair.target.put("secrets/shop/c", "edited on the Standby").await;

    pair.approve().await;
    pair.synced().await;
    assert_eq!(pair.target.content(SHOP, 0).await, pair.source.content(SHOP, 0).await);
    assert_eq!(pair.target.items("secrets/shop/a", 0).await, before);
}

#[tokio::test]
async fn after_compaction_surplus_keys_are_reported_and_deleted_only_on_request() {
    let mut pair = Pair::new().await;
    pair.source.put("secrets/shop/old", "1").await;
    let kept = ["cluster.alauda.io/etcdkeyseedbundles/rev-9", "secrets/kube-system/own"];
    pair.target.write(kept.map(|path| put(path, "{}")).to_vec()).await;
    drop(pair.synced().await);

    pair.source.delete("secrets/shop/old").await;
    pair.source.inner.compact(pair.source.put("secrets/shop/new", "1").await).await.expect("compacted");
    let found = pair.synced().await.replicator.check().await.expect("checked");
    assert_eq!((found.consistent, found.missed.count), (false, 0));
    assert_eq!(found.surplus.keys, ["/registry/secrets/shop/old"]);

    pair.options.prune = true;
    assert_eq!(pair.synced().await.replicator.check().await.expect("checked").surplus.count, 1);
    pair.approve().await;
    assert!(pair.synced().await.replicator.check().await.expect("checked").consistent);
    assert_eq!(pair.target.names("").await, [kept[0], kept[1], "secrets/shop/new"]);
}

#[tokio::test]
async fn an_ignore_rule_protects_a_local_edit_from_a_full_copy() {
    let pair = Pair::new().await;
    pair.source.put("configmaps/shop/site", "a").await;
    let running = pair.synced().await;

    pair.target.put("configmaps/shop/site", "b").await;
    let report = running.replicator.check().await.expect("checked").to_string();
    assert!(report.contains("different keys: 1\n  /registry/configmaps/shop/site\n"), "{report}");
    assert!(report.contains("ignore-equal.txt"), "{report}");

    let rules = pair.rules.clone().with("test", "ignore-equal.txt", "/registry/configmaps/shop/site");
    running.replicator.set_rules(rules.expect("valid"));
    until("a second copy", async || running.metric("coffer_sync_full_copies_total") == 2.0).await;
    assert_eq!(pair.target.items("configmaps/", 0).await[0].value, "b");
}

#[tokio::test]
async fn revisions_and_values_beyond_one_transaction_are_split() {
    let pair = Pair::new().await;
    for half in 0..2 {
        pair.source.write((0..100).map(|n| put(&format!("{SHOP}{half}-{n}"), "x")).collect()).await;
        pair.source.put(&format!("secrets/large/{half}"), vec![b'x'; 1_200_000]).await;
    }
    let running = pair.synced().await;
    assert_eq!(pair.target.names(SHOP).await.len(), 200);

    *pair.target.fault.lock() = Some(Fault::LostResponse);
    pair.source.write(vec![Op::DeleteRange { start: key(SHOP), end: prefix_end(&key(SHOP)) }]).await;
    pair.catch_up(&running).await;
    assert_eq!(pair.target.names("secrets/").await, ["large/0", "large/1"]);
}

#[tokio::test]
async fn owners_are_copied_before_their_dependents() {
    let pair = Pair::new().await;
    let owned =
        |uid, owner| json!({"metadata": {"uid": uid, "ownerReferences": [{"uid": owner}]}}).to_string();
    let objects = [
        ("cluster.alauda.io/etcdkeyseedbundles/rev-1", "{}".to_owned()),
        ("apiextensions.k8s.io/customresourcedefinitions/apps.z.io", "{}".to_owned()),
        ("namespaces/shop", "{}".to_owned()),
        ("z.io/apps/shop/app", r#"{"metadata":{"uid":"1"}}"#.to_owned()),
        // Protobuf: UID 2, owned by 1.
        ("deployments/shop/web", "k8s\0\x12\x0a\x0a\x08\x2a\x012\x6a\x03\x22\x011".to_owned()),
        ("b.io/machines/shop/m", owned("3", "2")),
        ("configmaps/shop/opaque", "?".to_owned()),
        // Protobuf: UID 5, owned by a ConfigMap.
        (
            "statefulsets/shop/db",
            "k8s\0\x12\x15\x0a\x13\x2a\x015\x6a\x0e\x0a\x09ConfigMap\x22\x019".to_owned(),
        ),
        ("b.io/results/shop/r", owned("6", "5")),
        ("a.io/cycles/shop/c", owned("4", "4")),
    ];

    pair.source.write(objects.iter().map(|(path, value)| put(path, value)).collect()).await;
    pair.synced().await;
    let mut items = pair.target.items("", 0).await;
    items.sort_by_key(|item| item.mod_revision);
    assert_eq!(
        items.into_iter().map(|item| item.key).collect::<Vec<_>>(),
        objects.map(|(path, _)| key(path))
    );
}

#[tokio::test]
async fn a_replaced_or_restored_source_must_be_accepted() {
    for (uid, expected) in [("other", "the source is cluster \"other\""), ("active", "before the checkpoint")]
    {
        let mut pair = Pair::new().await;
        pair.options.prune = true;
        pair.source.put("secrets/shop/a", "1").await;
        drop(pair.synced().await);

        pair.source = Store::new().await;
        pair.source.put("namespaces/kube-system", json!({"metadata": {"uid": uid}}).to_string()).await;
        pair.start().fails_with(expected).await;
        assert_eq!(pair.target.names(SHOP).await, ["a"]);

        pair.options.accept_new_source = true;
        pair.start().fails_with("needs approval").await;
        pair.approve().await;
        pair.synced().await;
        assert!(pair.target.names(SHOP).await.is_empty());
    }
}

#[tokio::test]
async fn stores_that_form_no_pair_are_rejected() {
    let mut pair = Pair::new().await;
    pair.target.put(MARKER, "").await;
    drop(pair.synced().await);

    pair.target.delete(MARKER).await;
    pair.start().fails_with("the target was promoted").await;
    pair.target.put(MARKER, "").await;
    pair.start().fails_with("the target was promoted").await;

    pair.target = pair.source.clone();
    pair.start().fails_with("the same etcd").await;

    pair.target = Store::new().await;
    pair.options.identity = "second".to_owned();
    let running = pair.synced().await;
    pair.source.put(MARKER, "").await;
    running.fails_with("the source is a Standby").await;

    pair.source = Store::new().await;
    pair.start().fails_with("the source has no key below /registry/").await;
}

#[tokio::test]
async fn a_new_replicator_fences_the_old_one() {
    let mut pair = Pair::new().await;
    let old = pair.synced().await;
    pair.options.identity = "second".to_owned();
    drop(pair.synced().await);
    pair.source.put("secrets/shop/late", "1").await;
    old.fails_with("taken over").await;
    assert!(pair.target.names(SHOP).await.is_empty());
}

#[tokio::test]
async fn a_silent_watch_is_replaced() {
    let mut pair = Pair::new().await;
    pair.options.stall_timeout = Duration::from_millis(100);
    *pair.source.fault.lock() = Some(Fault::SilentWatch);
    let running = pair.start();
    until("the watch", async || pair.source.fault.lock().is_none()).await;
    pair.source.put("secrets/shop/a", "1").await;
    pair.catch_up(&running).await;
    assert_eq!(pair.target.names(SHOP).await, ["a"]);
    assert!(running.metric("coffer_sync_errors_total") >= 1.0);
}

/// `COFFER_SYNC_OPERATIONS` sets the number of writes.
#[tokio::test]
async fn the_target_equals_the_source_at_its_checkpoint_through_crashes_and_lost_messages() {
    let operations = std::env::var("COFFER_SYNC_OPERATIONS").map_or(2000, |n| n.parse().expect("a number"));
    let pair = Pair::new().await;
    let random = SeededRandom::new(17);
    let mut running = pair.synced().await;
    let mut compared = 0;

    for round in 0..operations / 10_u32 {
        let op = |lane| match format!("{SHOP}{lane}-{}", random.below(20)) {
            path if random.one_in(4) => Op::Delete { key: key(&path) },
            path => put(&path, round.to_string()),
        };
        pair.source.write((0..10).map(op).collect()).await;
        match random.below(60) {
            0 => *pair.target.fault.lock() = Some(Fault::LostRequest),
            1 => *pair.target.fault.lock() = Some(Fault::LostResponse),
            2 => running = pair.start(),
            3..10 => compared += u32::from(compare_at_checkpoint(&pair).await),
            10 => pair.catch_up(&running).await,
            _ => {}
        }
    }

    pair.catch_up(&running).await;
    assert_eq!(pair.target.content(SHOP, 0).await, pair.source.content(SHOP, 0).await);
    assert!(compared > 0);
}

/// Asserts that the target equals the source at the checkpoint's revision. Returns whether there were keys to compare.
async fn compare_at_checkpoint(pair: &Pair) -> bool {
    let request = RangeRequest { start: "coffer-sync/registry/checkpoint".into(), ..RangeRequest::default() };
    let found = pair.target.range(request).await.expect("read");
    let checkpoint: Json = serde_json::from_slice(&found.items[0].value).expect("JSON");
    let expected = pair.source.content(SHOP, checkpoint["revision"].as_i64().expect("a revision")).await;
    assert_eq!(pair.target.content(SHOP, found.revision).await, expected);
    !expected.is_empty()
}
