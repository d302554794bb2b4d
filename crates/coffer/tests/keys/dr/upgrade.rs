//! This version finishes what the last release began, under that release's CRDs and RBAC rules.
//!
//! Each process is replaced by one with the same command line, and `keys init` does not run again.

use std::path::PathBuf;

use coffer_sim::peers::{program, until};
use serde_json::{Value, json};

use super::clients::{Client, SECRETS, Work};
use super::runbook::Runbook;
use super::site::{Server, Site};
use super::{CHECK, assert_equal_sites, fill};

const REPLICATOR: &str = "coffer sync run $SITES --source-kubeconfig $ACTIVE &";
const SETTLE: &str = "coffer keys status --kubeconfig $ACTIVE --wait";
const ROTATE: &str = "coffer keys rotate --kubeconfig $ACTIVE";
const KEY_2: &str = "k8s:enc:aesgcm:v1:key_2:";

#[derive(Debug, Clone, Copy, PartialEq)]
enum Phase {
    Preparing,
    AwaitingApproval,
    Migrating,
    Pruning,
}

/// Runs a scenario twice. Its argument says whether to upgrade the services in the reverse order.
fn in_both_orders(scenario: impl Fn(bool)) {
    [false, true].into_iter().for_each(scenario);
}

/// Lets the release rotate the key of a site with two nodes up to `phase`, then upgrades each service and checks that
/// the rotation finishes.
fn finish_rotation(phase: Phase, reversed: bool) {
    let book = &mut released();
    let file = book.active.etcd.directory().join("second.conf");
    let second = Server::start(&book.active.etcd, &file, b'a');
    let recipient = recipient(book);
    let with_escrow = |line: String| line.replace(" &", &format!(" --escrow-recipient {recipient} &"));
    let first_agent = with_escrow(agent("$ACTIVE", "cp1", "$ACTIVE_FILE"));
    let second_agent =
        with_escrow(agent(&second.kubeconfig().to_string_lossy(), "cp2", &file.to_string_lossy()));
    let mut services = [manager("$ACTIVE"), first_agent, second_agent.clone()];

    if phase == Phase::AwaitingApproval {
        book.ok("coffer keys root create --kubeconfig $ACTIVE --root-file root.key");
        book.ok("coffer keys init --kubeconfig $ACTIVE --group $GROUP --approval timed --approval-delay 0s");
    }
    book.ok("coffer keys init --kubeconfig $ACTIVE --nodes cp1,cp2 --keep 1");
    services.iter().for_each(|line| drop(book.ok(line)));
    book.ok(SETTLE);
    let readers = [&book.active.kubeconfig, second.kubeconfig()].map(|path| Client::on(path, Work::List));

    match phase {
        Phase::Preparing => book.stop(&second_agent),
        Phase::AwaitingApproval => drop(book.ok("coffer keys init --kubeconfig $ACTIVE --approval manual")),
        Phase::Migrating => {
            let item =
                |n| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("c{n}")}});
            let list =
                json!({"apiVersion": "v1", "kind": "List", "items": Vec::from_iter((0..300).map(item))});
            book.ok(&format!("kubectl --kubeconfig $ACTIVE create --validate=false -f- <<<'{list}'"));
            set(&book.active, &json!({"migration": {"qps": 1}}));
        }
        Phase::Pruning => set(&book.active, &json!({"pruneDelay": "1h"})),
    }
    book.ok(ROTATE);
    until_phase(&book.active, phase);
    let key = book.active.secret("etcd-encryption-key-2", "key");

    book.use_current_version();
    assert_backup_is_recovered(book, "before");

    if reversed {
        services.swap(0, 1);
    }
    if reversed && phase != Phase::Preparing {
        services.swap(1, 2);
    }
    for line in &services {
        if phase == Phase::Preparing && *line == second_agent {
            book.ok(line);
        } else {
            replace(book, line);
            assert_eq!(book.active.revision() == 2, matches!(phase, Phase::Migrating | Phase::Pruning));
        }
    }

    match phase {
        Phase::Preparing => {}
        Phase::AwaitingApproval => {
            until_phase(&book.active, phase);
            book.ok("coffer keys approve --kubeconfig $ACTIVE");
        }
        Phase::Migrating | Phase::Pruning => {
            until_phase(&book.active, phase);
            set(&book.active, &json!({"migration": {"qps": 1000}, "pruneDelay": "0s"}));
        }
    }
    book.ok(SETTLE);

    assert_eq!((book.active.revision(), book.active.stored_under(KEY_2)), (2, SECRETS));
    assert!(key == book.active.secret("etcd-encryption-key-2", "key"), "the key was generated again");
    for file in [&book.active.file, &file] {
        let content = std::fs::read_to_string(file).expect("the file");
        assert!(content.contains("key_2") && !content.contains("key_1"), "the old key was not pruned");
    }
    assert!(readers.map(Client::finish).iter().all(|lists| 0 < *lists));
    assert_backup_is_recovered(book, "after");
}

