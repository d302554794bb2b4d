//! `cargo xtask conformance trace` and `cargo xtask bench trace`. The scripts are in `peers/trace`.

use std::num::NonZeroU32;
use std::process::Command;

use crate::cluster::{Cluster, Maker, Setup};
use crate::control_plane::{ControlPlane, Options, program};
use crate::peers::{install, root, run};

/// Compares trace's verdicts with what processes hold, on upstream's API server and kubelet.
pub(crate) fn conformance() -> anyhow::Result<()> {
    let setup = Setup { server: Maker::Upstream, node: Maker::Upstream, node_config: "syncFrequency: 20s" };
    let mut cluster = Cluster::start(setup)?;
    // First, because these need a cluster in which everything else is current.
    cluster.supervise(&["python3", "peers/trace/revocation.py"])?;
    cluster.supervise(&["python3", "peers/trace/rotations.py"])?;
    cluster.supervise(&["python3", "peers/trace/matrix.py"])
}

/// Measures `trace -A`, kubectl, the search by value and the monitor, with so many Secrets and as many pods.
pub(crate) fn bench(sizes: &[NonZeroU32]) -> anyhow::Result<()> {
    install(&["etcd", "kube-apiserver", "kubectl"])?;
    let coffer = crate::bench::binary()?;
    let directory = tempfile::tempdir()?;
    let plane = ControlPlane::start(directory.path(), &Options { upstream: true, ..Options::default() })?;
    run(Command::new("python3")
        .args([root().join("peers/trace/bench.py"), coffer, program("kubectl")?, plane.pki.path("")])
        .arg(plane.port.to_string())
        .args(sizes.iter().map(ToString::to_string))
        .env("KUBECONFIG", &plane.kubeconfig)
        .env("KUBECACHEDIR", directory.path().join("cache")))
}
