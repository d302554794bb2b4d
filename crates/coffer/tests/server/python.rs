//! Python's client (`peers/python/client.py`) gets the same results from Coffer and from kube-apiserver.

use std::path::Path;
use std::process::Command;

use coffer_sim::peers::program;

use crate::upstream::both;

/// Runs the script, and returns what it prints.
fn run(kubeconfig: &Path) -> String {
    // A virtual environment's Python finds its packages relative to its own path, so the link must be resolved.
    let python =
        std::fs::read_link(program("kubernetes-client")).expect("a link into the virtual environment");
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../peers/python/client.py");
    let output = Command::new(python)
        .arg(script)
        .arg(kubeconfig)
        .env_remove("KUBECONFIG")
        .output()
        .expect("the program starts");
    let printed = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{printed}\n{errors}");
    printed.into_owned()
}

#[test]
fn pythons_client_is_told_the_same_as_by_kube_apiserver() {
    let (expected, found) = both("python", run);
    for (found, expected) in found.lines().zip(expected.lines()) {
        assert_eq!(found, expected);
    }
    assert_eq!(found.lines().count(), expected.lines().count());
    assert!(20 < found.lines().count(), "{found}");
}
