//! What the agent and the manager write about keys and servers that they cannot reach.

use std::sync::Arc;
use std::time::Duration;

use coffer_keys::rotation::agent::Agent;
use coffer_keys::rotation::layout::KeyId;
use coffer_keys::rotation::manager::Manager;
use coffer_runtime::health::Health;
use coffer_runtime::metrics::Registry;
use coffer_runtime::random::SystemRandom;
use coffer_sim::SimClock;
use serde_json::{Value as Json, json};
use tokio_util::sync::CancellationToken;

use crate::fake_api::{CONFIG, FakeApi, SECRETS};

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";

/// A site with derived keys whose plan has a key without a Secret or bundle.
fn site() -> FakeApi {
    let plan =
        json!({"generation": 1, "resources": ["secrets"], "keys": [KeyId::managed(2, "plain".into())]});
    let mut fake = FakeApi::default();
    *fake.page(CONFIG) = json!({
        "metadata": {},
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

async fn first_status(fake: &FakeApi, process: impl Future) -> Json {
    let written = async {
        while fake.sent.lock().is_empty() {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        _ = process => {}
        () = written => {}
    }
    fake.sent.lock()[0].1["status"].take()
}

async fn manager_status(fake: &FakeApi) -> Json {
    let manager = Manager {
        api: fake.api(),
        store: None,
        identity: None,
        poll_interval: Duration::from_secs(1),
        role_flip_delay: Duration::from_secs(60),
        clock: Arc::new(SimClock::default()),
        random: Arc::new(SystemRandom::new()),
        metrics: Arc::default(),
    };
    first_status(fake, manager.run(&Health::default(), &CancellationToken::new())).await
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
async fn an_agent_whose_server_cannot_decrypt_the_key_secrets_says_how_to_go_on() {
    let (mut fake, directory) = (site(), tempfile::tempdir().expect("a directory"));
    *fake.page(SECRETS) = json!(500);
    let file = directory.path().join("encryption.yaml");
    let content = "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\n\
                   resources: [{resources: [secrets], providers: [{identity: {}}]}]";
    std::fs::write(&file, content).expect("written");
    let agent = Agent {
        api: fake.api(),
        server: fake.api().client().clone(),
        node: "a".into(),
        file,
        poll_interval: Duration::from_secs(1),
        reload_timeout: Duration::from_secs(60),
        clock: Arc::new(SimClock::default()),
    };
    let status = first_status(&fake, agent.run(&Health::default(), &Registry::default())).await;
    let message = status["deployStatus"]["a"]["message"].to_string();
    assert!(message.contains("history file") && message.contains("kubeconfig"), "{message}");
}
