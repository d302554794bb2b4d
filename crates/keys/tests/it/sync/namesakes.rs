//! What the Standby's controllers create leaves nothing behind when the Active's object arrives.

use serde_json::json;

use super::key;
use super::memory::{MARKER, Sites};

const SET: &str = "replicasets/shop/web-1";

/// An object with this UID, whose controller has this API version, kind, name and UID.
fn object(uid: &str, [version, kind, name, owner_uid]: [&str; 4]) -> String {
    let owner =
        json!({"apiVersion": version, "kind": kind, "name": name, "uid": owner_uid, "controller": true});
    json!({"metadata": {"uid": uid, "ownerReferences": [owner]}}).to_string()
}

/// An object that the controller of a Deployment has created.
fn generated(uid: &str) -> String {
    object(uid, ["apps/v1", "Deployment", "web", "d"])
}

fn marked() -> Sites {
    let sites = Sites::new();
    sites.target.put(MARKER, "");
    sites
}

/// The version after each event that a watcher of the target sees: 1 is a creation, and 0 a deletion.
fn versions(sites: &Sites, path: &str) -> Vec<i64> {
    let log = sites.target.snapshot().log;
    log.iter().filter(|event| event.kv.key == key(path)).map(|event| event.kv.version).collect()
}

#[test]
fn an_object_with_another_uid_is_deleted_before_it_is_replaced() {
    for (path, uid, expected) in [
        (SET, "own", &[1, 0, 1][..]),
        ("statefulsets/shop/db", "own", &[1, 0, 1]),
        ("example.com/things/shop/a", "own", &[1, 0, 1]),
        ("statefulsets/data/db", "own", &[1, 2]),
        ("example.com/databases/data/db", "own", &[1, 2]),
        ("replicasets/data/web", "own", &[1, 0, 1]),
        (SET, "copy", &[1, 2]),
        ("namespaces/shop", "own", &[1, 2]),
    ] {
        let sites = marked();
        let mut process = sites.synced();
        sites
            .target
            .put("persistentvolumeclaims/data/db", object("c", ["apps/v1", "StatefulSet", "db", "own"]));
        sites.target.put(path, generated(uid));
        sites.source.put(path, generated("copy"));

        process.settle();
        assert_eq!(versions(&sites, path), expected, "{path}");
    }
}

#[test]
fn no_uid_changes_in_place_wherever_a_controller_or_a_kill_interrupts() {
    for (watching, killed) in [(false, false), (false, true), (true, false), (true, true)] {
        for steps in 0.. {
            let sites = marked();
            let mut process = if watching { sites.synced() } else { sites.start() };
            sites.target.put(SET, generated("own"));
            sites.source.put(SET, generated("copy"));
            (0..steps).for_each(|_| process.step().expect("running"));

            match sites.target.value(SET) {
                None => sites.target.put(SET, generated("recreated")),
                Some(value) if value == generated("copy") => break,
                Some(_) => continue,
            }
            if killed {
                process = sites.start();
            }

            process.settle();
            assert_eq!(versions(&sites, SET), [1, 0, 1, 0, 1]);
            assert_eq!(sites.target.value(SET), Some(generated("copy")));
        }
    }
}

#[test]
fn a_controller_that_always_wins_does_not_stop_replication() {
    let sites = marked();
    let mut process = sites.synced();
    sites.source.put(SET, generated("copy"));
    for _ in 0..1000 {
        if sites.target.value(SET).is_none() {
            sites.target.put(SET, generated("own"));
        }
        process.step().expect("running");
    }
    assert_eq!(sites.target.value(SET), Some(generated("copy")));
}

#[test]
fn a_check_reports_objects_whose_owners_are_proven_gone() {
    for (path, owner, orphaned) in [
        ("pods/shop/a", ["apps/v1", "ReplicaSet", "web-1", "own"], true),
        ("replicasets/shop/a", ["apps/v1", "Deployment", "deleted", "own"], true),
        ("pods/shop/a", ["apps/v1", "ReplicaSet", "web-1", "copy"], false),
        ("pods/shop/a", ["v1", "Secret", "db", "encrypted"], false),
        ("pods/shop/a", ["aggregated.example.com/v1", "Thing", "a", "elsewhere"], false),
        ("pods/kube-system/a", ["apps/v1", "ReplicaSet", "web-1", "own"], false),
        ("pods/ignored/a", ["apps/v1", "ReplicaSet", "web-1", "own"], false),
    ] {
        let mut sites = marked();
        sites.rule("ignore-prefix-file.txt", "/registry/*/ignored/");
        sites.source.put(SET, generated("copy"));
        sites.source.put("secrets/shop/db", "k8s:enc:aesgcm:v1:key_1:one");
        sites.synced();

        sites.target.put(path, object("a", owner));
        let found = sites.check();
        assert_eq!([!found.consistent, found.to_string().contains(path)], [orphaned; 2], "{found}");
    }
}
