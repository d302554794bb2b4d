//! Replication from an etcd of three members with TLS.

use coffer_sim::peers::{Etcd, Process, run};

use crate::quiet;

#[test]
fn replication_continues_while_any_member_of_the_source_is_down() {
    let (mut source, target) = (Etcd::start_cluster(), Etcd::start());
    let mut flags = source.tls_flags("source-etcd-");
    flags.push(format!("--source-etcd-servers={}", source.url()));
    flags.push(format!("--target-etcd-servers={}", target.url()));
    let sync = |verb| {
        let mut command = quiet();
        command.args(["sync", verb, "--no-api-server"]).args(&flags);
        command
    };
    let key = |number| format!("/registry/roles/shop/{number}");
    source.put(&key(0), b"0");
    let mut replicator = Process::start("sync", sync("run").arg("-v"), target.directory());
    let assert_consistent = || {
        let output = run(sync("check").arg("--wait=2m"));
        assert_eq!(output.code, 0, "{}{}{}", output.stdout, output.stderr, replicator.log());
    };
    assert_consistent();

    // One of them is the leader, and one serves the watch.
    for member in 0..3 {
        source.kill_member(member);
        source.put(&key(member + 1), b"new");
        source.ctl(&["del", &key(member)]);
        assert_consistent();
        assert_eq!([target.value(&key(member)), target.value(&key(member + 1))], [&b""[..], b"new"]);
        source.restart_member(member);
    }
    assert_eq!(replicator.ended(), None, "{}", replicator.log());
}
