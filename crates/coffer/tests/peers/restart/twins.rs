//! A command's failure on a value that another Secret has too.

use serde_json::json;

use super::kubelet::BAD;
use super::namespace::{NEW, Namespace};

/// Gives a bad value to `deployments/a` through `first`, and to the only pod of `statefulsets/b` through `second`.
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
    let (other, all) = (Namespace::create(ns.cluster, "half-else"), "-A secret/half --wait");
    fail((ns, "secrets/half"), (&other, "secrets/half"), all);
    assert_eq!(other.actions("secret/half --wait", 1), ["StatefulSet/b blocked"]);
    ns.change("secrets/half", &[("a", NEW)]);
    ns.restart(all, 1);
    ns.wait_for(&["a"], NEW);
    assert_eq!(other.restarted(), [""; 0]);
    other.change("secrets/half", &[("a", NEW)]);
    ns.restart(all, 0);
    other.wait_for(&["b"], NEW);
}
