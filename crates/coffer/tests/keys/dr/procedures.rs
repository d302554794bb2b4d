//! The guards of `coffer sync pair` and `failover`. Most are checked on the sites of the runbook's test.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_sim::peers::{Etcd, Process, until};
use serde_json::Value;
use tempfile::{NamedTempFile, TempDir};

use super::runbook::{Runbook, section};
use super::site::Site;
use crate::quiet;

const SWAPPED: &str = "--kubeconfig $ACTIVE --source-kubeconfig $STANDBY \
                       --source-etcd-servers $STANDBY_ETCD --target-etcd-servers $ACTIVE_ETCD";
const REPLICATORS_SCOPE: &str = "Namespaces that are not replicated: calico-apiserver, ";
const PAUSE: &str = "coffer.dev/pause=failover";

/// The first command of a section of the runbook.
fn command(heading: &str) -> String {
    section(heading).remove(0)
}

/// Runs each line, checks its exit code and a part of its output, and asserts that neither site has changed.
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

/// Checks mistaken and dry-run `sync pair` commands. It must be called before the first pairing.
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

/// Checks that repeated, mistaken and dry-run commands leave a pair as it is. The pair must use timed approval.
pub(super) fn assert_pair_is_stable(book: &mut Runbook) {
    let pair = command("Pair");
    let failover = command("Fail over");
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

/// Checks that a planned failover can be repeated but not undone by `sync pair`. Call it before `swap_roles`.
pub(super) fn assert_failover_is_final(book: &mut Runbook) {
    let pair = command("Pair");
    let failover = command("Fail over");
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

/// The KMS plugin of one site, with a file of keys.
struct Plugin {
    _process: Process,
    keys: NamedTempFile,
    endpoint: String,
    _home: TempDir,
}

impl Plugin {
    fn start() -> Self {
        let home = tempfile::tempdir().expect("a directory");
        let keys = NamedTempFile::new().expect("a private file");
        write_keys(&keys, &["one"]);
        let socket = home.path().join("kms.sock");
        let endpoint = format!("unix://{}", socket.display());

        let mut command = quiet();
        command.args(["kms-plugin", "--listen", &endpoint, "--key-file"]).arg(keys.path());
        let mut process = Process::start("kms", &mut command, home.path());
        process.wait_until(|| socket.exists());
        Self { _process: process, keys, endpoint, _home: home }
    }

    fn site(&self) -> Site {
        let provider = format!("kms: {{apiVersion: v2, name: shared, endpoint: '{}'}}", self.endpoint);
        Site::with_provider(Etcd::start(), &provider)
    }
}

/// Writes a key file. Each key repeats the first letter of its name.
fn write_keys(file: &NamedTempFile, names: &[&str]) {
    let line = |name: &&str| format!("{name}: {}\n", STANDARD.encode([name.as_bytes()[0]; 32]));
    std::fs::write(file, String::from_iter(names.iter().map(line))).expect("written");
}

/// CI runs the demo of a pair with its failover. keys/it has the rules.
mod long {
    use super::*;

    #[test]
    fn a_standby_that_missed_a_rotation_of_the_kms_is_not_promoted() {
        const CAUSE: &str = "cannot read the Secret default/late";
        let plugins = [Plugin::start(), Plugin::start()];
        let book = &mut Runbook::on(plugins[0].site(), plugins[1].site());
        book.ok("kubectl --kubeconfig $ACTIVE create secret generic early");
        book.ok(&command("Sites that share a KMS"));

        write_keys(&plugins[0].keys, &["two", "one"]);
        let mut attempt = 0;
        until("a Secret under the new key on the Standby", || {
            attempt += 1;
            book.active.kubectl.apply(&format!(
            "{{apiVersion: v1, kind: Secret, metadata: {{name: late}}, stringData: {{attempt: '{attempt}'}}}}"
        ));
            std::thread::sleep(std::time::Duration::from_secs(2));
            String::from_utf8_lossy(&book.standby.etcd.value("/registry/secrets/default/late")).find("two.")
        });

        let failover = command("Fail over") + " --assume-same-keys";
        // The runbook gives `sync check` the replicator's role, unless the command is spelled otherwise.
        let restricted = "coffer sync check $SITES --assume-same-keys";
        let as_admin = "coffer sync 'check' $SITES --assume-same-keys";
        let lost = command("If the Active is lost") + " --force --dry-run";
        assert_no_change(
            book,
            &[
                (&failover, 1, CAUSE),
                (as_admin, 1, CAUSE),
                (restricted, 4, "was not checked"),
                (&lost, 0, "does not list its Secrets"),
            ],
        );

        write_keys(&plugins[1].keys, &["two", "one"]);
        until("the Standby's new key", || (book.run(as_admin).0 == 0).then_some(()));
        book.ok(&failover);
        book.ok("kubectl --kubeconfig $STANDBY get secrets/late");
    }

    #[test]
    fn a_standby_whose_plugin_has_just_died_is_not_promoted() {
        let (active, standby) = (Plugin::start(), Plugin::start());
        let book = &mut Runbook::on(active.site(), standby.site());
        book.ok("kubectl --kubeconfig $ACTIVE create secret generic db");
        book.ok(&command("Sites that share a KMS"));

        // The server has just cached the success of its check, and the Secret's data key.
        book.ok("coffer sync 'check' $SITES --assume-same-keys");
        drop(standby);
        let failover = command("Fail over") + " --assume-same-keys";
        assert_no_change(book, &[(&failover, 1, "The Standby's KMS does not work")]);
    }

    #[test]
    fn values_are_copied_unchecked_only_to_the_one_standby_that_the_active_knows() {
        const RUN: &str = "coffer sync run $SITES --assume-same-keys";
        let plugin = Plugin::start();
        let book = &mut Runbook::on(plugin.site(), plugin.site());
        book.ok("kubectl --kubeconfig $ACTIVE create secret generic db");
        book.ok("sed -E 's|(127.0.0.1):[0-9]+|\\1:1|' $ACTIVE > unreachable");
        assert_no_change(
            book,
            &[
                (RUN, 2, "needs --source-kubeconfig"),
                (&format!("{RUN} --source-kubeconfig unreachable"), 3, "cannot report to the Active"),
            ],
        );

        book.ok(&command("Sites that share a KMS"));
        let _first = std::mem::replace(&mut book.standby, plugin.site());
        let second = format!("{RUN} --source-kubeconfig $ACTIVE");
        assert_no_change(book, &[(&second, 2, "already has the Standby")]);
    }

    #[test]
    fn sites_that_share_a_kms_are_paired_and_fail_over() {
        let plugin = Plugin::start();
        let book = &mut Runbook::on(plugin.site(), plugin.site());
        book.ok("kubectl --kubeconfig $ACTIVE create secret generic db --from-literal=a=b");
        let derived = command("Pair");
        let pair = command("Sites that share a KMS");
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
}
