//! `cargo xtask conformance node`: Kubernetes' tests that need a node.

use crate::cluster::{Cluster, Maker, Setup};
use crate::kubernetes::{PROTOBUF, expressions, judge, not_yet, specs_of};
use crate::peers::install;

/// Runs the specs, or those in `focus`, with the kubelet on Coffer's API server.
pub(crate) fn conformance(focus: Option<&str>) -> anyhow::Result<()> {
    let focus = focus.map_or_else(|| expressions("node.focus"), |focus| Ok(focus.to_owned()))?;
    specs(Setup { server: Maker::Coffer, node: Maker::Upstream, node_config: "syncFrequency: 10s" }, &focus)
}

fn specs(setup: Setup<'_>, focus: &str) -> anyhow::Result<()> {
    install(&["e2e.test", "ginkgo"])?;
    let cluster = Cluster::start(setup)?;
    let (directory, skip) = (cluster.directory.path(), expressions("node.skip")?);
    let outcomes = specs_of(directory, &cluster.plane, &cluster.options, PROTOBUF, focus, &skip)?;
    judge(&outcomes, &not_yet("node-not-yet.txt")?)
}
