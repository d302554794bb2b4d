//! A command's failure on a value that a second Secret has too.

use serde_json::json;

use super::cluster::text;
use super::kubelet::BAD;
use super::namespace::{NEW, Namespace};
use super::programs::actions;

/// Gives a bad value to `deployments/a` through the Secret `first`, and to the only pod of `statefulsets/b` through
/// `second`. Then runs `coffer restart` with `arguments`, which must fail on `a`.
fn fail(first: (&Namespace<'_>, &str), second: (&Namespace<'_>, &str), arguments: &str) {
    for ((ns, secret), workload) in [(first, "deployments/a"), (second, "statefulsets/b")] {
        ns.input(secret);
        ns.workload(workload, &[&format!("{secret}/a")], json!({}));
        ns.settle();
    }

    for (ns, secret) in [first, second] {
        ns.change(secret, &[("a", BAD)]);
    }

    first.0.restart(arguments, 1);
    assert_eq!(first.0.restarted(), ["a"]);
}

pub(super) fn correcting_one_secret_releases_no_other_with_its_value(ns: &Namespace<'_>) {
    let both = "secret/one secret/two --wait";
    fail((ns, "secrets/one"), (ns, "secrets/two"), both);

    assert_eq!(ns.actions("secret/two --wait", 1), ["StatefulSet/b blocked"]);
    ns.change("secrets/one", &[("a", NEW)]);
    assert_eq!(ns.actions(both, 1), ["Deployment/a restarted", "StatefulSet/b blocked"]);
    assert_eq!(ns.restarted(), ["a"]);

    ns.change("secrets/two", &[("a", NEW)]);
    ns.restart(both, 0);
    ns.wait_for(&["a", "b"], NEW);
}

pub(super) fn correcting_one_namespace_releases_no_copy(ns: &Namespace<'_>) {
    let other = Namespace::create(ns.cluster, "half-else");
    let all = "-A secret/half --wait";
    fail((ns, "secrets/half"), (&other, "secrets/half"), all);
    let report = other.restart("secret/half --wait", 1);
    assert!(text(&report["workloads"][0]["message"]).ends_with("--exclude half:Deployment/a"), "{report}");

    let dry_run =
        |excluded: &str, code| other.restart(&format!("secret/half --dry-run --exclude={excluded}"), code);
    dry_run("other:Deployment/a", 1);
    assert_eq!(actions(&dry_run("half:Deployment/a", 0)), ["StatefulSet/b wouldRestart"]);

    ns.change("secrets/half", &[("a", NEW)]);
    ns.restart(all, 1);
    ns.wait_for(&["a"], NEW);
    assert_eq!(other.restarted(), [""; 0]);

    other.change("secrets/half", &[("a", NEW)]);
    ns.restart(all, 0);
    other.wait_for(&["b"], NEW);
}

pub(super) fn each_shared_key_is_released_by_itself(ns: &Namespace<'_>) {
    let secrets = ["secrets/one", "secrets/two"];
    let both = "secret/one secret/two --wait";
    for (secret, workload) in secrets.into_iter().zip(["deployments/a", "statefulsets/b"]) {
        ns.input(secret);
        ns.workload(workload, &[&format!("{secret}/a"), &format!("{secret}/b")], json!({}));
    }
    ns.settle();

    for secret in secrets {
        ns.change(secret, &[("a", BAD), ("b", NEW)]);
    }
    ns.restart(both, 1);

    ns.change("secrets/one", &[("a", "first")]);
    assert_eq!(ns.actions(both, 1), ["Deployment/a restarted", "StatefulSet/b blocked"]);

    let _history = ns.cluster.history.read();
    ns.change("secrets/two", &[("a", "second")]);
    ns.restart(both, 0);
    assert_eq!(ns.restarted(), ["a", "b"]);
}