/// Creates the file `identity` and returns its public key.
fn recipient(book: &mut Runbook) -> String {
    let keygen = program("age").canonicalize().expect("age").with_file_name("age-keygen");
    book.ok(&format!("'{}' -o identity", keygen.display()));
    book.ok(&format!("'{}' -y identity", keygen.display())).trim().to_owned()
}

fn assert_backup_is_recovered(book: &mut Runbook, name: &str) {
    book.ok(&format!("etcdctl --endpoints $ACTIVE_ETCD snapshot save {name}.db"));
    book.ok(&format!("coffer keys recover --snapshot {name}.db --identity identity --dry-run"));
}

/// While no replicator runs, Secrets change and a rotation begins to wait for the Standby.
fn continue_pair(reversed: bool) {
    const SHOP: &str = "kubectl --kubeconfig $ACTIVE -nshop";
    const EXPLAIN: &str = "coffer sync explain /registry/secrets/default/a --kubeconfig $STANDBY";
    let book = &mut released();
    let mut services = [
        agent("$ACTIVE", "cp1", "$ACTIVE_FILE"),
        manager("$ACTIVE"),
        agent("$STANDBY", "cp1", "$STANDBY_FILE"),
        manager("$STANDBY"),
        REPLICATOR.to_owned(),
    ];

    for line in [
        &format!("{SHOP} create secret generic deleted"),
        "coffer keys root create --kubeconfig $ACTIVE --root-file root.key",
        "coffer keys init --kubeconfig $ACTIVE --group $GROUP --nodes cp1 --approval timed --approval-delay 0s",
        &services[0],
        &services[1],
        SETTLE,
        "kubectl --kubeconfig $STANDBY -n kube-public create configmap etcd-sync",
        "coffer keys root create --kubeconfig $STANDBY --root-file root.key",
        "coffer keys init --kubeconfig $STANDBY --group $GROUP --nodes cp1",
        &services[2],
        &services[3],
        REPLICATOR,
        CHECK,
        "coffer keys init --kubeconfig $ACTIVE --approval ready",
    ] {
        book.ok(line);
    }

    let readers = [&book.active, &book.standby].map(|site| Client::start(site, Work::List));
    let writer = Client::start(&book.active, Work::Write);
    // A pair keeps the default rules that it began with, and those differ between the releases.
    let was_excluded = book.ok(EXPLAIN).contains("is not");

    book.use_current_version();
    if reversed {
        services.reverse();
    }
    for line in &services {
        if line != REPLICATOR {
            replace(book, line);
            continue;
        }
        book.ok("kill $SYNC_PID && wait $SYNC_PID");
        book.ok(&format!("{SHOP} delete secret deleted && {SHOP} label secret kept-9 changed=yes"));
        book.ok(&format!("{SHOP} create configmap added"));
        book.ok(ROTATE);
        until_phase(&book.active, Phase::AwaitingApproval);
        book.ok(REPLICATOR);
        book.ok("kubectl --kubeconfig $STANDBY -nshop wait --for=create configmap/added --timeout=5m");
    }

    book.ok("kubectl --kubeconfig $ACTIVE wait eec/default --for=jsonpath={.status.revision}=2 --timeout=5m");
    book.ok(SETTLE);
    writer.finish();

    assert_equal_sites(book);
    assert_eq!(book.ok(EXPLAIN).contains("is not"), was_excluded);
    book.ok("coffer keys status --kubeconfig $STANDBY --wait");
    assert_eq!(
        book.ok("kubectl --kubeconfig $STANDBY -nshop get secrets -lchanged -oname"),
        "secret/kept-9\n"
    );
    assert!(readers.map(Client::finish).iter().all(|lists| 0 < *lists));
}

