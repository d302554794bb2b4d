//! Finds the API servers that must load a key before it may write.

use coffer_runtime::api::{Api, ApiError, Resource};
use coffer_types::time::Timestamp;
use serde_json::Value as Json;

use crate::rotation::identity;
use crate::rotation::kinds::{Config, list, text};
use crate::rotation::machine::Members;
use crate::rotation::status::{STALE_AFTER, is_recent};

const NODES: Resource = Resource::cluster("", "v1", "nodes", "Node");
const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";

/// Combines the agents' reports with the expected nodes and the servers' identity Leases.
/// Also returns the names of the departed nodes: those that are no longer expected and whose agents are silent.
pub(super) async fn read(
    api: &Api,
    config: &Config,
    now: Timestamp,
) -> Result<(Members, Vec<String>), ApiError> {
    let expected: Vec<Vec<String>> = match config.spec.nodes.as_slice() {
        [] => list(api, &NODES, CONTROL_PLANE).await?.iter().map(aliases).collect(),
        named => named.iter().map(|name| vec![name.clone()]).collect(),
    };
    let running = identity::running(api, now).await?;

    let (reports, departed): (Vec<_>, Vec<_>) = config.nodes().into_iter().partition(|(name, report)| {
        expected.is_empty()
            || expected.iter().any(|aliases| aliases.contains(name))
            || is_recent(report.observed_at, now, STALE_AFTER)
    });

    let unreported =
        expected.iter().filter(|aliases| !reports.iter().any(|(name, _)| aliases.contains(name)));
    let unreported = unreported.filter_map(|aliases| aliases.first().cloned()).collect();
    let leases: Vec<String> = running.iter().map(|server| server.lease.clone()).collect();
    let mut members = Members::new(reports, unreported, &leases);

    // A server that is known only by its Lease gets a name that a user recognizes.
    for name in &mut members.missing {
        if let Some(server) = running.iter().find(|server| server.lease == *name) {
            name.clone_from(&server.description);
        }
    }
    Ok((members, departed.into_iter().map(|(name, _)| name).collect()))
}

/// The names under which a Node's agent may report: the Node's name first, then its addresses.
fn aliases(node: &Json) -> Vec<String> {
    let addresses = node["status"]["addresses"].as_array().into_iter().flatten();
    let names =
        [text(node, "/metadata/name")].into_iter().chain(addresses.map(|entry| text(entry, "/address")));
    names.map(str::to_owned).collect()
}
