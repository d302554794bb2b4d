//! Finds the API servers that must load a key before it may write.

use std::time::Duration;

use coffer_runtime::api::{Api, ApiError, LEASES, Resource};
use coffer_types::time::Timestamp;
use serde_json::Value as Json;

use crate::rotation::kinds::{Config, list, text};
use crate::rotation::machine::Members;
use crate::rotation::status::{STALE_AFTER, is_recent};

const NODES: Resource = Resource::cluster("", "v1", "nodes", "Node");
const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";
const SERVER_IDENTITY: &str = "apiserver.kubernetes.io/identity=kube-apiserver";
/// kube-apiserver renews its identity Lease every 10 seconds.
const SERVER_SILENCE: Duration = Duration::from_secs(120);

/// Also returns the silent agents whose nodes have left the cluster.
pub(super) async fn read(
    api: &Api,
    config: &Config,
    now: Timestamp,
) -> Result<(Members, Vec<String>), ApiError> {
    let expected: Vec<Vec<String>> = match config.spec.nodes.as_slice() {
        [] => list(api, &NODES, CONTROL_PLANE).await?.iter().map(aliases).collect(),
        named => named.iter().map(|name| vec![name.clone()]).collect(),
    };
    let leases = list(api, &LEASES, SERVER_IDENTITY).await?;
    let (reports, departed): (Vec<_>, Vec<_>) = config.nodes().into_iter().partition(|(name, report)| {
        expected.is_empty()
            || expected.iter().any(|aliases| aliases.contains(name))
            || is_recent(report.observed_at, now, STALE_AFTER)
    });
    let unreported =
        expected.iter().filter(|aliases| !reports.iter().any(|(name, _)| aliases.contains(name)));
    let unreported = unreported.filter_map(|aliases| aliases.first().cloned()).collect();
    let running = leases
        .iter()
        .filter(|lease| is_recent(text(lease, "/spec/renewTime").parse().ok(), now, SERVER_SILENCE));
    let running: Vec<String> = running.map(|lease| text(lease, "/metadata/name").to_owned()).collect();
    Ok((Members::new(reports, unreported, &running), departed.into_iter().map(|(name, _)| name).collect()))
}

/// A Node's name, then its addresses.
fn aliases(node: &Json) -> Vec<String> {
    let addresses = node["status"]["addresses"].as_array().into_iter().flatten();
    let names =
        [text(node, "/metadata/name")].into_iter().chain(addresses.map(|entry| text(entry, "/address")));
    names.map(str::to_owned).collect()
}
