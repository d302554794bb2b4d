//! A disaster-recovery pair of real processes. `cargo xtask conformance dr` runs the long versions.

mod clients;
mod members;
mod procedures;
mod replicator;
mod rollouts;
mod runbook;
mod site;
mod stored;
mod upgrade;
mod volumes;
mod workloads;

use coffer_sim::peers::{Etcd, run, until};

use clients::{Client, SECRETS, Work};
use runbook::{Runbook, section};
use site::{Site, is_upstream};
use workloads::Workloads;

const CHECK: &str = "coffer sync check $SITES --wait 5m";
const ROOT: &str = "etcd-derivation-root";

/// Whether this is `cargo xtask conformance dr`.
fn is_long() -> bool {
    std::env::var_os("COFFER_DR_SERVER").is_some()
}

fn fill(book: &mut Runbook) {
    book.ok("kubectl --kubeconfig $ACTIVE create namespace shop");
    Client::start(&book.active, Work::Fill).finish();
}

/// Both sites serve the same Secrets, stored under the Active's write key, which each derived for itself.
fn assert_equal_sites(book: &mut Runbook) {
    book.ok(CHECK);
    let revision = book.active.revision();
    let [active, standby] = [&book.active, &book.standby].map(|site| {
        assert_eq!(site.stored_under(&format!("k8s:enc:aesgcm:v1:key_{revision}:")), SECRETS);
        let listed = site.kubectl.ok(&[
            "-nshop",
            "get",
            "secrets",
            "-ojsonpath={.items[*].metadata.uid}{.items[*].data}",
        ]);
        (site.secret(&format!("etcd-encryption-key-{revision}"), "key"), listed)
    });
    assert!(active == standby, "the sites have different keys or Secrets");
}

/// Rotates the key `rotations` times while a client writes, and returns the number of its writes.
fn rotate_under_load(book: &mut Runbook, rotations: u32) -> usize {
    let before = book.active.revision();
    let writer = Client::start(&book.active, Work::Write);
    (0..rotations).for_each(|_| book.follow("Rotate"));
    assert_eq!(book.active.revision(), before + rotations);
    writer.finish() * 3
}

/// With an approval delay of zero, the status must report that the Standby needed longer to load the key.
fn assert_short_delay_is_reported(book: &mut Runbook) {
    book.ok("coffer keys init --kubeconfig $ACTIVE --approval timed --approval-delay 0s");
    let (code, output) = book.run("coffer keys status --kubeconfig $ACTIVE --wait");
    let shown = ["Standby T_prep:", "ApprovalDelayTooShort"].iter().all(|part| output.contains(part));
    assert!(code == 1 && shown, "{output}");
}

fn approval_delay(book: &mut Runbook, site: &str) -> String {
    book.ok(&format!(
        "kubectl --kubeconfig {site} get eec/default -ojsonpath={{.spec.deterministic.approvalDelay}}"
    ))
}

fn fail_over(book: &mut Runbook, workloads: Option<&Workloads>) {
    if let Some(workloads) = workloads {
        workloads.assert_standby_is_harmless(book);
    }
    let delay = approval_delay(book, "$STANDBY");
    book.follow("Fail over");
    assert_eq!(approval_delay(book, "$STANDBY"), delay);
    procedures::assert_failover_is_final(book);
    let (code, output) = book.run("coffer sync run $SITES");
    assert!(code == 1 && output.contains("the target was promoted"), "{output}");
    book.swap_roles();
    // The new Active has no Standby, and would wait for its approval delay.
    book.ok("coffer keys init --kubeconfig $ACTIVE --approval-delay 0s");
    if let Some(workloads) = workloads {
        workloads.assert_active_runs_them(book);
    }
}

