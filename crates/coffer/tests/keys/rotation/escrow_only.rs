//! Escrow for an API server whose encryption file another program owns.

use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_sim::peers::{Process, until};
use serde_json::{Value, json};

use super::cluster::{Cluster, SECRETS};
use super::escrow::{LEASES, generate, save};
use super::{CONFIG_MAPS, is_full};
use crate::quiet;

fn config(rules: &Value) -> String {
    json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": rules})
        .to_string()
}

/// The rule that encrypts Secrets with a secretbox key for each of these numbers.
fn secrets_under(keys: &[u8]) -> Value {
    let key = |number: &u8| json!({"name": format!("key{number}"), "secret": STANDARD.encode([*number; 32])});
    json!({"resources": ["secrets"], "providers": [{"secretbox": {"keys": Vec::from_iter(keys.iter().map(key))}}]})
}

/// Starts an agent with only the permissions of escrow, and waits until its Lease lists `key`.
fn escrow(cluster: &mut Cluster, recipient: &str, key: &str) {
    let line = format!(
        "agent --escrow-only --escrow-recipient={recipient} --node-name=n0 --config=n0.conf --kubeconfig=coffer-keys-escrow0"
    );
    cluster.agents.push(cluster.spawn("escrow", &line));
    until(key, || cluster.get(LEASES).to_string().contains(key).then_some(()));
}

/// Loses the node, saves a snapshot, and starts a server with the file that `keys recover` derives from the snapshot
/// and the identity. Returns that command's stderr.
///
/// The node is lost before the snapshot is saved, so etcd has exactly the snapshot's content.
fn rebuild(cluster: &mut Cluster, snapshot: &str, code: i32) -> String {
    cluster.lose_unrotated_node();
    save(cluster, snapshot);
    let recovered =
        cluster.coffer(&format!("keys recover --snapshot={snapshot} --identity=identity --out=-"));
    assert_eq!(recovered.code, code, "{}", recovered.stderr);
    assert!(!recovered.stdout.contains("recovered-"), "the write key was replaced");
    cluster.start_server(0, is_full(), &recovered.stdout);
    recovered.stderr
}

#[track_caller]
fn expect_value(cluster: &Cluster, collection: &str, name: &str) {
    assert_eq!(cluster.get(&format!("{collection}/{name}"))["data"]["value"], STANDARD.encode(name));
}

#[test]
fn snapshots_without_any_rotation_are_recovered_or_name_what_they_need() {
    let mut cluster = Cluster::start(1, is_full());
    let recipient = generate(&cluster, "identity");

    cluster.create(SECRETS, "one");
    escrow(&mut cluster, &recipient, "aescbc:v1:key1");
    assert!(cluster.coffer("keys doctor").stdout.contains("the keys of n0 are escrowed to age1"));
    rebuild(&mut cluster, "first", 0);
    expect_value(&cluster, SECRETS, "one");

    // Another tool replaces the key and adds a KMS plugin while no agent runs.
    cluster.delete(&format!("{SECRETS}/one"));
    cluster.lose_unrotated_node();
    // This test also runs on kube-apiserver 1.30, which needs an abstract socket.
    let endpoint = format!("unix:///@coffer-escrow-{}", std::process::id());
    let _plugin = plugin(&cluster, &endpoint);
    let kms = json!({"apiVersion": "v2", "name": "vault", "endpoint": endpoint, "timeout": "1m"});
    let with_kms = json!({"resources": ["configmaps"], "providers": [{"kms": kms}, {"identity": {}}]});
    cluster.start_server(0, is_full(), &config(&json!([secrets_under(&[2]), with_kms])));

    cluster.create(SECRETS, "two");
    save(&cluster, "between");
    let between = cluster.keys("recover --snapshot=between --identity=identity --dry-run", 1);
    assert!(between.contains("secretbox/key2"), "{between}");

    cluster.create(CONFIG_MAPS, "settings");
    assert!(cluster.keys("plan", 0).contains("if the server's KMS plugin encrypts"));
    escrow(&mut cluster, &recipient, "kms:v2:vault");
    assert!(cluster.keys("plan", 0).contains("because kms/vault encrypts configmaps"));

    let messages = rebuild(&mut cluster, "changed", 4);
    assert!(messages.contains(&format!("start the KMS plugin kms/vault at {endpoint}")), "{messages}");
    expect_value(&cluster, SECRETS, "two");
    expect_value(&cluster, CONFIG_MAPS, "settings");

    cluster.keys("recover --snapshot=first --escrow-from=changed --identity=identity --dry-run", 0);
    for written in ["n0-recipients.txt", "n0-history.bak", "n0-bak"] {
        assert!(!cluster.path(written).exists(), "{written}");
    }
}

/// Starts Coffer's KMS plugin with a local key.
fn plugin(cluster: &Cluster, endpoint: &str) -> Process {
    let keys = cluster.path("kek");
    std::fs::File::options().write(true).create_new(true).mode(0o600).open(&keys).expect("created");
    std::fs::write(&keys, format!("one: {}\n", STANDARD.encode([9; 32]))).expect("written");
    let mut command = quiet();
    command.args(["kms-plugin", "--listen", endpoint, "--key-file"]).arg(keys);
    let mut process = Process::start("kms", &mut command, &cluster.path(""));
    process.wait_until(|| {
        std::fs::read_to_string(cluster.path("kms.log")).is_ok_and(|log| log.contains("plugin serves"))
    });
    process
}

#[test]
fn a_rotation_names_a_missing_permission_before_it_starts_and_a_group_that_it_cannot_keep() {
    let mut cluster = Cluster::start(1, false);
    cluster.keys("init --no-escrow --resources=*.* --prune-delay=0s --rate=1000", 0);
    let status = cluster.condition("MigrationForbidden");
    assert!(status["message"].to_string().contains("the manager may not list "), "{}", status["message"]);
    assert_eq!([&status["revision"], &status["rotation"]["plan"]["generation"]], [&json!(0); 2]);

    // The agent runs as root without capabilities, as in the chart. The file has another group, as with Kubespray.
    cluster.agents[0].kill();
    let file = cluster.path("n0.conf");
    std::os::unix::fs::chown(&file, None, Some(999)).expect("this test needs root");
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o640)).expect("set");
    let mut command = Command::new("setpriv");
    command.args(["--clear-groups", "--bounding-set=-all", "--inh-caps=-all"]).arg(quiet().get_program());
    command.args(["keys", "agent", "--node-name=n0", "--config=n0.conf", "--kubeconfig=coffer-keys-agent0"]);
    cluster.agents[0] = Process::start("confined", command.current_dir(cluster.path("")), &cluster.path(""));

    cluster.keys("init --resources=secrets", 0);
    let status = cluster.condition("UpdateFailed");
    let message = status["deployStatus"]["n0"]["message"].to_string();
    assert!(message.contains("cannot keep its owner 0 and group 999"), "{message}");
}
