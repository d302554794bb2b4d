//! kube-apiserver's etcd flags, with Coffer and kube-apiserver on the same etcds, and the restore of an etcd.

use std::process::Command;

use coffer_sim::peers::{ApiserverOptions, Coffer, Etcd, KubeApiserver, Kubectl, Pki, run, until};
use serde_json::{Value, json};

use super::quiet;

/// Runs etcdctl, and returns its output as JSON.
fn etcdctl_json(etcd: &Etcd, arguments: &[&str]) -> Value {
    serde_json::from_slice(&etcd.ctl(&[arguments, &["-w", "json"]].concat())).expect("JSON")
}

fn names(kubectl: &Kubectl, resource: &str, selector: &str) -> String {
    kubectl.ok(&["get", resource, "--field-selector", selector, "-o", "jsonpath={.items[*].metadata.name}"])
}

#[test]
fn overrides_leases_and_compaction_are_those_of_kube_apiserver() {
    let main = Etcd::start();
    let other = Etcd::start();
    let more = [
        format!("--etcd-servers-overrides=/events#{0},/secrets#{0}", other.url()),
        "--storage-backend=etcd3".to_owned(),
        "--event-ttl=2h".to_owned(),
        "--lease-reuse-duration-seconds=7".to_owned(),
        "--etcd-compaction-interval=1s".to_owned(),
    ];
    let options = ApiserverOptions { more: &more, ..ApiserverOptions::default() };
    let mut upstream = KubeApiserver::start(&main, &options);
    let coffer = Coffer::apiserver(quiet, &main, upstream.pki(), &options);
    let theirs = upstream.kubectl();
    let ours = coffer.kubectl();

    for (kubectl, name) in [(&theirs, "theirs"), (&ours, "ours")] {
        kubectl.ok(&["create", "secret", "generic", name]);
        let event = json!({
            "apiVersion": "events.k8s.io/v1", "kind": "Event", "metadata": {"name": name},
            "eventTime": "2026-01-01T00:00:00.000000Z", "type": "Normal", "reason": "A", "action": "A",
            "reportingController": "example.com/a", "reportingInstance": "a", "regarding": {"namespace": "default"},
        });
        kubectl.apply(&event.to_string());
        let lease =
            etcdctl_json(&other, &["get", &format!("/registry/events/default/{name}")])["kvs"][0]["lease"]
                .as_i64();
        let lease = format!("{:x}", lease.expect("a lease"));
        assert_eq!(etcdctl_json(&other, &["lease", "timetolive", &lease])["granted-ttl"], 7207, "{name}");
    }

    // kube-apiserver may have written Events of its own.
    for (resource, selector) in [("secrets", ""), ("events", "reason=A")] {
        assert!(main.ctl(&["get", "--prefix", &format!("/registry/{resource}/")]).is_empty());
        assert_eq!(
            [names(&theirs, resource, selector), names(&ours, resource, selector)],
            ["ours theirs"; 2]
        );
    }

    for path in ["/livez?verbose", "/readyz?verbose", "/readyz?verbose&exclude=etcd"] {
        let checks = |kubectl: &Kubectl| {
            let text = kubectl.ok(&["get", "--raw", path]);
            Vec::from_iter(text.lines().filter(|line| line.contains("]etcd")).map(str::to_owned))
        };
        assert_eq!(checks(&theirs), checks(&ours), "{path}");
    }

    // A scrape omits the size when etcd takes more than a second to report it.
    ours.api().wait_for("/metrics", "storage_cluster_id=\"etcd-1\"");

    let found = coffer.ask(&["audit", "--api-server", "-o", "name"]).stdout;
    assert_eq!(found, "/registry/secrets/default/ours\n/registry/secrets/default/theirs\n");
    assert_eq!(coffer.ask(&["inspect", "--api-server", "/registry/secrets/default/ours"]).code, 0);
    let partial = run(quiet().args(["audit", "--etcd-servers", main.url()]));
    assert!(partial.stderr.contains("this etcd contains no Secrets"), "{partial:?}");

    // Coffer continues the compaction rounds that kube-apiserver began, in each etcd.
    upstream.end();
    for etcd in [&main, &other] {
        let revision = etcdctl_json(etcd, &["get", "compact_rev_key"])["header"]["revision"]
            .as_i64()
            .expect("a revision");
        until("compaction", || {
            let compacted: i64 = String::from_utf8(etcd.value("compact_rev_key")).ok()?.parse().ok()?;
            (revision < compacted).then_some(())
        });
    }
}

#[test]
fn a_restored_etcd_is_noticed_by_a_running_server() {
    let mut etcd = Etcd::start();
    let data = etcd.directory().join("data");
    let backup = etcd.directory().join("backup");
    let pki = Pki::create(&etcd.directory().join("pki"));
    let coffer = Coffer::apiserver(quiet, &etcd, &pki, &ApiserverOptions::default());
    let kubectl = coffer.kubectl();

    kubectl.ok(&["create", "secret", "generic", "before"]);
    etcd.kill();
    assert_eq!(run(Command::new("cp").arg("-a").args([&data, &backup])).code, 0);
    etcd.restart();

    // These Events use more revisions than the restored etcd will reach, and a lease that it does not know.
    let event = |number: u32| {
        format!(
            "---\n{{apiVersion: v1, kind: Event, metadata: {{name: e{number}}}, involvedObject: {{namespace: default}}}}\n"
        )
    };
    kubectl.apply(&String::from_iter((0..30).map(event)));
    let lost =
        kubectl.ok(&["create", "secret", "generic", "lost", "-o", "jsonpath={.metadata.resourceVersion}"]);
    kubectl.api().wait_for(CACHED, "lost");

    etcd.kill();
    std::fs::remove_dir_all(&data).and_then(|()| std::fs::rename(&backup, &data)).expect("restored");
    etcd.restart();
    assert_eq!(names(&kubectl, "secrets", ""), "before");
    kubectl.ok(&["create", "secret", "generic", "next"]);
    assert_eq!(names(&kubectl, "secrets", ""), "before next");
    assert!(!kubectl.ok(&["get", "--raw", CACHED]).contains("lost"));

    let resumed = kubectl.ok(&[
        "get",
        "--raw",
        &format!("/api/v1/secrets?watch=1&timeoutSeconds=5&resourceVersion={lost}"),
    ]);
    assert!(resumed.contains("too old resource version"), "{resumed}");

    // The first Event may fail, which shows the server that the lease is gone.
    kubectl.run_with_input(&["create", "-f", "-"], &event(30));
    kubectl.apply(&event(31));
}

/// A list request that the watch cache serves.
const CACHED: &str = "/api/v1/secrets?resourceVersion=0";