/// Follows the runbooks for a lost root, with fewer copies left each time.
fn lose_roots(book: &mut Runbook) {
    book.follow("Only the root file is left");
    book.ok("coffer inspect --snapshot snapshot.db --config recovered.yaml --reveal /registry/secrets/shop/kept-9");

    let delete = |site| format!("kubectl --kubeconfig {site} -nkube-system delete secret {ROOT}");
    book.ok(&format!("rm root.key && {}", delete("$STANDBY")));
    book.follow("One copy is left");
    assert!(book.active.secret(ROOT, "root-key") == book.standby.secret(ROOT, "root-key"));
    book.ok(&format!("rm root.key && {} && {}", delete("$STANDBY"), delete("$ACTIVE")));

    let before = book.active.revision();
    book.follow("No copy is left");
    assert!(book.active.revision() > before);
}

/// Waits until `sync check` and both sites' status name the reason.
fn assert_reported(book: &mut Runbook, reason: &str) {
    for line in [
        "coffer keys status --kubeconfig $ACTIVE",
        "coffer keys status --kubeconfig $STANDBY",
        "coffer sync check $SITES",
    ] {
        until(&format!("{reason} from {line}"), || {
            let (code, output) = book.run(line);
            (code == 1 && output.contains(reason)).then_some(())
        });
    }
    assert_eq!(book.standby.stored_under("k8s:enc:"), 0, "ciphertext reached the Standby despite {reason}");
    assert_eq!(book.active.revision(), 1, "the Active promoted a key despite {reason}");
    book.ok("kubectl --kubeconfig $STANDBY get secrets -A");
}

/// Both sites are Active and encrypt everything with a `key_3` of their own. Then one becomes the Standby.
fn join_two_actives(book: &mut Runbook) {
    const WAIT: &str = "kubectl --kubeconfig $STANDBY wait eec/default --timeout=10m --for";
    book.ok(&format!("{} --force", section("If the Active is lost")[0]));
    book.swap_roles();
    book.ok("coffer keys init --kubeconfig $ACTIVE --approval-delay 0s");
    let readers = [&book.active, &book.standby].map(|site| Client::start(site, Work::List));
    book.ok("coffer keys rotate --kubeconfig $STANDBY --emergency");
    book.follow("Rotate");
    book.ok(&format!("{WAIT}=jsonpath={{.status.migration.revision}}=3"));
    book.ok(&format!("{WAIT}=jsonpath={{.status.migration.state}}=Success"));
    let [one, other] = [&book.active, &book.standby].map(|site| {
        assert_eq!(site.stored_under("k8s:enc:aesgcm:v1:key_3:"), SECRETS);
        site.secret("etcd-encryption-key-3", "key")
    });
    assert!(one != other, "the sites have the same key");

    book.follow("Fail back");
    book.ok(&format!("{WAIT}=condition=KeysIntact=False"));
    assert!(book.run("coffer keys status --kubeconfig $STANDBY").1.contains("SeedBundleConflict"));
    book.follow("Rotate");
    book.ok(&format!("{WAIT}=condition=KeysIntact=True"));
    assert_equal_sites(book);
    assert!(readers.map(Client::finish).iter().all(|lists| 0 < *lists));
}

#[test]
fn the_demo_rotates_a_key_and_fails_over() {
    let output = run(crate::quiet().args(["demo", "--dr", "--once"]));
    assert_eq!(output.code, 0, "{}{}", output.stdout, output.stderr);
    assert!(output.stdout.contains("site-b is Active and serves shop/db"), "{}", output.stdout);
}

/// CI runs the replicator, and the demo of a pair with its rotation and failover. keys/it has the rules.
mod long {
    use super::*;

