//! Key rotation with real processes.

mod cluster;
mod derived;
mod escrow;
mod escrow_only;
mod joining;
mod kms;
mod obstacles;

use std::time::Duration;

use coffer_sim::peers::until;
use serde_json::{Value, json};

use cluster::{Cluster, GROUP_PATH, SECRETS, SYSTEM_SECRETS};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// Whether this is `cargo xtask conformance keys`, which adds kube-apiserver and uses the full sizes.
fn is_full() -> bool {
    std::env::var_os("COFFER_FULL_ROTATION").is_some()
}

#[test]
fn two_servers_read_each_others_writes_throughout_adoption_and_rotation() {
    let mut cluster = Cluster::start(2, is_full());
    for collection in [SECRETS, CONFIG_MAPS] {
        cluster.create(collection, "old");
        cluster.create(collection, "busy");
    }
    assert!(cluster.keys("rotate", 1).contains("coffer keys init"));
    assert!(cluster.keys("init --resources=*.* --group=g", 2).contains("cluster.alauda.io"));
    let misspelt = cluster.keys("init --resources=secrets,configmap,deployments,jobs.batch", 2);
    assert!(misspelt.contains(r#"no resource ["configmap", "deployments"]"#), "{misspelt}");
    assert!(cluster.keys("plan", 0).contains("Encrypt secrets, configmaps and the other resources"));

    let init = "init --no-escrow --keep=1 --prune-delay=2s --rate=1000 --nodes=n0,n1, --config=n0.conf";
    for line in [&format!("{init} --dry-run"), init] {
        let shown = cluster.keys(line, 0);
        for effect in
            ["Create the Etcd", "Begin to encrypt configmaps", "in place of aescbc/key1", "Remove identity"]
        {
            assert!(shown.contains(effect), "{shown}");
        }
    }

    assert_eq!(settle_under_load(&cluster), "key_1");
    let shown = cluster.keys("init --keep=2", 0);
    assert!(shown.contains("spec.keepRevisions from 1 to 2") && !shown.contains("Rewrite"), "{shown}");
    assert!(cluster.keys("plan", 0).contains("[key_1, key_2]"));

    cluster.agents[1].kill();
    cluster.keys("rotate", 0);
    let status = cluster.status("the first node", |status| status["message"] == "waiting for n1");
    assert_eq!(
        (&status["phase"], &status["deployStatus"]["n0"]["revision"]),
        (&json!("Preparing"), &json!(1))
    );
    cluster.keys("status --wait --timeout=200ms", 124);

    cluster.agents[1] = cluster.agent(1);
    assert_eq!(settle_under_load(&cluster), "key_2 key_1");

    for (collection, resource) in [(SECRETS, "secrets"), (CONFIG_MAPS, "configmaps")] {
        assert_eq!(cluster.get(&format!("{collection}/old"))["data"]["value"], "b2xk");
        assert!(
            cluster
                .etcd
                .value(&format!("/registry/{resource}/default/old"))
                .starts_with(b"k8s:enc:aesgcm:v1:key_2:")
        );
    }

    let [first, second] =
        ["n0.conf", "n1.conf"].map(|name| std::fs::read(cluster.path(name)).expect("a file"));
    assert!(first == second, "the nodes have different files");
    cluster.assert_no_key_was_shown(None);
}

/// Waits until the manager is idle, while each server reads what the other has just written. Returns the keys.
fn settle_under_load(cluster: &Cluster) -> String {
    std::thread::scope(|scope| {
        let settled = scope.spawn(|| cluster.settle());
        for round in (0_usize..).take_while(|_| !settled.is_finished()) {
            let server = round % 2;
            let collection = [SECRETS, CONFIG_MAPS][round / 2 % 2];
            let change = json!({"metadata": {"labels": {"round": round.to_string()}}});
            cluster.send(server, "PATCH", &format!("{collection}/busy"), &change).expect("a write");
            let list = cluster.send(1 - server, "GET", collection, &Value::Null).expect("a list");
            assert_eq!(list["items"][0]["metadata"]["labels"], change["metadata"]["labels"]);
            std::thread::sleep(Duration::from_millis(200));
        }
        settled.join().expect("a finished rotation")
    })
}

/// A policy that denies updates of one key Secret, and quotes the key in its message.
const DENY: &str = "
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: quote}
spec:
  matchConstraints:
    resourceRules:
    - {apiGroups: [''], apiVersions: [v1], operations: [UPDATE], resources: [secrets], resourceNames: [etcd-encryption-key-1]}
  validations: [{expression: 'false', messageExpression: \"'denied ' + string(object.data.key)\"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: quote}
spec: {policyName: quote, validationActions: [Deny]}
";

#[test]
fn a_migration_survives_a_kill_and_keeps_the_key_of_a_denied_object() {
    let count: u64 = if is_full() { 10_000 } else { 20 };
    let mut cluster = Cluster::start(1, false);
    cluster.keys("init --no-escrow --resources=secrets --prune-delay=0s --rate=1000 --keep=1", 0);
    assert_eq!(cluster.settle(), "key_1");

    (0..count).for_each(|index| cluster.create(SECRETS, &format!("s{index:05}")));
    cluster.kubectl().apply(DENY);
    let denied = format!("{SYSTEM_SECRETS}/etcd-encryption-key-1");
    let (_, message) = until("the policy", || cluster.send(0, "PATCH", &denied, &json!({})).err());
    assert!(
        message.contains(cluster.get(&denied)["data"]["key"].as_str().expect("a key")),
        "the policy quotes no key"
    );

    // The second half takes 10 seconds, so a late kill still interrupts it.
    cluster.keys(&format!("init --rate={}", count / 20), 0);
    cluster.keys("rotate", 0);
    cluster.status("half of the objects", |status| status["migration"]["done"].as_u64() >= Some(count / 2));

    cluster.kill_managers();
    cluster.delete(&format!("{SECRETS}/s{:05}", count - 1));
    let changed = format!("{SECRETS}/s{:05}", count - 2);
    cluster.send(0, "PATCH", &changed, &json!({"data": {"value": "bmV3"}})).expect("a write");
    cluster.delete(&format!("{SECRETS}/s00000"));
    cluster.keys("init --rate=1000", 0);
    cluster.managers.push(cluster.manager(""));

    let status = cluster.condition("RetentionExceeded");
    // A run that had started over would not count the first object, which is deleted by now.
    assert!(cluster.managers[0].log().contains(&format!("rewrote a page done={}", count + 2)));
    assert_eq!(status["migration"]["state"], "Failed");
    assert!(
        status["migration"]["message"]
            .to_string()
            .contains("secrets/kube-system/etcd-encryption-key-1 (1 in all)")
    );
    assert_eq!(
        [&status["keys"][0]["objects"], &status["keys"][1]["objects"]],
        [&json!(count - 1), &json!(1)]
    );

    cluster.kill_managers();
    cluster.delete("/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings/quote");
    cluster.managers.push(cluster.manager("--etcd-prefix=/elsewhere"));
    assert!(cluster.condition("StepFailed")["message"].to_string().contains("--etcd-prefix"));

    cluster.kill_managers();
    cluster.managers.push(cluster.manager(""));
    assert_eq!(cluster.settle(), "key_2");
    assert_eq!(cluster.get(&changed)["data"]["value"], "bmV3");
    assert!(matches!(cluster.send(0, "GET", &denied, &Value::Null), Err((404, _))));

    let audit = cluster.coffer(&format!("audit --etcd-servers={} --config=n0.conf", cluster.etcd.url()));
    assert_eq!(audit.code, 0, "{}", audit.stdout);
    cluster.assert_no_key_was_shown(None);
}

/// CI rotates, derives, migrates and recovers keys on real servers. keys/it has the rules.
mod long {
    use super::*;

    #[test]
    fn a_request_that_follows_another_before_the_manager_acts_does_what_was_asked() {
        let mut cluster = Cluster::start(1, false);
        cluster.keys("init --no-escrow --prune-delay=0s --rate=1000", 0);
        cluster.settle();
        cluster.keys("rotate --wait", 0);
        for (commands, key) in [
            (["rotate", "rollback"], "key_2"),
            (["rollback", "rollback"], "key_1"),
            (["rotate --emergency", "rotate"], "key_3"),
        ] {
            cluster.kill_managers();
            for command in commands {
                cluster.keys(command, 0);
            }
            cluster.managers.push(cluster.manager(""));
            assert!(cluster.settle().starts_with(key), "{commands:?}");
        }
        assert!(cluster.keys("history", 0).contains("emergency"));

        // The manager has accepted the rollback, and waits for the agent.
        cluster.agents.drain(..).for_each(|mut agent| agent.kill());
        cluster.keys("rollback --to=1", 0);
        cluster
            .status("the rollback", |status| status["rotation"]["request"].to_string().contains("rollback"));
        let request = || {
            cluster.get(&format!("{GROUP_PATH}/etcdencryptionconfigs/default"))["metadata"]["annotations"]
                .take()
        };
        let first = request();
        assert!(cluster.keys("rollback", 0).contains("Requested key_1"));
        assert_eq!(request(), first);
        assert!(cluster.keys("rotate", 0).contains("Requested key_4"));

        cluster.kill_managers();
        cluster.keys("rollback --to=2", 0);
        assert!(cluster.keys("rotate --wait --timeout=1s", 124).contains("has not taken up the rollback"));
    }

    #[test]
    fn a_rollback_passes_over_a_key_that_was_cancelled() {
        let cluster = Cluster::start(1, false);
        cluster.keys("root create --root-file=root", 0);
        cluster.keys("init --group=g --approval-delay=0s --prune-delay=0s --rate=1000", 0);
        cluster.settle();
        cluster.keys("init --approval=manual", 0);
        cluster.keys("rotate", 0);
        cluster.status("the second key", |status| status["phase"] == "AwaitingApproval");
        cluster.keys("rollback --wait", 0);
        cluster.keys("rotate --emergency --wait", 0);
        cluster.keys("rollback", 0);
        assert_eq!(cluster.settle(), "key_1 key_3 key_2 aescbc/key1");
    }

    #[test]
    fn a_value_under_a_pruned_key_is_repaired() {
        const STORED: &str = "/registry/secrets/kube-system/old";
        let mut cluster = Cluster::start(1, false);
        cluster.create(SYSTEM_SECRETS, "old");
        let backup = cluster.etcd.value(STORED);
        cluster.keys("init --no-escrow --resources=secrets --prune-delay=0s --rate=1000 --keep=1", 0);
        assert_eq!(cluster.settle(), "key_1");

        // The manager starts while the key Secrets cannot be listed.
        cluster.kill_managers();
        cluster.etcd.put(STORED, &backup);
        until("a failing list", || cluster.send(0, "GET", SYSTEM_SECRETS, &Value::Null).err());
        // The stored status is recent and healthy, as after a restore.
        for command in ["status", "doctor"] {
            assert!(cluster.keys(command, 1).contains("SecretsUnreadable"), "{command}");
        }
        cluster.managers.push(cluster.manager(""));
        until("the repair", || {
            cluster.etcd.value(STORED).starts_with(b"k8s:enc:aesgcm:v1:key_1:").then_some(())
        });
        assert_eq!(cluster.settle(), "key_1");
        assert_eq!(cluster.get(&format!("{SYSTEM_SECRETS}/old"))["data"]["value"], "b2xk");

        // An unhealthy condition other than the audit's decides the exit code too.
        cluster.delete(&format!("{SYSTEM_SECRETS}/etcd-encryption-key-1"));
        assert!(cluster.keys("rollback --to=1 --wait", 1).contains("the Secret of key_1 is missing"));
        cluster.keys("rotate --wait", 0);
    }
}
