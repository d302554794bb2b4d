//! Blocked migrations, and commands that overlap.

use coffer_sim::peers::until;
use serde_json::json;

use super::cluster::Cluster;
use super::{CONFIG_MAPS, DENY, is_full};

#[test]
fn a_blocked_migration_names_its_objects_and_the_advised_command_shows_why() {
    const LEFT: &str = "/api/v1/namespaces/gone/secrets";
    let cluster = Cluster::start(1, is_full());
    cluster.send(0, "POST", "/api/v1/namespaces", &json!({"metadata": {"name": "gone"}})).expect("created");
    cluster.create(LEFT, "left");
    cluster.create(CONFIG_MAPS, "legacy");
    cluster.etcd.ctl(&["del", "/registry/namespaces/gone"]);

    // In 1.37, an update needs its namespace only if a policy or a webhook applies to it.
    let policy = DENY.replace("secrets", "secrets, configmaps");
    cluster.kubectl().apply(&policy.replace("etcd-encryption-key-1", "left, legacy"));
    for path in [format!("{LEFT}/left"), format!("{CONFIG_MAPS}/legacy")] {
        until("a rejection", || cluster.send(0, "PATCH", &path, &json!({})).err());
    }

    cluster.keys("init --no-escrow --rate=1000", 0);
    let status = cluster.status("the obstacles", |status| status["migration"]["failed"] == 2);
    let message = status["migration"]["message"].as_str().expect("a message");
    assert!(message.contains("secrets/gone/left, configmaps/default/legacy"), "{message}");

    for line in [message.split_once("coffer keys ").expect("advice").1, "migrate --dry-run"] {
        let shown = cluster.keys(line, 1);
        for part in
            ["gone/left", "its namespace does not exist", "default/legacy", "ValidatingAdmissionPolicy"]
        {
            assert!(shown.contains(part), "{shown}");
        }
    }

    // The failure stays in the status while a slow retry runs.
    cluster.condition("MigrationFailed");
    for index in 0..20 {
        cluster.create(CONFIG_MAPS, &format!("filler-{index}"));
    }
    cluster.keys("init --no-escrow --rate=1", 0);
    let retrying = cluster.status("a retry", |status| status["migration"]["checkpoint"].is_object());
    assert_eq!(retrying["migration"]["state"], "Failed");
    assert!(cluster.keys("status", 1).contains("MigrationFailed"));
}

#[test]
fn two_rotate_commands_both_succeed() {
    let mut cluster = Cluster::start(1, false);
    cluster.keys("init --no-escrow --prune-delay=0s --rate=1000", 0);
    cluster.settle();

    cluster.agents[0].kill();
    std::thread::scope(|scope| {
        let first = scope.spawn(|| cluster.keys("rotate --wait", 0));
        let before = cluster.status("the first request", |status| status["rotation"]["target"].is_object());
        let second = scope.spawn(|| cluster.keys("rotate --wait", 0));
        cluster.status("the second", |status| status["rotation"]["request"] != before["rotation"]["request"]);
        let _agent = cluster.agent(0);
        assert!(first.join().is_ok() && second.join().is_ok());
        assert_eq!(cluster.settle(), "key_2 key_1 aescbc/key1");
    });
}
