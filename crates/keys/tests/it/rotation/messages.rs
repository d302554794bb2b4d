//! What the agent and the manager write about keys and servers that they cannot reach.

use std::sync::Arc;
use std::time::Duration;

use coffer_keys::escrow::Recipients;
use coffer_keys::rotation::agent::Agent;
use coffer_keys::rotation::layout::KeyId;
use coffer_keys::rotation::manager::Manager;
use coffer_runtime::health::Health;
use coffer_runtime::metrics::Registry;
use coffer_sim::SimClock;
use coffer_sim::random::SeededRandom;
use serde_json::{Value as Json, json};
use tokio_util::sync::CancellationToken;

use crate::fake_api::{CONFIG, FakeApi, SECRETS};

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
const STANDBY_REPORT: &str = "/api/v1/namespaces/kube-public/configmaps/etcd-encryption-standby-status";

/// A site with derived keys whose plan has a key without a Secret or bundle.
fn site() -> FakeApi {
    let plan =
        json!({"generation": 1, "resources": ["secrets"], "keys": [KeyId::managed(2, "plain".into())]});
    let mut fake = FakeApi::default();
    *fake.page(CONFIG) = json!({
        "metadata": {"uid": "a"},
        "spec": {"keyStrategy": "deterministic", "deterministic": {"replicationGroupID": "g"}},
        "status": {"rotation": {"plan": plan}},
    });
    *fake.page("/api/v1/namespaces/kube-public") = json!({});
    let bundles = "/apis/cluster.alauda.io/v1alpha1/etcdkeyseedbundles";
    let states = "/apis/cluster.alauda.io/v1alpha1/etcdkeyseedbundlestates";
    for list in [SECRETS, LEASES, "/api/v1/nodes", bundles, states] {
        *fake.page(list) = json!({"items": []});
    }
    fake
}

