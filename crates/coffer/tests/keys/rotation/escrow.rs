//! Backups that need only an age identity.

use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_sim::marks::position;
use coffer_sim::peers::{program, request, run, until};
use serde_json::{Value, json};

use super::cluster::{Cluster, GROUP_PATH, SECRETS};
use super::is_full;

pub(super) const LEASES: &str =
    "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases?labelSelector=coffer.dev/escrow";
/// The etcd key of the escrow's copy, which is stored outside the API server's encryption.
const COPY: &str = "/coffer-escrow/v1/registry";

#[test]
fn every_snapshot_is_recovered_from_itself_and_the_identity() {
    let (nodes, upstream, rotations) = if is_full() { (2, 2, 3) } else { (1, 0, 1) };
    let mut cluster = Cluster::start_with(nodes, upstream);
    generate(&cluster, "stranger");
    escrow_to(&mut cluster, "identity");
    cluster.create(SECRETS, "old");
    let names = ["n0", "n1"][..nodes].join(",");
    cluster.keys(&format!("init --keep=1 --prune-delay=0s --rate=1000 --nodes={names}"), 0);

    let mut snapshots = Vec::new();
    let mut status = Value::Null;
    let step = |status: &Value| json!([status["phase"], status["revision"]]);
    for revision in 1..=rotations {
        while step(&status) != json!(["Idle", revision]) {
            status = cluster.status("the next phase", |now| {
                Some(0) < now["rotation"]["plan"]["generation"].as_u64() && step(now) != step(&status)
            });
            let name = format!("s{}", snapshots.len());
            cluster.create(SECRETS, &name);
            save(&cluster, &name);
            snapshots.push(name);
        }
        if revision < rotations {
            cluster.keys("rotate", 0);
        }
    }

    assert_eq!(cluster.settle(), format!("key_{rotations}"));
    assert!(!cluster.keys("status --wait", 0).contains("Warning"));
    cluster.assert_no_key_was_shown(None);
    cluster.lose_nodes();

    let escrow = status["deployStatus"]["n0"]["escrow"]["data"].as_str().expect("an escrow");
    let escrow = STANDARD.decode(escrow).expect("base64");
    std::fs::write(cluster.path("escrow"), &escrow).expect("written");

    let age = |identity| {
        run(Command::new(program("age")).args(["-d", "-i", identity, "escrow"]).current_dir(cluster.path("")))
    };
    assert_eq!(age("stranger").code, 1);
    let export: Value = serde_json::from_str(&age("identity").stdout).expect("an export");
    let keys = export["keys"].as_array().expect("keys");
    assert_eq!(
        Vec::from_iter(keys.iter().filter_map(|key| key["keyName"].as_str())),
        ["key1", "key_1", "key_2", "key_3"][..=rotations]
    );

    for name in &snapshots {
        cluster.keys(&format!("recover --snapshot={name} --identity=identity --dry-run"), 0);
    }

    let last = snapshots.last().expect("a snapshot");
    let bytes = [std::fs::read(cluster.path(last)).expect("a snapshot"), escrow].concat();
    for secret in keys.iter().map(|key| key["secretBase64"].as_str().expect("a secret")) {
        assert!(position(&bytes, secret.as_bytes()).is_none(), "the backup shows a key");
    }

    let denied = cluster.keys(&format!("recover --snapshot={last} --identity=stranger --dry-run"), 1);
    assert!(denied.contains("not encrypted to any of the given identities"), "{denied}");
    let audit = cluster.coffer(&format!("audit --snapshot={last} --identity=identity"));
    assert!(audit.code == 0 && audit.stdout.contains("Clean"), "{audit:?}");

    let recovered = cluster.coffer(&format!("keys recover --snapshot={last} --identity=identity --out=-"));
    cluster.start_server(0, is_full(), &recovered.stdout);
    assert_eq!(cluster.get(SECRETS)["items"].as_array().map(Vec::len), Some(snapshots.len() + 1));
    assert_eq!(cluster.get(&format!("{SECRETS}/old"))["data"]["value"], "b2xk");
}

#[test]
fn a_wildcard_that_encrypts_the_reports_waits_for_a_copy_of_the_escrow() {
    let mut cluster = Cluster::start(1, false);
    escrow_to(&mut cluster, "identity");
    cluster.kill_managers();
    cluster.managers.push(cluster.spawn("storeless", "run"));
    cluster.keys("init --resources=secrets,*.cluster.alauda.io --prune-delay=0s --rate=1000", 0);
    assert_eq!(cluster.condition("EscrowIncomplete")["revision"], 0);
    expect_unsaved(&cluster, &["aescbc/key1", "key_1"]);

    cluster.kill_managers();
    cluster.managers.push(cluster.spawn("manager", &format!("run --etcd-servers={}", cluster.etcd.url())));
    cluster.status("the promotion", |status| status["revision"] == 1);
    cluster.settle();
    assert!(
        cluster
            .etcd
            .value("/registry/cluster.alauda.io/etcdencryptionconfigs/default")
            .starts_with(b"k8s:enc:")
    );

    cluster.etcd.ctl(&["del", COPY]);
    until("a new copy", || (!cluster.etcd.ctl(&["get", COPY]).is_empty()).then_some(()));
    save(&cluster, "snapshot");
    cluster.keys("recover --snapshot=snapshot --identity=identity --dry-run", 0);
}

