//! Finds replicated Services that have the address or a node port of another Service of the Standby.
//!
//! An API server would reject the second Service, but the replicator writes past it. Both then exist, and kube-proxy
//! sends the traffic of one to the other.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use coffer_store::kv::Revision;
use prost::Message as _;
use serde::Deserialize;

use super::super::diff::Cursor;
use super::super::gate::Gate;
use super::super::{Error, Link, Rules, Side, printable};

const SERVICES: &str = "services/specs/";

/// A cluster IP or a node port, which only one Service of a cluster may have.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Allocation {
    Address(String),
    NodePort(i32),
}

/// Two or more Services of the Standby with the same cluster IP or node port, of which at least one is replicated.
pub(super) struct Conflict {
    allocation: Allocation,
    /// The etcd keys of the Services.
    pub(super) keys: Vec<String>,
}

/// Finds the Standby's Services that share a cluster IP or a node port, at this revision of its etcd. A Service that
/// cannot be read is skipped.
pub(super) async fn conflicts(
    link: &Link,
    rules: &Rules,
    gate: &Gate,
    revision: Revision,
) -> Result<Vec<Conflict>, Error> {
    let mut holders = BTreeMap::<Allocation, Vec<String>>::new();
    let mut cursor = Cursor::new(Side::Target, rules.span(SERVICES), revision);
    while let Some(item) = cursor.next(link).await? {
        let decrypted = || Spec::parse(gate.decrypt(link, &item.key, &item.value)?.expose());
        let Some(spec) = Spec::parse(&item.value).or_else(decrypted) else { continue };
        for allocation in spec.allocations() {
            holders.entry(allocation).or_default().push(printable(&item.key));
        }
    }

    holders.retain(|_, keys| 1 < keys.len() && keys.iter().any(|key| rules.copies(key.as_bytes())));
    Ok(holders.into_iter().map(|(allocation, keys)| Conflict { allocation, keys }).collect())
}

impl fmt::Display for Conflict {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = self.keys.iter().map(|key| key.rsplit(SERVICES).next().unwrap_or(key));
        let names = Vec::from_iter(names).join(" and ");
        match &self.allocation {
            Allocation::Address(address) => write!(out, "The Services {names} share the address {address}."),
            Allocation::NodePort(port) => write!(out, "The Services {names} share the node port {port}."),
        }
    }
}

/// What follows `k8s\0` in a value that is stored as protobuf.
#[derive(prost::Message)]
struct Envelope {
    #[prost(message, optional, tag = "2")]
    service: Option<Service>,
}

#[derive(prost::Message, Deserialize)]
struct Service {
    #[prost(message, optional, tag = "2")]
    spec: Option<Spec>,
}

#[derive(prost::Message, Deserialize)]
#[serde(default)]
struct Spec {
    #[prost(message, repeated, tag = "1")]
    ports: Vec<Port>,
    #[prost(string, tag = "3")]
    #[serde(rename = "clusterIP")]
    cluster_ip: String,
    #[prost(int32, tag = "12")]
    #[serde(rename = "healthCheckNodePort")]
    health_check_node_port: i32,
    #[prost(string, repeated, tag = "18")]
    #[serde(rename = "clusterIPs")]
    cluster_ips: Vec<String>,
}

#[derive(prost::Message, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Port {
    #[prost(int32, tag = "5")]
    node_port: i32,
}

impl Spec {
    /// Reads the spec of a stored Service. Returns `None` for ciphertext and anything else that is not a Service.
    fn parse(stored: &[u8]) -> Option<Self> {
        match stored.strip_prefix(b"k8s\0") {
            Some(envelope) => Envelope::decode(envelope).ok()?.service?.spec,
            None => serde_json::from_slice::<Service>(stored).ok()?.spec,
        }
    }

    /// Returns the Service's addresses and node ports as a set, because it may use one port for both TCP and UDP.
    fn allocations(self) -> BTreeSet<Allocation> {
        let addresses = self.cluster_ips.into_iter().chain([self.cluster_ip]);
        let addresses = addresses.filter(|address| !address.is_empty() && address != "None");
        let ports = self.ports.iter().map(|port| port.node_port).chain([self.health_check_node_port]);
        let ports = ports.filter(|port| *port != 0);
        addresses.map(Allocation::Address).chain(ports.map(Allocation::NodePort)).collect()
    }
}
