//! The Java part of `cargo xtask conformance clients`. Its program is in `peers/fabric8`.

use std::path::Path;
use std::process::Command;

use crate::cluster::built_coffer;
use crate::control_plane::{ControlPlane, Options, program};
use crate::peers::{install, run};

/// Runs the program on kube-apiserver, which shows that it expects the right things, and then on `coffer up`.
pub(crate) fn conformance() -> anyhow::Result<()> {
    install(&["etcd", "fabric8", "kube-apiserver", "kubectl"])?;
    let mut up = Command::new(built_coffer()?);
    let directory = tempfile::tempdir()?;

    let mut plane = ControlPlane::start(directory.path(), &Options { upstream: true, ..Options::default() })?;
    // fabric8 parses every key in PKCS #8 as RSA.
    plane.pki.convert_to_sec1("admin")?;
    check(&plane.kubeconfig)?;

    let data = directory.path().join("coffer-data");
    up.args(["up", "--listen=127.0.0.1:0", "--data-dir"]).arg(&data);
    plane.run("up", up)?;
    let log = directory.path().join("up.log");
    plane
        .until("up", |_| std::fs::read_to_string(&log).is_ok_and(|log| log.contains("export KUBECONFIG=")))?;
    check(&data.join("kubeconfig"))
}

fn check(kubeconfig: &Path) -> anyhow::Result<()> {
    run(Command::new(program("fabric8")?).env("KUBECONFIG", kubeconfig))
}
