//! Derived keys on one site: bad inputs, the test vectors, a change of role, and recovery.

use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_sim::peers::{run, until};
use serde_json::{Value, json};

use super::cluster::{Cluster, GROUP_PATH, SECRETS, SYSTEM_SECRETS};

const VECTORS: &str = include_str!("../../../../crypto/tests/vectors/derivation.json");

/// Returns the test vector with this name from one list of [`VECTORS`].
fn vector(list: &str, name: &str) -> Value {
    let all: Value = serde_json::from_str(VECTORS).expect("JSON");
    all[list].as_array().expect("a list").iter().find(|vector| vector["name"] == name).expect(name).clone()
}

fn bytes(hex: &Value) -> Vec<u8> {
    let hex = hex.as_str().expect("a string");
    (0..hex.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hexadecimal"))
        .collect()
}

/// Creates the bundle of a vector and returns its path.
fn publish(cluster: &Cluster, vector: &Value) -> String {
    let revision: u64 = vector["revision"].as_str().and_then(|text| text.parse().ok()).expect("a revision");
    let body = json!({
        "apiVersion": "cluster.alauda.io/v1alpha1", "kind": "EtcdKeySeedBundle", "metadata": {"name": format!("rev-{revision}")},
        "spec": {
            "revision": revision, "seed": vector["seed"], "replicationGroupID": vector["replicationGroupID"],
            "derivationAlgorithm": vector["derivationAlgorithm"],
        },
    });
    cluster.send(0, "POST", &format!("{GROUP_PATH}/etcdkeyseedbundles"), &body).expect("a bundle");
    format!("{GROUP_PATH}/etcdkeyseedbundles/rev-{revision}")
}

/// Waits until the node reports `cause` under a condition with this reason, and asserts that Secrets are still
/// readable.
fn expect_update_failed(cluster: &Cluster, reason: &str, cause: &str) {
    cluster.condition(reason);
    let status =
        cluster.status(cause, |status| status["deployStatus"]["n0"]["message"].to_string().contains(cause));
    assert_eq!(status["deployStatus"]["n0"]["state"], "UpdateFailed");
    assert!(cluster.keys("status", 1).contains(cause));
    assert_eq!(cluster.get(&format!("{SECRETS}/old"))["data"]["value"], "b2xk");
}

#[test]
fn bundles_yield_the_vectors_keys_and_bad_inputs_are_reported() {
    let mut cluster = Cluster::start(1, false);
    let first = vector("vectors", "default-first");
    let root = bytes(&first["rootSecretHex"]);
    cluster.create(SECRETS, "old");

    let long = json!({"metadata": {"name": "etcd-derivation-root"}, "data": {"root-key": STANDARD.encode([&root[..], b"\n"].concat())}});
    cluster.send(0, "POST", SYSTEM_SECRETS, &long).expect("a Secret");
    let group = first["replicationGroupID"].as_str().expect("a group");
    cluster.keys(&format!("init --group={group} --approval=manual --prune-delay=0s --rate=1000"), 0);
    expect_update_failed(&cluster, "RootSecretInvalid", "must be 32 bytes, got 33");

    let bundle = publish(&cluster, &first);
    let edit = cluster.send(0, "PATCH", &bundle, &json!({"spec": {"seed": "00"}}));
    assert!(edit.is_err_and(|(code, message)| code == 422 && message.contains("immutable")));

    cluster.delete(&format!("{SYSTEM_SECRETS}/etcd-derivation-root"));
    std::fs::write(cluster.path("root"), &root).expect("written");
    cluster.keys("root create --root-file=root", 0);
    cluster.keys("root create --root-file=another", 1);
    assert!(
        cluster
            .keys("root check --root-file=root", 0)
            .contains(first["rootCheckValue"].as_str().expect("a value"))
    );

    approve_and_compare(&cluster, &first);
    read_stored_vectors(&cluster);

    for (revision, field, value, reason, cause) in [
        ("2", "seed", "abcd", "SeedInvalid", "seed must decode to 32 bytes, got 2"),
        ("3", "derivationAlgorithm", "md5", "AlgorithmUnsupported", "unsupported derivation algorithm"),
    ] {
        let mut bad = first.clone();
        (bad["revision"], bad[field]) = (revision.into(), value.into());
        publish(&cluster, &bad);
        expect_update_failed(&cluster, reason, cause);
    }

    let large = vector("vectors", "rev-gt-2-32");
    publish(&cluster, &large);
    cluster.keys("rollback", 0);
    approve_and_compare(&cluster, &large);

    become_standby(&mut cluster);
    overwrite_bundle(&cluster, &large);
    cluster.assert_no_key_was_shown(Some(&root));
}

/// Approves the vector's revision, and compares the derived key and its check value with the vector's.
fn approve_and_compare(cluster: &Cluster, vector: &Value) {
    let revision = vector["revision"].as_str().expect("a revision");
    cluster.status("approval", |status| status["phase"] == "AwaitingApproval");
    let state = cluster.get(&format!("{GROUP_PATH}/etcdkeyseedbundlestates/rev-{revision}"));
    assert_eq!(
        (&state["status"]["phase"], &state["status"]["keyCheckValue"]),
        (&json!("Prepared"), &vector["keyCheckValue"])
    );

    cluster.keys(&format!("approve --revision={revision} --wait"), 0);
    let secret = cluster.get(&format!("{SYSTEM_SECRETS}/etcd-encryption-key-{revision}"));
    assert!(secret["data"]["key"] == vector["secretDataFieldInApiJson"], "another key");
    let prefix = format!("k8s:enc:aesgcm:v1:key_{revision}:");
    assert!(cluster.etcd.value("/registry/secrets/default/old").starts_with(prefix.as_bytes()));
}

/// Writes the vectors' encrypted values to etcd, and checks which of them the server can decrypt.
fn read_stored_vectors(cluster: &Cluster) {
    const KEY: &str = "/registry/secrets/default/demo";
    cluster.keys("pause", 0);
    cluster.status("the pause", |status| status["phase"] == "Paused");
    assert!(cluster.keys("rotate", 1).contains("paused"));

    for (name, expected) in [
        ("rev1", r#""Secret""#),
        ("rev2", "cannot be decrypted"),
        ("rev1-wrong-root", "cannot be decrypted"),
        ("moved", "cannot be decrypted"),
    ] {
        cluster.etcd.put(KEY, &bytes(&vector("storedValues", name)["storedHex"]));
        let response = cluster.send(0, "GET", &format!("{SECRETS}/demo"), &Value::Null);
        let text = response.map_or_else(|(_, message)| message, |secret| secret["kind"].to_string());
        assert!(text.contains(expected), "{name}: {text}");
    }

    cluster.etcd.ctl(&["del", KEY]);
    cluster.keys("resume", 0);
}

/// Turns the site into a Standby, upon which both replicas of the manager must exit.
fn become_standby(cluster: &mut Cluster) {
    cluster.managers.push(cluster.manager(""));
    until("the second replica", || cluster.managers[1].log().contains("has started").then_some(()));

    cluster.create("/api/v1/namespaces/kube-public/configmaps", "etcd-sync");
    for mut replica in cluster.managers.drain(..) {
        assert_eq!(replica.wait(), 3);
        assert!(replica.log().contains("the role changed from Active to Standby"));
    }

    cluster.managers.push(cluster.manager(""));
    assert!(cluster.keys("status --wait", 4).contains("ReplicatorMissing"));
    assert!(cluster.keys("rotate", 1).contains("Standby"));
}

/// Changes a bundle's seed directly in etcd, as replication could. No CEL rule prevents that.
fn overwrite_bundle(cluster: &Cluster, vector: &Value) {
    let key = "/registry/cluster.alauda.io/etcdkeyseedbundles/rev-4294967297";
    let stored = String::from_utf8(cluster.etcd.value(key)).expect("JSON");
    cluster
        .etcd
        .put(key, stored.replace(vector["seed"].as_str().expect("a seed"), &"ab".repeat(32)).as_bytes());
    cluster.condition("SeedBundleConflict");
    assert!(cluster.keys("status --wait -o name", 1).starts_with("key_4294967297\nkey_4294967297\nkey_1\n"));
    assert_eq!(cluster.get(&format!("{SECRETS}/old"))["data"]["value"], "b2xk");
}

#[test]
fn by_default_a_key_waits_for_a_standby_that_has_reported() {
    let cluster = Cluster::start(1, false);
    cluster.keys("root create --root-file=root", 0);
    cluster.keys("init --group=g --approval-delay=0s --prune-delay=0s --rate=1000", 0);
    assert_eq!(cluster.settle(), "key_1 aescbc/key1");

    // This Standby has fallen silent.
    let report = json!({
        "metadata": {"name": "etcd-encryption-standby-status"},
        "data": {"status.json": json!({"observedAt": "2020-01-01T00:00:00Z"}).to_string()},
    });
    cluster.send(0, "POST", "/api/v1/namespaces/kube-public/configmaps", &report).expect("a report");
    cluster.keys("rotate", 0);
    cluster.status("the wait", |status| status["message"].to_string().contains("waiting for the Standby"));
    assert!(cluster.keys("status", 4).contains("ready-approval"));

    cluster.keys("init --approval=timed", 0);
    cluster.status("the second key", |status| status["revision"] == 2);
}

/// CI derives and recovers keys on real servers. keys/it has the rules.
mod long {
    use super::*;

    #[test]
    fn a_backup_whose_key_was_pruned_is_restored_with_the_root_alone() {
        let (rotations, keep) = if super::super::is_full() { (9, 8) } else { (1, 1) };
        let mut cluster = Cluster::start(1, false);
        cluster.create(SECRETS, "old");
        cluster.keys("root create --root-file=root", 0);
        cluster.keys(
            &format!("init --group=g --approval-delay=0s --prune-delay=0s --rate=1000 --keep={keep}"),
            0,
        );
        assert_eq!(cluster.settle(), if keep == 1 { "key_1" } else { "key_1 aescbc/key1" });

        cluster.etcd.ctl(&["snapshot", "save", &cluster.path("snapshot").display().to_string()]);
        let live = cluster.etcd.directory().to_owned();
        let backup = cluster.path("backup");
        cluster.etcd.kill();
        assert_eq!(run(Command::new("cp").arg("-a").args([&live, &backup])).code, 0);
        cluster.etcd.restart();

        let finalizer = json!({"metadata": {"finalizers": ["example.com/backup"]}});
        cluster
            .send(0, "PATCH", &format!("{SYSTEM_SECRETS}/etcd-encryption-key-1"), &finalizer)
            .expect("patched");
        for _ in 0..rotations {
            cluster.keys("rotate --wait", 0);
        }
        let newest: Vec<String> = (0..keep).map(|age| format!("key_{}", rotations + 1 - age)).collect();
        assert_eq!(cluster.settle(), newest.join(" "));

        std::fs::write(cluster.path("wrong"), [7; 32]).expect("written");
        assert!(
            cluster
                .keys("recover --snapshot=snapshot --root-file=wrong --dry-run", 1)
                .contains("needs the root")
        );

        let impostor =
            json!({"type": "aesgcm", "keyName": "key_1", "secretBase64": STANDARD.encode([7; 32])});
        std::fs::write(cluster.path("other.bak"), impostor.to_string()).expect("written");
        cluster.keys("recover --snapshot=snapshot --history=other.bak --out=recovered", 1);
        assert!(!cluster.path("recovered").exists(), "a file that decrypts nothing was written");

        cluster.keys("recover --snapshot=snapshot --history=n0-history.bak --dry-run -o json", 0);
        cluster.keys("recover --snapshot=snapshot --root-file=root --out=n0.conf", 2);
        cluster.keys("recover --snapshot=snapshot --root-file=root --out=recovered", 0);
        cluster.assert_no_key_was_shown(Some(&std::fs::read(cluster.path("root")).expect("the root")));

        cluster.kill_managers();
        cluster.agents.clear();
        cluster.servers[0].kill();
        cluster.etcd.kill();
        std::fs::remove_dir_all(&live).and_then(|()| std::fs::rename(&backup, &live)).expect("restored");
        std::fs::rename(cluster.path("recovered"), cluster.path("n0.conf")).expect("installed");

        cluster.etcd.restart();
        cluster.servers[0].restart();
        assert!(cluster.etcd.value("/registry/secrets/default/old").starts_with(b"k8s:enc:aesgcm:v1:key_1:"));
        assert_eq!(cluster.get(&format!("{SECRETS}/old"))["data"]["value"], "b2xk");

        cluster.kill_managers();
        // Only the node's history knows the revisions that followed the backup.
        let aged = json!({"status": {"deployStatus": {"n0": {"observedAt": "2020-01-01T00:00:00Z"}}}});
        let path = format!("{GROUP_PATH}/etcdencryptionconfigs/default/status");
        cluster.send(0, "PATCH", &path, &aged).expect("an old report");

        cluster.keys("rotate", 0);
        cluster.managers.push(cluster.manager(""));
        cluster
            .status("the old report", |status| status["message"].to_string().contains("a rotation is due"));

        cluster.agents.push(cluster.agent(0));
        cluster.status("the agent", |status| status["phase"] != "Blocked");
        assert!(cluster.settle().starts_with(&format!("key_{}", rotations + 2)));
    }
}
