//! Allocates the node ports of Services.
//!
//! The stored Services are the record of which ports are in use. A write locks each new port, checks that no Service
//! has it, and unlocks it after its own Service is stored. A lock is a Lease in `kube-system`, so it also excludes
//! other servers. The store deletes the lock of an interrupted write.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use coffer_auth::ports::GroupResource;
use coffer_store::registry::Preconditions;
use coffer_types::meta::Meta as _;
use coffer_types::validation::field::{FieldError, Path, to_status};
use coffer_types::{Status, Value, random};

use super::{Allocation, AlwaysDelete, InUse, random_number};
use crate::handlers::write::Scope;
use crate::state::Server;

/// The cached field of a Service that lists its node ports. No field selector can use it.
pub(crate) const NODE_PORTS_FIELD: &str = "nodePorts";

/// The range of node ports, which is upstream's default.
const RANGE: RangeInclusive<i64> = 30_000..=32_767;
const LOCK_NAMESPACE: &str = "kube-system";
/// The lifetime of a lock, which exceeds the deadline of a write.
const LOCK_SECONDS: u64 = 60;

/// Returns the node port of an entry of `spec.ports`, unless it is absent or zero.
fn node_port(port: &Value) -> Option<i64> {
    port.get("nodePort")?.as_i64().filter(|number| *number != 0)
}

fn node_ports(service: &Value) -> BTreeSet<i64> {
    service.items_at(&["spec", "ports"]).iter().filter_map(node_port).collect()
}

/// Returns the value of [`NODE_PORTS_FIELD`], in which a comma follows each port.
pub(crate) fn node_ports_field(service: &Value) -> String {
    node_ports(service).iter().flat_map(|port| [port.to_string(), ",".to_owned()]).collect()
}

/// Whether each port of a Service gets a node port.
fn needs_node_ports(service: &Value) -> bool {
    let is_declined =
        service.at(&["spec", "allocateLoadBalancerNodePorts"]).and_then(Value::as_bool) == Some(false);
    match service.str_at(&["spec", "type"]) {
        "NodePort" => true,
        "LoadBalancer" => !is_declined,
        _ => false,
    }
}

fn entries_mut(service: &mut Value) -> impl Iterator<Item = &mut Value> {
    let ports = service.get_mut("spec").and_then(|spec| spec.get_mut("ports")).and_then(Value::as_array_mut);
    ports.into_iter().flatten()
}

/// Gives each port that an update leaves without a node port the one that its name had in `old`, unless another port
/// has taken that.
pub(super) fn keep_allocated(new: &mut Value, old: &Value) {
    if !needs_node_ports(new) || !needs_node_ports(old) {
        return;
    }
    let taken = node_ports(new);
    for entry in entries_mut(new).filter(|entry| node_port(entry).is_none()) {
        let has_name = |before: &&Value| before.str_at(&["name"]) == entry.str_at(&["name"]);
        let before = old.items_at(&["spec", "ports"]).iter().find(has_name).and_then(node_port);
        if let Some(port) = before.filter(|port| !taken.contains(port)) {
            entry.set(&["nodePort"], port);
        }
    }
}