    #[test]
    #[allow(clippy::print_stderr, reason = "the long run reports its progress")]
    fn the_runbooks_keep_all_secrets_readable_on_both_sites() {
        let long = is_long();
        let etcd = if long { Etcd::start_cluster() } else { Etcd::start() };
        let book = &mut Runbook::on(Site::on(etcd, b'a'), Site::start(b'b'));

        fill(book);
        let workloads = is_upstream().then(|| Workloads::start(book));
        let workloads = workloads.as_ref();
        procedures::assert_mistakes_and_dry_runs_change_nothing(book);
        book.follow("Pair");
        assert_eq!(approval_delay(book, "$ACTIVE"), "30m");
        let root = book.active.secret(ROOT, "root-key");
        let readers = [&book.active, &book.standby].map(|site| Client::start(site, Work::List));

        // Each rotation of kube-apiserver takes minutes.
        let mut writes = rotate_under_load(book, if long && !is_upstream() { 3 } else { 1 });
        assert_equal_sites(book);
        eprintln!("both sites use key {}", book.active.revision());
        assert_short_delay_is_reported(book);
        procedures::assert_pair_is_stable(book);

        fail_over(book, workloads);
        book.ok("kubectl --kubeconfig $STANDBY -nshop create secret generic never-replicated");
        writes += rotate_under_load(book, 1);
        book.follow("Fail back");
        if long {
            fail_over(book, workloads);
            book.follow("Fail back");
        }
        // Two Actives with controllers would both run the CronJob.
        if workloads.is_none() {
            procedures::lose_the_active(book);
            book.follow("Fail back");
        }
        assert_equal_sites(book);
        eprintln!("failed over and back; both sites use key {}", book.active.revision());

        lose_roots(book);
        assert_equal_sites(book);
        if let Some(workloads) = workloads {
            workloads.assert_standby_is_harmless(book);
        }
        eprintln!("{writes} writes and {:?} complete lists, without a failure", readers.map(Client::finish));
        for site in [&book.active, &book.standby] {
            site.assert_never_stored(&root);
        }
        book.assert_no_key_was_shown(&root);
    }

    /// The Standby has one mistake after another while a rotation waits for it, and then none.
    #[test]
    fn a_missing_bundle_and_a_different_group_or_root_are_reported_before_ciphertext_flows() {
        const KUBECTL: &str = "kubectl --kubeconfig $STANDBY -nkube-system";
        let book = &mut Runbook::start();
        fill(book);
        let by_hand = section("Pair by hand");
        let (install, pair) =
            by_hand.split_at(by_hand.iter().position(|line| line.contains("$STANDBY")).expect("a line"));
        for line in install {
            book.ok(line);
        }

        let rule = "ignore-prefix-file.txt=/registry/etcdkeyseedbundles.cluster.alauda.io/";
        book.ok(&format!("{KUBECTL} create configmap etcd-sync-ignore-text --from-literal={rule}"));
        for line in pair.iter().filter(|line| !line.starts_with("coffer sync check")) {
            if line.starts_with("coffer keys root create") {
                let (code, output) = book.run(&line.replace("root.key", "absent.key"));
                assert!(code == 1 && output.contains("a Standby must not generate a root"), "{output}");
            }
            book.ok(line);
        }

        book.ok("coffer keys rotate --kubeconfig $ACTIVE");
        assert_reported(book, "BundleMissing");

        book.ok("coffer keys init --kubeconfig $STANDBY --group another");
        book.ok(&format!("{KUBECTL} delete configmap etcd-sync-ignore-text"));
        assert_reported(book, "GroupMismatch");

        let install = |file| {
            format!(
                "{KUBECTL} delete secret {ROOT} && coffer keys root create --kubeconfig $STANDBY --root-file {file}"
            )
        };
        book.ok("head -c 32 /dev/urandom > another.key");
        book.ok(&install("another.key"));
        book.ok("coffer keys init --kubeconfig $STANDBY --group $GROUP");
        book.ok("kubectl --kubeconfig $STANDBY wait --for=create eksb/rev-2 --timeout=5m");
        assert_reported(book, "KeyCheckMismatch");

        book.ok(&install("root.key"));
        book.ok(
            "kubectl --kubeconfig $ACTIVE wait eec/default --for=jsonpath={.status.revision}=2 --timeout=5m",
        );
        book.ok("coffer keys status --kubeconfig $ACTIVE --wait");
        book.ok(CHECK);
        assert_eq!(book.standby.stored_under("k8s:enc:aesgcm:v1:key_2:"), SECRETS);
        assert_eq!(book.ok("kubectl --kubeconfig $STANDBY get secrets -A").matches("kept-").count(), SECRETS);
        if is_long() {
            join_two_actives(book);
        }
        let root = book.active.secret(ROOT, "root-key");
        book.assert_no_key_was_shown(&root);
    }
}