/// Asserts that the metric, `keys status` and `keys doctor` report exactly these keys as existing only on the nodes.
fn expect_unsaved(cluster: &Cluster, keys: &[&str]) {
    let log = cluster.managers[0].log();
    let url = log.rsplit("metrics at ").next().and_then(|rest| rest.lines().next()).expect("an address");
    let sample = format!("\ncoffer_keys_unsaved {}\n", keys.len());
    until(&sample, || {
        request(url, "GET", "/metrics", &[], "").filter(|metrics| metrics.body.contains(&sample))
    });
    for line in ["keys status", "keys doctor"] {
        let shown = cluster.coffer(line).stdout;
        assert_eq!(
            shown.contains(&format!("only the nodes have {}", keys.join(", "))),
            !keys.is_empty(),
            "{shown}"
        );
    }
}

/// Creates an identity file, and returns its recipient.
pub(super) fn generate(cluster: &Cluster, name: &str) -> String {
    let keygen = program("age").canonicalize().expect("age").with_file_name("age-keygen");
    assert_eq!(run(Command::new(&keygen).arg("-o").arg(cluster.path(name))).code, 0);
    run(Command::new(keygen).arg("-y").arg(cluster.path(name))).stdout.trim().to_owned()
}

/// Creates an identity, restarts the agents with its recipient, and returns the recipient.
fn escrow_to(cluster: &mut Cluster, identity: &str) -> String {
    let recipient = generate(cluster, identity);
    restart_agents(cluster, &format!("--escrow-recipient={recipient}"));
    until("the escrow", || cluster.get(LEASES)["items"].to_string().contains(&recipient).then_some(()));
    recipient
}

fn restart_agents(cluster: &mut Cluster, flags: &str) {
    flags.clone_into(&mut cluster.agent_flags);
    for index in 0..cluster.agents.len() {
        cluster.agents[index].kill();
        cluster.agents[index] = cluster.agent(index);
    }
}

/// Saves a snapshot of etcd in the file `name`.
pub(super) fn save(cluster: &Cluster, name: &str) {
    cluster.etcd.ctl(&["snapshot", "save", &cluster.path(name).display().to_string()]);
}

/// CI recovers keys on real servers. keys/it has the rules.
mod long {
    use super::*;

    #[test]
    fn two_nodes_warn_until_their_keys_are_exported_or_escrowed() {
        let mut cluster = Cluster::start(2, false);
        cluster.keys("init --no-escrow --keep=1 --prune-delay=0s --rate=1000 --nodes=n0,n1", 0);
        cluster.settle();
        expect_unsaved(&cluster, &["aescbc/key1", "key_1"]);

        let export = cluster.coffer("keys export --config=n0.conf --plain --out=-").stdout;
        assert!(
            serde_json::from_str::<Value>(&export)
                .is_ok_and(|export| export["keys"][1]["keyName"] == "key_1")
        );
        assert!(!cluster.path("-").exists());
        expect_unsaved(&cluster, &[]);

        cluster.keys("rotate --wait", 0);
        expect_unsaved(&cluster, &["key_2"]);

        for identity in ["first", "second"] {
            let recipient = escrow_to(&mut cluster, identity);
            cluster.status("the escrows", |status| status.to_string().matches(&recipient).count() == 2);
        }

        restart_agents(&mut cluster, "");
        let deletion = json!({"status": {"deployStatus": {"n0": {"escrow": null}, "n1": {"escrow": null}}}});
        cluster
            .send(0, "PATCH", &format!("{GROUP_PATH}/etcdencryptionconfigs/default/status"), &deletion)
            .expect("deleted");
        cluster.status("the repair", |status| status["deployStatus"]["n0"]["escrow"].is_object());
        expect_unsaved(&cluster, &[]);

        let second = std::fs::read_to_string(cluster.path("n0-recipients.txt")).expect("the recipients");
        until("the Leases", || {
            (cluster.get(LEASES).to_string().matches(second.trim()).count() == 2).then_some(())
        });

        save(&cluster, "snapshot");
        cluster.keys("recover --snapshot=snapshot --identity=first --dry-run", 1);
        cluster.keys("recover --snapshot=snapshot --identity=second --dry-run", 0);

        restart_agents(&mut cluster, "--escrow-recipient=none");
        expect_unsaved(&cluster, &["key_2"]);
    }
}
