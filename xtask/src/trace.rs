//! `cargo xtask conformance trace`, `bench trace`, `bench trace-keys` and `bench rotations`. The scripts are in `peers/trace`.

use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::process::Command;

use crate::cluster::{Cluster, Maker, Setup};
use crate::control_plane::{BINARY, ControlPlane, Options, path_with_peers, program};
use crate::peers::{install, root, run};

/// Compares trace's verdicts with what processes hold, on upstream's API server and kubelet.
pub(crate) fn conformance() -> anyhow::Result<()> {
    let setup = Setup { server: Maker::Upstream, node: Maker::Upstream, node_config: "syncFrequency: 20s" };
    let mut cluster = Cluster::start(setup)?;
    // First, because these need a cluster in which everything else is current.
    cluster.supervise(&["python3", "peers/trace/first_look.py"])?;
    cluster.supervise(&["python3", "peers/trace/revocation.py"])?;
    cluster.supervise(&["python3", "peers/trace/rotations.py"])?;
    cluster.supervise(&["python3", "peers/trace/matrix.py"])
}

/// Measures `trace -A`, kubectl, the search by value and the monitor, with so many Secrets and as many pods.
pub(crate) fn bench(sizes: &[NonZeroU32]) -> anyhow::Result<()> {
    install(&["etcd", "helm", "kube-apiserver", "kubectl"])?;
    let coffer = crate::bench::binary()?;
    let directory = tempfile::tempdir()?;
    let mut command = Command::new("python3");
    command.args([root().join("peers/trace/bench.py"), coffer, program("kubectl")?]);
    let sizes = match sizes {
        [] => BTreeSet::from([1000, 10_000]),
        _ => sizes.iter().map(|size| size.get()).collect(),
    };
    // One API server for each size, so that the monitors can be measured at the same time.
    let mut planes = Vec::new();
    for size in sizes.iter().map(ToString::to_string) {
        let home = directory.path().join(&size);
        std::fs::create_dir(&home)?;
        let plane =
            ControlPlane::start(&home, &Options { upstream: true, audit: true, ..Options::default() })?;
        command
            .args(["--cluster", &size, &plane.port.to_string()])
            .arg(plane.pki.path(""))
            .arg(&plane.kubeconfig);
        planes.push(plane);
    }
    command.env("PATH", path_with_peers()?).env("KUBECACHEDIR", directory.path().join("cache"));
    let outcome = run(&mut command);
    outcome.and(planes.iter().try_for_each(ControlPlane::check_denials))
}

/// Checks that the cost of a trace grows linearly with the keys of its Secret.
pub(crate) fn bench_keys() -> anyhow::Result<()> {
    install(&["kubectl"])?;
    let mut command = Command::new("python3");
    command.arg(root().join("peers/trace/keys_bench.py")).arg(crate::bench::binary()?);
    run(command.env("PATH", path_with_peers()?))
}

/// Measures the operator during concurrent rotations: beside large Secrets, and of many database logins.
pub(crate) fn bench_rotations() -> anyhow::Result<()> {
    install(&["etcd", "helm", "kube-apiserver", "kubectl", "openssl", "postgres"])?;
    let coffer = crate::bench::binary()?;
    let measure = |script: &str| {
        let home = tempfile::tempdir()?;
        let plane =
            ControlPlane::start(home.path(), &Options { upstream: true, audit: true, ..Options::default() })?;
        let mut command = Command::new("python3");
        command.arg(root().join(script)).arg(&coffer).arg(plane.port.to_string());
        command.arg(plane.pki.path("")).env("KUBECONFIG", &plane.kubeconfig).env(BINARY, &coffer);
        command.env("PATH", path_with_peers()?).env("KUBECACHEDIR", home.path().join("cache"));
        run(&mut command).and(plane.check_denials())
    };
    measure("peers/trace/rotations_bench.py").and(measure("peers/rotate/bench.py"))
}
