//! `coffer sync` without a key manager.

use std::process::Command;

use coffer_sim::peers::{Etcd, Pki, Process, free_port, program, request, run, until};

use super::site::Site;
use crate::quiet;

fn sync(verb: &str, source: &str, target: &str) -> Command {
    let mut command = quiet();
    command.args(["sync", verb, "--source-etcd-servers", source, "--target-etcd-servers", target]);
    command
}

#[test]
fn replicas_take_turns_and_follow_rule_configmaps() {
    let active = Site::start(b'a');
    let standby = Site::start(b'a');
    let command = |verb, site: &Site| {
        let mut command = sync(verb, active.etcd.url(), standby.etcd.url());
        command
            .arg("--kubeconfig")
            .arg(&site.sync_kubeconfig)
            .arg("--encryption-provider-config")
            .arg(&standby.file);
        command
    };
    for verb in ["run", "check"] {
        let wrong = run(&mut command(verb, &active));
        assert!(wrong.code == 2 && wrong.stderr.contains("select different clusters"), "{}", wrong.stderr);
    }

    let page = std::fs::read_to_string(coffer_sim::pages::path("docs/encryption/sync.md")).expect("the page");
    let rules = page.split("```").find_map(|block| block.strip_prefix("yaml\n")).expect("the example");
    assert_eq!(standby.kubectl.run_with_input(&["create", "--validate=false", "-f-"], rules).code, 0);
    let explain = ["sync", "explain", "/registry/configmaps/shop/site", "--kubeconfig"];
    let explained = run(quiet().args(explain).arg(&standby.sync_kubeconfig)).stdout;
    assert!(
        explained.contains("not replicated") && explained.contains("monitoring/ignore-equal.txt:1"),
        "{explained}"
    );

    let address = format!("127.0.0.1:{}", free_port());
    let get =
        |path| request(&format!("http://{address}"), "GET", path, &[], "").map(|response| response.body);
    let start = |name, listen: &str| {
        let flags = ["-v", "--poll-interval=100ms", "--listen", listen];
        Process::start(name, command("run", &standby).args(flags), standby.etcd.directory())
    };
    let mut first = start("first", "0");
    until("the first leader", || first.log().contains("Start Sync update").then_some(()));
    let second = start("second", &address);
    assert_eq!(until("the probe", || get("/readyz")), "ok");
    assert!(!second.log().contains("Acquired leader lease"));
    first.terminate();
    until("the second leader", || second.log().contains("Start Sync update").then_some(()));

    standby.kubectl.ok(&[
        "-nkube-system",
        "patch",
        "configmap/monitoring",
        "-p",
        r#"{"data":{"ignore-equal.txt":"typo"}}"#,
    ]);
    until("rejected rules", || get("/metrics")?.contains("\ncoffer_sync_rules_invalid 1").then_some(()));
    let problem = "coffer_sync_key_problem{reason=\"RulesInvalid\"} 1";
    until("the published problem", || get("/metrics")?.contains(problem).then_some(()));
    for object in ["namespace shop", "configmap site", "secret generic db"] {
        active.kubectl.ok(&["-nshop", "create"].into_iter().chain(object.split(' ')).collect::<Vec<_>>());
    }
    until("consistency", || get("/check?format=json")?.contains(r#""consistent":true"#).then_some(()));
    standby.kubectl.ok(&["-nshop", "get", "secret/db"]);
    assert!(standby.etcd.value("/registry/configmaps/shop/site").is_empty());
    standby.kubectl.ok(&["-nkube-system", "delete", "configmap/monitoring"]);
    standby.kubectl.ok(&["-nshop", "wait", "--for=create", "configmap/site", "--timeout=3m"]);
    drop(second);
    standby.kubectl.ok(&["-nkube-public", "get", "configmap/etcd-sync"]);
}

#[test]
fn replication_over_tls_survives_a_source_crash_new_certificates_and_compaction() {
    let mut source = Etcd::start();
    let directory = tempfile::tempdir().expect("a directory");
    let home = directory.path();
    let url = source.url().to_owned();
    Pki::create(home);
    let target = format!("https://127.0.0.1:{}", free_port());
    let peer = format!("http://127.0.0.1:{}", free_port());
    let mut etcd = Command::new(program("etcd"));
    etcd.current_dir(home).args(["--listen-client-urls", &target, "--advertise-client-urls", &target]);
    etcd.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
    etcd.arg(format!("--initial-cluster=default={peer}"));
    etcd.args(["--cert-file=apiserver.crt", "--key-file=apiserver.key", "--trusted-ca-file=ca.crt"]);
    let mut etcd_process = Process::start("etcd", etcd.arg("--client-cert-auth"), home);
    let anonymous = |verb| {
        let mut command = sync(verb, &url, &target);
        command.current_dir(home).args(["--no-api-server", "--target-etcd-cafile=ca.crt"]);
        command
    };
    let identity = ["--target-etcd-certfile=admin.crt", "--target-etcd-keyfile=admin.key"];
    let check = |wait| run(anonymous("check").args(identity).args(["--wait", wait]));
    let start = |flags: &[&str]| {
        Process::start(
            "sync",
            anonymous("run").args(identity).args(["--prune", "--poll-interval=100ms"]).args(flags),
            home,
        )
    };

    source.put("/registry/roles/shop/a", b"1");
    let before = until("the target", || Some(check("0s")).filter(|output| output.code == 1));
    assert!(
        before.stdout.contains("LOCAL ETCD missed keys: 1\n  /registry/roles/shop/a\n"),
        "{}",
        before.stdout
    );
    assert_eq!(run(&mut anonymous("check")).code, 3);

    let mut replicator = start(&[]);
    assert_eq!(check("2m").code, 0, "{}", replicator.log());
    source.kill();
    let mut waiting = Process::start("check", anonymous("check").args(identity).arg("--wait=5m"), home);
    until("a retry", || waiting.log().contains("; retrying").then_some(()));
    source.restart();
    assert_eq!(waiting.wait(), 0, "{}", waiting.log());
    source.put("/registry/roles/shop/b", b"1");
    assert_eq!(check("2m").code, 0, "{}", replicator.log());

    // The target restarts with another CA, and the files of the replicator are renewed.
    etcd_process.kill();
    Pki::create(home);
    let _etcd = Process::start("etcd", &mut etcd, home);
    source.put("/registry/roles/shop/b", b"2");
    assert_eq!(check("2m").code, 0, "{}", replicator.log());

    replicator.kill();
    source.ctl(&["del", "/registry/roles/shop/a"]);
    source.put("/registry/roles/shop/c", b"1");
    source.ctl(&["compact", "6"]);
    let plan = run(anonymous("plan").args(identity).arg("--prune")).stdout;
    assert!(plan.contains("only the target has (1):\n  /registry/roles/shop/a\n"), "{plan}");
    let replicator = start(&["--approve", plan.split_whitespace().last().expect("an ID")]);
    let deleted = "deleting /registry/roles/shop/a, as approved";
    until("the deletion", || replicator.log().contains(deleted).then_some(()));
    assert_eq!(check("2m").code, 0, "{}", replicator.log());
    assert!(replicator.log().contains("compacted the checkpoint's revision"), "{}", replicator.log());
}

/// CI runs the replicator without a full target. keys/it has the rules.
mod long {
    use super::*;

    #[test]
    fn a_replicator_whose_target_is_full_names_the_alarm() {
        let active = Site::start(b'a');
        let standby = Site::on(Etcd::start_with_quota(8 << 20), b'a');
        let mut command = sync("run", active.etcd.url(), standby.etcd.url());
        command.args(["-v", "--assume-same-keys", "--kubeconfig"]).arg(&standby.sync_kubeconfig);
        command.arg("--source-kubeconfig").arg(&active.sync_kubeconfig);
        let mut replicator = Process::start("sync", &mut command, standby.etcd.directory());
        until("the watch", || replicator.log().contains("Start Sync update").then_some(()));

        for number in 0..10 {
            active.etcd.put(&format!("/registry/example.com/large/{number}"), &vec![b'x'; 1 << 20]);
        }
        let code = until("the end of the Lease", || replicator.ended());
        assert!(code == 1 && replicator.log().contains("etcdctl alarm disarm"), "{}", replicator.log());
    }
}
