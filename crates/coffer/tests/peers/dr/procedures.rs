//! The guards of `coffer sync pair` and `failover`. Most are checked on the sites of the runbook's test.

use std::io::Write as _;

use coffer_sim::peers::{Etcd, Process};
use serde_json::Value;

use super::runbook::{Runbook, section};
use super::site::Site;
use crate::quiet;

const SWAPPED: &str = "--kubeconfig $ACTIVE --source-kubeconfig $STANDBY \
                       --source-etcd-servers $STANDBY_ETCD --target-etcd-servers $ACTIVE_ETCD";
const REPLICATORS_SCOPE: &str = "Namespaces that are not replicated: calico-apiserver, ";
const PAUSE: &str = "coffer.dev/pause=failover";

fn command(heading: &str) -> String {
    section(heading).remove(0)
}

/// Runs `lines` with their exit codes and a part of their output, and compares all that they could change.
fn assert_no_change(book: &mut Runbook, lines: &[(&str, i32, &str)]) {
    let state = |book: &Runbook| {
        [&book.active, &book.standby].map(|site| {
            let keys = site.etcd.ctl(&["get", "--prefix", "--keys-only", "/registry/"]);
            let kinds = ["/configmaps/", "/secrets/", "/validatingadmission", "/customresourcedefinitions/"];
            let keys = String::from_utf8_lossy(&keys).into_owned();
            let keys = Vec::from_iter(keys.lines().filter(|key| kinds.iter().any(|kind| key.contains(kind))));
            let settings = ["get", "eec/default", "-ojsonpath={.spec}{.metadata.annotations}"];
            (keys.join(" "), site.kubectl.run_with_input(&settings, "").stdout)
        })
    };
    let before = state(book);
    for (line, expected, part) in lines {
        let (code, output) = book.run(line);
        assert!(code == *expected && output.contains(part), "{line}: {code}\n{output}");
    }
    assert_eq!(state(book), before);
}

/// Before the first pairing.
pub(super) fn assert_mistakes_and_dry_runs_change_nothing(book: &mut Runbook) {
    let pair = command("Pair");
    assert_no_change(
        book,
        &[
            (&format!("coffer sync pair {SWAPPED} --root-file root.key"), 1, "has data of its own"),
            (&pair.replace("$ACTIVE", "$STANDBY"), 1, "two different clusters"),
            (&format!("{pair} --dry-run"), 0, "Mark the Standby, which is empty."),
            (&format!("{pair} --local-namespaces 'pr-*'"), 2, "takes no wildcards"),
            ("test -e root.key", 1, ""),
        ],
    );
}

/// On a pair whose user has chosen timed approval.
pub(super) fn assert_pair_is_stable(book: &mut Runbook) {
    let (pair, failover) = (command("Pair"), command("Fail over"));
    assert_no_change(
        book,
        &[
            (&pair, 0, "The sites are paired."),
            ("head -c 32 /dev/urandom > other.key", 0, ""),
            (&pair.replace("root.key", "other.key"), 1, "has another root"),
            (&format!("coffer sync pair {SWAPPED} --root-file root.key"), 1, "Active is a Standby"),
            (&format!("coffer sync failover {SWAPPED}"), 1, "has no marker"),
            (&command("If the Active is lost"), 1, "the Active responds"),
            (&format!("{failover} --dry-run"), 0, "Delete the Standby's marker"),
            (&format!("{failover} --dry-run --local-namespaces shop"), 0, REPLICATORS_SCOPE),
            (&format!("{pair} --local-namespaces shop"), 0, REPLICATORS_SCOPE),
        ],
    );
    let shown: Value =
        serde_json::from_str(&book.ok(&format!("{failover} --dry-run -o json"))).expect("JSON");
    assert!(shown["established"] == false && shown["steps"][0]["step"].is_string(), "{shown}");
}

/// After a planned failover, before the variables are swapped.
pub(super) fn assert_failover_is_final(book: &mut Runbook) {
    let (pair, failover) = (command("Pair"), command("Fail over"));
    assert_no_change(book, &[(&failover, 0, "is promoted"), (&pair, 1, "Active is a Standby")]);
    book.ok("kubectl --kubeconfig $ACTIVE -nkube-public get configmap/etcd-sync");
    assert!(annotations(book, "$ACTIVE").contains("failover"));
}

fn annotations(book: &mut Runbook, site: &str) -> String {
    book.ok(&format!("kubectl --kubeconfig {site} get eec/default -ojsonpath={{.metadata.annotations}}"))
}

/// Promotes a Standby that has the pause of an earlier failover, while the Active keeps its role.
pub(super) fn lose_the_active(book: &mut Runbook) {
    const BOTH: &str = "both sites are Active";
    let lost = command("If the Active is lost");
    book.ok(&format!("kubectl --kubeconfig $STANDBY annotate eec/default {PAUSE}"));
    book.ok(&format!("{lost} --force"));
    assert!(!annotations(book, "$STANDBY").contains("coffer.dev/pause"));
    for line in [lost, command("Fail over")] {
        let (code, output) = book.run(&line);
        assert!(code == 1 && output.contains(BOTH), "{output}");
    }
    book.swap_roles();
}

#[test]
fn sites_that_share_a_kms_are_paired_and_fail_over() {
    let home = tempfile::tempdir().expect("a directory");
    let mut key = tempfile::NamedTempFile::new().expect("a private file");
    writeln!(key, "one: {}QUE=", "QUFB".repeat(10)).expect("written");
    let socket = home.path().join("kms.sock");
    let (endpoint, mut kms) = (format!("unix://{}", socket.display()), quiet());
    kms.args(["kms-plugin", "--listen", &endpoint, "--key-file"]).arg(key.path());
    let mut plugin = Process::start("kms", &mut kms, home.path());
    plugin.wait_until(|| socket.exists());
    let provider = format!("kms: {{apiVersion: v2, name: shared, endpoint: '{endpoint}'}}");
    let site = || Site::with_provider(Etcd::start(), &provider);
    let book = &mut Runbook::on(site(), site());
    book.ok("kubectl --kubeconfig $ACTIVE create secret generic db --from-literal=a=b");
    let (derived, pair) = (command("Pair"), command("Sites that share a KMS"));
    assert_no_change(
        book,
        &[
            (&derived, 1, "add --assume-same-keys"),
            (&format!("{derived} --dry-run"), 1, "/registry/secrets/default/db"),
            (&format!("{derived} --dry-run --assume-same-keys"), 0, "need no root"),
        ],
    );
    book.ok(&pair);

    let failover = command("Fail over") + " --assume-same-keys";
    book.ok("kubectl --kubeconfig $STANDBY annotate namespace default seen=true");
    for line in [&pair, &failover] {
        assert_no_change(book, &[(&format!("{line} --dry-run"), 1, "/registry/namespaces/default")]);
    }
    book.ok("kubectl --kubeconfig $ACTIVE annotate namespace default seen=true");
    book.ok(&failover);
    book.swap_roles();
    assert_eq!(book.ok("kubectl --kubeconfig $ACTIVE get secret/db -ojsonpath={.data.a}"), "Yg==");
    book.ok(&pair);
}
