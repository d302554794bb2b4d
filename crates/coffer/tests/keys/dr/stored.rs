//! Data that released binaries stored. If a test fails, fix the code and keep the data.

use std::process::Command;

use coffer_keys::rotation::machine::State;
use coffer_sim::pages;
use coffer_sim::peers::{Etcd, Process, run};
use serde_json::Value;

use crate::quiet;

const CHECKPOINT: &str = r#"{"complete":true,"marked":false,"revision":4,"source":"active"}"#;

#[test]
fn the_replicator_resumes_from_a_released_checkpoint() {
    let source = Etcd::start();
    let target = Etcd::start();
    let [changed, deleted] = ["/registry/roles/shop/changed", "/registry/roles/shop/deleted"];
    source.put("/registry/namespaces/kube-system", br#"{"metadata":{"uid":"active"}}"#);
    target.put("coffer-sync/registry/owner", b"vm_22bed62b-1b63-4527-b32c-605b29a033b8");
    for key in [changed, deleted] {
        source.put(key, b"old");
        target.put(key, b"old");
    }
    target.put("coffer-sync/registry/checkpoint", CHECKPOINT.as_bytes());
    source.put(changed, b"new");
    source.ctl(&["del", deleted]);

    let sync = |verb| sync(verb, &source, &target);
    let replicator = Process::start("sync", &mut sync("run"), target.directory());
    assert_eq!(run(sync("check").arg("--wait=2m")).code, 0, "{}", replicator.log());
    assert_eq!([target.value(changed), target.value(deleted)], [&b"new"[..], b""]);
}

/// The file has the checkpoint and the scope that commit 9a918bd9 stored. `CHECKPOINT` is that of commit df2d590.
#[test]
fn a_released_pair_keeps_its_default_rules_through_a_failover_and_a_failback() {
    const MARKER: &str = "/registry/configmaps/kube-public/etcd-sync";
    for stored in [CHECKPOINT, include_str!("released/pair.jsonl")] {
        let sites = [Etcd::start(), Etcd::start()];
        let [mut source, mut target] = sites.each_ref();
        (0..3).for_each(|_| {
            source.put("/registry/namespaces/kube-system", br#"{"metadata":{"uid":"active"}}"#)
        });
        target.put("/registry/namespaces/kube-system", br#"{"metadata":{"uid":"standby"}}"#);
        for (name, value) in ["checkpoint", "scope"].iter().zip(stored.lines()) {
            target.put(&format!("coffer-sync/registry/{name}"), value.as_bytes());
        }
        // The first failover precedes any run of this version.
        for round in 0..2 {
            (source, target) = (target, source);
            source.ctl(&["del", MARKER]);
            target.put(MARKER, b"{}");
            let keys =
                ["roles/default", "cilium.io/ciliumidentities"].map(|it| format!("/registry/{it}/{round}"));
            keys.iter().for_each(|key| source.put(key, b"new"));
            let mut command = sync("run", source, target);
            let replicator = Process::start("sync", command.arg("--accept-new-source"), target.directory());
            assert_eq!(run(sync("check", source, target).arg("--wait=2m")).code, 0, "{}", replicator.log());
            assert_eq!(keys.map(|key| target.value(&key)), [&b""[..], b"new"]);
        }
    }
}

fn sync(verb: &str, source: &Etcd, target: &Etcd) -> Command {
    let mut command = quiet();
    command.args(["sync", verb, "--no-api-server"]);
    command.args(["--source-etcd-servers", source.url(), "--target-etcd-servers", target.url()]);
    command
}

/// The file has `status.rotation` of each phase. A field that is no longer known would silently become its default.
#[test]
fn every_field_of_a_released_manager_state_is_kept() {
    let path = pages::path("crates/coffer/tests/keys/dr/released/states.jsonl");
    let lines = std::fs::read_to_string(path).expect("the states");
    assert_eq!(lines.lines().count(), 4);
    for line in lines.lines() {
        let state: State = serde_json::from_str(line).expect("a state");
        assert_kept(&serde_json::from_str(line).expect("JSON"), &serde_json::json!(state), "rotation");
    }
}

fn assert_kept(old: &Value, new: &Value, path: &str) {
    match old {
        Value::Object(fields) => {
            fields.iter().for_each(|(name, old)| assert_kept(old, &new[name], &format!("{path}.{name}")));
        }
        Value::Array(items) if !items.is_empty() => {
            items
                .iter()
                .enumerate()
                .for_each(|(at, old)| assert_kept(old, &new[at], &format!("{path}[{at}]")));
        }
        Value::Array(_) if new.is_null() => {}
        _ => assert_eq!(old, new, "{path}"),
    }
}
