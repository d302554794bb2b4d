//! Replication from an etcd of three members with TLS.

use std::sync::Mutex;

use coffer_sim::peers::{Etcd, Kubectl, Process, run, until};
use tokio_util::sync::CancellationToken;

use super::runbook::Runbook;
use super::site::Site;
use crate::quiet;

/// `cargo xtask conformance dr` runs these, with the peers that it installs.
mod own_suite {
    use super::*;

    #[test]
    fn replication_continues_while_any_member_of_the_source_is_down() {
        let mut source = Etcd::start_cluster();
        let target = Etcd::start();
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

        // Taking each member down in turn covers both the leader and the one that serves the watch.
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

    /// The clients start with the first member. When that is removed they move to the second, which is a learner by then.
    #[test]
    #[allow(clippy::print_stderr, reason = "the long run reports its figures")]
    fn members_are_replaced_through_learners_without_a_lost_write_or_a_restart() {
        let etcd = Etcd::start_cluster();
        etcd.move_leader(2);
        let book = &mut Runbook::on(Site::on(etcd, b'a'), Site::start(b'b'));
        book.ok("kubectl --kubeconfig $ACTIVE create namespace shop");
        book.follow("Pair");
        let services = book.service_ids();
        let revision = book.active.revision();

        let acknowledged = Mutex::new(Vec::new());
        let stop = CancellationToken::new();
        let kubectl = Kubectl::new(&book.active.kubeconfig);
        let write = || {
            let names = (0..).map(|number| format!("written-{number}")).take_while(|_| !stop.is_cancelled());
            let create =
                |name: &String| kubectl.run(&["-nshop", "create", "secret", "generic", name]).code == 0;
            let attempts = names.inspect(|name| {
                if create(name) {
                    acknowledged.lock().expect("no panic").push(name.clone());
                }
            });
            attempts.count()
        };
        let await_writes = || {
            let count = || acknowledged.lock().expect("no panic").len();
            let before = count();
            until("further writes", || (before + 5 < count()).then_some(()));
        };

        let attempts = std::thread::scope(|scope| {
            let writer = scope.spawn(write);
            let stopping = stop.clone().drop_guard();
            await_writes();
            book.active.etcd.remove_member(1);
            book.active.etcd.add_learner(1);
            book.active.etcd.remove_member(0);
            await_writes();
            // A rotation needs the manager's audit and the replicator, while the learner is next in their lists.
            book.follow("Rotate");
            book.active.etcd.promote(1);
            book.active.etcd.add_learner(0);
            book.active.etcd.promote(0);
            await_writes();
            drop(stopping);
            writer.join().expect("no panic")
        });

        book.ok("coffer keys status --kubeconfig $ACTIVE --wait");
        book.ok(super::super::CHECK);
        let acknowledged = acknowledged.into_inner().expect("no panic");
        for site in [&book.active, &book.standby] {
            let listed = site.kubectl.ok(&["-nshop", "get", "secrets", "-oname"]);
            for name in &acknowledged {
                assert!(listed.lines().any(|line| line == format!("secret/{name}")), "{name} is lost");
            }
        }
        assert_eq!((book.service_ids(), book.active.revision()), (services, revision + 1));
        eprintln!("{} of {attempts} writes were acknowledged, and both sites have them", acknowledged.len());
    }
}