/// Two sites on which `coffer` is the released binary.
fn released() -> Runbook {
    let mut book = Runbook::start();
    let named = std::env::var_os("COFFER_RELEASED").map(PathBuf::from);
    book.use_version(&named.unwrap_or_else(|| program("coffer-ce552992")));
    for site in [&book.active, &book.standby] {
        site.manifest("delete", "deploy/sync/rbac.yaml");
        for name in ["keys", "sync"] {
            site.manifest("create", &format!("crates/coffer/tests/keys/dr/released/{name}-rbac.yaml"));
        }
    }
    fill(&mut book);
    book
}

fn manager(site: &str) -> String {
    format!("coffer keys run --kubeconfig {site}.coffer-keys --etcd-servers {site}_ETCD &")
}

fn agent(kubeconfig: &str, node: &str, file: &str) -> String {
    format!(
        "coffer keys agent --kubeconfig {kubeconfig}.coffer-keys-agent --node-name {node} --config {file} &"
    )
}

/// Restarts a service, and lets it work with the others for two of an agent's poll intervals.
fn replace(book: &mut Runbook, line: &str) {
    book.stop(line);
    book.ok(line);
    book.ok("sleep 6");
}

/// Changes the spec without `keys init`, which would update the CRDs.
fn set(site: &Site, spec: &Value) {
    site.kubectl.ok(&["patch", "eec/default", "--type=merge", "-p", &json!({"spec": spec}).to_string()]);
}

/// Waits until the rotation is in `phase` and has made its first progress there, such as a new key or a migrated page.
fn until_phase(site: &Site, phase: Phase) {
    let name = format!("{phase:?}");
    until(&name, || {
        let status = site.kubectl.ok(&["get", "eec/default", "-ojsonpath={.status}"]);
        let status: Value = serde_json::from_str(&status).expect("JSON");
        let migration = &status["migration"];
        let begun = match phase {
            Phase::Preparing => status["rotation"]["target"]["key"].is_object(),
            Phase::Migrating => migration["revision"] == 2 && migration["checkpoint"].is_object(),
            Phase::AwaitingApproval => true,
            Phase::Pruning => status["revision"] == 2,
        };
        (status["phase"] == name && begun).then_some(())
    });
}

/// `cargo xtask conformance upgrade` runs these, with the peers that it installs.
mod own_suite {
    use super::*;

    #[test]
    fn a_rotation_that_was_preparing_is_finished() {
        in_both_orders(|reversed| finish_rotation(Phase::Preparing, reversed));
    }

    #[test]
    fn a_rotation_that_was_awaiting_approval_is_finished() {
        in_both_orders(|reversed| finish_rotation(Phase::AwaitingApproval, reversed));
    }

    #[test]
    fn a_rotation_that_was_migrating_is_finished() {
        in_both_orders(|reversed| finish_rotation(Phase::Migrating, reversed));
    }

    #[test]
    fn a_rotation_that_was_pruning_is_finished() {
        in_both_orders(|reversed| finish_rotation(Phase::Pruning, reversed));
    }

    #[test]
    fn a_pair_with_pending_changes_continues() {
        in_both_orders(continue_pair);
    }
}
