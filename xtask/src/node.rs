//! The suites and the benchmark that run containers.

use anyhow::Context;

use crate::cluster::{Cluster, Maker, Setup};
use crate::kubernetes::{PROTOBUF, expressions, judge, not_yet, specs_of};
use crate::peers::{install, stdout};

/// Runs the specs, or those in `focus`, with the kubelet on Coffer's API server.
pub(crate) fn conformance(focus: Option<&str>) -> anyhow::Result<()> {
    let focus = focus.map_or_else(|| expressions("node.focus"), |focus| Ok(focus.to_owned()))?;
    specs(Setup { server: Maker::Coffer, node: Maker::Upstream, node_config: "syncFrequency: 10s" }, &focus)
}

/// Runs Kubernetes' specs on Secrets and service accounts with Coffer's node, on one API server or on both.
pub(crate) fn coffer_node(servers: &[Maker]) -> anyhow::Result<()> {
    let focus = expressions("secrets.focus")?;
    servers
        .iter()
        .try_for_each(|&server| specs(Setup { server, node: Maker::Coffer, node_config: "" }, &focus))
}

/// Runs the named cases of `peers/node/test_delivery.py`, or all.
pub(crate) fn delivery(cases: &[&str]) -> anyhow::Result<()> {
    install(&["docker-registry"])?;
    let mut cluster = Cluster::start(Setup { server: Maker::Coffer, node: Maker::Coffer, node_config: "" })?;
    cluster.supervise(&[&["python3", "peers/node/test_delivery.py", "-v"], cases].concat())
}

/// Compares Coffer's node with the kubelet. Each has its own kube-apiserver, and both are measured at once.
pub(crate) fn bench(pods: u32) -> anyhow::Result<()> {
    let binary = crate::bench::binary()?;
    let phase = |cluster: &Cluster, phase| {
        stdout(cluster.command("python3").args(["peers/node/bench.py", phase, &pods.to_string()]))
    };
    let start = |node| -> anyhow::Result<Cluster> {
        let cluster =
            Cluster::start_with(Setup { server: Maker::Upstream, node, node_config: "" }, binary.clone())?;
        phase(&cluster, "start")?;
        Ok(cluster)
    };
    let clusters = [start(Maker::Upstream)?, start(Maker::Coffer)?];
    let measure =
        |cluster| -> anyhow::Result<[f64; 3]> { Ok(serde_json::from_str(&phase(cluster, "measure")?)?) };
    let (kubelet, ours) = std::thread::scope(|scope| {
        let ours = scope.spawn(|| measure(&clusters[1]));
        (measure(&clusters[0]), ours.join().ok())
    });
    let (kubelet, ours) = (kubelet?, ours.context("the measurement panicked")??);
    println!("{:<24}{:>10}{:>10}{:>9}", format!("{pods} pods"), "kubelet", "Coffer", "ratio");
    for (row, name) in
        ["write to file, p50 (ms)", "write to file, p99 (ms)", "resident memory (MiB)"].iter().enumerate()
    {
        println!("{name:<24}{:>10.1}{:>10.1}{:>9.1}", kubelet[row], ours[row], kubelet[row] / ours[row]);
    }
    anyhow::ensure!(500.0 * ours[1] <= kubelet[1], "the p99 is not 500 times lower than the kubelet's");
    anyhow::ensure!(2.0 * ours[2] <= kubelet[2], "the memory is more than half the kubelet's");
    Ok(())
}

fn specs(setup: Setup<'_>, focus: &str) -> anyhow::Result<()> {
    install(&["e2e.test", "ginkgo"])?;
    let cluster = Cluster::start(setup)?;
    let (directory, skip) = (cluster.directory.path(), expressions("node.skip")?);
    let outcomes = specs_of(directory, &cluster.plane, &cluster.options, PROTOBUF, focus, &skip)?;
    judge(&outcomes, &not_yet("node-not-yet.txt")?)
}