/// Validates the node ports that a Service has chosen, and allocates a random free one to each port that needs one.
/// The ports that are new since `old` are added to `locks`.
pub(super) async fn allocate(
    scope: &Scope<'_>,
    service: &mut Value,
    old: Option<&Value>,
    locks: &mut Vec<Lock>,
) -> Result<(), Status> {
    let mut own = old.map(node_ports).unwrap_or_default();
    let mut missing = Vec::new();
    for (index, port) in service.items_at(&["spec", "ports"]).iter().enumerate() {
        let fault = match node_port(port) {
            None => {
                missing.push(index);
                continue;
            }
            Some(port) if !own.insert(port) => continue,
            Some(port) if !RANGE.contains(&port) => {
                "provided port is not in the valid range. The range of valid ports is 30000-32767"
            }
            Some(port) if try_lock(scope, port, locks).await? => continue,
            Some(_) => "provided port is already allocated",
        };
        let path = Path::of(&["spec", "ports"]).index(index).child("nodePort");
        let error = FieldError::invalid(&path, node_port(port).unwrap_or_default(), fault);
        return Err(to_status("", "Service", service.name(), &[error]));
    }

    if !needs_node_ports(service) {
        return Ok(());
    }
    for index in missing {
        // In a new Service, the protocols of one port share a node port.
        let entries = service.items_at(&["spec", "ports"]);
        let number = entries.get(index).and_then(|entry| entry.get("port"));
        let shared = entries.iter().filter(|entry| entry.get("port") == number).find_map(node_port);
        let port = match shared.filter(|_| old.is_none()) {
            Some(port) => port,
            None => lock_any(scope, &own, locks).await?,
        };
        own.insert(port);
        if let Some(entry) = entries_mut(service).nth(index) {
            entry.set(&["nodePort"], port);
        }
    }
    Ok(())
}

/// Locks a random free port that is not among `own`.
async fn lock_any(scope: &Scope<'_>, own: &BTreeSet<i64>, locks: &mut Vec<Lock>) -> Result<i64, Status> {
    let count = RANGE.end() - RANGE.start() + 1;
    let start = i64::from(random_number(scope)?);
    let ports = (0..count).map(|offset| RANGE.start() + (start + offset) % count);
    let mut ports = ports.filter(|port| !own.contains(port));
    while let Some(port) = InUse::first_free(scope, &mut ports, Allocation::Port).await? {
        if try_lock(scope, port, locks).await? {
            return Ok(port);
        }
    }
    Err(Status::internal("failed to allocate a nodePort: range is full"))
}

/// Locks a port, and returns whether it is free. A dry run locks nothing.
async fn try_lock(scope: &Scope<'_>, port: i64, locks: &mut Vec<Lock>) -> Result<bool, Status> {
    if !scope.options.dry_run {
        match Lock::take(scope.server, port).await {
            Ok(lock) => locks.push(lock),
            Err(status) if status.reason == "AlreadyExists" => return Ok(false),
            Err(status) => return Err(status),
        }
    }
    Ok(InUse::first_free(scope, [port], Allocation::Port).await?.is_some())
}

/// The lock of one node port.
#[derive(Debug)]
pub(super) struct Lock {
    name: String,
    uid: String,
}

fn leases() -> GroupResource {
    GroupResource::new("coordination.k8s.io", "leases")
}

impl Lock {
    /// Takes the lock, or fails with `AlreadyExists` if another write has it.
    async fn take(server: &Server, port: i64) -> Result<Self, Status> {
        let leases =
            server.resources.preferred(&leases()).ok_or_else(|| Status::internal("no resource of leases"))?;
        let name = format!("coffer-node-port-{port}");
        let uid = random::uuid(&*server.random).map_err(Status::internal)?;

        let mut lease = Value::object();
        lease.set_type("coordination.k8s.io/v1", "Lease");
        lease.set_meta_str("namespace", LOCK_NAMESPACE);
        lease.set_meta_str("name", &name);
        lease.set_meta_str("uid", &uid);
        lease.set_meta_str("creationTimestamp", &coffer_types::time::rfc3339(server.clock.now()));
        leases.registry()?.create(LOCK_NAMESPACE, &name, &lease, LOCK_SECONDS).await?;
        Ok(Self { name, uid })
    }

    pub(super) async fn release(self, server: &Server) {
        let Some(leases) = server.resources.preferred(&leases()) else { return };
        let Ok(registry) = leases.registry() else { return };
        let own = Preconditions { uid: Some(self.uid), resource_version: None };
        if let Err(error) = registry.delete(LOCK_NAMESPACE, &self.name, &own, &mut AlwaysDelete).await {
            tracing::warn!(lease = self.name, %error, "a node port stays locked for a minute");
        }
    }
}