/// Runs `process` until it writes a status, and returns that status.
/// The clock stands still, except that it advances by thirty seconds once a request is throttled.
async fn first_status(fake: &FakeApi, clock: &SimClock, process: impl Future) -> Json {
    let written = async {
        if fake.throttled.is_some() {
            fake.stalled.notified().await;
            clock.advance(Duration::from_secs(30));
        }
        while fake.sent.lock().is_empty() {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        _ = process => {}
        () = written => {}
        () = tokio::time::sleep(Duration::from_secs(60)) => panic!("no status was written"),
    }
    fake.sent.lock()[0].1["status"].take()
}

async fn manager_status(fake: &FakeApi) -> Json {
    let clock = SimClock::default();
    let manager = Manager {
        api: fake.api(),
        store: None,
        identity: None,
        poll_interval: Duration::from_secs(1),
        role_flip_delay: Duration::from_secs(60),
        clock: Arc::new(clock.clone()),
        random: SeededRandom::of_test(),
        metrics: Arc::default(),
    };
    first_status(fake, &clock, manager.run(&Health::default(), &CancellationToken::new())).await
}

#[tokio::test]
async fn a_derived_key_without_a_secret_or_bundle_shows_no_check_value() {
    let key = &manager_status(&site()).await["keys"][0];
    assert_eq!([&key["name"], &key["keyCheckValue"]], ["key_2", ""]);
}

#[tokio::test]
async fn a_server_without_an_agent_is_named_by_its_host() {
    let mut fake = site();
    let spec = json!({"renewTime": "1970-01-01T00:00:00Z", "holderIdentity": "cp-3 (0.0.0.0:6443)"});
    fake.page(LEASES)["items"] = json!([
        {"metadata": {"name": "apiserver-x", "labels": {"kubernetes.io/hostname": "cp-2"}}, "spec": spec},
        {"metadata": {"name": "coffer-apiserver-1"}, "spec": spec},
    ]);
    let conditions = manager_status(&fake).await["conditions"].to_string();
    let advice = "cp-2 (apiserver-x), cp-3 (0.0.0.0:6443); run coffer keys agent there";
    assert!(conditions.contains(advice), "{conditions}");
}

#[tokio::test]
async fn the_manager_writes_its_status_although_a_list_fails_or_is_throttled() {
    for (list, reason) in
        [(SECRETS, "SecretsUnreadable"), (LEASES, "StepFailed"), ("/api/v1/nodes", "StepFailed")]
    {
        let mut failing = site();
        *failing.page(list) = json!(500);
        let throttled = FakeApi { throttled: Some(list), ..site() };

        for fake in [failing, throttled] {
            let status = manager_status(&fake).await;
            let reconciled = &status["conditions"][0];
            assert_eq!(
                [&status["phase"], &reconciled["status"], &reconciled["reason"]],
                ["Blocked", "False", reason]
            );
        }
    }
}

#[tokio::test]
async fn a_new_manager_keeps_the_failure_of_a_migration_that_has_not_succeeded_since() {
    for (state, healthy) in [("Failed", "False"), ("Success", "True")] {
        let mut fake = site();
        let failure = json!({"reason": "MigrationFailed", "message": "cannot rewrite secrets/a/b"});
        fake.page(CONFIG)["status"]["migration"] = json!({"state": state, "failure": failure});

        assert_eq!(manager_status(&fake).await["conditions"][0]["status"], healthy);
    }
}

#[tokio::test]
async fn the_active_names_a_standby_that_has_not_loaded_the_next_key_for_five_minutes() {
    for (added_at, reason) in
        [("1969-12-31T23:55:01Z", "AsExpected"), ("1969-12-31T23:55:00Z", "StandbyNotReady")]
    {
        let mut fake = site();
        let target = json!({"key": KeyId::managed(2, "plain".into()), "addedAt": added_at, "prepared": true});
        let rotation = &mut fake.page(CONFIG)["status"]["rotation"];
        rotation["role"] = "Active".into();
        rotation["lineage"] = r#""g"/"default""#.into();
        rotation["target"] = target;
        let report = json!({"observedAt": "1970-01-01T00:00:00Z"}).to_string();
        *fake.page(STANDBY_REPORT) = json!({"data": {"status.json": report}});

        let status = manager_status(&fake).await;
        let conditions = status["conditions"].as_array().expect("conditions");
        let paired = conditions.iter().find(|condition| condition["type"] == "Paired").expect("a condition");
        assert_eq!(paired["reason"], reason);
    }
}

#[tokio::test]
async fn an_active_that_follows_a_kms_says_why_the_other_site_is_unknown_and_how_to_declare_it_gone() {
    for (report, cause) in
        [("{}", "since the failover"), (r#"{"observedAt":"1969-01-01T00:00:00Z"}"#, "5 minutes")]
    {
        let mut fake = site();
        *fake.page(CONFIG) = json!({"metadata": {"uid": "a"}, "spec": {"type": "kms"}});
        *fake.page(STANDBY_REPORT) = json!({"data": {"status.json": report}});

        let status = manager_status(&fake).await;
        let conditions = status["conditions"].as_array().expect("conditions");
        let paired = conditions.iter().find(|condition| condition["type"] == "Paired").expect("a condition");
        let message = paired["message"].to_string();
        assert_eq!(paired["status"], "Unknown");
        assert!(message.contains(cause) && message.contains("delete the ConfigMap"), "{message}");
    }
}

async fn agent_status(fake: &FakeApi) -> Json {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("encryption.yaml");
    let content = "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\n\
                   resources: [{resources: [secrets], providers: [{identity: {}}]}]";
    std::fs::write(&file, content).expect("written");

    let clock = SimClock::default();
    let agent = Agent {
        api: fake.api(),
        server: fake.api().client().clone(),
        node: "a".into(),
        file,
        poll_interval: Duration::from_secs(1),
        reload_timeout: Duration::from_secs(60),
        clock: Arc::new(clock.clone()),
    };
    let mut status = first_status(
        fake,
        &clock,
        agent.run(Recipients::default(), &Health::default(), &Registry::default()),
    )
    .await;
    status["deployStatus"]["a"].take()
}

#[tokio::test]
async fn an_agent_whose_server_cannot_decrypt_the_key_secrets_says_how_to_go_on() {
    let mut failing = site();
    *failing.page(SECRETS) = json!(500);
    let throttled = FakeApi { throttled: Some(SECRETS), ..site() };

    for fake in [failing, throttled] {
        let message = agent_status(&fake).await["message"].to_string();
        assert!(message.contains("history file") && message.contains("kubeconfig"), "{message}");
    }
}

/// A site with a root, whose seed bundles have these revisions and fields.
fn with_bundles(bundles: &[(u64, &str, Json)]) -> FakeApi {
    let mut fake = site();
    let root = json!({"data": {"root-key": format!("{}=", "A".repeat(43))}});
    *fake.page(&format!("{SECRETS}/etcd-derivation-root")) = root;
    let bundle = |(revision, seed, annotations): &(u64, &str, Json)| {
        json!({
            "metadata": {"name": format!("rev-{revision}"), "annotations": annotations},
            "spec": {"revision": revision, "seed": seed, "replicationGroupID": "g"},
        })
    };
    let list = fake.page("/apis/cluster.alauda.io/v1alpha1/etcdkeyseedbundles");
    list["items"] = bundles.iter().map(bundle).collect();
    fake
}

/// The condition from which the agents take the state `UpdateFailed`.
async fn derived(fake: &FakeApi) -> Json {
    let status = manager_status(fake).await;
    let mut conditions = status["conditions"].as_array().expect("conditions").iter();
    conditions.find(|condition| condition["type"] == "Derived").expect("the condition").clone()
}

#[tokio::test]
async fn an_invalid_seed_fails_the_derivation_while_a_rotation_waits_for_it() {
    for (target, reason) in [(3, "SeedInvalid"), (4, "AsExpected")] {
        let mut fake = with_bundles(&[(3, "abcd", Json::Null), (4, &"ab".repeat(32), Json::Null)]);
        let rotation = &mut fake.page(CONFIG)["status"]["rotation"];
        (rotation["role"], rotation["target"]) = ("Active".into(), json!({"revision": target}));
        assert_eq!(derived(&fake).await["reason"], reason);
    }
}

#[tokio::test]
async fn only_the_active_is_advised_to_keep_another_root() {
    for (is_standby, advice) in [(false, "--dimension NEW"), (true, "with the Active's file")] {
        let mut fake =
            with_bundles(&[(3, &"ab".repeat(32), json!({"coffer.dev/root-check-value": "other"}))]);
        if is_standby {
            *fake.page("/api/v1/namespaces/kube-public/configmaps/etcd-sync") = json!({"metadata": {}});
        }
        let message = derived(&fake).await["message"].take();
        assert!(message.as_str().is_some_and(|message| message.ends_with(advice)), "{message}");
    }
}
